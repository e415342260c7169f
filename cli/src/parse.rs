//! Parsers for values of flags.

pub use api::duration::span;
pub use manifest::units::{bytes, cpu_millis, memory, ms};

use manifest::units::digits;
use std::collections::BTreeMap;

/// Parses `key=value`.
///
/// # Errors
/// The expected format.
pub fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("write it as KEY=VALUE".into()),
    }
}

/// Parses `VARIABLE=SECRET/KEY`.
///
/// # Errors
/// The expected format.
pub fn env_secret(text: &str) -> Result<(String, (String, String)), String> {
    let parts = pair(text).ok().and_then(|(variable, at)| {
        // The key of a label in a placeholder may have a slash too.
        let (start, rest) = at.split_at(at.rfind('}').filter(|_| at.contains("${")).unwrap_or(0));
        let (end, key) = rest.split_once('/')?;
        Some((variable, (format!("{start}{end}"), key.to_owned())))
    });
    parts.ok_or_else(|| "write it as VARIABLE=SECRET/KEY".into())
}

/// Parses a selector that a resource stores: `a=b,c=d`.
///
/// # Errors
/// The part that cannot be stored, and the expected format.
pub fn pairs(text: &str) -> Result<BTreeMap<String, String>, String> {
    api::selector::required_labels(text)
        .map_err(|rejection| format!("{}: {}", rejection.message, rejection.remedy))
        .and_then(not_empty)
}

/// Parses the selector of targets, which has the terms of lists: `a=b,c!=d,e in (f,g)`.
///
/// # Errors
/// The part that is wrong, and the expected format.
pub fn targets(text: &str) -> Result<BTreeMap<String, String>, String> {
    api::selector::target_labels(text)
        .map_err(|rejection| format!("{}: {}", rejection.message, rejection.remedy))
        .and_then(not_empty)
}

fn not_empty(labels: BTreeMap<String, String>) -> Result<BTreeMap<String, String>, String> {
    // An unset variable of a script must not select everything.
    if labels.is_empty() {
        return Err("write it as KEY=VALUE".into());
    }
    Ok(labels)
}

/// Parses a whole number.
///
/// # Errors
/// The expected range.
pub fn whole(text: &str) -> Result<u32, String> {
    let number = digits(text).and_then(|number| u32::try_from(number).ok());
    number.ok_or_else(|| format!("write a whole number from 0 to {}", u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_need_keys() {
        let expected = [("a", "b"), ("c", "")].map(|(key, value)| (key.into(), value.into()));
        assert_eq!(pairs("a=b, c="), Ok(expected.into()));
        assert!(pair("=x").is_err());
        for text in ["", "a=b,a=c", "a!=b"] {
            assert!(pairs(text).is_err(), "{text}");
        }
        assert_eq!(targets("a=b"), pairs("a=b"));
        assert_eq!(targets("a != b").unwrap()[api::selector::MATCH_KEY], "a!=b");
        assert!(targets("").is_err() && targets("a=b,a=c").is_err());
    }
}
