//! Pins keep single clusters on a version and its settings, while updates pass them by.
//!
//! A pin is outside the spec, so it begins no rollout and retries no failed one. Each pinned cluster has a workload
//! revision of its own, which is newer than all that it has run: hosts choose secrets by that number, attribute their data
//! to it, and take a lower one for a return.

mod history;
pub(crate) mod passwords;
pub(crate) mod probation;
mod renewal;

pub(crate) use history::EndedPin;
pub use history::PinnedPeriod;
pub use renewal::pin_step;

use crate::{Deployment, DeploymentCluster, DeploymentSpec, Name, Revision, Timestamp};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// The pin of one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SitePin {
    /// The workload revision of its spec.
    pub revision: Revision,
    /// The revision of the command that set it.
    pub since: Revision,
    /// The caller that set it.
    pub by: String,
    /// The time of that.
    pub at: Timestamp,
    /// The caller's reason; may be empty.
    pub reason: String,
    /// For a rollback: the revision of the first generation that it takes back.
    pub takes_back: Option<Revision>,
    /// The workload revision that asks no idle probe. If it is an earlier one than `revision`, none does.
    pub urgent_revision: Revision,
    /// Whether its next renewal ignores freezes and idle probes.
    pub is_hurried: bool,
    /// The renewal that the cluster has not run yet.
    pub renewal: Option<PinRenewal>,
    /// Whether the cluster takes part in updates again. The pin stays as its way back until it has run one.
    pub is_lifted: bool,
    /// The failure with which the cluster has returned to it; may be empty.
    pub failure: String,
}

/// The change of a pinned spec for new secrets or another number of replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PinRenewal {
    /// The revision to which the hosts may fall back. Its secrets are kept.
    pub from: Revision,
    /// Whether the cluster ran before, so that other pins wait for it.
    pub is_awaited: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct PinnedSpec {
    generation: u64,
    spec: DeploymentSpec,
    /// Its workload revisions, each with its cluster.
    revisions: BTreeMap<Revision, Name>,
}

/// The pins of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pins {
    /// By cluster. A pin outlasts the time in which its cluster is no target, as after a wrong label.
    pub sites: BTreeMap<Name, SitePin>,
    specs: Vec<PinnedSpec>,
}

/// An operator's request about the pin of one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PinRequest {
    /// Tenant.
    pub tenant: Name,
    /// Deployment.
    pub deployment: Name,
    /// Cluster.
    pub cluster: Name,
    /// The request.
    pub action: PinAction,
    /// The reason for a pin; may be empty.
    pub reason: String,
}

/// See [`PinRequest`]. Variants are appended only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PinAction {
    /// Pin the cluster to the spec that it is to run.
    Keep,
    /// Pin it to the version and settings of this generation.
    RollBack(u64),
    /// End its pin.
    Lift {
        /// Whether its update ignores windows and freezes.
        now: bool,
    },
}

/// A change of one pin. New specs get the revision of their command.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PinChange {
    /// An operator has pinned the cluster.
    Set {
        /// The generation of the spec.
        generation: u64,
        /// The spec.
        spec: Box<DeploymentSpec>,
        /// See [`SitePin::takes_back`].
        takes_back: Option<Revision>,
        /// The operator's reason.
        reason: String,
    },
    /// The pin has the present secrets and replicas in this spec.
    Renewed(Box<DeploymentSpec>, PinRenewal),
    /// The cluster runs its renewal.
    Proven,
    /// See [`SitePin::is_hurried`].
    Hurried,
    /// See [`SitePin::is_lifted`].
    Lifted,
    /// The cluster is pinned again, because the present version has failed there for this reason.
    Returned(String),
    /// The pin is gone.
    Ended,
}

impl fmt::Display for PinChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Set { generation, .. } => write!(f, "is set to generation {generation}"),
            Self::Renewed(..) => f.write_str("gets the present secrets and replicas"),
            Self::Proven => f.write_str("runs with the present secrets and replicas"),
            Self::Hurried => f.write_str("no longer waits for a freeze"),
            Self::Lifted => f.write_str("is lifted"),
            Self::Returned(reason) => write!(f, "holds again: {reason}"),
            Self::Ended => f.write_str("has ended"),
        }
    }
}

impl Pins {
    /// Whether there are none, not even lifted ones.
    pub fn is_empty(&self) -> bool {
        self.sites.is_empty()
    }

    /// The pin of a cluster, unless it is lifted.
    pub fn of(&self, cluster: &Name) -> Option<&SitePin> {
        self.sites.get(cluster).filter(|pin| !pin.is_lifted)
    }

    /// The pins that are not lifted, by cluster.
    pub fn in_force(&self) -> impl Iterator<Item = (&Name, &SitePin)> {
        self.sites.iter().filter(|(_, pin)| !pin.is_lifted)
    }

