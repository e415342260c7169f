//! Ends the backoff of a job when the cause of its failure may have ended, and tells control of new drivers.

use std::collections::BTreeSet;
use std::time::Duration;

use model::JobKey;
use storage::Disk;
use tokio::task::JoinSet;

use super::{AgentLoop, RunError};
use crate::agent_state::SavedJob;
use crate::driver::Recheck;
use crate::host::naming::job_id;
use crate::reconcile::retry_now;

const INTERVAL: Duration = Duration::from_secs(3);
/// The least time between looks for a driver that no failed job waits for, in ms.
const IDLE_INTERVAL_MS: u64 = 7_000;

#[derive(Default)]
pub(super) struct Rechecks {
    /// At most one runs.
    pub(super) running: JoinSet<Recheck>,
    has_all_drivers: bool,
    idle_until_boot_ms: u64,
    /// The jobs that were ready when it began.
    ready: BTreeSet<JobKey>,
}

impl<D: Disk> AgentLoop<D> {
    /// Asks the driver again soon, while a job backs off or a driver is missing.
    pub(super) fn begin_recheck(&mut self) {
        if !self.rechecks.running.is_empty() || self.deps.driver.watcher().is_none() {
            return;
        }
        let now = self.deps.driver.boottime_ms();
        let jobs =
            self.log.state().jobs().filter(|(key, job)| !retry_now(key, job, now).is_empty());
        let jobs: Vec<_> = jobs.filter_map(|(key, _)| job_id(key)).collect();
        if jobs.is_empty()
            && (self.rechecks.has_all_drivers || now < self.rechecks.idle_until_boot_ms)
        {
            return;
        }
        self.rechecks.idle_until_boot_ms = now + IDLE_INTERVAL_MS;
        self.rechecks.ready = self.ready_jobs();
        let driver = self.deps.driver.clone();
        self.rechecks.running.spawn(async move {
            // A host at rest shares the wake-ups of its session.
            if !jobs.is_empty() {
                tokio::time::sleep(INTERVAL).await;
            }
            driver.recheck(jobs).await
        });
    }

    pub(super) async fn on_rechecked(&mut self, found: Recheck) -> Result<(), RunError> {
        self.rechecks.has_all_drivers = found.has_all_drivers;
        if found.has_new_drivers {
            self.refresh_profile();
        }
        let (now, ready) = (self.deps.driver.boottime_ms(), self.ready_jobs());
        let mut records = Vec::new();
        for (key, job) in self.log.state().jobs() {
            let retry = retry_now(key, job, now);
            if !retry.is_empty() && self.repairs.take_due_start(key, now, self.orders_received)
                || job_id(key).is_some_and(|id| found.due.contains(&id))
                || ready.difference(&self.rechecks.ready).any(|other| depends_on(key, job, other))
            {
                records.extend(retry);
            }
        }
        if !records.is_empty() {
            self.log.remember(&records).await?;
        }
        Ok(())
    }

    fn ready_jobs(&self) -> BTreeSet<JobKey> {
        let ready = self.found.iter().filter(|(_, found)| found.is_ready(None));
        ready.map(|(key, _)| key.clone()).collect()
    }
}

/// Whether the job may have failed for the lack of the other one.
fn depends_on(key: &JobKey, job: &SavedJob, other: &JobKey) -> bool {
    key.deployment == other.deployment
        && job.retry.as_ref().is_none_or(|retry| !retry.permanent)
        && job
            .launch
            .as_ref()
            .is_some_and(|last| last.workload.process.depends_on.contains_key(&other.application))
}
