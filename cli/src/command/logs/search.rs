//! The flags that choose lines by their text and time.

use super::Arguments;
use crate::{failure::Failure, moment::Past};
use api::{
    log_search::{LineFilter, NEWEST_MAX, time_at},
    v1,
};

/// A search for the hosts. The command itself filters the last lines of failures.
pub(super) struct Search {
    asked: v1::LogSearch,
    pub(super) filter: LineFilter,
}

impl Search {
    /// `None` if the flags need no search. A duration in `--since` needs none: each host subtracts it from its clock.
    pub(super) fn of(arguments: &Arguments, now_ms: u64) -> Result<Option<Self>, Failure> {
        let time = |moment: Past| time_at(moment.ms(now_ms));
        let filter_of = |search: &v1::LogSearch| {
            LineFilter::of(search).map_err(|bad| {
                let flag = if bad.field == "text" { "grep" } else { "until" };
                Failure::usage(bad.message, &bad.remedy).at(flag)
            })
        };
        let mut asked = v1::LogSearch {
            text: arguments.grep.clone().unwrap_or_default(),
            since: arguments.since.and_then(time),
            until: arguments.until.and_then(time),
            ..Default::default()
        };
        filter_of(&asked)?;
        if arguments.since.and_then(Past::ago).is_some() {
            asked.since = None;
        }
        let filter = filter_of(&asked)?;
        Ok(if filter.takes_all() { None } else { Some(Self { asked, filter }) })
    }

    /// The search for one copy. The command itself applies a `tail` that is too long for a host.
    pub(super) fn request(&self, tail: Option<u32>) -> v1::LogSearch {
        v1::LogSearch { newest: tail.filter(|lines| *lines <= NEWEST_MAX), ..self.asked.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args as _, FromArgMatches as _};

    /// The seconds of the range that the hosts get, or the flag that is wrong.
    fn range(flags: &str) -> String {
        let command = Arguments::augment_args(clap::Command::new("logs"));
        let words = ["logs", "shop"].into_iter().chain(flags.split(' '));
        let Ok(matches) = command.try_get_matches_from(words) else { return "usage".to_owned() };
        match Search::of(&Arguments::from_arg_matches(&matches).unwrap(), 1_000_000) {
            Ok(Some(Search { asked, .. })) => {
                format!("{:?}", [asked.since, asked.until].map(|time| time.map(|own| own.seconds)))
            }
            Ok(None) => "no search".to_owned(),
            Err(failure) => failure.field.clone(),
        }
    }

    #[test]
    fn flags_give_a_range() {
        for (flags, expected) in [
            ("--since 10m", "no search"),
            ("--since 10m --grep -x", "[None, None]"),
            ("--since 10m --until 5m", "[None, Some(700)]"),
            ("--since 1970-01-01T01:01:00+01:00", "[Some(60), None]"),
            ("--since 5m --until 10m", "until"),
            ("--grep two\nlines", "grep"),
            ("--since 1970-02-30T00:01:00", "usage"),
            ("--until 5m --follow", "usage"),
        ] {
            assert_eq!(range(flags), expected, "{flags}");
        }
    }
}
