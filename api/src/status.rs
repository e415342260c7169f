//! Errors on the wire, and their reading at the client.
//!
//! Every error has google.rpc details: `ErrorInfo{reason, domain "muster", metadata}`, and a
//! `BadRequest` violation if a field is invalid. The metadata contain the facts of the error and
//! two more keys: `remedy`, and `done`, which says whether the request may have had its effect
//! (`no` or `unknown`). A rejection that the log stores under the request id also has `answer`:
//! every other try with that id gets the same answer. [`ClientError`] has the same fields at the
//! client.

pub mod history;
pub mod manifest_errors;

use crate::reason;
use model::{
    Class, NodeId, Rejection, Revision,
    rejection::Code::{RequestExpired, RulesUnknown},
};
use std::{collections::BTreeMap, fmt};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, FieldViolation, StatusExt};

/// `ErrorInfo.domain` of every error.
pub const DOMAIN: &str = "muster";

/// Most violations in one error; the metadata `violations` has the full number.
pub const VIOLATIONS_MAX: usize = 50;

/// Longest text of one violation, in bytes, because errors are sent in HTTP/2 headers.
pub const VIOLATION_BYTES_MAX: usize = 300;

#[expect(clippy::disallowed_types, reason = "tonic-types takes no other map")]
type Metadata = std::collections::HashMap<String, String>;

const REMEDY: &str = "remedy";
const DONE: &str = "done";
const ANSWER: &str = "answer";

/// One of several errors in a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldError {
    /// Field, or path inside an image.
    pub field: String,
    /// Its stable code and the error.
    pub description: String,
}

/// The status of a rejection.
pub fn rejected(rejection: &Rejection) -> Status {
    let violations = if rejection.field.is_empty() {
        Vec::new()
    } else {
        vec![FieldError { field: rejection.field.clone(), description: rejection.message.clone() }]
    };
    rejected_with(rejection, &violations)
}

/// The status of a rejection from the log. Under a request id it is the answer to all tries, with
/// two exceptions: `REQUEST_EXPIRED` means that the first answer was dropped, and a node may return
/// `RULES_UNKNOWN` without the log.
pub fn decided(rejection: &Rejection) -> Status {
    rejected(&from_the_log(rejection))
}

/// A rejection with the details that [`decided`] adds.
pub fn from_the_log(rejection: &Rejection) -> Rejection {
    let of_one_try = [RequestExpired, RulesUnknown].map(|code| code.as_str());
    let mut rejection = rejection.clone();
    if !of_one_try.contains(&rejection.code.as_str()) {
        rejection.details.insert(ANSWER.to_owned(), "final".to_owned());
    }
    rejection
}

/// The status of a rejection with several errors, such as those of an image.
pub fn rejected_with(rejection: &Rejection, violations: &[FieldError]) -> Status {
    let mut metadata = rejection.details.clone();
    metadata.insert(REMEDY.to_owned(), rejection.remedy.clone());
    // The first answer was dropped: this try had no effect, but an earlier one may have had.
    let done = if rejection.code == RequestExpired.as_str() { "unknown" } else { "no" };
    metadata.insert(DONE.to_owned(), done.to_owned());
    if violations.len() > VIOLATIONS_MAX {
        metadata.insert("violations".to_owned(), violations.len().to_string());
    }
    build(code_of(rejection.class), &rejection.code, &rejection.message, metadata, violations)
}

/// UNAVAILABLE, without effect: `NOT_LEADER` when a leader is known but unreachable, `NO_LEADER`
/// when there is none with a majority.
pub fn unavailable_not_leader(hint: Option<NodeId>) -> Status {
    let Some(hint) = hint else {
        let message = "no leader answers: this node cannot reach a majority of the control nodes, \
            or an election is in progress";
        let remedy = "try again; if this persists, check that a majority of the control nodes are running \
            and can reach each other (`muster control status` shows the view of each)";
        return certain(Code::Unavailable, reason::NO_LEADER, message, remedy, None);
    };
    let message = "the node is not the leader and could not reach the leader";
    let (remedy, leader) = ("try again, or ask another node", Some(("leader", hint.to_string())));
    certain(Code::Unavailable, reason::NOT_LEADER, message, remedy, leader)
}

