//! Keeps the secrets that the versions on this host need, and finds those that an update lacks.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{Workload, named_secrets};
use storage::Disk;

use super::log_sinks::NEWEST;
use super::{AgentLoop, RunError};
use crate::agent_state::{SavedJob, StateRecord};
use crate::backups::BackupRunner;
use crate::driver::{Cause, JobId, LogStream};
use crate::executor::failure_of_driver;
use crate::host::cdi::cdi_edits;
use crate::host::naming;
use crate::logs::{Masks, sinks::pods};
use crate::reconcile::FailureStage;

impl<D: Disk> AgentLoop<D> {
    /// Takes values that control sent.
    pub(super) async fn receive_secrets(
        &mut self,
        sent: api::v1::HostSecrets,
    ) -> Result<(), RunError> {
        let secrets = &self.executor.secrets;
        for good in self.log.state().jobs().flat_map(|(_, job)| job.good_workloads()) {
            secrets.keep_for(&good.env, good.spec_revision, &sent);
        }
        secrets.receive(sent).await;
        self.deps.driver.hide(&mut secrets.values().iter().map(|value| &value.expose()[..]));
        Box::pin(self.keep_secrets_for_logs()).await;
        self.certificates.is_current = false;
        self.backups.iter_mut().for_each(BackupRunner::retry_repositories);
        self.retry_without_secret().await
    }

    /// The masks of all logs.
    pub(super) fn masks(&self) -> Masks {
        let executor = self.executor.clone();
        Arc::new(move |job: &JobId| executor.secrets.mask_of(job))
    }

    /// The workload with which a job was started. An agent in a new pod knows only the order of a release that it finds.
    pub(super) fn started_workload(&self, key: &model::JobKey) -> Option<&Workload> {
        let job = self.log.state().job(key)?;
        if let Some(launch) = &job.launch {
            return Some(&launch.workload);
        }
        let ordered: &Workload = &job.order.as_ref()?.scheduled.workload;
        self.found.contains_key(key).then_some(ordered)
    }

    /// Keeps the values of the jobs that guards have, which an earlier agent may have started. Returns the jobs that have
    /// a value which this host lacks.
    pub(super) async fn keep_secrets_for_logs(&self) -> Vec<JobId> {
        let mut lacking = Vec::new();
        for (key, found) in &self.found {
            let Some(job) = naming::job_id(key) else { continue };
            let (secrets, images) = (&self.executor.secrets, &*self.executor.images);
            let is_known = match self.started_workload(key) {
                Some(workload) => secrets.keep_for_log(&job, workload, images).await,
                // An agent in a new pod finds its releases before it has their orders.
                None => found.release.is_none(),
            };
            lacking.extend((!is_known).then_some(job));
        }
        lacking
    }

    /// Forgets the values that were kept for logs which are deleted.
    async fn forget_secrets_of_logs(&self) {
        let mut jobs = self.executor.secrets.masked_logs();
        for key in self.log.state().jobs().map(|(key, _)| key).chain(self.found.keys()) {
            jobs.remove(naming::job_id(key).as_ref().map_or("", JobId::as_str));
        }
        for job in jobs {
            let Ok(id) = JobId::new(job.as_str()) else { continue };
            let Some(former) = naming::former(&id) else { continue };
            let ends = self.deps.driver.log_ends(&former, LogStream::Stdout).await;
            if ends.is_err_and(|error| error.cause() == Cause::Unknown)
                && !(self.deps.driver.pods().is_some() && pods::has_logs(&self.config.data, &id))
            {
                self.executor.secrets.forget_log(&job).await;
            }
        }
    }

    /// Notes the updates that could not start for lack of a secret or a CDI device, so that nothing is stopped for them.
    pub(super) async fn check_secrets(&mut self) {
        self.unusable_secrets.clear();
        for (key, job) in self.log.state().jobs() {
            // A fallback on probation must not bring back a secret that has been replaced since the update.
            if let Some((probation, good)) =
                job.update.probation.as_deref().zip(job.last_good.as_ref())
                && let Some(earlier) = &probation.earlier
                && good.spec_revision > probation.revision
            {
                self.executor.secrets.pass_on(good, earlier).await;
            }
            let Some(order) = job.order.as_ref().filter(|order| order.scheduled.active) else {
                continue;
            };
            let ordered: &Workload = &order.scheduled.workload;
            let is_update = || match &job.launch {
                Some(last) => !last.workload.runs_like(ordered),
                None => ordered.process.group.is_some(),
            };
            if named_secrets(ordered.env.values()).next().is_some()
                && is_update()
                && let Err(error) = self.executor.secrets(ordered).await
            {
                let failure = failure_of_driver(FailureStage::Fetch, &error);
                self.unusable_secrets.insert(key.clone(), failure);
            }
            // A running container still has the libraries of a driver that an update of the host has removed.
            if ordered.process.cdi_devices().next().is_some()
                && self.found.get(key).is_some_and(|found| found.is_up())
                && is_update()
                && let Err(error) =
                    cdi_edits(&self.config.containers.cdi_spec_dirs, &ordered.process)
            {
                self.unusable_secrets
                    .insert(key.clone(), failure_of_driver(FailureStage::Fetch, &error));
            }
        }
    }

    /// Starts the jobs at once that could not start without a secret.
    async fn retry_without_secret(&mut self) -> Result<(), RunError> {
        let waits = |job: &SavedJob| {
            job.retry.as_ref().is_some_and(|retry| retry.error.reason == Cause::Secret.code())
        };
        let jobs = self.log.state().jobs().filter(|(_, job)| waits(job));
        let again = jobs.map(|(key, _)| StateRecord::RetriesReset { key: key.clone() });
        let again: Vec<_> = again.collect();
        Ok(self.log.remember(&again).await?)
    }

    /// Forgets the secrets that no job, log sink or backup of this host names any more.
    pub(super) async fn forget_secrets(&self) {
        let state = self.log.state();
        let ordered = state.jobs().filter(|(_, job)| job.order.is_some());
        let workloads = ordered.flat_map(|(_, job)| job.workloads());
        let workloads = workloads.chain(self.rehearsals.workloads());
        let named = workloads.chain(self.tasks.workloads()).flat_map(|workload| {
            let named = named_secrets(workload.env.values());
            named.map(|(name, key)| (name.as_str(), key, workload.spec_revision))
        });
        let mut logins = self.log_sinks.logins();
        logins.extend(self.backups.iter().flat_map(BackupRunner::secret_keys));
        let mut named: BTreeSet<_> = named.collect();
        named.extend(logins.iter().map(|(name, key)| (name.as_str(), key.as_str(), NEWEST)));
        self.executor.secrets.retain(&named).await;
        if self.deps.driver.pods().is_some() {
            // The values for a release that was found may have come before its order.
            Box::pin(self.keep_secrets_for_logs()).await;
        }
        Box::pin(self.forget_secrets_of_logs()).await;
    }
}
