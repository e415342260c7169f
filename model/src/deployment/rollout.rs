//! Updates that go over the clusters of a deployment in waves.
//!
//! Each cluster says which spec it runs (`DeploymentCluster::runs`). A change of workloads begins a
//! [`Rollout`], and [`rollout_step`] says how it goes on: a function of the state. Planners propose
//! `AdvanceRollout` when there is a step, and `decide` computes it again.

use crate::{
    Deployment, DeploymentCluster, DeploymentSpec, DeploymentState, Labels, Name, PlantedBug,
    Revision, State, Targets, Timestamp,
    deployment::{queue::Queue, workload},
    state::index::{Triple, in_contact},
};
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
}

/// One wave of an update.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Wave {
    /// Its clusters.
    pub clusters: WaveClusters,
    /// Time for which they must run before the next wave begins, in ms.
    pub soak_ms: u64,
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
        clusters: Vec<(Name, crate::Wait)>,
    },
    /// It no longer waits for windows and freezes.
    Hurry,
}

/// The waves of a strategy without any: one cluster, then all others.
const FIRST_WAVE: &[Wave] = &[Wave { clusters: WaveClusters::Count(1), soak_ms: 0 }];

impl Deployment {
    /// The current spec and those that clusters still run or return to, each with its workload
    /// revision and generation.
    pub fn specs(&self) -> impl Iterator<Item = (Revision, u64, &DeploymentSpec)> {
        let earlier = self.rollout.iter().flat_map(|rollout| &rollout.earlier);
        std::iter::once((self.workload_revision, self.meta.generation, &self.spec))
            .chain(earlier.map(|it| (it.revision, it.generation, &it.spec)))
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

    /// The waves of its updates before the last one, which takes all other clusters.
    pub fn waves(&self) -> &[Wave] {
        match self.spec.strategy.waves.as_slice() {
            [] => FIRST_WAVE,
            waves => waves,
        }
    }
}

/// The copies of a deployment on one cluster, as far as they say something about an update.
#[derive(Clone, Copy, Debug, Default)]
struct Proof {
    total: u64,
    /// They have run the cluster's spec for the anti-flap time.
    running: u64,
    /// All their hosts are out of contact.
    dark: u64,
}

impl Proof {
    fn of(state: &State, row: &Deployment, (at, part): (&Triple, &DeploymentCluster)) -> Self {
        let (tenant, deployment, cluster) = at;
        let revision = row.revision_on(part);
        let mut proof = Self::default();
        for ((.., application), workload) in state.workloads_of(tenant, deployment, revision) {
            let of = (tenant.clone(), deployment.clone(), cluster.clone(), application.clone());
            proof.total += workload::copies(state, (tenant, row), (cluster, application), workload);
            if let Some(jobs) = state.index.job_counts.get(&of) {
                proof.running += jobs.running.get(&revision).copied().unwrap_or(0);
                proof.dark += jobs.unknown - jobs.unknown_seen;
            }
        }
        // A stopped cluster proves nothing, and holds nobody up.
        match row.spec.stopped_on.contains(cluster) {
            true => Self { running: 0, dark: proof.total, ..proof },
            false => proof,
        }
    }

    /// Whether no copy on a reachable host is left to wait for.
    fn is_settled(self) -> bool {
        self.running + self.dark >= self.total
    }