/// UNAVAILABLE `REVISION_NOT_REACHED`: the contacted node is still at `now`.
pub fn revision_not_reached(wanted: Revision, now: Revision) -> Status {
    let message = format!("this node is at revision {now} and did not reach {wanted} in time");
    let remedy = "ask another node, or read without at_least; if no node reaches it, the revision \
        belongs to another cluster";
    let now = Some(("revision", now.to_string()));
    certain(Code::Unavailable, reason::REVISION_NOT_REACHED, &message, remedy, now)
}

/// RESOURCE_EXHAUSTED `OVERLOADED`: the request had no effect.
pub fn overloaded() -> Status {
    let message = "a queue of the control plane is full";
    certain(Code::ResourceExhausted, reason::OVERLOADED, message, "try again a little later", None)
}

/// UNAVAILABLE `PROVIDER_UNREACHABLE`: the request had no effect.
pub fn provider_unreachable() -> Status {
    let message = "the control node cannot reach the identity provider";
    let remedy = "try again; an admin sees the cause with `muster get providers`";
    certain(Code::Unavailable, reason::PROVIDER_UNREACHABLE, message, remedy, None)
}

/// INVALID_ARGUMENT `COMMAND_TOO_LARGE`: the request had no effect, and a retry does not help.
pub fn command_too_large(bytes: u64, max: u64) -> Status {
    let message =
        format!("the request produces a command of {bytes} bytes, but the limit is {max}");
    rejected(&Rejection {
        class: Class::InvalidArgument,
        code: reason::COMMAND_TOO_LARGE.to_owned(),
        message,
        field: "request".to_owned(),
        remedy: "split it: apply fewer documents at a time, or make them smaller".to_owned(),
        details: [("bytes", bytes), ("max", max)]
            .map(|(name, size)| (name.to_owned(), size.to_string()))
            .into(),
    })
}

/// UNAVAILABLE `STOPPED`: the request had no effect.
pub fn stopped() -> Status {
    certain(Code::Unavailable, reason::STOPPED, "the node is stopping", "ask another node", None)
}

/// UNAVAILABLE `STATE_DISPUTED`: the states of control nodes differ and no majority agrees; the
/// request had no effect.
pub fn state_disputed() -> Status {
    let message = "control nodes differ in their state, and no majority agrees on one";
    let remedy = "start the control nodes that are down; if all are up, see docs/upgrades.md";
    certain(Code::Unavailable, reason::STATE_DISPUTED, message, remedy, None)
}

/// UNAVAILABLE `UNKNOWN_OUTCOME`: no answer in time; the request may have had its effect.
pub fn unknown_outcome() -> Status {
    let metadata = BTreeMap::from([
        (REMEDY.to_owned(), "repeat it with the same request id".to_owned()),
        (DONE.to_owned(), "unknown".to_owned()),
    ]);
    let message = "the command timed out; it may have been applied";
    build(Code::Unavailable, reason::UNKNOWN_OUTCOME, message, metadata, &[])
}

/// OUT_OF_RANGE `COMPACTED`: revisions before `oldest` are compacted.
pub fn compacted(oldest: Revision) -> Status {
    let message = format!("history before revision {oldest} has been compacted");
    let remedy = "list the resources again, then watch from the revision of the list";
    let oldest = Some(("oldest", oldest.to_string()));
    certain(Code::OutOfRange, reason::COMPACTED, &message, remedy, oldest)
}

/// RESOURCE_EXHAUSTED `LAGGED`: the watcher read too slowly and was disconnected.
pub fn lagged(resume: Revision) -> Status {
    let remedy = "resume from resume_revision";
    let resume = Some(("resume_revision", resume.to_string()));
    certain(Code::ResourceExhausted, reason::LAGGED, "the watcher read too slowly", remedy, resume)
}

