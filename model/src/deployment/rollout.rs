//! Updates that go over the clusters of a deployment in waves.
//!
//! Each cluster says which spec it runs (`DeploymentCluster::runs`). A change of workloads begins a
//! [`Rollout`], and [`rollout_step`] says how it goes on: a function of the state. Planners propose
//! `AdvanceRollout` when there is a step, and `decide` computes it again.

mod approval;
mod choice;
mod evidence;
mod growth;
mod outcome;
mod overtaking;
pub(crate) mod probation;
mod removal;
mod renewal;
mod step;

pub use approval::CANARY_ANNOTATION;
pub(super) use approval::is_absent_from_approval;
pub(super) use choice::PendingClusters;
pub(super) use evidence::{UpdateEvidence, is_reachable};
pub(crate) use evidence::{
    awaited, can_prove, crashing_jobs, flapping_jobs, is_affected, is_proven,
};
pub(super) use growth::wave_size;
pub(super) use removal::watches_removal;
pub(crate) use renewal::{spec_to_renew, update_waits};
pub use step::rollout_step;
pub(crate) use step::{is_wave_busy, step_of_wave};

use crate::{Deployment, DeploymentCluster, DeploymentSpec, Labels, Name, Revision, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The clusters that one wave updates.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum WaveClusters {
    /// This many more clusters.
    Count(u32),
    /// Clusters until this percentage of all has the update.
    Percent(u32),
    /// All clusters with these labels.
    Selector(Labels),
    /// The canary of one update. No strategy has such a wave.
    #[serde(skip)]
    Canary(BTreeSet<Name>),
}

/// One wave of an update.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Wave {
    /// Its clusters.
    pub clusters: WaveClusters,
    /// Time for which they must run before the next wave begins, in ms.
    pub soak_ms: u64,
    /// Whether the next wave then waits for a promotion.
    pub approval: crate::Added<1761, bool>,
}

impl Wave {
    /// A wave that needs no approval.
    pub const fn new(clusters: WaveClusters, soak_ms: u64) -> Self {
        Self { clusters, soak_ms, approval: crate::Added(false) }
    }
}

/// The end of an update that failed on a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum OnFailure {
    /// All clusters return to the spec before.
    #[default]
    Rollback,
    /// The update goes no further, and the clusters that have it keep it.
    Pause,
}

/// An earlier spec that clusters still run, or return to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EarlierSpec {
    /// Its workload revision.
    pub revision: Revision,
    /// Its generation.
    pub generation: u64,
    /// The spec.
    pub spec: DeploymentSpec,
}

/// Phase of a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RolloutPhase {
    /// The clusters of the wave are being updated.
    Updating,
    /// They run. The next wave begins at this time if they still do.
    Soaking(Timestamp),
    /// An operator or a failure paused it.
    Paused,
    /// It failed: all clusters run the spec before.
    Held,
    /// The clusters of the wave have passed their soak, and are watched until the wave is promoted.
    #[serde(serialize_with = "crate::added_variant::<17, _>")]
    Approval,
}

/// An update that has not reached all clusters of its deployment.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rollout {
    /// Specs that clusters still run, or return to.
    pub earlier: Vec<EarlierSpec>,
    /// Workload revision of the last spec that reached all clusters.
    pub stable: Revision,
    /// Number of the wave, from 1; 0 before the first.
    pub wave: u32,
    /// Phase.
    pub phase: RolloutPhase,
    /// Why it is paused or held.
    pub reason: String,
    /// The begin of each wave so far, by its number.
    pub began: crate::Added<1112, BTreeMap<u32, Timestamp>>,
    /// Whether it ignores windows and freezes.
    pub now: crate::Added<1311, bool>,
    /// The wait of the queued cluster that is next; empty without one.
    pub waiting: crate::Added<1312, String>,
    /// The cause of a pause or hold; `None` below feature level 16.
    pub halt: crate::Added<1690, Option<HaltCause>>,
    /// Whether its first wave has run it; `false` below feature level 16.
    pub has_run: crate::Added<1688, bool>,
    /// Whether it has reached jobs that were newer than a restored backup, so that `stable` is no version to return to.
    pub replaces_newer: crate::Added<1657, bool>,
    /// The clusters that had failed their probation when an operator resumed it.
    pub excused: crate::Added<1861, BTreeSet<Name>>,
    /// The last wave that a person has promoted.
    pub promoted: crate::Added<1762, u32>,
    /// Whether no cluster has had its workload revision yet. Below feature level 18, only set if it may need approval.
    pub is_unused: crate::Added<1763, bool>,
    /// The revisions of the copies of earlier specs that it has made for changed secrets; empty below feature level 18.
    pub renewals: crate::Added<1815, BTreeSet<Revision>>,
    /// The copy of the stable spec with the present secrets, if no cluster ran it at the end of its renewal.
    pub unproven_renewal: crate::Added<1775, Option<Revision>>,
    /// The workload revision of a proven update that this one has overtaken. Clusters may have run it for days, so a
    /// failure takes none of them back to `stable`.
    pub overtaken: crate::Added<1847, Option<Revision>>,
    /// Whether sites have restored their data from before `stable`, which would change that data again.
    pub returns_data: crate::Added<1891, bool>,
    /// Whether its changed secrets ignore windows and freezes, while its version waits for them.
    pub has_urgent_secrets: crate::Added<1802, bool>,
    /// The number of times that it was resumed with rehearsals. Each time they begin again.
    pub resumes: crate::Added<1819, u32>,
}

