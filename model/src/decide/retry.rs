//! Requests of operators about running jobs: retry on demand, which resets the attempts of failed or waiting
//! jobs, and commands that they run in a job.

use super::{Decided, Decision, check, done};
use crate::{
    DriverKind, Event, JobKey, Name, Obstacle, Phase, Rejection,
    deployment::rollup::troubled_or_retrying,
    job::counts::is_retryable,
    limits::{ITEMS_MAX, TEXT_MAX_BYTES},
    rejection::Code,
};

impl Decision<'_> {
    /// Unschedulable jobs are left out: planners look for a host after every change.
    pub(super) fn retry_deployment(
        &mut self,
        tenant: &Name,
        deployment: &Name,
        cluster: Option<&Name>,
    ) -> Decided {
        self.need_tenant(tenant)?;
        self.need_live_deployment(tenant, deployment)?;
        if let Some(cluster) = cluster {
            let at = (tenant.clone(), deployment.clone(), cluster.clone());
            if !self.state.deployment_clusters.contains(&at) {
                return Err(Code::UnknownCluster
                    .reject(format!("deployment {deployment} does not go to cluster {cluster}"))
                    .at("cluster"));
            }
        }
        let keys = troubled_or_retrying(&self.state, tenant, deployment);
        let here = |key: &&JobKey| cluster.is_none_or(|cluster| key.cluster == *cluster);
        let tried = |key: &&JobKey| self.state.jobs.get(key).is_some_and(is_retryable);
        let keys: Vec<JobKey> = keys.filter(here).filter(tried).take(ITEMS_MAX).cloned().collect();
        let migrations = self.restart_targets(
            tenant,
            &crate::TaskOwner::Deployment(deployment.clone()),
            cluster,
        );
        let row = self.state.deployment(tenant, deployment);
        let failed = row.and_then(|row| self.state.failed_rehearsal(tenant, row));
        let resumes = failed.is_some_and(|failed| cluster.is_none_or(|only| *only == failed));
        if resumes {
            self.pause_rollout(tenant, deployment, false)?;
        }
        let changed =
            self.resume_restart(tenant, deployment) || resumes || migrations || !keys.is_empty();
        for key in keys {
            self.emit(Event::JobRetried { key });
        }
        done(format!("tenants/{tenant}/deployments/{deployment}"), changed)
    }

    pub(super) fn retry_job(&mut self, key: &JobKey) -> Decided {
        self.need_tenant(&key.tenant)?;
        let Some(job) = self.state.jobs.get(key) else {
            return Err(check::unknown(Code::UnknownJob, "job", key, "key"));
        };
        if !job.active {
            return Err(Code::JobInactive.reject(format!("job {key} is not to run")).at("key"));
        }
        let changed = is_retryable(job);
        if changed {
            self.emit(Event::JobRetried { key: key.clone() });
        }
        done(format!("tenants/{}/jobs/{key}", key.tenant), changed)
    }

    pub(super) fn exec_job(&mut self, key: &JobKey, host: &Name, command: &str) -> Decided {
        self.need_tenant(&key.tenant)?;
        let job = self.state.jobs.get(key);
        let copy = job.and_then(|job| job.placements.iter().find(|copy| copy.host == *host));
        let Some((job, copy)) = job.zip(copy) else {
            let what = format!("copy of job {key} on host");
            return Err(check::unknown(Code::UnknownJob, &what, host, "host"));
        };
        let row = self.state.host(&key.tenant, host);
        let old = row.is_none_or(|row| row.agent_lacks(8));
        let obstacle = match job.workload.driver {
            DriverKind::Wasm => Some("it is a wasm module".to_owned()),
            _ => old.then(|| Obstacle::AgentTooOld.to_string()),
        };
        if let Some(obstacle) = obstacle {
            let message = format!("no commands can be run in job {key} on host {host}: {obstacle}");
            return Err(Code::Unfeasible.reject(message).at("host").with("obstacle", obstacle));
        }
        let phase = copy.current.as_ref().map_or(Phase::Accepted, |current| current.phase);
        let error = copy.current.as_ref().and_then(|current| current.error.as_deref());
        let is_unready = error.is_some_and(|error| error.reason == "UNREADY");
        let has_program = !self.is_before(16) && (is_unready || copy.runs_earlier_version());
        if phase != Phase::Running && !has_program {
            let message = format!("job {key} is {} on host {host}", phase.as_str());
            return Err(Code::NotRunning.reject(message).at("job"));
        }
        if copy.current.as_ref().is_some_and(|current| *current.completed) {
            let message = format!("job {key} has completed on host {host}");
            let remedy =
                "`muster logs` shows its output, and `muster restart` runs it again".to_owned();
            return Err(Rejection { remedy, ..Code::NotRunning.reject(message).at("job") });
        }
        let command = check::cut(command, TEXT_MAX_BYTES).to_owned();
        self.emit(Event::JobExecuted { key: key.clone(), host: host.clone(), command });
        done(format!("tenants/{}/jobs/{key}", key.tenant), true)
    }
}
