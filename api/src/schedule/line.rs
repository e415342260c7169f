//! The text of a schedule: the rule for its two day fields, its steps, and the forms of other schedulers.
//!
//! In Debian's cron a day has to match both day fields if one of them begins with `*`, and otherwise either. The parser,
//! and so every earlier release, asks for both only if one is a lone `*`, or if the day of week begins with `+`. Stored
//! lines and orders keep that reading, and the API adds the `+` where the two differ. So a line of an earlier release
//! keeps its days.

use crate::reason::bad_field;
use model::Rejection;

const FORM: &str =
    "write minute, hour, day of month, month and day of week, such as \"30 2 * * *\", or @daily";

/// The unit of each field, the period after which it begins again, and the number of its values.
const PERIODS: [(&str, &str, u32); 5] = [
    ("minutes", "hour", 60),
    ("hours", "day", 24),
    ("days", "month", 31),
    ("months", "year", 12),
    ("days", "week", 7),
];

fn fields(line: &str) -> Option<[&str; 5]> {
    line.split_whitespace().collect::<Vec<_>>().try_into().ok()
}

/// The text before the last field, and the rest.
fn split_at_weekday(line: &str) -> (&str, &str) {
    line.split_at(line.trim_end().trim_end_matches(|c: char| !c.is_whitespace()).len())
}

/// Whether the parser takes the days of either day field, where Debian's cron takes those of both.
pub fn is_either_day(line: &str) -> bool {
    let Some([_, _, day, _, weekday]) = fields(line) else { return false };
    let is_any = |field: &&str| matches!(field.split(',').next(), Some("*" | "?"));
    let both = [day, weekday];
    !weekday.starts_with('+')
        && !both.iter().any(is_any)
        && both.iter().any(|field| field.starts_with('*'))
}

/// The stored form of a line that a user wrote.
pub(crate) fn to_stored(line: &str, either_day: bool) -> String {
    if either_day || !is_either_day(line) {
        return line.to_owned();
    }
    let (before, weekday) = split_at_weekday(line);
    format!("{before}+{weekday}")
}

/// The line that users see for a stored one.
pub(crate) fn to_written(stored: &str) -> String {
    let (before, weekday) = split_at_weekday(stored);
    let plain = weekday.strip_prefix('+').map(|weekday| format!("{before}{weekday}"));
    plain.filter(|line| is_either_day(line)).unwrap_or_else(|| stored.to_owned())
}

/// Whether two lines have the same day of month and day of week.
pub fn has_same_days(one: &str, other: &str) -> bool {
    let days = |line: &str| {
        fields(line).map(|[_, _, day, _, weekday]| format!("{day} {weekday}").to_uppercase())
    };
    days(one).is_some_and(|own| Some(own) == days(other))
}

/// Each step of a line, with the position of its field and the range before it.
fn steps(line: &str) -> impl Iterator<Item = (usize, &str, u32)> {
    fields(line).into_iter().flatten().enumerate().flat_map(|(position, field)| {
        field.split(',').filter_map(move |item| {
            let (range, step) = item.split_once('/')?;
            Some((position, range, step.parse::<u32>().ok()?))
        })
    })
}

/// Rejects a step that is longer than its field. One of exactly that length, such as `*/60`, does what it says.
///
/// # Errors
/// `FIELD` at `schedule`.
pub fn check_steps(line: &str) -> Result<(), Rejection> {
    let long = steps(line).find(|(position, _, step)| *step > PERIODS[*position].2);
    let Some((position, _, step)) = long else { return Ok(()) };
    let (unit, period, most) = PERIODS[position];
    let message = format!(
        "the step /{step} does not mean every {step} {unit}: it begins again each {period}, so only its first value matches"
    );
    let instead = match position {
        0 => {
            "write whole hours like \"0 */2 * * *\"; every 90 minutes takes two schedules, \"0 */3 * * *\" and \"30 1-23/3 * * *\""
        }
        1 => "write whole days like \"0 0 */2 * *\"",
        2 => "write whole months like \"0 0 1 */2 *\"",
        3 => "write a yearly schedule like \"0 0 1 1 *\"",
        _ => "name days of the month like \"0 0 1,15 * *\"",
    };
    Err(bad_field("schedule", message, format!("use a step of at most {most}, or {instead}")))
}

/// Describes a step of minutes or hours that matches only twice, and at unequal distances, such as `*/45`.
pub fn uneven_step(line: &str) -> Option<String> {
    steps(line).find_map(|(position, range, step)| {
        let (unit, period, most) = PERIODS[position];
        (position < 2 && range == "*" && step > most / 2 && step < most).then(|| {
            let rest = most - step;
            format!("*/{step} begins again each {period}, so its times are alternately {step} and {rest} {unit} apart")
        })
    })
}

