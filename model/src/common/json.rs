//! The limit for all JSON documents from outside. A parsed value takes up to 100 times the memory of its text, so the
//! size of the text is no bound.

use crate::limits::JSON_VALUES_MAX;
use std::fmt;

/// A document with more than [`JSON_VALUES_MAX`] values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JsonTooLarge;

impl fmt::Display for JsonTooLarge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "it has more than {JSON_VALUES_MAX} JSON values")
    }
}

impl std::error::Error for JsonTooLarge {}

/// Counts the values in a stream of JSON.
#[derive(Clone, Copy, Debug, Default)]
pub struct JsonCount {
    /// The values so far.
    pub values: usize,
    in_string: bool,
    is_escaped: bool,
}

impl JsonCount {
    /// Takes the next byte.
    #[inline]
    pub fn push(&mut self, byte: u8) {
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'\\' => self.is_escaped = self.in_string,
            b'"' => self.in_string = !self.in_string,
            b',' | b'[' | b'{' if !self.in_string => self.values += 1,
            _ => {}
        }
    }
}

/// Counts the values of a text before it is parsed.
///
/// # Errors
/// If it has too many.
pub fn check_json_size(text: &[u8]) -> Result<(), JsonTooLarge> {
    let mut count = JsonCount::default();
    if text.len() > JSON_VALUES_MAX {
        text.iter().for_each(|byte| count.push(*byte));
    }
    if count.values > JSON_VALUES_MAX { Err(JsonTooLarge) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_count_and_the_content_of_strings_does_not() {
        let many = "0,".repeat(JSON_VALUES_MAX);
        assert_eq!(check_json_size(format!(r#"["\"{many}"]"#).as_bytes()), Ok(()));
        assert_eq!(check_json_size(format!(r#"["\\",{many}0]"#).as_bytes()), Err(JsonTooLarge));
    }

    /// Any dependency could turn on the feature `raw_value`.
    #[test]
    fn no_key_makes_the_parser_read_a_string_as_json() {
        let text = r#"{"$serde_json::private::RawValue": "[0]"}"#;
        assert!(serde_json::from_str::<serde_json::Value>(text).unwrap().is_object());
    }
}
