//! Events about recorded work, and their lines.

use super::{DeploymentWork, Work, WorkCursor};
use crate::Name;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A change of a tenant's recorded work. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the field `tenant` means the same in all events")]
pub enum WorkEvent {
    /// A command has left work to later steps.
    Added { tenant: Name, work: Work },
    /// A step reaches this position. The changes of rollouts and restarts up to there take effect.
    Advanced { tenant: Name, to: WorkCursor },
    /// The pass has ended.
    Done { tenant: Name },
}

impl fmt::Display for WorkEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Added { tenant, work } => write!(f, "steps of {tenant} will {work}"),
            Self::Advanced { tenant, to } => match to {
                WorkCursor::Start => write!(f, "steps of {tenant} are at the start"),
                WorkCursor::Cluster(name) => write!(f, "steps of {tenant} reach cluster {name}"),
                WorkCursor::Host(name) => write!(f, "steps of {tenant} reach host {name}"),
                WorkCursor::End => write!(f, "steps of {tenant} reach the end"),
            },
            Self::Done { tenant } => write!(f, "steps of {tenant} are done"),
        }
    }
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Labels => f.write_str("hand down labels"),
            Self::Deployment(name, work) => {
                let words = match work {
                    DeploymentWork::Targets => "update the targets",
                    DeploymentWork::Summaries => "update the status",
                    DeploymentWork::Parts { .. } => "change clusters",
                    DeploymentWork::Orders => "renew the orders",
                    DeploymentWork::Volumes => "delete the volumes",
                    DeploymentWork::Rollout => "begin the update",
                };
                write!(f, "{words} of {name}")
            }
            Self::Deletion => f.write_str("delete clusters and hosts"),
            Self::Task(owner, _) => write!(f, "update the targets of {owner}"),
            Self::TaskReview => f.write_str("apply the gate to tasks"),
            Self::Migrations(name, _) => write!(f, "repeat the migrations of {name}"),
            Self::Operation(name) => write!(f, "queue operation {name}"),
            Self::OperationEnd(_) => f.write_str("end a deleted operation"),
        }
    }
}
