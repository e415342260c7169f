//! Moments of the past, as flags such as `--at` and `--since` name them.

use crate::client::now_ms;
use jiff::{
    Timestamp,
    civil::{Date, DateTime, Time},
    tz::{AmbiguousOffset, TimeZone},
};
use manifest::units::{digits, ms};
use std::{fmt, sync::Once, time::Duration};

const FORMS: &str = "write a duration such as 90m, a local time such as 03:12 or 2026-12-27T03:12, \
    a date, a time with its zone such as 2026-12-27T03:12:00Z, or a revision";

/// A moment. Its text is the form that the API takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    Revision(u64),
    Time(Timestamp),
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Revision(revision) => write!(f, "{revision}"),
            Self::Time(time) => write!(f, "{time}"),
        }
    }
}

/// Parses the value of a flag. Times without a zone are those of this machine.
pub(crate) fn parse(text: &str) -> Result<Moment, String> {
    parse_in(text, of_ms(now_ms()), local_zone().as_ref())
}

/// An earlier time, for the flags that take no revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Past {
    Ago(Duration),
    /// Milliseconds since 1970.
    At(u64),
}

impl Past {
    pub(crate) fn ms(self, now_ms: u64) -> u64 {
        match self {
            Self::Ago(span) => now_ms.saturating_sub(ms(span)),
            Self::At(ms) => ms,
        }
    }

    /// The duration, if it was written as one.
    pub(crate) fn ago(self) -> Option<Duration> {
        match self {
            Self::Ago(span) => Some(span),
            Self::At(_) => None,
        }
    }

    /// The time from then until now.
    pub(crate) fn elapsed(self) -> Duration {
        match self {
            Self::Ago(span) => span,
            Self::At(ms) => Duration::from_millis(now_ms().saturating_sub(ms)),
        }
    }
}

/// Like [`parse`], but a number means seconds ago.
pub(crate) fn past(text: &str) -> Result<Past, String> {
    api::duration::span(text).map(Past::Ago).or_else(|of_duration| match parse(text) {
        Ok(Moment::Time(time)) => {
            Ok(Past::At(time.as_millisecond().try_into().unwrap_or_default()))
        }
        Err(reason) if reason != FORMS => Err(reason),
        Ok(Moment::Revision(_)) | Err(_) => Err(format!(
            "{of_duration}, or give a time such as 03:12, 2026-12-27 or 2026-12-27T03:12:00Z"
        )),
    })
}

/// Parses a later time into the form that the API takes. A time of day means its next occurrence.
pub(crate) fn future(text: &str) -> Result<String, String> {
    // The control node keeps a time with its zone as it is written.
    if text.parse::<Timestamp>().is_ok() {
        return Ok(text.to_owned());
    }
    let tomorrow = of_ms(now_ms() + 24 * 3_600_000);
    match parse_in(text, tomorrow, local_zone().as_ref()) {
        Ok(Moment::Time(time)) if api::duration::parse(text).is_err() => Ok(time.to_string()),
        Err(reason) if reason != FORMS => Err(reason),
        _ => Err("write a time such as 18:00, 2027-01-15T18:00 or 2027-01-15T18:00:00Z".to_owned()),
    }
}

/// Such as `2026-12-27 03:12:00 CET`.
pub(crate) fn local_text(time: Timestamp) -> String {
    static WARNING: Once = Once::new();
    let zone = local_zone().unwrap_or_else(|| {
        WARNING.call_once(|| {
            crate::render::say(
                "warning: the variable TZ names no time zone; times are shown in UTC",
            );
        });
        TimeZone::UTC
    });
    time.to_zoned_datetime(zone).strftime("%Y-%m-%d %H:%M:%S %Z").to_string()
}

/// [`local_text`] of a time in the JSON of the API; `-` if it is missing.
pub(crate) fn local_cell(time: &serde_json::Value) -> String {
    time.as_str().and_then(|text| text.parse().ok()).map_or_else(|| "-".to_owned(), local_text)
}

fn of_ms(ms: u64) -> Timestamp {
    let time = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or_default()
}

/// `None` if `TZ` is wrong. A machine without any setting has UTC.
fn local_zone() -> Option<TimeZone> {
    let unset = || std::env::var_os("TZ").is_none().then_some(TimeZone::UTC);
    TimeZone::try_system().ok().or_else(unset)
}