/// The rejection of a stored line that the parser refuses for this `reason`.
pub(super) fn invalid(stored: &str, reason: &str) -> Rejection {
    let line = to_written(stored);
    let words: Vec<&str> = line.split_whitespace().collect();
    let first = words.first().copied().unwrap_or_default().to_ascii_lowercase();
    let (reason, remedy) = if first.starts_with("cron_tz=") || first.starts_with("tz=") {
        let zone = words[0].split_once('=').map_or("", |(_, zone)| zone).trim_matches(['"', '\'']);
        let remedy = format!("remove it from the schedule, and set timeZone: {zone:.80}");
        ("the time zone is a separate field".to_owned(), remedy)
    } else if first == "@every" {
        let remedy = match words.get(1).and_then(|interval| every(interval)) {
            Some(same) => format!("write \"{same}\""),
            None => "write a step like \"*/15 * * * *\" or \"0 */6 * * *\"".to_owned(),
        };
        ("@every is not supported, because schedules follow the clock".to_owned(), remedy)
    } else if first.starts_with('@') {
        let remedy = "write only @hourly, @daily, @weekly, @monthly or @yearly, or five fields";
        ("it is not a predefined schedule".to_owned(), remedy.to_owned())
    } else if words.len() > 5 {
        let reason = format!("it has {} fields instead of 5", words.len());
        (reason, format!("leave out seconds, years and commands: {FORM}"))
    } else if words.len() < 5 {
        ("it has fewer than 5 fields".to_owned(), FORM.to_owned())
    } else if reason.contains("Range out of bounds") {
        let remedy =
            "write a range upwards and within its field, such as FRI-SAT,SUN-MON for FRI-MON";
        ("a range runs backwards or is too wide".to_owned(), remedy.to_owned())
    } else {
        (reason.trim_start_matches("Component error: ").to_owned(), FORM.to_owned())
    };
    let shown = line.escape_debug().to_string();
    bad_field("schedule", format!("the schedule {shown:.80} is not valid: {reason}"), remedy)
}

/// The rejection of a line without any time.
pub(super) fn never() -> Rejection {
    bad_field("schedule", "the schedule never matches a date", FORM)
}

/// The line that repeats after an interval such as `15m`, if there is one.
fn every(interval: &str) -> Option<String> {
    let ms = u32::try_from(crate::duration::parse(interval).ok()?.as_millis()).ok()?;
    match ms.is_multiple_of(60_000).then_some(ms / 60_000)? {
        0 => None,
        1 => Some("* * * * *".to_owned()),
        60 => Some("0 * * * *".to_owned()),
        1_440 => Some("0 0 * * *".to_owned()),
        minutes if 60_u32.is_multiple_of(minutes) => Some(format!("*/{minutes} * * * *")),
        minutes if minutes.is_multiple_of(60) && 1_440_u32.is_multiple_of(minutes) => {
            Some(format!("0 */{} * * *", minutes / 60))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::CronSchedule;
    use model::Timestamp;

    /// The days of January 2027, which begins on a Friday.
    fn days(line: &str, either_day: bool) -> Vec<u64> {
        const DAY: u64 = 86_400_000;
        let (stored, start) = (to_stored(line, either_day), Timestamp(20_819 * DAY));
        assert_eq!(to_written(&stored), line);
        let times = CronSchedule::new(&stored, "").unwrap();
        let all = std::iter::successors(times.after(start), |time| times.after(*time));
        all.map(|time| time.since_ms(start) / DAY + 1).take_while(|day| *day <= 31).collect()
    }

    #[test]
    fn day_field_that_begins_with_a_star_does_not_widen_the_other() {
        assert_eq!(days("0 3 */2 * MON", false), [11, 25]);
        assert_eq!(days(" 0 3  1-7 * */7 ", false), [3]);
        assert_eq!(days("0 3 */1 * mon", false), [4, 11, 18, 25]);
        assert_eq!(days("0 3 */10,4 * */1", false), [1, 4, 11, 21, 31]);
        assert_eq!(days("0 3 */10 * *", false), [1, 11, 21, 31]);
        assert_eq!(days("0 3 */10 * ?", false), [1, 11, 21, 31]);
        assert_eq!(days("0 3 1-7 * +MON", false), [4]);
    }

    #[test]
    fn other_day_fields_and_lines_of_earlier_releases_take_either_day() {
        assert_eq!(days("0 3 1,15 * MON", false), [1, 4, 11, 15, 18, 25]);
        assert_eq!(days("0 3 1-31/10 * MON", false), [1, 4, 11, 18, 21, 25, 31]);
        assert_eq!(days("0 3 */10 * MON", true), [1, 4, 11, 18, 21, 25, 31]);
    }

    #[test]
    fn step_may_be_as_long_as_its_field() {
        for line in ["*/60 */24 */31 */12 */7", "0/15 * * * *", "@daily"] {
            assert_eq!((check_steps(line), uneven_step(line)), (Ok(()), None), "{line}");
        }
        for (line, meant) in [
            ("*/90 * * * *", "every 90 minutes"),
            ("5,0-59/120 * * * *", "every 120 minutes"),
            ("0 */36 * * *", "every 36 hours"),
            ("0 0 1/45 * *", "every 45 days"),
            ("0 0 1 */18 *", "every 18 months"),
            ("0 0 * * */14", "every 14 days"),
        ] {
            assert!(check_steps(line).unwrap_err().message.contains(meant), "{line}");
        }
        assert!(uneven_step("*/45 * * * *").unwrap().ends_with("45 and 15 minutes apart"));
    }

    #[test]
    fn forms_of_other_schedulers_get_their_remedy() {
        for (line, remedy) in [
            ("@every 1h", "write \"0 * * * *\""),
            ("@every 15m", "write \"*/15 * * * *\""),
            ("@every 6h", "write \"0 */6 * * *\""),
            ("@every 1h30m", "write a step like"),
            ("CRON_TZ=Europe/Oslo 0 3 * * *", "set timeZone: Europe/Oslo"),
            ("TZ=UTC @daily", "set timeZone: UTC"),
            ("@nightly", "@daily"),
            ("0 0 3 * * ?", "leave out seconds"),
            ("0 3 * *", "write minute, hour"),
        ] {
            let rejection = CronSchedule::new(line, "").unwrap_err();
            assert!(rejection.remedy.contains(remedy), "{line}: {rejection:?}");
            assert!(!rejection.message.contains("seconds"), "{line}: {rejection:?}");
        }
    }
}
