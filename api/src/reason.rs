//! Error reasons of the API, beside the model's rejection codes: stable texts, each with a
//! paragraph in `docs/rejections.md`.

use model::{Class, Rejection};
use std::{collections::BTreeMap, fmt::Display};

/// INVALID_ARGUMENT: a field of the request is missing, unknown or malformed; `field` names it.
pub const FIELD: &str = "FIELD";
/// UNAVAILABLE: the contacted node is not the leader and could not reach it. The request had no
/// effect.
pub const NOT_LEADER: &str = "NOT_LEADER";
/// UNAVAILABLE: there is no leader with a majority of the control nodes. The request had no effect.
pub const NO_LEADER: &str = "NO_LEADER";
/// UNAVAILABLE: the node did not reach the revision `at_least` in time.
pub const REVISION_NOT_REACHED: &str = "REVISION_NOT_REACHED";
/// RESOURCE_EXHAUSTED: a queue of the control plane is full. The request had no effect.
pub const OVERLOADED: &str = "OVERLOADED";
/// INVALID_ARGUMENT: the request exceeds the size of a log entry. It had no effect.
pub const COMMAND_TOO_LARGE: &str = "COMMAND_TOO_LARGE";
/// UNAVAILABLE: the node is stopping. The request had no effect.
pub const STOPPED: &str = "STOPPED";
/// UNAVAILABLE: the states of control nodes differ and no majority agrees. The request had no
/// effect.
pub const STATE_DISPUTED: &str = "STATE_DISPUTED";
/// UNAVAILABLE: no answer in time. The request may have had its effect: repeat it with the same
/// request id.
pub const UNKNOWN_OUTCOME: &str = "UNKNOWN_OUTCOME";
/// FAILED_PRECONDITION: an operator has to approve the joining machine.
pub const WAITING_FOR_APPROVAL: &str = "WAITING_FOR_APPROVAL";
/// OUT_OF_RANGE: revisions before `oldest` are compacted: list, then watch from the list's
/// revision.
pub const COMPACTED: &str = "COMPACTED";
/// RESOURCE_EXHAUSTED: the watcher read too slowly: resume from `resume_revision`.
pub const LAGGED: &str = "LAGGED";
/// OUT_OF_RANGE: a chunk does not begin at the end of the upload: continue at `offset`.
pub const UPLOAD_OFFSET: &str = "UPLOAD_OFFSET";
/// UNAVAILABLE: the host is unreachable, so its logs cannot be read.
pub const HOST_NOT_CONNECTED: &str = "HOST_NOT_CONNECTED";
/// INTERNAL: this node has a fault; its log has the details.
pub const FAULT: &str = "FAULT";
/// FAILED_PRECONDITION: a learner cannot lead.
pub const LEARNER: &str = "LEARNER";
/// FAILED_PRECONDITION: the leader has no contact with a control node.
pub const NODE_SILENT: &str = "NODE_SILENT";
/// FAILED_PRECONDITION: a control node is too many log entries behind.
pub const NOT_CAUGHT_UP: &str = "NOT_CAUGHT_UP";
/// FAILED_PRECONDITION: no majority of the remaining voters is reachable.
pub const QUORUM_AT_RISK: &str = "QUORUM_AT_RISK";
/// FAILED_PRECONDITION: the removal of a control node has started, but no majority is available to
/// finish it.
pub const REMOVAL_BEGUN: &str = "REMOVAL_BEGUN";
/// FAILED_PRECONDITION: no other voter is reachable that could lead.
pub const NO_SUCCESSOR: &str = "NO_SUCCESSOR";
/// ABORTED: the next leader did not take over in time; an election follows.
pub const NOT_TAKEN_OVER: &str = "NOT_TAKEN_OVER";
/// INVALID_ARGUMENT: a manifest cannot be read, or has an unknown field or an invalid value.
pub const INVALID_MANIFEST: &str = "INVALID_MANIFEST";
/// INVALID_ARGUMENT: an option of `Deploy` or `Scale` is missing, or does not suit the deployment.
pub const INVALID_OPTION: &str = "INVALID_OPTION";
/// FAILED_PRECONDITION: a change takes something away, and `allow_removal` lacks its kind.
pub const NOT_CONFIRMED: &str = "NOT_CONFIRMED";
/// The end of its remedy. A CLI that has the flag does not print it.
pub const FLAG_SINCE: &str = "; the CLI has this flag since 0.18";
/// ABORTED: an image is still being copied from another registry. Repeat the request at the same node.
pub const IMAGE_FETCHING: &str = "IMAGE_FETCHING";
/// FAILED_PRECONDITION: an agent could not export or import a volume.
pub const VOLUME_FAILED: &str = "VOLUME_FAILED";
/// FAILED_PRECONDITION: a forwarded connection could not be opened, or broke.
pub const FORWARD_FAILED: &str = "FORWARD_FAILED";
/// PERMISSION_DENIED: the settings of a host do not allow a forward to this address.
pub const FORWARD_NOT_ALLOWED: &str = "FORWARD_NOT_ALLOWED";
/// RESOURCE_EXHAUSTED: a host has as many forwarded connections as its settings allow.
pub const TOO_MANY_FORWARDS: &str = "TOO_MANY_FORWARDS";
/// FAILED_PRECONDITION: the receiver of a notifier did not accept a test.
pub const NOTIFIER_FAILED: &str = "NOTIFIER_FAILED";
/// FAILED_PRECONDITION: the repository of a Git source cannot be read.
pub const SOURCE_UNREADABLE: &str = "SOURCE_UNREADABLE";
/// RESOURCE_EXHAUSTED: a tenant has tested its notifiers too often.
pub const TOO_MANY_TESTS: &str = "TOO_MANY_TESTS";
/// UNAVAILABLE: the control node cannot reach an identity provider. The request had no effect.
pub const PROVIDER_UNREACHABLE: &str = "PROVIDER_UNREACHABLE";
/// FAILED_PRECONDITION: the answers of an identity provider do not fit its resource.
pub const PROVIDER_MISCONFIGURED: &str = "PROVIDER_MISCONFIGURED";

