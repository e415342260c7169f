//! The text of values in cells: sizes, ages, lists.

use crate::client::now_ms;
use serde_json::Value;
use std::{sync::OnceLock, time::Duration};

/// The moment that this command shows, if it is an earlier one, in Unix milliseconds.
static SHOWN_MS: OnceLock<u64> = OnceLock::new();

/// Makes all ages of this command relative to an earlier time.
pub(crate) fn count_ages_from(time: jiff::Timestamp) {
    SHOWN_MS.get_or_init(|| u64::try_from(time.as_millisecond()).unwrap_or_default());
}

/// Whether this command shows an earlier moment.
pub(crate) fn is_past() -> bool {
    SHOWN_MS.get().is_some()
}

/// The time from the moment that this command shows until now.
pub(crate) fn shown_ago() -> Duration {
    Duration::from_millis(SHOWN_MS.get().map_or(0, |shown| now_ms().saturating_sub(*shown)))
}

fn shown_ms() -> u64 {
    SHOWN_MS.get().copied().unwrap_or_else(now_ms)
}

/// Formats a scalar as one line; `-` if it is missing.
pub(crate) fn word(value: &Value) -> String {
    match value {
        Value::String(text) if !text.is_empty() => super::plain(&text.replace('\n', " ")),
        Value::Number(number) => number.to_string(),
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
        _ => "-".to_owned(),
    }
}

/// The status of a resource in the words of the node. Only some kinds have words beside the stored text.
pub(crate) fn status(resource: &Value) -> String {
    word(resource["status"].get("shown_text").unwrap_or(&resource["status"]["text"]))
}

/// Reads a number that may be a JSON string.
pub fn number(value: &Value) -> u64 {
    value.as_u64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(0)
}

pub(super) fn count(list: &Value) -> String {
    list.as_array().map_or(0, Vec::len).to_string()
}

pub(crate) fn words(list: &Value) -> String {
    let all: Vec<_> = list.as_array().into_iter().flatten().map(word).collect();
    if all.is_empty() { "-".to_owned() } else { all.join(",") }
}

/// A program's arguments.
pub(crate) fn arguments(list: &Value) -> String {
    list.as_array().into_iter().flatten().map(word).collect::<Vec<_>>().join(" ")
}

pub(crate) fn pairs(map: &Value) -> String {
    let all: Vec<_> = map
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
        .collect();
    if all.is_empty() { "-".to_owned() } else { all.join(",") }
}

/// Formats a size such as `1.5GiB`, in the largest unit with a value of at least 1.
pub fn bytes(bytes: u64) -> String {
    const UNITS: [(&str, u64); 3] = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    for (unit, size) in UNITS {
        if bytes >= size {
            let tenths = bytes.saturating_mul(10) / size;
            return if tenths.is_multiple_of(10) {
                format!("{}{unit}", tenths / 10)
            } else {
                format!("{}.{}{unit}", tenths / 10, tenths % 10)
            };
        }
    }
    format!("{bytes}B")
}

/// Formats the time since an RFC 3339 time: `5m`, `3h`, `12d`.
pub(crate) fn age(moment: &Value) -> String {
    match moment.as_str().and_then(unix_ms) {
        Some(then) => duration(shown_ms().saturating_sub(then)),
        None => "-".to_owned(),
    }
}

/// Formats the time until an RFC 3339 time; `None` if it has passed.
pub(crate) fn time_left(moment: &Value) -> Option<String> {
    let left = unix_ms(moment.as_str()?)?.checked_sub(shown_ms())?;
    Some(duration(left))
}

/// Formats a duration in its largest unit, and in two units between 2 and 10 minutes.
pub fn duration(ms: u64) -> String {
    let seconds = ms / 1_000;
    match seconds {
        0..120 => format!("{seconds}s"),
        120..600 => format!("{}m{}s", seconds / 60, seconds % 60),
        600..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// Parses an RFC 3339 time to Unix milliseconds.
fn unix_ms(text: &str) -> Option<u64> {
    text.parse::<jiff::Timestamp>().ok()?.as_millisecond().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rfc3339_times_are_parsed() {
        assert_eq!(unix_ms("1970-01-01T00:00:00Z"), Some(0));
        assert_eq!(unix_ms("2026-11-21T15:04:05.250Z"), Some(1_795_273_445_250));
        assert_eq!(unix_ms("2000-02-29T00:00:00Z"), Some(951_782_400_000));
        assert_eq!(unix_ms("yesterday"), None);
    }

    #[test]
    fn durations_and_sizes_are_short() {
        assert_eq!(duration(59_000), "59s");
        assert_eq!(duration(125_000), "2m5s");
        assert_eq!(duration(90_000_000), "25h");
        assert_eq!(bytes(512), "512B");
        assert_eq!(bytes(3 << 29), "1.5GiB");
    }
}
