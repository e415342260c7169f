//! Claims: the persistent volume claims of charts.
//!
//! Each has a row like an unnamed volume of its chart's job, named `APPLICATION/SLOT/claim:NAMESPACE/NAME`. Only its agent
//! knows which claims a release has, so the rows follow its reports. A claim has no mark, and never moves. No rule about a
//! claim may end the placement of a running chart, because that uninstalls the release.

use super::{StoredVolume, VolumeId, VolumeKey};
use crate::{CopyConflict, DriverKind, Job, JobKey, LossCause, Name, State, Workload};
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

impl ClaimFacts {
    /// Whether it has a volume.
    pub fn has_data(self) -> bool {
        self.obstacle != Some(ClaimObstacle::Unbound)
    }

    /// The facts after a report. A claim never loses its volume, so such a report is of a successor, and must not hide the loss.
    pub(crate) fn updated(self, reported: Self) -> Self {
        if self.has_data() && !reported.has_data() { self } else { reported }
    }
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
            Self::SeveralNodes | Self::NotAFolder => "use the backups of its storage",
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

    /// Whether its data stays on its host when its job has to leave.
    pub fn never_moves(&self) -> bool {
        self.host_folder().is_some() || self.claim().is_some()
    }
}

impl VolumeKey {
    /// The job of an unnamed volume, which need not exist.
    pub(crate) fn job(&self) -> Option<JobKey> {
        let Self { tenant, deployment, cluster, id, .. } = self.clone();
        let VolumeId::OfJob { application, slot, .. } = id else { return None };
        Some(JobKey { tenant, deployment, cluster, application, slot })
    }
}

impl StoredVolume {
    /// Whether it is a claim without a volume, which has nothing to lose.
    pub(crate) fn is_unbound(&self) -> bool {
        self.claim.is_some_and(|facts| !facts.has_data())
    }

    /// Whether it is a claim that was lost with its host's row. Its job has waited since, so a claim that the host reports again has the data.
    pub(crate) fn is_of_deleted_host(&self, host: &Name) -> bool {
        let loss = self.loss.as_deref().filter(|_| self.claim.is_some() && self.is_lost());
        loss.is_some_and(|loss| loss.cause == LossCause::HostDeleted && loss.host == *host)
    }
}

impl State {
    /// The claims of a chart's job on all hosts, without those that its release no longer uses.
    pub(super) fn claims_of(&self, job: &JobKey, workload: &Workload) -> Vec<VolumeId> {
        if workload.driver != DriverKind::Helm {
            return Vec::new();
        }
        let first = VolumeKey::of(job, VolumeId::of_job(job, SIGN), &Name::first());
        let all =
            self.volumes.range(first..).take_while(|(key, _)| key.job().as_ref() == Some(job));
        let used = all.filter(|(_, copy)| copy.claim.is_some_and(|facts| !facts.is_unused));
        let mut ids: Vec<VolumeId> = used.map(|(key, _)| key.id.clone()).collect();
        ids.dedup();
        ids
    }

    /// The facts of a claim. A host without a row gets those of the current copy.
    pub(crate) fn claim_facts(&self, key: &VolumeKey) -> Option<ClaimFacts> {
        key.id.claim().filter(|_| !self.is_before(18))?;
        let current = || self.current_copy(key.clone()).map(|(_, copy)| copy);
        Some(
            self.volumes.get(key).or_else(current).and_then(|copy| *copy.claim).unwrap_or_default(),
        )
    }

    /// Whether an agent's report of a claim changes the state. A restore keeps the facts with which it began.
    pub fn is_news_of_claim(&self, key: &VolumeKey, facts: ClaimFacts) -> bool {
        if self.is_before(18) || key.id.claim().is_none() {
            return false;
        }
        let Some(copy) = self.volumes.get(key) else {
            let host = self.host(&key.tenant, &key.host);
            return host.is_some_and(|row| row.drivers.contains(&DriverKind::Helm));
        };
        copy.restore.is_none()
            && (copy.claim.is_none_or(|known| known.updated(facts) != known)
                || *copy.doubt == Some(CopyConflict::Unreadable)
                || facts.has_data() && copy.is_of_deleted_host(&key.host))
    }

    /// Whether an agent may give this claim up. Only an operator ends a loss or a restore. A deletion needs its
    /// confirmation, which also covers the copies from before updates.
    pub fn may_release_claim(&self, key: &VolumeKey) -> bool {
        self.volumes.get(key).is_some_and(|copy| {
            copy.claim.is_some() && copy.restore.is_none() && copy.loss.is_none() && !copy.deleting
        })
    }

    /// Whether this is a claim whose end is no loss: it has no data, an operator replaces it, or no release needs it.
    pub(crate) fn is_dispensable_claim(&self, key: &VolumeKey) -> bool {
        let at = || (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
        self.volumes.get(key).and_then(|copy| *copy.claim).is_some_and(|facts| {
            facts.is_unused
                || matches!(
                    facts.obstacle,
                    Some(ClaimObstacle::Unbound | ClaimObstacle::OfOperator)
                )
                || !self.deployment_clusters.contains(&at())
        })
    }

    /// Whether this is a claim on a host whose agent cannot list claims.
    pub(crate) fn is_unlisted_claim(&self, key: &VolumeKey) -> bool {
        self.claim_facts(key).is_some()
            && self.host(&key.tenant, &key.host).is_some_and(|row| row.agent_lacks(18))
    }

    /// Whether a stopped chart has to stay so for its claims. A start elsewhere, or later, would uninstall it first.
    pub(crate) fn waits_for_claims(&self, key: &JobKey, job: &Job, workload: &Workload) -> bool {
        job.placements.last().is_some_and(|copy| {
            !self.claims_of(key, workload).is_empty()
                && super::binding::is_usable(self, key, workload, &copy.host).is_err()
        })
    }
}