/// All of the above.
pub const REASONS: &[&str] = &[
    VOLUME_FAILED,
    FORWARD_FAILED,
    FORWARD_NOT_ALLOWED,
    TOO_MANY_FORWARDS,
    NOTIFIER_FAILED,
    SOURCE_UNREADABLE,
    TOO_MANY_TESTS,
    PROVIDER_UNREACHABLE,
    PROVIDER_MISCONFIGURED,
    INVALID_MANIFEST,
    INVALID_OPTION,
    NOT_CONFIRMED,
    IMAGE_FETCHING,
    LEARNER,
    NODE_SILENT,
    NOT_CAUGHT_UP,
    QUORUM_AT_RISK,
    REMOVAL_BEGUN,
    NO_SUCCESSOR,
    NOT_TAKEN_OVER,
    FIELD,
    NOT_LEADER,
    NO_LEADER,
    REVISION_NOT_REACHED,
    OVERLOADED,
    COMMAND_TOO_LARGE,
    STOPPED,
    STATE_DISPUTED,
    UNKNOWN_OUTCOME,
    COMPACTED,
    LAGGED,
    UPLOAD_OFFSET,
    HOST_NOT_CONNECTED,
    FAULT,
];

/// The rejection of an invalid `field`: `message` describes the error, `remedy` the correct value.
pub fn bad_field(field: &str, message: impl Display, remedy: impl Into<String>) -> Rejection {
    Rejection {
        class: Class::InvalidArgument,
        code: FIELD.to_owned(),
        message: message.to_string(),
        field: field.to_owned(),
        remedy: remedy.into(),
        details: BTreeMap::new(),
    }
}

/// The refusal of output to a reader that may see it only masked.
pub fn cannot_mask() -> Rejection {
    let message = "the host cannot mask the secrets in this output, because it lacks one of them";
    let remedy = "read it with the role exec, or try again later";
    let (class, code) = (model::Class::PermissionDenied, "ROLE".to_owned());
    Rejection { class, code, ..bad_field("", message, remedy) }
}
