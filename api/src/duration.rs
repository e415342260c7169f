//! Durations as flags, manifests, requests and fault scripts write them. The log holds only the numbers.

use jiff::fmt::friendly::SpanParser;
use std::time::Duration;

const FORM: &str = "write it like 500ms, 30s, 5m, 1h30m or 7d";
const TOO_LONG: &str = "the duration is too long: write a shorter one";

/// Parses whole numbers with the units `ms`, `s`, `m`, `h` and `d`, in any order. A day has 24 hours.
///
/// # Errors
/// The broken rule and the remedy. The milliseconds must fit into a `u64`.
pub fn parse(text: &str) -> Result<Duration, String> {
    if text.parse::<u64>().is_ok() {
        return Err(format!("the unit is missing: write {text}s, {text}m or {text}h"));
    }
    let (mut rest, mut total) = (text, Duration::ZERO);
    // jiff gets one part at a time, because it rejects `30m1h`, and days without a date.
    loop {
        let (number, tail) = rest.split_at(rest.find(char::is_alphabetic).unwrap_or(rest.len()));
        rest = tail.trim_start_matches(char::is_alphabetic);
        let number = number.parse::<u64>().map_err(|error| match error.kind() {
            std::num::IntErrorKind::PosOverflow => TOO_LONG,
            _ if number.starts_with('-') => "a duration cannot be negative: leave out the sign",
            _ => FORM,
        })?;
        let part = match &tail[..tail.len() - rest.len()] {
            "d" => format!("{}h", number.saturating_mul(24)),
            unit @ ("h" | "m" | "s" | "ms") => format!("{number}{unit}"),
            "M" | "mo" | "month" | "months" | "y" | "year" | "years" => {
                return Err("months and years vary in length: write days, such as 30d".into());
            }
            _ => return Err(FORM.into()),
        };
        let part = SpanParser::new().parse_unsigned_duration(part).map_err(|_| TOO_LONG)?;
        total = total.saturating_add(part);
        if rest.is_empty() {
            return Ok(Duration::from_millis(total.as_millis().try_into().map_err(|_| TOO_LONG)?));
        }
    }
}

/// Like [`parse`], but a number without a unit means seconds.
pub fn span(text: &str) -> Result<Duration, String> {
    if text.parse::<u64>().is_ok() { parse(&format!("{text}s")) } else { parse(text) }
}

/// Like [`span`], for flags that count whole seconds within a range.
pub fn seconds(text: &str, least: u64, most: u64) -> Result<u64, String> {
    let whole = Some(span(text)?).filter(|span| span.subsec_nanos() == 0);
    let seconds = whole.map(|span| span.as_secs()).filter(|count| (least..=most).contains(count));
    seconds.ok_or_else(|| format!("write whole seconds from {least}s to {most}s"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_spellings_have_the_same_value() {
        for text in "86400 +86400 1d 024h 86400000ms 23h60m 60m23h +12h+12h".split(' ') {
            assert_eq!(seconds(text, 1, 86_400), Ok(86_400), "{text}");
        }
        assert_eq!(parse("18446744073709551615ms"), Ok(Duration::from_millis(u64::MAX)));
    }

    #[test]
    fn errors_name_the_rule() {
        for (texts, rule) in [
            (",s,1w,1.5h,1h30,1 h,1é,03:12:00", FORM),
            ("-5,-1h,1h-5m", "negative"),
            ("1mo,1M,2y", "months and years"),
            ("99999999999999999d,18446744073709551616,18446744073709551615ms1ms", TOO_LONG),
            ("0,1500ms,2m", "whole seconds from 1s to 60s"),
        ] {
            for text in texts.split(',') {
                assert!(seconds(text, 1, 60).unwrap_err().contains(rule), "{text}");
            }
        }
    }
}
