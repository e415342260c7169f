//! Keeps the clusters of a wave from their update until they have rehearsed it, and their maintenance window opens.

use super::{
    rollout::{is_affected, is_reachable, spec_to_renew},
    workload::on_one_cluster,
};
use crate::{
    Cluster, Deployment, DeploymentCluster, Maintenance, Name, Restart, Revision, RolloutStep,
    State, Timestamp, WindowWait,
    state::index::{DeploymentClusterKey, PartMark},
};
use std::collections::BTreeSet;

impl State {
    /// The clusters whose update a window or a freeze holds now, each with its wait. Their waves need not have begun.
    pub fn window_waits(&self, tenant: &Name, row: &Deployment) -> Vec<(&Name, WindowWait)> {
        let Some(rollout) = row.rollout.as_deref().filter(|own| !own.has_failed()) else {
            return Vec::new();
        };
        let queue = WindowQueue::new(self, (tenant, row), *rollout.now, self.globals.time);
        let parts = self.deployment_clusters_of(tenant, &row.meta.name);
        let behind = parts.filter(|(_, part)| {
            row.follows_updates(part) && row.revision_on(part) != row.workload_revision
        });
        behind.filter_map(|(at, _)| Some((&at.2, queue.wait(&at.2)?))).collect()
    }
}

/// The windows, as they apply to one deployment.
pub(super) struct WindowQueue<'a> {
    state: &'a State,
    tenant: &'a Name,
    row: &'a Deployment,
    /// Whether the change ignores windows and freezes.
    is_urgent: bool,
    /// Whether the change only renews secrets.
    is_renewal: bool,
    maintenance: Maintenance<'a>,
}

impl<'a> WindowQueue<'a> {
    pub(super) fn new(
        state: &'a State,
        (tenant, row): (&'a Name, &'a Deployment),
        is_urgent: bool,
        now: Timestamp,
    ) -> Self {
        let maintenance = Maintenance::new(state, tenant, now);
        Self { state, tenant, row, is_urgent, is_renewal: false, maintenance }
    }

    /// The windows as they apply to a restart of the running versions. A renewal begins only after that restart, which
    /// therefore must not wait either.
    pub(super) fn for_restart(self, restart: &Restart, now: Timestamp) -> Self {
        let is_renewal = restart.renews.is_some()
            || spec_to_renew(self.state, self.tenant, self.row, now).is_some();
        Self { is_renewal, ..self }
    }

    /// Why a cluster cannot get the update now. One whose jobs stay as they are need not wait.
    pub(super) fn wait(&self, cluster: &Name) -> Option<WindowWait> {
        let wait = self.closed(cluster)?;
        let at = (self.tenant.clone(), self.row.meta.name.clone(), cluster.clone());
        let part = self.state.deployment_clusters.get(&at);
        let is_unchanged = !self.state.is_before(15)
            && part.is_some_and(|part| {
                !is_affected(self.state, self.row, (&at, part))
                    && !self.state.has_unknown_values(self.row, (&at, part))
            });
        (!is_unchanged).then_some(wait)
    }

    /// Why the jobs of a cluster must not restart now.
    pub(super) fn closed(&self, cluster: &Name) -> Option<WindowWait> {
        if self.is_urgent || self.has_urgent_secrets() && self.gets_only_secrets(cluster) {
            return None;
        }
        let needs_window = *self.row.spec.strategy.respect_maintenance;
        if needs_window && self.is_away(cluster) {
            return Some(WindowWait::for_hosts());
        }
        let cluster = self.state.cluster(self.tenant, cluster)?;
        let wait = self.maintenance.of_cluster(cluster, needs_window);
        if needs_window { wait } else { wait.max(self.default_window(cluster)) }
    }

    /// The window that holds a change by default. A changed secret does not wait, because the old value may have leaked.
    fn default_window(&self, cluster: &Cluster) -> Option<WindowWait> {
        let Self { state, row, .. } = *self;
        let name = &cluster.meta.name;
        if state.is_before(18)
            || self.is_renewal
            || *row.spec.strategy.ignore_windows
            || row.spec.is_stopped_on(name)
        {
            return None;
        }
        let wait = if self.is_away(name) {
            self.maintenance.has_window(cluster).then(WindowWait::for_hosts)
        } else {
            self.maintenance.window_of(cluster)
        };
        wait.filter(|_| !self.gets_only_secrets(name))
    }

