//! The author, the reason and the result of a deployment's spec.

use crate::Timestamp;
use serde::{Deserialize, Serialize};

/// The annotation of a draft that holds the reason for a change. It is not stored, so that it cannot explain a later one.
pub const REASON_ANNOTATION: &str = "muster/reason";

/// The note of one generation. It is empty below feature level 11.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct GenerationNote {
    /// The caller that applied it.
    pub by: String,
    /// The time of that.
    pub at: Timestamp,
    /// The caller's reason; may be empty.
    pub reason: String,
    /// When it first ran on all its clusters.
    pub ran_at: Option<Timestamp>,
    /// The last failure of its rollout; may be empty.
    pub failure: String,
}

/// An annotation of a draft that lets its update ignore maintenance windows. It is not stored.
pub const NOW_ANNOTATION: &str = "muster/now";
