//! The jobs that use a database on one cluster: the rules of their deployments, and their evidence about a change.

use crate::{
    Deployment, Job, JobKey, Maintenance, Phase, Placement, Revision, State, Targets, TaskKey,
    TaskOwner, Timestamp, WaveClusters, WaveRank, WindowWait, expected_workload,
    job::counts::{JobHealth, breakage, job_health, runs_current_spec},
};
use std::collections::BTreeSet;

pub(super) struct DatabaseUsers<'a> {
    state: &'a State,
    target: &'a TaskKey,
    jobs: Vec<(&'a JobKey, &'a Job)>,
}

impl<'a> DatabaseUsers<'a> {
    pub(super) fn of(state: &'a State, target: &'a TaskKey) -> Self {
        Self { state, target, jobs: state.database_users(target) }
    }

    pub(super) fn without(mut self, broken: &BTreeSet<JobKey>) -> Self {
        self.jobs.retain(|(key, _)| !broken.contains(key));
        self
    }

    pub(super) fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    fn deployments(&self) -> impl Iterator<Item = &Deployment> {
        self.jobs.iter().filter_map(|(key, _)| self.state.deployment(&key.tenant, &key.deployment))
    }

    fn in_contact(&self) -> impl Iterator<Item = (&JobKey, &Job)> {
        self.jobs.iter().copied().filter(|(key, job)| {
            !matches!(job_health(self.state, &key.tenant, job), JobHealth::Unknown { seen: false })
        })
    }

    /// Whether all are on hosts out of contact.
    pub(super) fn are_away(&self) -> bool {
        !self.is_empty() && self.in_contact().next().is_none()
    }

    /// The freeze or window that keeps them from restarting.
    pub(super) fn window(&self, now: Timestamp) -> Option<WindowWait> {
        let TaskKey { tenant, cluster, .. } = self.target;
        let needs_window = self.deployments().any(|row| *row.spec.strategy.respect_maintenance);
        Maintenance::new(self.state, tenant, now)
            .of_cluster(self.state.cluster(tenant, cluster)?, needs_window)
    }

    /// The longest soak among the first waves of their deployments.
    pub(super) fn soak_ms(&self) -> u64 {
        self.deployments().filter_map(|row| Some(row.waves().first()?.soak_ms)).max().unwrap_or(0)
    }

    pub(super) fn rank(&self) -> WaveRank {
        let TaskKey { tenant, cluster, .. } = self.target;
        let here = self.state.cluster(tenant, cluster);
        let selects = |row: &Deployment| match row.waves().first().map(|wave| &wave.clusters) {
            Some(WaveClusters::Selector(labels)) => {
                here.is_some_and(|here| Targets::Selector(labels.clone()).includes(cluster, here))
            }
            _ => false,
        };
        if self.in_contact().next().is_none() {
            WaveRank::Unused
        } else if self.deployments().any(selects) {
            WaveRank::Selected
        } else if self.are_stable() {
            WaveRank::Running
        } else {
            WaveRank::Starting
        }
    }

    /// The jobs that keep failing, or have no place.
    pub(super) fn broken(&self) -> BTreeSet<JobKey> {
        let all = self
            .jobs
            .iter()
            .filter(|(_, job)| job.placements.is_empty() || breakage(job).is_some());
        all.map(|(key, _)| JobKey::clone(key)).collect()
    }

    fn is_updated(&self, key: &JobKey, job: &Job) -> bool {
        expected_workload(self.state, key).is_none_or(|next| next.env == job.workload.env)
    }

    /// The first job that fails with the new settings, or cannot get them.
    pub(super) fn failure(&self) -> Option<String> {
        self.jobs.iter().find_map(|(key, job)| {
            let text = if self.is_updated(key, job) {
                breakage(job)?
            } else {
                job.held.as_ref()?.text.clone()
            };
            Some(format!("job {key} fails: {text}"))
        })
    }

    /// Whether the hosts in contact report that all run with the new settings. The revision of a job's spec stays the
    /// same, so only that of its order tells.
    pub(super) fn have_restarted(&self) -> bool {
        let runs = |copy: &Placement| {
            let current = copy.current.as_ref().filter(|_| copy.scheduled.active);
            current.is_some_and(|own| {
                own.phase == Phase::Running && own.order == copy.scheduled.revision
            })
        };
        self.in_contact()
            .all(|(key, job)| self.is_updated(key, job) && job.placements.iter().any(runs))
    }

    /// Whether any runs stably with the new settings.
    pub(super) fn has_any_served(&self) -> bool {
        let serves = |copy: &Placement| {
            let current = copy.current.as_ref().filter(|_| copy.scheduled.active);
            current.is_some_and(|own| own.stable && own.order == copy.scheduled.revision)
        };
        let mut all = self.jobs.iter();
        all.any(|(key, job)| self.is_updated(key, job) && job.placements.iter().any(serves))
    }

    /// Whether their deployments need a migration that is open, or not older than a revision.
    pub(super) fn may_migrate(&self, since: Revision) -> bool {
        let TaskKey { tenant, cluster, .. } = self.target;
        self.deployments().any(|deployment| {
            let owner = TaskOwner::Deployment(deployment.meta.name.clone());
            let mut all = self.state.targets_of(tenant, &owner, Some(cluster));
            all.any(|(_, row)| row.needed_by.is_some_and(|at| !row.succeeded || at >= since))
        })
    }

    pub(super) fn are_stable(&self) -> bool {
        self.in_contact().all(|(_, job)| runs_current_spec(job))
    }

    /// The last time at which one of them has changed its phase or started again.
    pub(super) fn last_start(&self) -> Option<Timestamp> {
        let copies = self.in_contact().flat_map(|(_, job)| &job.placements);
        copies.filter_map(|copy| Some(copy.current.as_ref()?.since)).max()
    }
}
