//! Commands about the commits of a Git source.

use super::{CommitError, CommitInfo, CommitWarning, ManagedKey};
use crate::{Digest, Name, Revision};
use serde::{Deserialize, Serialize};

/// The state of a source before a fetch. A result is rejected if it has changed since, so no commit replaces one that was
/// fetched later.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SourceGuard {
    /// The revision at which the source was created, or its spec last changed.
    pub source: Revision,
    /// The revision of its progress, which manual changes raise too; 0 before its first step.
    pub sync: Revision,
}

/// A step of one source.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SourceCommand {
    /// Tenant.
    pub tenant: Name,
    /// The source.
    pub source: Name,
    /// The step.
    pub step: SourceStep,
}

/// A step of a source. The log cuts texts and lists to its limits. Each step with a guard ends the open request. Variants
/// are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum SourceStep {
    /// Record a commit with all its resources, as the last command of the batch that applies it. `approval` is the id of
    /// its plan, if the `removals` needed one.
    Apply {
        guard: SourceGuard,
        commit: CommitInfo,
        inventory: Vec<InventoryItem>,
        removals: Vec<String>,
        approval: Option<String>,
        warnings: Vec<CommitWarning>,
    },
    /// Record a commit with the first of its `total` errors.
    Reject { guard: SourceGuard, commit: CommitInfo, errors: Vec<CommitError>, total: u32 },
    /// Record a commit that needs an approval. An earlier approval ends.
    Wait {
        guard: SourceGuard,
        commit: CommitInfo,
        plan_id: String,
        removals: Vec<String>,
        warnings: Vec<CommitWarning>,
    },
    /// Record a poll that found no new commit, with the reason and the text of its problem.
    Poll { guard: SourceGuard, problem: Option<(String, String)> },
    /// Allow the removals of the commit that waits, as far as they are those of this plan.
    Approve { commit: String, plan_id: String, keep: bool },
    /// Ask for a fetch. With `reset`, resources with drift are applied again.
    Request { reset: bool },
}

impl SourceStep {
    /// The guard of a step that follows a fetch; `None` for those of people.
    pub fn guard(&self) -> Option<SourceGuard> {
        match self {
            Self::Apply { guard, .. }
            | Self::Reject { guard, .. }
            | Self::Wait { guard, .. }
            | Self::Poll { guard, .. } => Some(*guard),
            Self::Approve { .. } | Self::Request { .. } => None,
        }
    }
}

/// A resource of a commit.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct InventoryItem {
    /// The resource.
    pub key: ManagedKey,
    /// The file of its manifest.
    pub file: String,
    /// Identifies its manifest and the files that this names.
    pub fingerprint: Digest,
    /// Whether its manifest is applied in this batch, which ends its drift.
    pub applied: bool,
}
