//! Names given by users: validated, cheap to clone, ordered.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::{
    cmp::Ordering,
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};

/// With its tag, a short name is as large as two pointers.
const SHORT_BYTES: usize = 15;

/// A resource name: 1 to 63 characters of `[a-z0-9-]`, starting and ending with a letter or digit
/// (a DNS label, as Kubernetes users expect).
#[derive(Clone, PartialEq, Eq)]
pub struct Name(Text);

/// Keys consist of names, and most names are short. Those are copied and compared without following a pointer.
#[derive(Clone, PartialEq, Eq)]
enum Text {
    /// Filled up with zeros.
    Short([u8; SHORT_BYTES]),
    Long(Arc<Box<str>>),
}

/// Numbers that are ordered like the short name. They overlap, so that each is one load.
#[inline]
fn rank(short: &[u8; SHORT_BYTES]) -> (u64, u64) {
    let word = |bytes: Option<&[u8; 8]>| bytes.map_or(0, |bytes| u64::from_be_bytes(*bytes));
    (word(short.first_chunk()), word(short.last_chunk()))
}

impl Ord for Name {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        match (&self.0, &other.0) {
            (Text::Short(own), Text::Short(other)) => rank(own).cmp(&rank(other)),
            (Text::Long(own), Text::Long(other)) if Arc::ptr_eq(own, other) => Ordering::Equal,
            _ => self.as_bytes().cmp(other.as_bytes()),
        }
    }
}

impl Hash for Name {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.as_str().hash(hasher);
    }
}

impl Serialize for Name {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;

        impl de::Visitor<'_> for Visitor {
            type Value = Name;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Name, E> {
                Ok(Name::of(text))
            }
        }

        deserializer.deserialize_string(Visitor)
    }
}

impl PartialOrd for Name {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A text is not a valid name. The error does not repeat the text, which may be long or hostile.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a name has 1 to 63 characters of a-z, 0-9 and '-', and starts and ends with a letter or digit"
)]
pub struct BadName;

impl Name {
    /// Longest name in bytes.
    pub const BYTES_MAX: usize = 63;

    /// Checks and wraps `text`.
    ///
    /// # Errors
    /// [`BadName`] when the text breaks the rule above.
    pub fn new(text: &str) -> Result<Self, BadName> {
        let inner = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'-';
        let outer = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit();
        let bytes = text.as_bytes();
        match (bytes.first(), bytes.last()) {
            (Some(first), Some(last))
                if bytes.len() <= Self::BYTES_MAX
                    && outer(*first)
                    && outer(*last)
                    && bytes.iter().copied().all(inner) =>
            {
                Ok(Self::of(text))
            }
            _ => Err(BadName),
        }
    }

    /// The lowest name in order, for the start of ranges.
    pub(crate) fn first() -> Self {
        Self::of("0")
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Text::Short(_) => std::str::from_utf8(self.as_bytes()).unwrap_or_default(),
            Text::Long(text) => text,
        }
    }

    fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Text::Short(bytes) => {
                let zeros = |word: u64| word.trailing_zeros() as usize / 8;
                match rank(bytes) {
                    (start, 0) => &bytes[..8 - zeros(start)],
                    (_, end) => &bytes[..SHORT_BYTES - zeros(end)],
                }
            }
            Text::Long(text) => text.as_bytes(),
        }
    }

    fn of(text: &str) -> Self {
        let mut bytes = [0; SHORT_BYTES];
        // Stored names are not checked again, and a zero would be taken for the end.
        match bytes.get_mut(..text.len()).filter(|_| !text.ends_with('\0')) {
            Some(start) => start.copy_from_slice(text.as_bytes()),
            None => return Self(Text::Long(Arc::new(text.into()))),
        }
        Self(Text::Short(bytes))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl std::str::FromStr for Name {
    type Err = BadName;

    fn from_str(text: &str) -> Result<Self, BadName> {
        Self::new(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_names_keep_their_text_and_its_order() {
        let texts = [
            "",
            "0",
            "a",
            "a\0",
            "a\0b",
            "a-1",
            "a1",
            "store-1",
            "store-12",
            "store-123",
            "store-1234-till",
            "store-1234-till2",
            "store-1234-tilm",
            "zü",
        ];
        for (own, other) in texts.iter().flat_map(|own| texts.iter().map(move |other| (own, other)))
        {
            assert_eq!(Name::of(own).as_str(), *own);
            assert_eq!(Name::of(own).cmp(&Name::of(other)), own.cmp(other), "{own} and {other}");
            assert_eq!(Name::of(own) == Name::of(other), own == other);
        }
        assert_eq!(size_of::<Option<Name>>(), 16);
    }
}
