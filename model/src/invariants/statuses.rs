//! The invariants of counts and states.

use super::Violations;
use crate::{
    Counts, DeploymentState, Name, State,
    deployment::{rollout, rollup, workload},
    job::counts::{JobHealth, job_health},
    state::index::{PartMark, ScopedName},
};
use std::collections::BTreeMap;

impl Violations {
    /// Counts and states equal those from a count of all jobs. Those on clusters may wait for a step.
    pub(super) fn statuses(&mut self, state: &State) {
        let mut sums: BTreeMap<ScopedName, Counts> = BTreeMap::new();
        for (at, part) in state.deployment_clusters.iter() {
            let sum = sums.entry((at.0.clone(), at.1.clone())).or_default();
            *sum = rollup::plus(*sum, part.counts);
            if state.is_in_steps(&at.0, &at.1) {
                continue;
            }
            let counts = count(state, at);
            let what = || format!("{}/{} on {}", at.0, at.1, at.2);
            self.expect(part.counts == counts, "counts", what());
            let summary = rollup::deployment_cluster(state, at);
            let right = summary
                .as_ref()
                .is_some_and(|summary| summary.is_of(part.state, &part.counts, &part.status));
            let told = || format!("{}: {:?}, not {summary:?}", what(), part.state);
            self.expect(right, "status", told());
        }
        for (at, row) in state.deployments.iter() {
            let counts = sums.get(at).copied().unwrap_or_default();
            let what = || format!("deployment {}/{}", at.0, at.1);
            self.expect(row.counts == counts, "counts", what());
            let right = rollup::deployment(state, at, row, counts);
            let right = right.is_of(row.state, &row.counts, &row.status);
            self.expect(right, "status", what());
            let done = row.state != DeploymentState::Running || !row.in_progress;
            self.expect(done, "progress", what());
            for mark in PartMark::ALL {
                let all = state.deployment_clusters_of(&at.0, &at.1);
                let fitting = all.filter(|(_, part)| mark.fits(part)).map(|(key, _)| key);
                let marked = state.marked_parts(&at.0, &at.1, mark).map(|(key, _)| key);
                self.expect(fitting.eq(marked), "marks", what());
            }
            let hides_step = rollout::is_wave_busy(state, &at.0, row)
                && rollout::step_of_wave(state, &at.0, row, state.globals.time).is_some();
            self.expect(!hides_step, "busy wave", what());
        }
    }
}

/// Partitions of a deployment on a cluster, counted one by one.
fn count(state: &State, at: &(Name, Name, Name)) -> Counts {
    let (tenant, deployment, cluster) = at;
    let mut counts = Counts::default();
    let (Some(row), Some(part)) =
        (state.deployment(tenant, deployment), state.deployment_clusters.get(at))
    else {
        return counts;
    };
    if row.meta.deletion.is_some() || !part.targeted {
        return counts;
    }
    if row.spec.is_stopped_on(cluster) {
        return counts;
    }
    let revision = row.revision_on(part);
    for ((.., application), workload) in state.workloads_of(tenant, deployment, revision) {
        let total = workload::copies(state, (tenant, row), (cluster, application), workload);
        let mut own = Counts { total, ..Counts::default() };
        let jobs = state.jobs_of_deployment_cluster(tenant, deployment, cluster);
        for (_, job) in jobs.filter(|(key, _)| key.application == *application) {
            match job_health(state, tenant, job) {
                JobHealth::Running(at) if at == revision => own.running += 1,
                JobHealth::Unknown { .. } => own.unknown += 1,
                JobHealth::Failed(at) if at == revision => own.failed += 1,
                JobHealth::Running(_) | JobHealth::Failed(_) | JobHealth::Stalled(_) => {}
                JobHealth::Retired | JobHealth::Pending | JobHealth::Retrying(..) => {}
            }
        }
        counts = rollup::plus(counts, rollup::within_total(own));
    }
    counts
}
