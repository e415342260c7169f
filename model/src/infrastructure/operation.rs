//! Operations: work on the machines themselves. Each host has its runs, which are its desired and its current state.

use super::{KubernetesVersion, invalid};
use crate::{
    Added, ConfigRollout, Digest, Host, Labels, Name, Rejection, Revision, Timestamp, Uid,
    limits::{MEMBERS_MAX, SOAK_MAX_MS},
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The work of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HostAction {
    /// Reboot, until the boot id has changed and the jobs run again.
    Reboot,
    /// Install the updates of the operating system, and reboot if they need it.
    Update,
    /// Replace the agent with the program in this image.
    Upgrade(Digest),
    /// Make the host a Kubernetes cluster of one node, which takes charts.
    #[serde(serialize_with = "crate::added_variant::<15, _>")]
    InstallKubernetes,
    /// Upgrade that cluster.
    #[serde(serialize_with = "crate::added_variant::<15, _>")]
    UpgradeKubernetes,
    /// Remove that cluster with its data.
    #[serde(serialize_with = "crate::added_variant::<15, _>")]
    RemoveKubernetes,
    /// Give the host a [`HostConfig`](crate::HostConfig), or remove it.
    #[serde(serialize_with = "crate::added_variant::<18, _>")]
    Configure,
}

impl HostAction {
    /// Its word in every interface.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Reboot => "reboot",
            Self::Update => "update",
            Self::Upgrade(_) => "upgrade",
            Self::InstallKubernetes => "install_kubernetes",
            Self::UpgradeKubernetes => "upgrade_kubernetes",
            Self::RemoveKubernetes => "remove_kubernetes",
            Self::Configure => "configure",
        }
    }

    /// Whether it installs, upgrades or removes Kubernetes.
    pub fn is_of_kubernetes(self) -> bool {
        matches!(self, Self::InstallKubernetes | Self::UpgradeKubernetes | Self::RemoveKubernetes)
    }

    /// The time after which a host that has reported neither progress nor its result counts as failed, in ms.
    pub(crate) fn deadline_ms(self) -> u64 {
        60_000 * if matches!(self, Self::Reboot | Self::Configure) { 45 } else { 180 }
    }
}

/// An operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Operation {
    /// The work.
    pub action: HostAction,
    /// Its hosts by name.
    #[serde(default)]
    pub hosts: BTreeSet<Name>,
    /// Its hosts by own and inherited labels. Without names and labels: all.
    #[serde(default)]
    pub selector: Labels,
    /// Hosts at a time, after the first has succeeded.
    pub parallel: u32,
    /// Whether it is a policy, which updates its hosts whenever they have updates.
    #[serde(default)]
    pub repeat: bool,
    /// Whether it ignores windows and freezes.
    #[serde(default)]
    pub now: bool,
    /// Time for which a host and its jobs have to stay healthy afterwards, in ms; `None`: the usual one.
    #[serde(default)]
    pub soak_ms: Added<1523, Option<u64>>,
    /// The version of Kubernetes to install, or to upgrade to.
    #[serde(default)]
    pub version: Added<1544, Option<KubernetesVersion>>,
    /// For a removal of Kubernetes: the id of the installation that may be deleted on each host.
    #[serde(default)]
    pub delete_data: Added<1545, BTreeMap<Name, String>>,
    /// The versions of the configuration that owns it.
    #[serde(default)]
    pub config: Added<1875, Option<Box<ConfigRollout>>>,
}

impl Operation {
    pub(crate) fn check(&self) -> Result<(), Rejection> {
        if !(1..=10_000).contains(&self.parallel) {
            return invalid("parallel", "parallel is not between 1 and 10,000");
        }
        if self.hosts.len() > MEMBERS_MAX || self.selector.len() > 10 {
            return invalid("hosts", "an operation names at most 10,000 hosts and 10 labels");
        }
        if self.soak_ms.is_some_and(|soak_ms| soak_ms > SOAK_MAX_MS) {
            return invalid("soak", "soak is longer than 30 days");
        }
        if self.repeat && self.action != HostAction::Update {
            return invalid("repeat", "only an update can be repeated");
        }
        self.check_kubernetes_fields()
    }

    /// Whether it is meant for a host whose machine has joined.
    pub(crate) fn includes(&self, host: &Host) -> bool {
        host.state == crate::HostState::Onboarded
            && host.meta.deletion.is_none()
            && host.is_selected(&self.hosts, &self.selector)
            && (self.action != HostAction::UpgradeKubernetes
                || !self.hosts.is_empty()
                || host.kubernetes_version().is_some())
    }
}

/// The state of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum HostRunState {
    /// It waits for its turn, its window or its host.
    Waiting,
    /// The agent has the order.
    Running,
    /// It is complete.
    Succeeded,
    /// It has failed, and no further host begins.
    Failed,
    /// The host does not allow it.
    Skipped,
}

impl HostRunState {
    /// Its word in every interface.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "WAITING",
            Self::Running => "RUNNING",
            Self::Succeeded => "SUCCEEDED",
            Self::Failed => "FAILED",
            Self::Skipped => "SKIPPED",
        }
    }

    /// Whether the run is over.
    pub fn has_ended(self) -> bool {
        self > Self::Running
    }
}

/// An operation on one host.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HostRun {
    /// Name of the operation.
    pub operation: Name,
    /// Its uid: the name may be used again.
    pub uid: Uid,
    /// The work.
    pub action: HostAction,
    /// State.
    pub state: HostRunState,
    /// Start of that state.
    pub since: Timestamp,
    /// The revision at which it began, which identifies it to the agent; 0 before.
    pub id: Revision,
    /// The agent's last word about it.
    pub text: String,
    /// The facts by which its effect is judged, from its begin on.
    pub check: Added<1524, Option<Box<super::RunCheck>>>,
    /// Whether a skipped run lost its operation while it ran; `None` below feature level 16.
    pub is_orphaned: Added<1694, Option<bool>>,
    /// When its agent last reported progress, such as that of a download. Its time limit counts from then.
    pub advanced_at: Added<1656, Option<Timestamp>>,
}

impl Host {
    /// The newest run of each operation.
    pub fn newest_runs(&self) -> impl Iterator<Item = &HostRun> {
        let is_newest = |(at, run): &(usize, &HostRun)| {
            self.runs[at + 1..].iter().all(|later| later.uid != run.uid)
        };
        self.runs.iter().enumerate().filter(is_newest).map(|(_, run)| run)
    }

    /// The run that its agent has to carry out.
    pub fn present_run(&self) -> Option<&HostRun> {
        self.runs.iter().find(|run| run.state == HostRunState::Running)
    }
}
