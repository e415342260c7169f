//! Finds the jobs for which an earlier version serves, as after a host's fallback.
//!
//! Views count them as running. No decision does, because an earlier version proves nothing about the update.

use crate::{
    BackupKey, CurrentState, Job, JobKey, Name, Phase, Placement, StartCondition, State, Workload,
    job::counts::{JobHealth, failed_for_good, job_health, runs_current_order},
    state::index::in_contact,
};
use std::collections::BTreeMap;

/// The jobs of one cluster that serve an earlier version.
#[derive(Default)]
struct EarlierJobs {
    active: u64,
    on_standby: u64,
}

fn is_ready(current: &CurrentState) -> bool {
    *current.still_ready || *current.ready_on_other_ports
}

impl State {
    /// Whether the update of a job has an error, and an earlier version is ready on a host in contact, as after a fallback.
    fn serves_earlier_version(&self, tenant: &Name, job: &Job) -> bool {
        let serves = |copy: &Placement| {
            copy.scheduled.active
                && copy.current.as_ref().is_some_and(|current| {
                    let is_earlier = current.spec_revision < copy.scheduled.workload.spec_revision;
                    // A rollback orders the version that the host has restored before the host reports on that order.
                    is_ready(current)
                        && current.error.is_some()
                        && (is_earlier || current.phase == Phase::Failed)
                })
        };
        job.placements.iter().any(serves)
            && !matches!(
                job_health(self, tenant, job),
                JobHealth::Retired | JobHealth::Running(_) | JobHealth::Unknown { .. }
            )
    }

    fn serves_on_standby(&self, tenant: &Name, copy: &Placement) -> bool {
        *copy.standby
            && copy.current.as_ref().is_some_and(is_ready)
            && self.host(tenant, &copy.host).is_some_and(in_contact)
    }

    /// Whether a copy on standby does all that its version needs. One whose completion others await is never ready.
    fn is_well_on_standby(&self, key: &JobKey, copy: &Placement) -> bool {
        let revision = copy.scheduled.workload.spec_revision;
        let is_awaited = || {
            self.workloads_of(&key.tenant, &key.deployment, revision).any(|(_, other)| {
                other.process.depends_on.get(&key.application) == Some(&StartCondition::Completed)
            })
        };
        self.serves_on_standby(&key.tenant, copy) || *copy.standby && is_awaited()
    }

    /// The copies on standby that a job is to replace, if an update has added it to their group and it does not run.
    fn predecessors(&self, key: &JobKey, job: &Job) -> Vec<(&JobKey, &Placement)> {
        let Some(copy) = job.placements.last() else { return Vec::new() };
        let ordered = &copy.scheduled.workload;
        let is_earlier = |current: &CurrentState| current.spec_revision < ordered.spec_revision;
        if !copy.scheduled.active
            || ordered.process.group.is_none()
            || runs_current_order(copy)
            || copy.current.as_ref().is_some_and(is_earlier)
        {
            return Vec::new();
        }
        let lacks_job = |earlier: &Workload| {
            let mut workloads =
                self.workloads_of(&key.tenant, &key.deployment, earlier.spec_revision);
            earlier.process.group == ordered.process.group
                && workloads.all(|((.., application), _)| *application != key.application)
        };
        self.jobs_on(&key.tenant, &copy.host)
            .filter(|(other, _)| other.deployment == key.deployment)
            .flat_map(|(other, row)| row.placements.iter().map(move |kept| (other, kept)))
            .filter(|(_, kept)| *kept.standby && kept.host == copy.host)
            .filter(|(_, kept)| lacks_job(&kept.scheduled.workload))
            .collect()
    }

    /// Whether a site does not miss this job, because an earlier version of it serves, or all the copies that it is to replace.
    pub fn is_covered_by_earlier_version(&self, key: &JobKey, job: &Job) -> bool {
        if self.serves_earlier_version(&key.tenant, job)
            || job.placements.iter().any(|copy| self.is_well_on_standby(key, copy))
        {
            return true;
        }
        let earlier = self.predecessors(key, job);
        earlier.iter().any(|(_, copy)| self.serves_on_standby(&key.tenant, copy))
            && earlier.iter().all(|(other, copy)| self.is_well_on_standby(other, copy))
    }

    /// The state of a job on this host that runs an earlier version, because the ordered one or its migration has failed.
    pub(crate) fn fallback_on(&self, key: &BackupKey) -> Option<&CurrentState> {
        let BackupKey { tenant, deployment, cluster, host } = key;
        let at = (tenant.clone(), deployment.clone(), cluster.clone());
        let row = self.deployment(tenant, deployment)?;
        let ordered = row.revision_on(self.deployment_clusters.get(&at)?);
        let jobs = self.jobs_of_deployment_cluster(tenant, deployment, cluster);
        let copies = jobs.flat_map(|(_, job)| &job.placements).filter(|copy| copy.host == *host);
        let copies = Vec::from_iter(copies);
        let has_failed = copies.iter().any(|copy| failed_for_good(copy));
        let is_blocked = self.blocking_migration(tenant, deployment, Some(cluster)).is_some();
        let found = copies.into_iter().find(|copy| {
            let is_held = copy.scheduled.active && copy.scheduled.workload.spec_revision != ordered;
            has_failed && copy.runs_earlier_version() || is_blocked && is_held
        });
        found?.current.as_ref()
    }

    /// The number of jobs that serve an earlier version, on all clusters or on one. The stored counts have them as failed or pending.
    pub fn running_earlier(&self, tenant: &Name, deployment: &Name, cluster: Option<&Name>) -> u64 {
        let mut clusters = BTreeMap::<&Name, EarlierJobs>::new();
        for (key, job) in self.jobs_with_errors(tenant, deployment, cluster) {
            if self.serves_earlier_version(tenant, job) {
                clusters.entry(&key.cluster).or_default().active += 1;
            } else if job.placements.iter().any(|copy| self.serves_on_standby(tenant, copy)) {
                clusters.entry(&key.cluster).or_default().on_standby += 1;
            }
        }
        let mut sum = 0;
        for (cluster, earlier) in clusters {
            // The total has no copies on standby, so each counts only in place of a job that the update adds.
            let replaced = self
                .jobs_of_deployment_cluster(tenant, deployment, cluster)
                .take_while(|_| earlier.on_standby > 0)
                .filter(|(key, job)| !self.predecessors(key, job).is_empty())
                .count() as u64;
            let at = (tenant.clone(), deployment.clone(), cluster.clone());
            let part = self.deployment_clusters.get(&at);
            let missing =
                part.map_or(0, |part| part.counts.total.saturating_sub(part.counts.running));
            sum += missing.min(earlier.active + earlier.on_standby.min(replaced));
        }
        sum
    }
}
