//! Judges an update that removes applications from a cluster.
//!
//! The remaining jobs do not restart, so they count as running at once, although they may need the removed ones. Such a
//! wave therefore waits until the removed jobs have stopped, and then soaks.

use crate::{
    Deployment, Job, Name, ReplicaMode, RolloutPhase, State, Timestamp, Workload,
    deployment::workload::{has_stopped, on_one_cluster, runs_on},
    expected_workload,
    job::counts::breakage,
    rollout_step,
    state::index::{DeploymentClusterKey, in_contact},
};

/// The applications that the update of a deployment may remove from some cluster or host.
pub(super) struct Removals<'a> {
    state: &'a State,
    row: &'a Deployment,
    /// Each has an earlier workload, and the new one if only its targets decide. Most updates have none, and then no
    /// cluster is read.
    candidates: Vec<(&'a Name, &'a Workload, Option<&'a Workload>)>,
}

impl<'a> Removals<'a> {
    pub(super) fn of(state: &'a State, tenant: &'a Name, row: &'a Deployment) -> Self {
        let (name, mut candidates) = (&row.meta.name, Vec::new());
        let rollout = row.rollout.iter().filter(|_| !state.is_before(16));
        for earlier in rollout.flat_map(|rollout| &rollout.earlier) {
            for ((.., application), before) in state.workloads_of(tenant, name, earlier.revision) {
                let at = (tenant.clone(), name.clone(), row.workload_revision, application.clone());
                let next = state.index.workloads.get(&at).map(|next| &**next);
                let next = next.filter(|next| !may_leave_hosts(before, next));
                let lead = before.process.lead(application);
                let [was, is] = [&earlier.spec, &row.spec]
                    .map(|spec| spec.overrides.get(lead).and_then(|own| own.targets.as_ref()));
                if next.is_none() || was != is {
                    candidates.push((application, &**before, next));
                }
            }
        }
        Self { state, row, candidates }
    }

    /// Whether the update removes something from a cluster.
    pub(super) fn affects(&self, (tenant, _, cluster): &DeploymentClusterKey) -> bool {
        self.candidates.iter().any(|&(application, before, next)| {
            let is_here = |own: &Workload| {
                runs_on(self.state, (tenant, self.row), (cluster, application), own)
            };
            is_here(before) && !next.is_some_and(is_here)
        })
    }

    /// Whether all removed jobs of a cluster have stopped. Until then it does not prove the update.
    pub(super) fn is_complete(&self, at: &DeploymentClusterKey) -> bool {
        !self.any_left(at, |_, _| true)
    }

    /// Whether the wave waits for a removed job: its host is in contact, and its time to stop has not passed.
    pub(super) fn is_awaited(&self, at: &DeploymentClusterKey, now: Timestamp) -> bool {
        self.any_left(at, |job, host| {
            let since = job.progress_since.plus_ms(job.workload.stop_grace_ms);
            (job.active
                || job.deferral().is_some()
                || now < since.plus_ms(self.row.spec.strategy.progress_deadline()))
                && self.state.host(&at.0, host).is_some_and(in_contact)
        })
    }

    /// Whether a removed job that `counts` may still run on some host.
    fn any_left(&self, at: &DeploymentClusterKey, counts: impl Fn(&Job, &Name) -> bool) -> bool {
        self.affects(at)
            && self.state.jobs_of_deployment_cluster(&at.0, &at.1, &at.2).any(|(key, job)| {
                expected_workload(self.state, key).is_none()
                    && job.placements.iter().any(|own| !has_stopped(own) && counts(job, &own.host))
            })
    }

    /// The trouble of a job that keeps failing without the removed ones. Its host sees no update, and only retries it.
    /// Beside a new or changed application, which it may be waiting for, it has until its progress deadline.
    pub(super) fn failure(&self, at: &DeploymentClusterKey) -> Option<String> {
        let Self { state, row, .. } = *self;
        let stable = row.rollout.as_ref().filter(|_| self.affects(at))?.stable;
        let (key, text) = state
            .jobs_with_errors(&at.0, &at.1, Some(&at.2))
            .filter(|(_, job)| job.workload.spec_revision == row.workload_revision)
            .find_map(|(key, job)| Some((key, breakage(job)?)))?;
        let before = on_one_cluster(state, at, (row, stable));
        let changes_none = on_one_cluster(state, at, (row, row.workload_revision))
            .iter()
            .all(|new| before.iter().any(|old| old.0 == new.0 && old.1.runs_like(&new.1)));
        (changes_none && self.is_complete(at))
            .then(|| format!("app {} partition {}: {text}", key.application, key.slot))
    }
}

/// Whether a rollout has yet to judge a removal on the hosts in contact, although all remaining jobs may run.
pub(crate) fn watches_removal(
    state: &State,
    tenant: &Name,
    row: &Deployment,
    now: Timestamp,
) -> bool {
    let (removals, name) = (Removals::of(state, tenant, row), &row.meta.name);
    let phase = row.rollout.as_ref().map(|rollout| rollout.phase);
    !removals.candidates.is_empty()
        && (matches!(phase, Some(RolloutPhase::Soaking(_)))
            || state
                .deployment_clusters_of(tenant, name)
                .any(|(at, _)| removals.is_awaited(at, now))
            || rollout_step(state, tenant, name, now).is_some())
}

/// Whether an application with a job on every host selects other hosts than before.
fn may_leave_hosts(before: &Workload, next: &Workload) -> bool {
    before.serving.copies == ReplicaMode::EveryHost
        && (before.zones != next.zones
            || before.process.host_selector != next.process.host_selector)
}
