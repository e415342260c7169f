//! Carries out `muster agent restart`: it ends the job or its backoff, and the next plan starts it.

use guard::state::{ExitReason, GuardPhase};
use model::{JobKey, OnDisconnect, StartCondition, Workload};
use storage::Disk;

use super::{AgentLoop, RunError};
use crate::agent_state::{SavedJob, Stage, StateRecord};
use crate::host::naming::job_id;
use crate::reconcile::{ActiveStep, LeaseState, ObservedJob, Step};

const NOT_ORDERED: &str = "it is a task, or the control plane has stopped it";

impl<D: Disk> AgentLoop<D> {
    pub(super) async fn restart_jobs(&mut self, names: Vec<String>) -> Result<(), RunError> {
        for name in names {
            let is_named = |key: &JobKey| job_id(key).is_some_and(|id| id.as_str() == name);
            let found = self.log.state().jobs().find(|(key, _)| is_named(key));
            let Some((key, job)) = found.map(|(key, job)| (key.clone(), job.clone())) else {
                self.restarts.answer(&name, Some(NOT_ORDERED));
                continue;
            };
            let refusal = self.restart_refusal(&key, &job);
            if self.restarts.answer(&name, refusal) && refusal.is_none() {
                self.restart_job(key, job).await?;
            }
        }
        Ok(())
    }

    /// A job that could not start again must not be stopped.
    fn restart_refusal(&mut self, key: &JobKey, job: &SavedJob) -> Option<&'static str> {
        let Some(order) = job.running_order() else { return Some(NOT_ORDERED) };
        let has_lease = self.orders_received
            && matches!(self.lease.at(self.deps.driver.boottime_ms()), LeaseState::Alive { .. });
        let launched = job.launch.iter().map(|launch| &launch.workload);
        let mut workloads = launched.chain([&order.scheduled.workload]);
        if !has_lease && workloads.any(|workload| workload.on_disconnect == OnDisconnect::Stop) {
            Some("a job with `onDisconnect: stop` starts only in contact with the control plane")
        } else if self.log.state().is_disk_full() {
            Some("the agent's disk is full")
        } else if self.unusable_secrets.contains_key(key) {
            Some("this host lacks one of its secrets")
        } else if matches!(self.busy.get(key), Some(ActiveStep::Starting | ActiveStep::Stopping))
            || matches!(job.stage(), Some(Stage::Overtaken { .. }))
        {
            Some("it is being started, stopped or updated")
        } else if job.retry.is_none()
            && !matches!(job.stage(), Some(Stage::Restored { .. }))
            && !self.has_dependencies(key, &order.scheduled.workload)
        {
            Some("it would wait for a job in its `dependsOn`; restart that one first")
        } else {
            None
        }
    }

    /// Whether the jobs in `dependsOn` would let it start. After a failure or a fallback it starts anyway.
    fn has_dependencies(&self, key: &JobKey, workload: &Workload) -> bool {
        let mut group = self.found.iter().filter(|(other, _)| {
            (&other.deployment, &other.cluster) == (&key.deployment, &key.cluster)
        });
        group.all(|(other, found)| {
            let end = found.exit.as_ref().map(|exit| exit.reason);
            match workload.process.depends_on.get(&other.application) {
                None => true,
                Some(_) if end == Some(ExitReason::Completed) => true,
                Some(StartCondition::Started) => found.phase == GuardPhase::Running,
                Some(StartCondition::Healthy) => found.is_ready(None),
                Some(StartCondition::Completed) => false,
            }
        })
    }

    async fn restart_job(&mut self, key: JobKey, mut job: SavedJob) -> Result<(), RunError> {
        tracing::info!(job = %key, "restarting a job on a request from this host");
        self.repairs.hurry(&key);
        if self.found.get(&key).is_some_and(ObservedJob::is_up) {
            let usual = self.config.tuning.stop_grace_ms;
            let grace_ms = job.launch.map_or(usual, |launch| launch.workload.stop_grace_ms);
            self.begin(Step::Stop { key, grace_ms });
            return Ok(());
        }
        let mut records = vec![StateRecord::Ended { key: key.clone() }];
        if std::mem::take(&mut job.update.earlier.next_at_boot_ms) > 0 {
            records.push(job.update.record(&key));
        }
        // The failures stay, so that a fallback is not undone.
        if let Some(mut retry) = job.retry {
            (retry.next_at_boot_ms, retry.permanent) = (0, false);
            records.push(StateRecord::AttemptFailed { key, retry });
        }
        Ok(self.log.remember(&records).await?)
    }
}
