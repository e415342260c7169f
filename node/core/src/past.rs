//! The past, as far back as the journal of this node goes.
//!
//! `timeline` finds the revision of a time, and `rewind` rebuilds its state.

use api::reason::bad_field;
use model::{Rejection, Revision, State, Timestamp};

pub(crate) mod rewind;
pub mod timeline;

/// A time may be this far ahead of the node's, because the caller's clock may be, in ms.
const SKEW_MS: u64 = 30_000;

/// A moment that a request names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    Revision(Revision),
    Time(Timestamp),
}

impl Moment {
    /// Reads a field of a request; `None` if it is empty.
    pub fn read(field: &str, text: &str) -> Result<Option<Self>, Rejection> {
        if text.is_empty() {
            return Ok(None);
        }
        if let Some(revision) = manifest::units::digits(text) {
            return Ok(Some(Self::Revision(Revision(revision))));
        }
        let time: jiff::Timestamp = text.parse().map_err(|_| {
            let message = format!("{field} is neither a time with an offset nor a revision");
            bad_field(field, message, "write it like 2026-12-27T03:12:00Z, or like 4711")
        })?;
        Ok(Some(Self::Time(Timestamp(u64::try_from(time.as_millisecond()).unwrap_or_default()))))
    }

    /// Whether no later command can change the state of this moment.
    fn is_settled(self, state: &State) -> bool {
        match self {
            Self::Revision(revision) => revision <= state.globals.revision,
            Self::Time(time) => time < state.globals.time,
        }
    }

    /// Rejects a moment in the future of a current state.
    pub fn check_passed(self, field: &str, state: &State, now: Timestamp) -> Result<(), Rejection> {
        let newest = state.globals.revision;
        let message = match self {
            Self::Revision(revision) if revision > newest => {
                format!("revision {revision} is in the future: the newest one is {newest}")
            }
            Self::Time(time) if time.since_ms(now) > SKEW_MS => {
                format!("the time is {} in the future", rough_span(time.since_ms(now)))
            }
            Self::Revision(_) | Self::Time(_) => return Ok(()),
        };
        Err(bad_field(field, message, "name an earlier moment; check the clock and the time zone"))
    }
}

/// Such as `36 hours`, rounded down.
pub fn rough_span(ms: u64) -> String {
    match ms / 1_000 {
        seconds @ 0..120 => format!("{seconds} seconds"),
        seconds @ 120..7_200 => format!("{} minutes", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} hours", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}
