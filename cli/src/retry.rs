//! Which calls are retried, and when.
//!
//! | answer | meaning | read, or change with a request id | change without a request id |
//! |---|---|---|---|
//! | a result | success | - | - |
//! | a rejection with a code | final | no retry | no retry |
//! | `NO_LEADER`, `NOT_LEADER`, `STOPPED`, `REVISION_NOT_REACHED`, no connection | no effect | next node | next node |
//! | `UNIMPLEMENTED`, a change for an older node | no effect | next node, for one round | next node, for one round |
//! | `OVERLOADED` | no effect | next node, after a pause | next node, after a pause |
//! | `UNKNOWN_OUTCOME`, a broken connection, no answer in time | unknown | next node, same id | no retry |
//!
//! All tries of a call carry the same request id, so the cluster carries the call out once and
//! repeats its first answer. Pauses follow [`BACKOFF`], with random jitter,
//! so that clients do not return at the same moment. A pause follows each round over all nodes, and
//! each `OVERLOADED`. The deadline of the call ends all retries.
//!
//! If any try of a change may have been carried out, the outcome is unknown, whatever the later
//! answers were. The exception is a rejection that the log holds under the request id: it applies
//! to every try.

use api::{
    reason::{OVERLOADED, UNKNOWN_OUTCOME},
    status::ClientError,
};
use model::retry::Backoff;
use outbound::{DialError, Step, find_cause};
use std::{error::Error, time::Duration};
use tonic::{Code, ConnectError, Status};

/// The pauses before retries, without jitter.
const BACKOFF: Backoff = Backoff::from_millis(50, 1_000);

/// The effect of sending a call again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// None: the call reads.
    Read,
    /// None: the change has a request id, so the cluster repeats its first answer.
    Idempotent,
    /// Another change.
    NotIdempotent,
}

/// The meaning of the error of a try.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TryResult {
    /// Rejected: every node would give the same answer.
    Rejected,
    /// No effect. Another node may carry it out, or this one later.
    NotExecuted,
    /// No effect, because the node was overloaded.
    Overloaded,
    /// No effect, because the node is of an earlier release.
    Unsupported,
    /// It may have been carried out.
    Unknown,
}

impl TryResult {
    pub(crate) fn of(status: &Status) -> Self {
        if unknown_token(status).is_some() {
            return Self::Rejected;
        }
        let error = ClientError::from(status.clone());
        if error.reason == OVERLOADED {
            return Self::Overloaded;
        }
        if error.code == Code::Unimplemented {
            // During an upgrade another node may know the call.
            return Self::Unsupported;
        }
        match (error.reason.as_str(), error.is_worth_repeating()) {
            ("", true) if was_not_sent(status) => Self::NotExecuted,
            ("", true) => Self::Unknown,
            // The connection broke during the call.
            ("", false) if broke(status) => Self::Unknown,
            (UNKNOWN_OUTCOME, _) => Self::Unknown,
            (_, true) if error.certainly_not_done => Self::NotExecuted,
            (_, true) => Self::Unknown,
            (_, false) => Self::Rejected,
        }
    }

    /// Whether the call may be retried after this result.
    pub(crate) fn may_repeat(self, effect: CallKind) -> bool {
        match self {
            Self::Rejected => false,
            Self::NotExecuted | Self::Overloaded | Self::Unsupported => true,
            Self::Unknown => effect != CallKind::NotIdempotent,
        }
    }
}

/// The cause, if a node has made no connection because it does not know the API token.
pub(crate) fn unknown_token(status: &Status) -> Option<&DialError> {
    find_cause::<DialError>(status).filter(|error| error.step == Step::Token)
}

/// Whether the call failed because no connection could be opened.
fn was_not_sent(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Whether the connection broke during the call. Such errors come from gRPC and have no reason
/// code.
pub(crate) fn broke(status: &Status) -> bool {
    match status.code() {
        Code::Unknown => true,
        Code::Internal => status.message().starts_with("h2 protocol error"),
        _ => false,
    }
}

/// Counts a pause of a call, and returns its length: 50 to 100 % of the backoff.
pub(crate) fn next_pause(pauses: &mut u32) -> Duration {
    let whole = BACKOFF.pause(*pauses);
    *pauses += 1;
    rand::random_range(whole / 2..=whole)
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::status;

    #[test]
    fn call_without_request_id_is_retried_only_if_not_executed() {
        let rejected = api::status::rejected(&api::reason::bad_field("name", "bad", "mend it"));
        let cases = [
            (rejected, TryResult::Rejected),
            (status::host_not_connected(), TryResult::Rejected),
            (status::unavailable_not_leader(None), TryResult::NotExecuted),
            (status::stopped(), TryResult::NotExecuted),
            (status::overloaded(), TryResult::Overloaded),
            (status::unknown_outcome(), TryResult::Unknown),
            (Status::unavailable("the connection broke"), TryResult::Unknown),
            (Status::unknown("transport error"), TryResult::Unknown),
            (Status::internal("h2 protocol error: reset"), TryResult::Unknown),
            (Status::internal("a fault"), TryResult::Rejected),
            (Status::deadline_exceeded("late"), TryResult::Unknown),
            (Status::cancelled("late"), TryResult::Unknown),
            (Status::from_error(Box::new(ConnectError("no route".into()))), TryResult::NotExecuted),
        ];
        for (status, expected) in cases {
            let try_result = TryResult::of(&status);
            assert_eq!(try_result, expected, "{status:?}");
            let again = [CallKind::Read, CallKind::Idempotent, CallKind::NotIdempotent]
                .map(|effect| try_result.may_repeat(effect));
            let unknown = try_result == TryResult::Unknown;
            let repeated = try_result != TryResult::Rejected;
            assert_eq!(again, [repeated, repeated, repeated && !unknown], "{status:?}");
        }
    }

    #[test]
    fn pauses_have_jitter() {
        let spread: std::collections::BTreeSet<_> = (0..64).map(|_| next_pause(&mut 9)).collect();
        assert!(spread.iter().all(|pause| (500..=1_000).contains(&pause.as_millis())));
        assert!(spread.len() > 48, "{} pauses of 64 differ", spread.len());
    }
}