/// The cause for which a rollout is paused or held.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HaltCause {
    /// An operator paused it.
    Operator,
    /// It failed on this cluster, or else with a required deployment.
    Failure(Option<Name>),
}

impl Rollout {
    pub(crate) fn halt_cause(&self) -> HaltCause {
        self.halt.0.clone().unwrap_or_else(|| crate::replay::legacy_text::halt_cause(&self.reason))
    }

    /// Whether only a promotion keeps the next wave from beginning.
    pub fn awaits_approval(&self) -> bool {
        self.phase == RolloutPhase::Approval && *self.promoted < self.wave
    }

    /// Whether a failure has halted it.
    pub fn has_failed(&self) -> bool {
        matches!(self.phase, RolloutPhase::Held | RolloutPhase::Paused)
            && self.halt_cause() != HaltCause::Operator
    }

    /// The cluster on which it has failed.
    pub fn failed_on(&self) -> Option<Name> {
        let HaltCause::Failure(cluster) = self.halt_cause() else { return None };
        cluster.filter(|_| self.has_failed())
    }
}

/// A step of a rollout.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RolloutStep {
    /// Update these clusters.
    Begin {
        /// Number of the wave.
        wave: u32,
        /// The clusters.
        clusters: Vec<Name>,
    },
    /// The clusters of the wave run: watch them until then.
    Soak {
        /// End of this time.
        until: Timestamp,
    },
    /// A watched cluster does not run any more.
    Interrupt,
    /// The update failed on a cluster.
    Fail {
        /// The cluster and its trouble.
        reason: String,
        /// The cause; `None` below feature level 16.
        halt: crate::Added<1691, Option<HaltCause>>,
    },
    /// All clusters have the update.
    Finish,
    /// An operator pauses it.
    Pause,
    /// An operator lets it go on, or lets it begin anew after a failure.
    Resume,
    /// These clusters of a wave have to wait.
    Queue {
        /// Number of the wave.
        wave: u32,
        /// The clusters, each with its reason.
        clusters: Vec<(Name, crate::WindowWait)>,
    },
    /// It no longer waits for windows and freezes.
    #[serde(rename = "Hurry")]
    IgnoreWindows,
    /// The wave waits for a promotion.
    AwaitApproval {
        /// Whether one of its clusters runs the update.
        has_run: bool,
    },
    /// A person lets the next wave begin.
    Promote,
    /// The clusters that wait for the update get changed secrets in a version that they run.
    RenewStable,
    /// A freeze has begun while these clusters deferred the update. Each keeps the revision that it runs, and is queued.
    Withdraw(Vec<(Name, Revision, crate::WindowWait)>),
    /// The update has failed its rehearsal or probation on a cluster. It goes no further, and the other clusters keep it,
    /// also if it has finished and cannot be taken back.
    Halt {
        /// The cluster.
        cluster: Name,
        /// The cluster and its trouble.
        reason: String,
    },
    /// A finished update has failed its probation on so many clusters that a new generation rolls it back.
    TakeBack {
        /// One of those clusters and its trouble.
        reason: String,
    },
    /// Its changed secrets no longer wait for windows and freezes.
    HurrySecrets,
}

impl RolloutStep {
    /// Whether a rollout takes this step only when a cluster runs its update.
    pub(crate) fn follows_proof(&self, rollout: &Rollout) -> bool {
        match self {
            Self::Begin { wave, .. } | Self::Queue { wave, .. } => {
                (1..*wave).contains(&rollout.wave)
            }
            Self::AwaitApproval { has_run } => *has_run,
            step => matches!(step, Self::Soak { .. }),
        }
    }
}

/// The first wave of a strategy without any. `growth` has the others.
const FIRST_WAVE: &[Wave] = &[Wave::new(WaveClusters::Count(1), 0)];

impl Deployment {
    /// The current spec and those that clusters still run, return to or are pinned to, each with its workload
    /// revision and generation.
    pub fn specs(&self) -> impl Iterator<Item = (Revision, u64, &DeploymentSpec)> {
        self.unpinned_specs().chain(self.pins.specs())
    }

    /// [`Self::specs`] without those of pins.
    pub(crate) fn unpinned_specs(&self) -> impl Iterator<Item = (Revision, u64, &DeploymentSpec)> {
        let earlier = self.rollout.iter().flat_map(|rollout| &rollout.earlier);
        std::iter::once((self.workload_revision, self.meta.generation, &self.spec))
            .chain(earlier.map(|earlier| (earlier.revision, earlier.generation, &earlier.spec)))
    }

    /// Workload revision of the spec that a cluster is to run. Rows written below feature level 6
    /// state none: their clusters run the current one.
    pub fn revision_on(&self, part: &DeploymentCluster) -> Revision {
        let runs = *part.runs;
        let known = runs != self.workload_revision && self.specs().any(|(at, ..)| at == runs);
        if known { runs } else { self.workload_revision }
    }

    /// Generation and spec at a workload revision.
    pub fn spec_at(&self, revision: Revision) -> (u64, &DeploymentSpec) {
        let found = self.specs().find(|(at, ..)| *at == revision);
        found.map_or((self.meta.generation, &self.spec), |(_, generation, spec)| (generation, spec))
    }

    /// The waves of its strategy before those that take all other clusters. See also [`Self::update_waves`].
    pub fn waves(&self) -> &[Wave] {
        match self.spec.strategy.waves.as_slice() {
            [] => FIRST_WAVE,
            waves => waves,
        }
    }
}
