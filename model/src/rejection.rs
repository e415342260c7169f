//! Rejections: deterministic answers that a command is not allowed. Every replica gives the same
//! one. A rejection is an answer, not a fault. Each code has a paragraph in `docs/rejections.md`.

mod codes;
pub(crate) mod panicked;

pub use codes::{CODES, Code};

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Class of a rejection: it sets the gRPC code and the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Class {
    /// The request is invalid in every state.
    InvalidArgument,
    /// The named resource does not exist, or belongs to another tenant.
    NotFound,
    /// The resource exists with other content.
    AlreadyExists,
    /// Another change came first; read again and retry.
    Aborted,
    /// The present state does not allow the change.
    FailedPrecondition,
    /// The caller lacks the permission.
    PermissionDenied,
    /// The caller has no valid certificate.
    Unauthenticated,
    /// A limit is reached.
    ResourceExhausted,
}

/// A rejection.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Rejection {
    /// Class.
    pub class: Class,
    /// Stable reason, `SCREAMING_SNAKE_CASE`, such as `PARTITIONS_CHANGED`.
    pub code: String,
    /// One sentence: the rejected value and the rule.
    pub message: String,
    /// Path of the rejected field, such as `spec.targets.clusters[2]`; may be empty.
    pub field: String,
    /// One sentence: how to correct the request.
    pub remedy: String,
    /// Facts for programs, such as `was` and `now`.
    pub details: BTreeMap<String, String>,
}

/// The answer to a command.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Reply {
    /// The command succeeded.
    Done {
        /// Resource name such as `tenants/acme/deployments/shop`; empty for commands without a
        /// resource.
        resource: String,
        /// Whether the state changed.
        changed: bool,
    },
    /// Per-item answers, in the order of the items.
    Items(Vec<Result<(), Rejection>>),
    /// Answers of a batch, in order.
    Batch(#[serde(deserialize_with = "crate::command::batch_depth::items")] Vec<Reply>),
    /// The number of the session that `ConnectHost` opened.
    Session(u64),
}

/// The outcome of a proposal, the same on every replica and for every repetition of its request id.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Outcome {
    /// The revision of the command; for a repeated request, of the first one.
    pub revision: crate::Revision,
    /// The answer.
    pub result: Result<Reply, Rejection>,
}
