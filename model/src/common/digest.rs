//! SHA-256 digests: the identity of immutable content.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A SHA-256 digest. Text form `sha256:<64 lower-case hex digits>`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest(pub [u8; 32]);

/// A text that is not `sha256:` and 64 lower-case hex digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a digest is sha256: and 64 lower-case hex digits")]
pub struct BadDigest;

impl Digest {
    /// The first 8 hex digits, for logs.
    pub(crate) fn short(&self) -> String {
        hex::encode(self.0.iter().take(4).copied().collect::<Vec<u8>>())
    }

    /// The first 12 hex digits in groups, by which people compare the key of a machine.
    pub fn short_code(self) -> String {
        Vec::from_iter(self.0.chunks(2).take(3).map(hex::encode)).join("-")
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut digits = [0; 64];
        // Two hex digits per byte.
        let _ = hex::encode_to_slice(self.0, &mut digits);
        f.write_str("sha256:")?;
        f.write_str(std::str::from_utf8(&digits).unwrap_or_default())
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::str::FromStr for Digest {
    type Err = BadDigest;

    fn from_str(text: &str) -> Result<Self, BadDigest> {
        let digits = text.strip_prefix("sha256:").ok_or(BadDigest)?;
        if digits.len() != 64 || digits.bytes().any(|c| c.is_ascii_uppercase()) {
            return Err(BadDigest);
        }
        let mut bytes = [0; 32];
        hex::decode_to_slice(digits, &mut bytes).map_err(|_| BadDigest)?;
        Ok(Self(bytes))
    }
}