    /// The pin that a workload revision belongs to, even if it is lifted.
    pub(crate) fn at(&self, revision: Revision) -> Option<&SitePin> {
        self.sites.get(self.specs.iter().find_map(|pinned| pinned.revisions.get(&revision))?)
    }

    pub(crate) fn has_lifted(&self) -> bool {
        self.sites.values().any(|pin| pin.is_lifted)
    }

    /// The revision to which a cluster returns from a failed update.
    pub(crate) fn way_back(&self, cluster: &Name, stable: Revision) -> Revision {
        self.sites.get(cluster).map_or(stable, |pin| pin.revision)
    }

    pub(super) fn specs(&self) -> impl Iterator<Item = (Revision, u64, &DeploymentSpec)> {
        self.specs.iter().flat_map(|pinned| {
            pinned.revisions.keys().map(move |at| (*at, pinned.generation, &pinned.spec))
        })
    }

    pub(crate) fn specs_mut(&mut self) -> impl Iterator<Item = &mut DeploymentSpec> {
        self.specs.iter_mut().map(|pinned| &mut pinned.spec)
    }

    /// The number of different versions and settings, if `cluster` had `spec`.
    pub(crate) fn versions_with(&self, cluster: &Name, spec: &DeploymentSpec) -> usize {
        let mut different = vec![spec];
        for pinned in &self.specs {
            if pinned.revisions.values().any(|name| name != cluster)
                && !different.iter().any(|known| known.runs_like(&pinned.spec))
            {
                different.push(&pinned.spec);
            }
        }
        different.len()
    }

    /// Stores a pin with the spec of its revision.
    pub(crate) fn put(
        &mut self,
        cluster: &Name,
        pin: SitePin,
        generation: u64,
        spec: &DeploymentSpec,
    ) {
        let revisions = BTreeMap::from([(pin.revision, cluster.clone())]);
        let mut known = self.specs.iter_mut();
        match known.find(|pinned| pinned.generation == generation && pinned.spec == *spec) {
            Some(pinned) => pinned.revisions.extend(revisions),
            None => self.specs.push(PinnedSpec { generation, spec: spec.clone(), revisions }),
        }
        self.change(|sites| drop(sites.insert(cluster.clone(), pin)));
    }

    /// Changes pins, and drops the specs that none needs afterwards.
    pub(crate) fn change(&mut self, change: impl FnOnce(&mut BTreeMap<Name, SitePin>)) {
        change(&mut self.sites);
        for pinned in &mut self.specs {
            pinned.revisions.retain(|revision, cluster| {
                self.sites.get(cluster).is_some_and(|pin| {
                    pin.revision == *revision
                        || pin.renewal.is_some_and(|renewal| renewal.from == *revision)
                })
            });
        }
        self.specs.retain(|pinned| !pinned.revisions.is_empty());
    }
}

impl Deployment {
    /// Whether a pin keeps a cluster from updates.
    pub fn is_pinned(&self, part: &DeploymentCluster) -> bool {
        self.pins.at(*part.runs).is_some_and(|pin| !pin.is_lifted)
    }

    /// Whether updates go to a cluster. No other one proves or fails them, or holds them up.
    pub fn follows_updates(&self, part: &DeploymentCluster) -> bool {
        part.targeted && !self.is_pinned(part)
    }

    /// The workload revision that a cluster has once all updates have ended.
    pub(crate) fn final_revision_on(&self, cluster: &Name) -> Revision {
        self.pins.of(cluster).map_or(self.workload_revision, |pin| pin.revision)
    }

    /// Whether the order of a cluster asks no idle probe.
    pub(crate) fn is_urgent_on(&self, cluster: &Name) -> bool {
        let Some(pin) = self.pins.of(cluster) else { return self.is_urgent() };
        let restart = self.restart.as_ref();
        let later = restart.filter(|restart| restart.renews.is_none() && restart.id > pin.revision);
        later.map_or(pin.urgent_revision == pin.revision, |restart| restart.now)
    }

    /// The words about its pins in its status.
    pub(crate) fn pins_text(&self) -> Option<String> {
        let names = Vec::from_iter(self.pins.in_force().take(4).map(|(name, _)| name.as_str()));
        let more = if names.len() > 3 { ", .." } else { "" };
        let named = names[..names.len().min(3)].join(", ");
        (!names.is_empty()).then(|| format!("pinned on {named}{more}"))
    }

    /// The same for the status of one cluster.
    pub(crate) fn pin_text(&self, part: &DeploymentCluster) -> Option<String> {
        let runs = *part.runs;
        let keeps_labels =
            part.pinned.contains_key(&runs) || part.kept_labels.pinned.contains_key(&runs);
        let labels = if keeps_labels { ", where changed labels wait for the unpin" } else { "" };
        (part.targeted && self.is_pinned(part))
            .then(|| format!("pinned to generation {}{labels}", self.spec_at(runs).0))
    }
}