/// OUT_OF_RANGE `UPLOAD_OFFSET`: the chunk does not begin at the end of the upload.
pub fn upload_offset(offset: u64) -> Status {
    let message = format!("the upload continues at byte {offset}");
    let offset = Some(("offset", offset.to_string()));
    certain(Code::OutOfRange, reason::UPLOAD_OFFSET, &message, "send the chunk at offset", offset)
}

/// UNAVAILABLE `HOST_NOT_CONNECTED`: the logs of an unreachable host cannot be read.
pub fn host_not_connected() -> Status {
    let remedy = "wait until the host is back in contact";
    certain(
        Code::Unavailable,
        reason::HOST_NOT_CONNECTED,
        "the host is out of contact",
        remedy,
        None,
    )
}

/// UNAVAILABLE `HOST_NOT_CONNECTED`: the agent has a session, but its answer is overdue.
pub fn host_silent(message: &str) -> Status {
    let remedy = "try again; if that fails too, check the load of the host";
    certain(Code::Unavailable, reason::HOST_NOT_CONNECTED, message, remedy, None)
}

/// UNAVAILABLE `HOST_NOT_CONNECTED`: the agent disconnected, but its host counts as in contact until its lease ends.
pub fn host_disconnected(lost_after: std::time::Duration) -> Status {
    let message = format!(
        "the host's agent has disconnected; `muster get hosts` shows the host as LOST if the agent stays away \
         for {} s",
        lost_after.as_secs()
    );
    let remedy =
        "try again in a few seconds; if it does not reconnect, check the agent on the host";
    certain(Code::Unavailable, reason::HOST_NOT_CONNECTED, &message, remedy, None)
}

/// INTERNAL `FAULT`: this node has no free space.
pub fn disk_full() -> Status {
    let remedy = "free space on that node's disk, then try again";
    certain(Code::Internal, reason::FAULT, "the disk of the control node is full", remedy, None)
}

/// INTERNAL `FAULT`: this node has a fault. The details are in its log, not in the answer.
pub fn fault() -> Status {
    let remedy = "ask another node, and read this node's log";
    certain(Code::Internal, reason::FAULT, "the node could not complete the request", remedy, None)
}

fn certain(
    code: Code,
    reason: &str,
    message: &str,
    remedy: &str,
    fact: Option<(&str, String)>,
) -> Status {
    let mut metadata: BTreeMap<String, String> =
        fact.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    metadata.insert(REMEDY.to_owned(), remedy.to_owned());
    metadata.insert(DONE.to_owned(), "no".to_owned());
    build(code, reason, message, metadata, &[])
}

fn build(
    code: Code,
    reason: &str,
    message: &str,
    metadata: BTreeMap<String, String>,
    violations: &[FieldError],
) -> Status {
    let mut details = ErrorDetails::new();
    details.set_error_info(reason, DOMAIN, metadata.into_iter().collect::<Metadata>());
    if !violations.is_empty() {
        let shown = violations.iter().take(VIOLATIONS_MAX).map(|violation| {
            FieldViolation::new(cut(&violation.field), cut(&violation.description))
        });
        details.set_bad_request(shown.collect::<Vec<_>>());
    }
    Status::with_error_details(code, message, details)
}

fn cut(text: &str) -> &str {
    text.get(..text.floor_char_boundary(VIOLATION_BYTES_MAX)).unwrap_or(text)
}

/// The gRPC code of a rejection class.
pub fn code_of(class: Class) -> Code {
    match class {
        Class::InvalidArgument => Code::InvalidArgument,
        Class::NotFound => Code::NotFound,
        Class::AlreadyExists => Code::AlreadyExists,
        Class::Aborted => Code::Aborted,
        Class::FailedPrecondition => Code::FailedPrecondition,
        Class::PermissionDenied => Code::PermissionDenied,
        Class::Unauthenticated => Code::Unauthenticated,
        Class::ResourceExhausted => Code::ResourceExhausted,
    }
}

