//! Claims: the persistent volume claims of charts.
//!
//! Each has a row like an unnamed volume of its chart's job, named `APPLICATION/SLOT/claim:NAMESPACE/NAME`. Only its agent
//! knows which claims a release has, so the rows follow its reports. A claim has no mark, and never moves. No rule about a
//! claim may end the placement of a running chart, because that uninstalls the release.

use super::VolumeId;
use crate::JobKey;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Begins the `path` of a claim's id.
const SIGN: &str = "/claim:";

/// An agent's knowledge of a claim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClaimFacts {
    /// Why backups lack it.
    pub obstacle: Option<ClaimObstacle>,
    /// Whether the installed release neither names nor mounts it, as after its StatefulSet was scaled down.
    pub is_unused: bool,
    /// Whether somebody else made it, as with `existingClaim`. A deletion removes only its row.
    pub is_foreign: bool,
}

/// The reason why a claim cannot be copied. Variants are appended only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ClaimObstacle {
    /// It has no volume yet, and so no data.
    Unbound,
    /// Its Kubernetes has more than one node.
    SeveralNodes,
    /// Its volume is no folder of the node, but of CSI, NFS or a block device.
    NotAFolder,
    /// The agent does not see the node's folder, or is not root.
    NoAccess,
    /// An operator manages it for a custom resource.
    OfOperator,
}

impl ClaimObstacle {
    /// The reason, to follow "because".
    pub fn cause(self) -> &'static str {
        match self {
            Self::Unbound => "it has no volume yet",
            Self::SeveralNodes => "its cluster has several nodes",
            Self::NotAFolder => "its volume is not a folder of the node",
            Self::NoAccess => "the agent cannot read the node's folder",
            Self::OfOperator => "a Kubernetes operator manages it",
        }
    }

    /// The way to a backup.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Unbound => "wait until a pod mounts it",
            Self::SeveralNodes | Self::NotAFolder => {
                "add a dump to the policy, or use the backups of its storage"
            }
            Self::NoAccess => {
                "run the agent as root on the node, or import the cluster with `muster cluster import --backups`"
            }
            Self::OfOperator => "use the operator's backups",
        }
    }
}

impl fmt::Display for ClaimObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.cause(), self.remedy())
    }
}

impl VolumeId {
    /// A claim of a chart's job.
    pub fn of_claim(job: &JobKey, namespace: &str, name: &str) -> Self {
        Self::of_job(job, &format!("{SIGN}{namespace}/{name}"))
    }

    /// The namespace and the name, if it is a claim.
    pub fn claim(&self) -> Option<(&str, &str)> {
        let Self::OfJob { path, .. } = self else { return None };
        path.strip_prefix(SIGN)?.split_once('/').filter(|(_, name)| !name.contains('/'))
    }
}