fn parse_in(text: &str, now: Timestamp, zone: Option<&TimeZone>) -> Result<Moment, String> {
    let text = text.trim();
    if let Some(revision) = digits(text) {
        return Ok(Moment::Revision(revision));
    }
    // `+5m` reads as a future time, so it must not mean five minutes ago.
    if !text.starts_with('+')
        && let Ok(ago) = api::duration::parse(text)
    {
        let now = u64::try_from(now.as_millisecond()).unwrap_or_default();
        return Ok(Moment::Time(of_ms(now.saturating_sub(ms(ago)))));
    }
    if let Ok(time) = text.parse() {
        return Ok(Moment::Time(time));
    }
    // The parsers of local times would drop an offset or a zone in silence.
    if text.contains(['+', 'Z', 'z', '[']) || text.rfind('-').is_some_and(|at| at > 7) {
        return Err(FORMS.to_owned());
    }
    let zone = || {
        zone.ok_or_else(|| {
            "the variable TZ names no time zone; correct it, or add an offset such as Z".to_owned()
        })
    };
    let time = if !text.contains('-') {
        // `3:12` is common, and the parser needs two digits.
        let padded = if text.find(':') == Some(1) { format!("0{text}") } else { text.to_owned() };
        let time = padded.parse::<Time>().ok().filter(|_| text.contains(':'));
        last_passed(time.ok_or(FORMS)?, now, zone()?)?
    } else if text.len() == "2026-12-27".len() {
        // In some zones summer time begins at midnight, and that day begins at 01:00.
        let midnight = text.parse::<Date>().map_err(|_| FORMS)?.to_datetime(Time::midnight());
        zone()?.to_timestamp(midnight).map_err(|_| FORMS)?
    } else {
        let local = text.parse::<DateTime>().map_err(|_| FORMS)?;
        match instants(local, zone()?)? {
            [only, same] if only == same => only,
            [first, second] => {
                return Err(format!(
                    "the clocks showed {local} twice, because they were set back; write {first} or {second}"
                ));
            }
        }
    };
    Ok(Moment::Time(time))
}

/// The first and the last instant at which the clocks of a zone show a time.
fn instants(local: DateTime, zone: &TimeZone) -> Result<[Timestamp; 2], String> {
    let found = || zone.to_ambiguous_timestamp(local);
    if matches!(found().offset(), AmbiguousOffset::Gap { .. }) {
        return Err(format!(
            "the clocks skipped {local}, because they were set forward; write a time before or after that"
        ));
    }
    Ok([found().earlier().map_err(|_| FORMS)?, found().later().map_err(|_| FORMS)?])
}

/// The last instant up to `now` with this time of day.
fn last_passed(time: Time, now: Timestamp, zone: &TimeZone) -> Result<Timestamp, String> {
    let shown = zone.to_datetime(now);
    let today = shown.date().to_datetime(time);
    let passed = |both: [Timestamp; 2]| both.into_iter().rfind(|instant| *instant <= now);
    match instants(today, zone).map(passed) {
        Ok(Some(instant)) => Ok(instant),
        Err(skipped) if today <= shown => Err(skipped),
        Ok(None) | Err(_) => {
            let [_, last] = instants(today.yesterday().map_err(|_| FORMS)?, zone)?;
            Ok(last)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_berlin(text: &str, now: &str) -> String {
        let zone = TimeZone::get("Europe/Berlin").unwrap();
        parse_in(text, now.parse().unwrap(), Some(&zone))
            .map_or_else(|reason| reason, |moment| moment.to_string())
    }

    #[test]
    fn every_form_names_its_moment() {
        for (text, expected) in [
            ("41", "41"),
            ("90m", "2026-12-27T07:30:00Z"),
            ("99999999d", "1970-01-01T00:00:00Z"),
            ("2026-12-27T03:12:00-05:00", "2026-12-27T08:12:00Z"),
            ("2026-12-27T03:12Z", "2026-12-27T03:12:00Z"),
            ("2026-12-27T03:12", "2026-12-27T02:12:00Z"),
            ("2026-07-01 03:12:30", "2026-07-01T01:12:30Z"),
            ("2026-12-27", "2026-12-26T23:00:00Z"),
            ("03:12", "2026-12-27T02:12:00Z"),
            ("3:12", "2026-12-27T02:12:00Z"),
            ("10:00", "2026-12-27T09:00:00Z"),
            ("10:01", "2026-12-26T09:01:00Z"),
        ] {
            assert_eq!(in_berlin(text, "2026-12-27T09:00:00Z"), expected, "{text}");
        }
        let wrong =
            ["", "now", "-5m", "+5m", "25:00", "03:12+02:00", "03:12-05", "2026-02-30", "1.5h"];
        for text in wrong.into_iter().chain(["2026-12-27T03:12[Asia/Tokyo]"]) {
            assert_eq!(in_berlin(text, "2026-12-27T09:00:00Z"), FORMS, "{text}");
        }
    }

    #[test]
    fn changes_of_the_clocks_are_not_guessed() {
        let (spring, autumn) = ("2026-03-29T09:00:00Z", "2026-10-25T09:00:00Z");
        assert!(in_berlin("2026-03-29T02:30", spring).contains("skipped"));
        assert!(in_berlin("02:30", spring).contains("skipped"));
        assert_eq!(in_berlin("02:30", "2026-03-29T00:00:00Z"), "2026-03-28T01:30:00Z");
        let twice = in_berlin("2026-10-25T02:30", autumn);
        assert!(twice.ends_with("2026-10-25T00:30:00Z or 2026-10-25T01:30:00Z"), "{twice}");
        assert_eq!(in_berlin("02:30", autumn), "2026-10-25T01:30:00Z");
        assert_eq!(in_berlin("02:30", "2026-10-25T01:10:00Z"), "2026-10-25T00:30:00Z");
    }

    #[test]
    fn unknown_zone_fails_only_local_times() {
        assert!(parse_in("03:12", of_ms(0), None).unwrap_err().contains("TZ"));
        assert!(parse_in("2026-12-27T03:12:00Z", of_ms(0), None).is_ok());
    }
}