/// The rejection class of a gRPC code, if there is one.
pub fn class_of(code: Code) -> Option<Class> {
    Some(match code {
        Code::InvalidArgument => Class::InvalidArgument,
        Code::NotFound => Class::NotFound,
        Code::AlreadyExists => Class::AlreadyExists,
        Code::Aborted => Class::Aborted,
        Code::FailedPrecondition => Class::FailedPrecondition,
        Code::PermissionDenied => Class::PermissionDenied,
        Code::Unauthenticated => Class::Unauthenticated,
        Code::ResourceExhausted => Class::ResourceExhausted,
        _ => return None,
    })
}

/// An error from the server, or a failure to reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientError {
    /// gRPC code.
    pub code: Code,
    /// Stable reason, such as `PARTITIONS_CHANGED`; empty if the error is not muster's, for example
    /// a broken connection.
    pub reason: String,
    /// The rejected field; may be empty.
    pub field: String,
    /// The error in one sentence.
    pub message: String,
    /// Remedy; may be empty.
    pub remedy: String,
    /// Facts for programs, without remedy and done.
    pub metadata: BTreeMap<String, String>,
    /// All listed errors; the first is that of `field`.
    pub violations: Vec<FieldError>,
    /// Whether the request certainly had no effect.
    pub certainly_not_done: bool,
    /// Whether the log rejected the request: then every other try with the same request id got the
    /// same answer.
    pub answers_all_tries: bool,
}

impl From<Status> for ClientError {
    fn from(status: Status) -> Self {
        let details = status.get_error_details();
        let (reason, mut metadata) = match details.error_info() {
            Some(info) if info.domain == DOMAIN => {
                let facts = info.metadata.iter().map(|(key, value)| (key.clone(), value.clone()));
                (info.reason.clone(), facts.collect())
            }
            _ => (String::new(), BTreeMap::new()),
        };
        let violations: Vec<FieldError> = details
            .bad_request()
            .map(|bad| bad.field_violations.iter())
            .into_iter()
            .flatten()
            .map(|violation| FieldError {
                field: violation.field.clone(),
                description: violation.description.clone(),
            })
            .collect();
        Self {
            code: status.code(),
            reason,
            field: violations.first().map(|first| first.field.clone()).unwrap_or_default(),
            message: status.message().to_owned(),
            remedy: metadata.remove(REMEDY).unwrap_or_default(),
            certainly_not_done: metadata.remove(DONE).is_some_and(|done| done == "no"),
            answers_all_tries: metadata.remove(ANSWER).is_some(),
            metadata,
            violations,
        }
    }
}

impl ClientError {
    /// Whether a retry with the same request id, at this node or another, may succeed soon.
    pub fn is_worth_repeating(&self) -> bool {
        let passing = [
            reason::NOT_LEADER,
            reason::NO_LEADER,
            reason::REVISION_NOT_REACHED,
            reason::OVERLOADED,
            reason::STOPPED,
            reason::STATE_DISPUTED,
            reason::UNKNOWN_OUTCOME,
        ];
        if self.reason.is_empty() {
            matches!(self.code, Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
        } else {
            passing.contains(&self.reason.as_str())
        }
    }

    /// The rejection, if it is one: a retry gets the same answer.
    pub fn rejection(&self) -> Option<Rejection> {
        if self.reason.is_empty() || self.is_worth_repeating() {
            return None;
        }
        Some(Rejection {
            class: class_of(self.code)?,
            code: self.reason.clone(),
            message: self.message.clone(),
            field: self.field.clone(),
            remedy: self.remedy.clone(),
            details: self.metadata.clone(),
        })
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.reason.is_empty() {
            write!(f, "{}: {}", self.code.description(), self.message)
        } else {
            write!(f, "{}: {}", self.reason, self.message)
        }
    }
}

impl std::error::Error for ClientError {}

#[cfg(test)]
#[path = "status/tests.rs"]
mod tests;