    fn has_urgent_secrets(&self) -> bool {
        self.row.rollout.as_ref().is_some_and(|rollout| *rollout.has_urgent_secrets)
    }

    fn gets_only_secrets(&self, cluster: &Name) -> bool {
        let part = self.state.target(self.tenant, self.row, cluster);
        part.is_some_and(|part| self.lacks_only_secrets(cluster, self.row.revision_on(part)))
    }

    fn lacks_only_secrets(&self, cluster: &Name, runs: Revision) -> bool {
        let Self { state, tenant, row, .. } = *self;
        let running = row.spec_at(runs).1;
        running.runs_like(&row.spec)
            && !state.replaced_secrets(tenant, row, runs, Some(cluster)).is_empty()
            || state.differ_only_in_passwords(tenant, [running, &row.spec])
    }

    fn is_away(&self, cluster: &Name) -> bool {
        let at = (self.tenant.clone(), self.row.meta.name.clone(), cluster.clone());
        !is_reachable(self.state, &at)
    }

    /// Like [`Self::wait`], with rehearsals. They run while the cluster waits for its window.
    fn gate(&self, cluster: &Name) -> Result<Option<WindowWait>, String> {
        let rehearsal = self.state.rehearsal_wait(self.tenant, self.row, cluster)?;
        Ok(self.wait(cluster).or(rehearsal))
    }

    /// Queues a wave in which a cluster has to wait. The next step begins the others.
    pub(super) fn hold_back(&self, step: RolloutStep) -> RolloutStep {
        match step {
            RolloutStep::Begin { wave, clusters }
                if clusters.iter().any(|cluster| self.gate(cluster) != Ok(None)) =>
            {
                let wait = |cluster: &Name| {
                    self.gate(cluster).ok().flatten().unwrap_or(WindowWait {
                        until: Timestamp(0),
                        text: "about to begin".to_owned(),
                    })
                };
                RolloutStep::Queue {
                    wave,
                    clusters: clusters
                        .into_iter()
                        .map(|cluster| (cluster.clone(), wait(&cluster)))
                        .collect(),
                }
            }
            step => step,
        }
    }

    /// Takes the update back from the clusters that a freeze has reached while they deferred it. The end of a window does
    /// not do that, or a broken probe would block the update in every window.
    pub(super) fn withdrawal(
        &self,
        updated: &[(&DeploymentClusterKey, &DeploymentCluster)],
    ) -> Option<RolloutStep> {
        let Self { state, tenant, row, .. } = *self;
        if self.is_urgent || !state.has_idle_probes(tenant, row) {
            return None;
        }
        let open = updated.iter().filter(|(_, part)| *part.awaited || part.counts.pending > 0);
        let frozen = open.filter_map(|(at, _)| {
            let jobs = || state.jobs_of_deployment_cluster(tenant, &at.1, &at.2);
            let reports = jobs().filter_map(|(_, job)| job.deferral());
            let runs = reports.map(|(_, report)| report.spec_revision).min()?;
            row.specs().skip(1).find(|(revision, ..)| *revision == runs)?;
            if self.has_urgent_secrets() && self.lacks_only_secrets(&at.2, runs) {
                return None;
            }
            let wait = self.maintenance.of_cluster(state.cluster(tenant, &at.2)?, false)?;
            let before = on_one_cluster(state, at, (row, runs));
            // A job that has switched already would otherwise return during the freeze.
            let is_untouched = jobs().all(|(key, job)| {
                job.deferral().is_some()
                    && !job.placements.iter().any(|copy| job.may_defer_move(copy))
                    || state.deferred_move(key, job).is_some()
                    || !job.active
                    || job.is_unstarted()
                        && before.iter().all(|(application, _)| *application != key.application)
                    || before.iter().any(|(application, workload)| {
                        *application == key.application && workload.runs_like(&job.workload)
                    })
            });
            is_untouched.then(|| (at.2.clone(), runs, wait))
        });
        Some(Vec::from_iter(frozen)).filter(|all| !all.is_empty()).map(RolloutStep::Withdraw)
    }

