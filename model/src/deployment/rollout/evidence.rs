//! The evidence that a cluster gives about an update.

use crate::{
    Deployment, DeploymentCluster, JobFailures, JobKey, Name, State, Timestamp,
    deployment::workload,
    state::index::{DeploymentClusterKey, in_contact},
};
use std::collections::{BTreeMap, BTreeSet};

/// The copies of a deployment on one cluster, as far as they say something about an update.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UpdateEvidence {
    total: u64,
    /// They have run the cluster's spec for the anti-flap time.
    running: u64,
    /// All their hosts are out of contact.
    pub(crate) dark: u64,
}

impl UpdateEvidence {
    pub(crate) fn of(
        state: &State,
        row: &Deployment,
        (at, part): (&DeploymentClusterKey, &DeploymentCluster),
    ) -> Self {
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
        if row.spec.stopped_on.contains(cluster) {
            Self { running: 0, dark: proof.total, ..proof }
        } else {
            proof
        }
    }

    /// [`Self::of`], from the counts if all copies run.
    pub(super) fn in_wave(
        state: &State,
        row: &Deployment,
        part: (&DeploymentClusterKey, &DeploymentCluster),
    ) -> Self {
        let running = Self::of_counts(state, part).filter(|proof| proof.running == proof.total);
        running.unwrap_or_else(|| Self::of(state, row, part))
    }

    /// The evidence of a cluster whose counts are current, and whose copies are all in contact. It needs no other row.
    /// The deployment must not be in steps.
    pub(crate) fn of_counts(
        state: &State,
        (at, part): (&DeploymentClusterKey, &DeploymentCluster),
    ) -> Option<Self> {
        let (total, running) = (part.counts.total, part.counts.running);
        let is_current = !state.is_before(15)
            && state.dirty.all_clusters_of.is_empty()
            && !state.dirty.deployment_clusters.contains(at);
        (is_current && total > 0 && part.counts.unknown == 0).then_some(Self {
            total,
            running,
            dark: 0,
        })
    }

    /// Whether no copy on a reachable host is left to wait for.
    pub(crate) fn is_settled(self) -> bool {
        self.running + self.dark >= self.total
    }

    /// Whether all its copies are on hosts out of contact.
    pub(crate) fn is_dark(self) -> bool {
        self.total > 0 && self.dark >= self.total
    }

    /// Whether the cluster shows that its spec works.
    pub(crate) fn holds(self) -> bool {
        self.running > 0 && self.is_settled()
    }
}

/// Whether the newest spec changes the jobs of a cluster.
pub(crate) fn is_affected(
    state: &State,
    row: &Deployment,
    (at, part): (&DeploymentClusterKey, &DeploymentCluster),
) -> bool {
    let runs = row.revision_on(part);
    let plain = [runs, row.workload_revision]
        .iter()
        .all(|revision| !row.spec_at(*revision).1.varies_by_cluster());
    let workloads = |revision| workload::on_one_cluster(state, at, (row, revision));
    plain && !has_same_spec(state, row, part)
        || state.has_newer_jobs(&at.0, &at.1, Some(&at.2))
        || workloads(runs) != workloads(row.workload_revision)
        || state.brings_values((at, part), row.workload_revision)
}

/// Whether a cluster has the programs and settings of the newest spec, so that the update may be for the labels of others.
fn has_same_spec(state: &State, row: &Deployment, part: &DeploymentCluster) -> bool {
    let spec = row.spec_at(row.revision_on(part)).1;
    !state.is_before(16) && spec.version == row.spec.version && spec.runs_like(&row.spec)
}

/// Whether a cluster can prove the newest spec: it changes there, and the spec before runs.
pub(crate) fn can_prove(
    state: &State,
    row: &Deployment,
    part: (&DeploymentClusterKey, &DeploymentCluster),
) -> bool {
    let holds = || UpdateEvidence::of(state, row, part).holds();
    // A cluster that runs with its own new labels says nothing about those of the next one.
    is_touched(row, part.1)
        && is_reachable(state, part.0)
        && !(has_same_spec(state, row, part.1) && holds())
        || holds() && is_affected(state, row, part)
}

/// Whether a cluster has an earlier update that nothing has proven. It gets the newest one first, so that no
/// other cluster has something unproven.
pub(super) fn is_touched(row: &Deployment, part: &DeploymentCluster) -> bool {
    let runs = row.revision_on(part);
    // A renewal of the stable version must not draw a cluster into the first wave, nor a restart into one that needs approval.
    row.rollout.as_ref().is_some_and(|rollout| {
        let keeps_its_turn = || rollout.renewals.contains(&runs) || row.has_approval_ahead();
        rollout.stable != runs
            && row.pins.at(runs).is_none()
            && !(keeps_its_turn() && row.spec_at(runs).1.runs_like(row.stable_spec()))
    })
}