    /// Whether the cluster shows that its spec works.
    fn holds(self) -> bool {
        self.running > 0 && self.is_settled()
    }
}

/// Whether the newest spec changes the jobs of a cluster.
fn is_affected(state: &State, row: &Deployment, (at, part): (&Triple, &DeploymentCluster)) -> bool {
    let runs = row.revision_on(part);
    let plain =
        [runs, row.workload_revision].iter().all(|it| !row.spec_at(*it).1.varies_by_cluster());
    let workloads =
        |revision| workload::on_one_cluster(state, at, (revision, row.spec_at(revision).1));
    plain || workloads(runs) != workloads(row.workload_revision)
}

/// Whether a cluster can prove the newest spec: it changes there, and the spec before runs.
fn can_prove(state: &State, row: &Deployment, it: (&Triple, &DeploymentCluster)) -> bool {
    is_touched(row, it.1) && is_reachable(state, it.0)
        || Proof::of(state, row, it).holds() && is_affected(state, row, it)
}

/// Whether a cluster has an earlier update that nothing has proven. It gets the newest one first, so that no
/// other cluster has something unproven.
fn is_touched(row: &Deployment, part: &DeploymentCluster) -> bool {
    row.rollout.as_ref().is_some_and(|it| it.stable != row.revision_on(part))
}

/// Whether a host of the cluster is in contact.
pub(super) fn is_reachable(state: &State, (tenant, _, cluster): &Triple) -> bool {
    let members = state.cluster(tenant, cluster).map(|row| &row.spec.members);
    members.into_iter().flatten().any(|host| state.host(tenant, host).is_some_and(in_contact))
}

/// The clusters of a wave whose jobs the rollout waits for. A cluster that did not run before does not hold the
/// others up, unless nothing else has proven the update yet.
pub(crate) fn awaited(
    state: &State,
    row: &Deployment,
    wave: &[(Triple, DeploymentCluster)],
) -> BTreeSet<Name> {
    let names = |proves: &dyn Fn(&(Triple, DeploymentCluster)) -> bool| {
        let proving = wave.iter().filter(|it| proves(it));
        proving.map(|(at, _)| at.2.clone()).collect::<BTreeSet<_>>()
    };
    let running = names(&|(at, part)| can_prove(state, row, (at, part)));
    let Some((first, _)) = wave.first() else { return running };
    let mut parts = state.deployment_clusters_of(&first.0, &first.1);
    let is_proven =
        parts.any(|it| has_update(row, it.1) && *it.1.awaited && Proof::of(state, row, it).holds());
    match running.is_empty() && !is_proven {
        true => names(&|(at, _)| is_reachable(state, at)),
        false => running,
    }
}

fn has_update(row: &Deployment, part: &DeploymentCluster) -> bool {
    part.targeted && row.revision_on(part) == row.workload_revision
}

/// The next step of a deployment's rollout at `now`, if there is one.
pub fn rollout_step(
    state: &State,
    tenant: &Name,
    deployment: &Name,
    now: Timestamp,
) -> Option<RolloutStep> {
    let row = state.deployment(tenant, deployment)?;
    let rollout = row.rollout.as_deref()?;
    let soaks_until = match rollout.phase {
        RolloutPhase::Updating => None,
        RolloutPhase::Soaking(until) => Some(until),
        RolloutPhase::Paused | RolloutPhase::Held => return None,
    };
    if row.meta.deletion.is_some() || *row.spec.stopped {
        return None;
    }
    if let Some((provider, reason)) = state.failed_provider(tenant, row) {
        let reason = format!("the required deployment {provider}: {reason}");
        return Some(RolloutStep::Fail { reason });
    }
    let parts = state.deployment_clusters_of(tenant, deployment).filter(|(_, part)| part.targeted);
    let (updated, rest): (Vec<_>, Vec<_>) = parts.partition(|(_, part)| has_update(row, part));
    // All waves wait, so that none of those for production is skipped.
    let is_barred = state.is_barred(tenant, Some(row), &row.spec)
        && rest.iter().any(|it| state.updates_production(row, *it));
    let awaited: Vec<_> = updated.iter().copied().filter(|(_, part)| *part.awaited).collect();
    let failed = |part: &DeploymentCluster| part.state == DeploymentState::Error;
    if let Some((at, part)) = awaited.iter().find(|(_, part)| failed(part)) {
        let reason = format!("cluster {}: {}", at.2, part.status.text);
        return Some(RolloutStep::Fail { reason });
    }
    let queue = Queue::new(state, tenant, row, now);
    let (queued, rest): (Vec<_>, Vec<_>) =
        rest.into_iter().partition(|(_, part)| part.queued.is_some());
    if let Some(step) = queue.step(rollout.wave, &queued).filter(|_| !is_barred) {
        return Some(step);
    }
    // Clusters out of contact do not hold up the next wave, but the update is not finished without them.
    if queued.iter().any(|(at, _)| is_reachable(state, at)) || !queued.is_empty() && rest.is_empty()
    {
        return soaks_until.map(|_| RolloutStep::Interrupt);
    }
    let planted = PlantedBug::NextWaveTooEarly.is_planted();
    // Hosts out of contact do not hold the others up, but prove nothing.
    // Those that are probably not settled come first, so that a wave under way costs one proof.
    let (busy, calm): (Vec<_>, Vec<_>) =
        awaited.into_iter().partition(|it| it.1.counts.pending > 0);
    let proofs = busy.into_iter().chain(calm).map(|it| Proof::of(state, row, it));
    let settled = proofs.map(|it| (planted || it.is_settled()).then_some(it));
    let Some(proofs) = settled.collect::<Option<Vec<_>>>() else {
        return soaks_until.map(|_| RolloutStep::Interrupt);
    };
    let proven = planted || proofs.iter().any(|it| it.holds());
    let wave = (rollout.wave as usize).checked_sub(1).and_then(|wave| row.waves().get(wave));
    let soak_ms = wave.map_or(0, |wave| wave.soak_ms);
    match soaks_until {
        Some(until) if now < until => None,
        None if soak_ms > 0 && proven && !rest.is_empty() => {
            Some(RolloutStep::Soak { until: now.plus_ms(soak_ms) })
        }
        _ if rest.is_empty() => {
            let is_over = proven || proofs.iter().all(|it| it.dark == 0);
            is_over.then_some(RolloutStep::Finish)
        }
        _ if is_barred => None,
        _ => next_wave(state, row, &queue, (updated.len() + queued.len(), proven), &rest)
            .map(|step| queue.hold_back(step)),
    }
}

/// Chooses the clusters of the next wave among the `rest`, which do not have the update. A wave without
/// clusters is left out. Until a cluster has proven the update, only waves of the user's own choice go to more
/// than one.
fn next_wave(
    state: &State,
    row: &Deployment,
    queue: &Queue<'_>,
    (updated, proven): (usize, bool),
    rest: &[(&Triple, &DeploymentCluster)],
) -> Option<RolloutStep> {
    let begun = row.rollout.as_ref().map_or(0, |it| it.wave);
    let mut proving: Vec<_> =
        rest.iter().copied().filter(|it| can_prove(state, row, *it)).collect();
    if proving.is_empty() && !proven {
        proving = rest.iter().copied().filter(|(at, _)| is_reachable(state, at)).collect();
    }
    proving.sort_by_cached_key(|(at, part)| {
        (!is_touched(row, part), queue.wait(&at.2).map(|wait| wait.until), &at.2)
    });
    let touched = proving.iter().filter(|(_, part)| is_touched(row, part)).count();
    let first = |count: usize| -> Vec<Name> {
        proving.iter().take(count.max(touched)).map(|(at, _)| at.2.clone()).collect()
    };
    let waves = if proven || begun == 0 { row.waves() } else { &[] };
    for (wave, number) in waves.iter().skip(begun as usize).zip(begun + 1..) {
        let clusters: Vec<Name> = match &wave.clusters {
            WaveClusters::Count(count) => first(*count as usize),
            WaveClusters::Percent(percent) => {
                let all = (updated + rest.len()) * (*percent as usize);
                first(all.div_ceil(100).saturating_sub(updated))
            }
            WaveClusters::Selector(labels) => {
                let wanted = Targets::Selector(labels.clone());
                let chosen = rest.iter().filter(|(at, _)| {
                    let cluster = state.cluster(&at.0, &at.2);
                    cluster.is_some_and(|cluster| wanted.includes(&at.2, cluster))
                });
                chosen.map(|(at, _)| at.2.clone()).collect()
            }
        };
        if !clusters.is_empty() {
            return Some(RolloutStep::Begin { wave: number, clusters });
        }
    }
    if !proven {
        // The clusters of this wave are out of contact, or it had none: another one has to prove the update.
        let clusters = first(1);
        let wave = begun.max(1);
        return (!clusters.is_empty()).then_some(RolloutStep::Begin { wave, clusters });
    }
    let clusters = rest.iter().map(|(at, _)| at.2.clone()).collect();
    Some(RolloutStep::Begin { wave: row.waves().len() as u32 + 1, clusters })
}
