//! Puts off progress deadlines for downloads. `job::download` has the rule.

use super::Decision;
use crate::{
    Contact, Event, Job, JobKey, Name, Placement, TaskKey, TaskOwner, TaskTarget,
    job::counts::{is_stalled, worst_error},
    state::deadlines,
};

impl Decision<'_> {
    /// Follows the begin or the end of a download, which is that of the job `own` or of a task. All that wait for it get
    /// their whole deadline when it ends. Those that have missed it recover when it begins.
    pub(super) fn download_changed(
        &mut self,
        (tenant, cluster): (&Name, &Name),
        own: Option<&JobKey>,
        has_ended: bool,
    ) {
        let state = &self.state;
        let jobs = state.jobs_in(tenant, cluster).filter(|(key, job)| {
            (has_ended || is_stalled(job))
                && (own == Some(*key)
                    || state.starts_after_others(key, job)
                        && state.may_wait_for(
                            tenant,
                            &key.deployment,
                            own.map(|own| &own.deployment),
                        ))
        });
        for key in jobs.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.emit(Event::JobDeadlineRenewed { key });
        }
        let migrations = self.state.live_targets(tenant, cluster).filter(|(_, row)| {
            row.needed_by.is_some() && if has_ended { row.due_at.is_some() } else { row.overdue }
        });
        for key in migrations.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.renew_migration(&key);
        }
    }

    /// Renews the deadlines that a lost host could not meet, before it connects. Otherwise its return would fail an update
    /// that it has had no time for, or has finished meanwhile. A job that was already failing gets no more time, or a
    /// link that breaks often would put off its deadline for ever.
    pub(super) fn excuse_absence(&mut self, tenant: &Name, host: &Name) {
        if self.is_before(16) {
            return;
        }
        let Some(row) = self.state.host(tenant, host) else { return };
        let since = match row.contact {
            // An outdated agent has had none of its orders.
            _ if *row.is_outdated => crate::Timestamp(0),
            Contact::Lost { since, .. } => since,
            Contact::Connected { .. } | Contact::Never => return,
        };
        let is_here = |copy: &Placement| copy.host == *host && copy.scheduled.active;
        let is_unanswered = |copy: &Placement| {
            is_here(copy)
                && copy.current.as_ref().is_none_or(|own| own.order < copy.scheduled.revision)
        };
        let jobs = self.state.jobs_on(tenant, host).filter(|(_, job)| {
            if worst_error(job)
                .is_some_and(|own| own.attempt > 0 || own.reason == "DOWNLOAD_STALLED")
            {
                return false;
            }
            if is_stalled(job) {
                return job.placements.iter().any(is_here)
                    && job.trouble.as_ref().is_some_and(|trouble| trouble.since >= since);
            }
            deadlines::of_progress(job).is_some()
                && (job.placements.iter().any(is_unanswered)
                    || self.state.download_broken_at(tenant, job).is_some())
        });
        for key in jobs.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.emit(Event::JobDeadlineRenewed { key });
        }
    }

    /// Renews the passed deadline of a job if a download, a restore, a configuration or a slow Kubernetes cluster explains it. Returns whether it does.
    pub(super) fn excuse_job(&mut self, key: &JobKey) -> bool {
        let error = self.state.jobs.get(key).and_then(worst_error);
        if !self.is_before(17) && error.is_some_and(|error| error.reason == crate::NO_ANSWER)
            || self.update_awaits_restore((&key.tenant, &key.deployment, &key.cluster))
            || self.awaits_config(&key.tenant, &key.cluster)
        {
            self.emit(Event::JobDeadlineRenewed { key: key.clone() });
            return true;
        }
        let waits = |job: &Job| self.state.waits_for_download(key, job, self.context.time);
        let is_excused = self.state.jobs.get(key).is_some_and(waits);
        if is_excused {
            self.emit(Event::JobDeadlineRenewed { key: key.clone() });
            self.mark_slow(&key.tenant, &key.deployment, &key.cluster);
        }
        is_excused
    }

    /// The same for a migration.
    pub(super) fn excuse_migration(&mut self, key: &TaskKey) {
        let (TaskOwner::Deployment(deployment), now) = (&key.owner, self.context.time) else {
            return;
        };
        let is_due = |row: &TaskTarget| row.due_at.is_some_and(|at| at <= now);
        let at = (&key.tenant, deployment, &key.cluster);
        if !self.state.tasks.get(key).is_some_and(is_due) {
            return;
        }
        if self.state.downloads_for(at, now) {
            self.renew_migration(key);
            self.mark_slow(&key.tenant, deployment, &key.cluster);
        } else if self.update_awaits_restore(at) || self.awaits_config(&key.tenant, &key.cluster) {
            self.renew_migration(key);
        }
    }

    /// The time of a restore says nothing about an update. The failure of a rollback would even bring the later version
    /// back, on the data that other sites have restored.
    fn update_awaits_restore(&self, (tenant, deployment, cluster): (&Name, &Name, &Name)) -> bool {
        let restores = || self.state.restores_in(tenant, deployment, cluster);
        !self.is_before(18)
            && self.state.deployment(tenant, deployment).is_some_and(|row| row.rollout.is_some())
            && restores().iter().any(|set| set.restore.failure.is_none())
    }

    /// Whether a new host has not been sent its work yet. The jobs of the other members may depend on that work.
    fn awaits_config(&self, tenant: &Name, cluster: &Name) -> bool {
        self.state.cluster(tenant, cluster).is_some_and(|row| {
            row.spec.members.iter().any(|host| self.state.withholds_work(tenant, host))
        })
    }

    /// Gives the work that has waited for the configuration of a host its whole deadline.
    pub(super) fn config_arrived(&mut self, tenant: &Name, host: &Name) {
        let Some(cluster) = self.state.cluster_of(tenant, host).cloned() else { return };
        let jobs = self.state.jobs_in(tenant, &cluster);
        let jobs = jobs.filter(|(_, job)| deadlines::of_progress(job).is_some());
        for key in jobs.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.emit(Event::JobDeadlineRenewed { key });
        }
        let targets = self.state.live_targets(tenant, &cluster);
        let migrations = targets.filter(|(_, row)| row.needed_by.is_some() && row.due_at.is_some());
        for key in migrations.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.renew_migration(&key);
        }
    }

    fn renew_migration(&mut self, key: &TaskKey) {
        let Some(row) = self.state.tasks.get(key).cloned() else { return };
        self.store_target(key, TaskTarget { due_at: None, overdue: false, ..row });
        self.sync_target(key);
    }

    fn mark_slow(&mut self, tenant: &Name, deployment: &Name, cluster: &Name) {
        let at = (tenant.clone(), deployment.clone(), cluster.clone());
        let is_updated =
            self.state.deployment(tenant, deployment).is_some_and(|row| row.rollout.is_some());
        if is_updated && self.state.deployment_clusters.get(&at).is_some_and(|part| !*part.slow) {
            let (tenant, deployment, cluster) = at;
            self.emit(Event::ClusterIsSlow { tenant, deployment, cluster });
        }
    }
}
