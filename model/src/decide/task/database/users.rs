//! The jobs that use a database on one cluster: the rules of their deployments, and their evidence about a change.

use crate::{
    Deployment, Job, JobKey, Maintenance, Phase, Placement, State, Targets, TaskKey, Timestamp,
    WaveClusters, WaveRank, WindowWait, expected_workload,
    job::counts::{JobHealth, breakage, is_retryable, job_health, runs_current_spec},
    limits::SMALL_FLEET_MAX,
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

    pub(super) fn among(mut self, keys: &BTreeSet<JobKey>) -> Self {
        self.jobs.retain(|(key, _)| keys.contains(key));
        self
    }

    pub(super) fn retryable(mut self) -> Self {
        self.jobs.retain(|(_, job)| is_retryable(job));
        self
    }

    pub(super) fn keys(&self) -> BTreeSet<JobKey> {
        self.jobs.iter().map(|(key, _)| JobKey::clone(key)).collect()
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
        let soak_ms = |row: &Deployment| {
            let parts = self.state.deployment_clusters_of(&self.target.tenant, &row.meta.name);
            let default =
                self.state.default_soak_ms(row, 1, parts.take(SMALL_FLEET_MAX + 1).count());
            row.waves().first().map_or(0, |wave| wave.soak_ms).max(default)
        };
        self.deployments().map(soak_ms).max().unwrap_or(0)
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

    /// The jobs that fail with the new settings or cannot get them, each with the reason.
    pub(super) fn failures(&self) -> impl Iterator<Item = (&JobKey, String)> {
        self.jobs.iter().copied().filter_map(|(key, job)| {
            let text = if self.is_updated(key, job) {
                breakage(job)?
            } else {
                job.held.as_ref()?.text.clone()
            };
            Some((key, text))
        })
    }

    /// The text about the first job that fails, or that has `failed` and cannot show a recovery.
    pub(super) fn failure(&self, failed: &BTreeSet<JobKey>) -> Option<String> {
        if let Some((key, text)) = self.failures().next() {
            return Some(format!("job {key} fails: {text}"));
        }
        let key = failed.iter().find(|key| self.in_contact().all(|(own, _)| own != *key))?;
        Some(format!("job {key} failed, and is now stopped or out of contact"))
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

    pub(super) fn are_stable(&self) -> bool {
        self.in_contact().all(|(_, job)| runs_current_spec(job))
    }

    /// The last time at which one of them has changed its phase or started again.
    pub(super) fn last_start(&self) -> Option<Timestamp> {
        let copies = self.in_contact().flat_map(|(_, job)| &job.placements);
        copies.filter_map(|copy| Some(copy.current.as_ref()?.since)).max()
    }
}