    /// Begins the queued clusters that need not wait any longer, or notes new reasons of the others. A failed rehearsal
    /// halts the update.
    pub(super) fn step(
        &self,
        wave: u32,
        queued: &[(&DeploymentClusterKey, &DeploymentCluster)],
    ) -> Option<RolloutStep> {
        let (mut open, mut changed) = (Vec::new(), Vec::new());
        // The gate of a rehearsal is costly, and each result causes a step. That step leaves the other clusters alone.
        let (answered, others): (Vec<_>, Vec<_>) = (queued.iter().copied())
            .partition(|(at, _)| self.state.has_rehearsal_result(self.tenant, self.row, &at.2));
        for group in [answered, others] {
            for ((.., cluster), part) in group {
                match self.gate(cluster) {
                    Err(reason) => {
                        return Some(RolloutStep::Halt { cluster: cluster.clone(), reason });
                    }
                    Ok(None) => open.push(cluster.clone()),
                    Ok(Some(wait)) if part.queued.as_deref() != Some(&wait) => {
                        changed.push((cluster.clone(), wait))
                    }
                    Ok(Some(_)) => {}
                }
            }
            if !open.is_empty() {
                return Some(RolloutStep::Begin { wave, clusters: open });
            }
        }
        changed.sort();
        (!changed.is_empty()).then_some(RolloutStep::Queue { wave, clusters: changed })
    }
}

impl State {
    /// The freeze or window that keeps the changed labels of a cluster from the jobs of a deployment.
    pub fn wait_of_labels(
        &self,
        (tenant, row): (&Name, &Deployment),
        cluster: &Name,
        now: Timestamp,
    ) -> Option<WindowWait> {
        let rollout = row.rollout.as_deref().filter(|rollout| !rollout.has_failed())?;
        let part = self.target(tenant, row, cluster)?;
        let at = (tenant.clone(), row.meta.name.clone(), cluster.clone());
        let (runs, newest) = (row.revision_on(part), row.workload_revision);
        let is_due = runs != newest
            && !row.is_pinned(part)
            && (part.pinned.contains_key(&runs) || self.brings_values((&at, part), newest));
        is_due.then(|| WindowQueue::new(self, (tenant, row), *rollout.now, now).wait(cluster))?
    }
}

/// A cluster beside those `meant` that a window or freeze keeps from new values of its labels, or `with_entries` from the
/// entries that they select.
pub(crate) fn kept_from_values<'a>(
    state: &'a State,
    (tenant, row): (&Name, &Deployment),
    meant: &BTreeSet<&Name>,
    with_entries: bool,
    now: Timestamp,
) -> Option<&'a Name> {
    let queue = WindowQueue::new(state, (tenant, row), false, now);
    let mut parts = state.deployment_clusters_of(tenant, &row.meta.name);
    let (at, _) = parts.find(|&(at, part)| {
        let runs = row.revision_on(part);
        let brings_entries =
            with_entries && runs != row.workload_revision && part.pinned.contains_key(&runs);
        row.follows_updates(part)
            && !meant.contains(&at.2)
            && (brings_entries || state.brings_values((at, part), row.workload_revision))
            && queue.closed(&at.2).is_some()
    })?;
    Some(&at.2)
}

/// A cluster that a window or freeze keeps from an update which is more than a restart.
pub(crate) fn kept_back<'a>(
    state: &'a State,
    (tenant, row): (&Name, &Deployment),
    now: Timestamp,
) -> Option<&'a Name> {
    let queue = WindowQueue::new(state, (tenant, row), *row.rollout.as_ref()?.now, now);
    // The urgency ends with the canary.
    let canary = row.canary.as_ref().filter(|_| row.needs_approval(1));
    let mut parts = state.deployment_clusters_of(tenant, &row.meta.name);
    let (at, _) = parts.find(|(at, part)| {
        row.follows_updates(part)
            && canary.is_none_or(|canary| canary.contains(&at.2))
            && !row.spec_at(row.revision_on(part)).1.runs_like(&row.spec)
            && queue.wait(&at.2).is_some()
    })?;
    Some(&at.2)
}

/// The wait of the queued cluster that is next; empty without one.
pub(crate) fn first_wait(state: &State, tenant: &Name, deployment: &Name) -> String {
    let parts = state.marked_parts(tenant, deployment, PartMark::Queued);
    let waits = parts.filter_map(|(_, part)| part.queued.as_deref());
    waits.min().map(|wait| wait.text.clone()).unwrap_or_default()
}
