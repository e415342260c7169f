//! Errors of reads of the past.

use super::certain;
use crate::reason;
use model::{Revision, Timestamp};
use tonic::{Code, Status};

/// OUT_OF_RANGE `COMPACTED`: the history of the answering node begins with this revision and time.
pub fn begins_later(oldest: Revision, time: Timestamp) -> Status {
    let time = i64::try_from(time.0).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    let time = time.unwrap_or_default();
    let message =
        format!("the history of this control node begins at {time}, with revision {oldest}");
    let remedy =
        "ask for a later moment, or try another control node; `muster audit` goes back further";
    certain(
        Code::OutOfRange,
        reason::COMPACTED,
        &message,
        remedy,
        Some(("oldest", oldest.to_string())),
    )
}

/// RESOURCE_EXHAUSTED `OVERLOADED`: the node is still at work, and keeps the result for the next try.
pub fn not_ready() -> Status {
    let message = "the node has not finished reading its journal";
    let remedy = "repeat the request with the same time or revision, or allow a longer timeout";
    certain(Code::ResourceExhausted, reason::OVERLOADED, message, remedy, None)
}
