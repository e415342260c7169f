//! Upcoming changes of a deployment, computed for each reader: the next retry, when started copies
//! count as running, and the trouble that delays it.
//!
//! They are not stored: they follow from the rows, and a stored countdown would change all the
//! time.

use crate::{
    Deployment, DeploymentState, DriverKind, Job, JobKey, Name, State, Timestamp,
    deployment::rollup,
    job::counts::{has_rolled_back, worst_error},
};

/// Most jobs that are searched for a drift, or for an update that waits.
const LOOKED_AT_MAX: usize = 65_536;

/// Most jobs with errors that are searched for a reason.
const SEARCHED_MAX: usize = 1_000;

/// Jobs that run, but not yet for the anti-flap time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StabilizingJobs {
    /// Number of jobs.
    pub jobs: u64,
    /// When the last of them counts as running.
    pub until: Timestamp,
}

/// The upcoming changes of a deployment, overall or on one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpcomingChanges {
    /// Next retry of the job with the most attempts.
    pub next_retry_at: Option<Timestamp>,
    /// Jobs that will count as running soon.
    pub stabilizing: StabilizingJobs,
    /// Jobs whose host runs an earlier version again, because the current one failed there.
    pub rolled_back: usize,
    /// The error of the worst job, or the reason why a job has no host.
    pub trouble: Option<String>,
}

/// The upcoming changes of all deployments of a tenant.
#[derive(Clone, Debug)]
pub struct UpcomingByDeployment<'a> {
    state: &'a State,
    tenant: Name,
}

impl State {
    /// The upcoming changes of a tenant's deployments.
    pub fn upcoming(&self, tenant: &Name) -> UpcomingByDeployment<'_> {
        UpcomingByDeployment { state: self, tenant: tenant.clone() }
    }
}

impl<'a> UpcomingByDeployment<'a> {
    /// The upcoming changes of a deployment, on `cluster` or overall.
    pub fn of(&self, deployment: &Name, cluster: Option<&Name>) -> UpcomingChanges {
        let row = self.state.deployment(&self.tenant, deployment);
        let Some(row) = row.filter(|row| row.meta.deletion.is_none()) else {
            return UpcomingChanges::default();
        };
        let stabilizing = self.state.stabilizing(&self.tenant, deployment, cluster);
        let next_retry_at = rollup::next_retry_at(self.state, &self.tenant, deployment, cluster);
        let rolled_back = self.rolled_back(deployment, cluster);
        let trouble = match row.state {
            DeploymentState::Running => self.drift(row, cluster).or_else(|| {
                cluster.is_none().then(|| self.state.open_database_change(&self.tenant, row))?
            }),
            _ => self.trouble(row, cluster),
        };
        UpcomingChanges { next_retry_at, stabilizing, rolled_back, trouble }
    }

    fn rolled_back(&self, deployment: &Name, cluster: Option<&Name>) -> usize {
        let rolled_back = |job: &&Job| job.placements.iter().any(has_rolled_back);
        if let Some(cluster) = cluster {
            let jobs = self.state.jobs_of_deployment_cluster(&self.tenant, deployment, cluster);
            return jobs.map(|(_, job)| job).filter(rolled_back).count();
        }
        let keys = rollup::troubled_or_retrying(self.state, &self.tenant, deployment);
        keys.filter_map(|key| self.state.jobs.get(key)).filter(rolled_back).count()
    }

    /// The first flaw of a chart that runs nevertheless, such as a change by others.
    fn drift(&self, row: &Deployment, cluster: Option<&Name>) -> Option<String> {
        let (state, name) = (self.state, &row.meta.name);
        state
            .workloads_of(&self.tenant, name, row.workload_revision)
            .find(|(_, workload)| workload.driver == DriverKind::Helm)?;
        let found = |(key, job): (&JobKey, &Job)| {
            let error =
                worst_error(job).filter(|error| crate::CHART_FLAWS.contains(&&*error.reason))?;
            Some(format!("{} on {}: {}", error.reason, key.cluster, error.text))
        };
        state.jobs_with_errors(&self.tenant, name, cluster).take(LOOKED_AT_MAX).find_map(found)
    }

    fn trouble(&self, row: &Deployment, cluster: Option<&Name>) -> Option<String> {
        let without_host = || {
            let (state, name) = (self.state, &row.meta.name);
            let found = |(key, job): (&'a JobKey, &'a Job)| {
                let trouble = job.trouble.as_ref().map(|trouble| (&trouble.reason, &trouble.text));
                let error = || worst_error(job).map(|error| (&error.reason, &error.text));
                Some((key, trouble.or_else(error)?))
            };
            let jobs = state.jobs_with_errors(&self.tenant, name, cluster);
            let (key, (reason, text)) = jobs.take(SEARCHED_MAX).find_map(found)?;
            let (application, slot) = (&key.application, &key.slot);
            Some(format!("app {application} partition {slot}: {reason}: {text}"))
        };
        let worst = rollup::worst_error_text(self.state, (&self.tenant, row), cluster);
        worst.or_else(without_host).or_else(|| self.waiting_update(row, cluster))
    }

    /// The first update that waits for a required deployment, a database, a task, a migration or a label.
    fn waiting_update(&self, row: &Deployment, cluster: Option<&Name>) -> Option<String> {
        let (state, name) = (self.state, &row.meta.name);
        let found = |(key, job): (&JobKey, &Job)| state.update_waits_for(key, job);
        let jobs_on =
            |cluster: &Name| state.jobs_of_deployment_cluster(&self.tenant, name, cluster);
        match cluster {
            Some(cluster) => jobs_on(cluster).find_map(found),
            None if !state.has_preconditions(&self.tenant, row) => {
                let notes = state.label_notes(&self.tenant, name);
                let lacking = notes.take_while(|(_, note)| !note.is_kept);
                lacking
                    .flat_map(|(cluster, _)| jobs_on(cluster))
                    .take(LOOKED_AT_MAX)
                    .find_map(found)
            }
            None => state.jobs_of(&self.tenant, name).take(LOOKED_AT_MAX).find_map(found),
        }
    }
}