/// The jobs that have begun to crash repeatedly with the update, one for each cluster. They count even after a quiet time,
/// because the rollout may have been paused.
pub(crate) fn crashing_jobs<'a>(
    state: &'a State,
    tenant: &Name,
    row: &Deployment,
) -> BTreeMap<&'a Name, (&'a JobKey, &'a JobFailures)> {
    let jobs = state.recurring_jobs(tenant, &row.meta.name, None, Timestamp(0));
    let updated = jobs.filter(|(_, job)| job.workload.spec_revision == row.workload_revision);
    let crashing = updated.filter_map(|(key, job)| {
        let failures = job.failures.as_deref().filter(|own| own.new_crashes().is_some())?;
        Some((&key.cluster, (key, failures)))
    });
    crashing.collect()
}

/// The trouble of the jobs that have kept losing their readiness in the present wave of an update, one for each cluster.
pub(crate) fn flapping_jobs<'a>(
    state: &'a State,
    tenant: &Name,
    row: &Deployment,
) -> BTreeMap<&'a Name, String> {
    let began = row.rollout.as_ref().and_then(|rollout| rollout.began.get(&rollout.wave));
    let jobs = state.recurring_jobs(tenant, &row.meta.name, None, Timestamp(0));
    let updated = jobs.filter(|(_, job)| job.workload.spec_revision == row.workload_revision);
    let flapping = updated.filter_map(|(key, job)| {
        let text = job.flapping(*began?)?;
        Some((&key.cluster, format!("cluster {}: app {}: {text}", key.cluster, key.application)))
    });
    flapping.collect()
}

/// Whether a host of the cluster is in contact.
pub(crate) fn is_reachable(state: &State, (tenant, _, cluster): &DeploymentClusterKey) -> bool {
    let members = state.cluster(tenant, cluster).map(|row| &row.spec.members);
    members.into_iter().flatten().any(|host| state.host(tenant, host).is_some_and(in_contact))
}

/// Whether a cluster that the rollout has waited for runs the update.
pub(crate) fn is_proven(state: &State, tenant: &Name, row: &Deployment) -> bool {
    state.deployment_clusters_of(tenant, &row.meta.name).any(|part| {
        has_update(row, part.1) && *part.1.awaited && UpdateEvidence::of(state, row, part).holds()
    })
}

/// The clusters of a wave whose jobs the rollout waits for, while nothing has proven the update. A cluster that did
/// not run before does not hold the others up, unless none did.
pub(crate) fn awaited(
    state: &State,
    row: &Deployment,
    wave: &[(&DeploymentClusterKey, &DeploymentCluster)],
) -> BTreeSet<Name> {
    let running = wave.iter().filter(|part| can_prove(state, row, **part));
    let running: BTreeSet<Name> = running.map(|(at, _)| at.2.clone()).collect();
    if !running.is_empty() {
        return running;
    }
    let mut all =
        wave.first().into_iter().flat_map(|(at, _)| state.deployment_clusters_of(&at.0, &at.1));
    let is_selective = is_for_labels(state, row)
        && all.any(|part| gets_labels(state, row, part) || misses_values(state, row, part));
    let counts = |part| {
        if is_selective { gets_labels(state, row, part) } else { is_reachable(state, part.0) }
    };
    wave.iter().filter(|part| counts(**part)).map(|(at, _)| at.2.clone()).collect()
}

/// Whether only clusters whose labels or secrets have changed should prove an update, even if they do not run now.
pub(super) fn is_for_labels(state: &State, row: &Deployment) -> bool {
    !state.is_before(16) && row.brings_only_values()
}

/// Whether a cluster is out of contact, and such an update has new values for its jobs.
pub(super) fn misses_values(
    state: &State,
    row: &Deployment,
    part: (&DeploymentClusterKey, &DeploymentCluster),
) -> bool {
    awaits_update(row, part)
        && state.brings_values(part, row.workload_revision)
        && UpdateEvidence::of(state, row, part).is_dark()
}

/// Whether a cluster in contact has yet to be changed by such an update.
pub(super) fn gets_labels(
    state: &State,
    row: &Deployment,
    part: (&DeploymentClusterKey, &DeploymentCluster),
) -> bool {
    awaits_update(row, part) && is_reachable(state, part.0) && is_affected(state, row, part)
}

fn awaits_update(
    row: &Deployment,
    (at, part): (&DeploymentClusterKey, &DeploymentCluster),
) -> bool {
    row.follows_updates(part) && !has_update(row, part) && !row.spec.is_stopped_on(&at.2)
}

pub(super) fn has_update(row: &Deployment, part: &DeploymentCluster) -> bool {
    part.targeted && row.revision_on(part) == row.workload_revision
}
