//! Connects the main loop with the backups and restores of this host.

use api::v1;
use futures::future::BoxFuture;
use identity::Secret;
use model::Name;
use storage::Disk;
use tokio::time::Instant;

use super::log_sinks::NEWEST;
use super::{AgentLoop, RunError};
use crate::agent_state::{RetryState, StateRecord};
use crate::backups::{BackupHost, BackupRunner, BackupSecrets, BackupWorkResult, HistoryReader};
use crate::executor::Executor;
use crate::reconcile::{DueCopy, ReconcilePlan};

impl<D: Disk> BackupSecrets for Executor<D> {
    fn value<'a>(&'a self, name: &'a Name, key: &'a str) -> BoxFuture<'a, Option<Secret<Vec<u8>>>> {
        Box::pin(self.secrets.value(name, key, NEWEST))
    }

    fn values(&self) -> Vec<Secret<Vec<u8>>> {
        self.secrets.values()
    }
}

/// Waits for work of the runner, if the host has one.
pub(super) async fn finished<D: Disk>(
    runner: &mut Option<BackupRunner<D>>,
) -> Option<BackupWorkResult> {
    runner.as_mut()?.finished().await
}

impl<D: Disk> AgentLoop<D> {
    /// Continues with the orders of the last run, which needs no contact with control.
    pub(super) async fn open_backups(&mut self) -> Result<Option<HistoryReader>, RunError> {
        let Some(parts) = self.deps.backups.clone() else { return Ok(None) };
        let host = BackupHost {
            parts,
            tenant: self.deps.tenant.clone(),
            name: self.deps.host.clone(),
            clock: self.deps.clock.clone(),
            secrets: self.executor.clone(),
        };
        let runner = BackupRunner::open(host, self.deps.disk.clone(), &self.config.data);
        Ok(Some(self.backups.insert(runner.await?).history()))
    }

    /// Whether a job runs only for the load of a dump, so that no caller may reach it yet.
    pub(super) fn awaits_dump(&self, key: &model::JobKey) -> bool {
        let workload = self.log.state().job(key).and_then(|job| job.present_workload());
        let lead =
            workload.map_or(&key.application, |workload| workload.process.lead(&key.application));
        self.backups.as_ref().is_some_and(|runner| runner.awaits_dump(key, lead))
    }

    /// Begins due work. Returns the earlier of `wake_at` and the time of more work.
    pub(super) async fn advance_backups(&mut self, wake_at: Instant) -> Instant {
        let Some(runner) = &mut self.backups else { return wake_at };
        if runner.share_disk(self.rehearsals.uses_disk()) {
            self.rehearsals.give_up("the live data needs its disk space");
        }
        Box::pin(runner.advance()).await.map_or(wake_at, |at| at.min(wake_at))
    }

    /// Tells the runner of the copies that the updates in a plan and the migrations wait for.
    pub(super) fn request_copies(&mut self, plan: &mut ReconcilePlan) {
        let Some(runner) = &mut self.backups else { return };
        let mut users = std::mem::take(&mut plan.data_users);
        for (place, revision) in self.tasks.held_migrations() {
            let deadline_ms = model::limits::PROGRESS_DEADLINE_MS;
            let due = DueCopy { revision, deadline_ms, ..DueCopy::default() };
            users.entry(place).or_default().due.get_or_insert(due);
        }
        runner.observe(users);
        if self.log.state().is_on_reserve() {
            runner.want_room();
        }
    }

    pub(super) async fn take_backup_result(
        &mut self,
        finished: BackupWorkResult,
    ) -> Result<(), RunError> {
        let Some(runner) = &mut self.backups else { return Ok(()) };
        runner.take(finished);
        // The good version has failed on other data, so it need not wait. The failures of the update stay.
        for key in runner.returned_jobs() {
            self.volumes.job_stopped();
            let retry = self.log.state().job(&key).and_then(|job| {
                let (order, good) = (job.running_order()?, job.last_good.as_ref()?);
                job.retry_of(order).filter(|_| order.asks_for(good)).cloned()
            });
            let Some(retry) = retry else { continue };
            let retry = RetryState { next_at_boot_ms: 0, permanent: false, ..retry };
            self.log.remember(&[StateRecord::AttemptFailed { key, retry }]).await?;
        }
        Ok(())
    }

    pub(super) fn accept_backups(
        &mut self,
        backups: Option<v1::BackupOrders>,
        restores: Vec<v1::RestoreOrder>,
    ) {
        self.machine.gets_data |= !restores.is_empty();
        let Some(runner) = &mut self.backups else { return };
        let orders = backups.and_then(|sent| {
            let orders = sent.orders.into_iter().map(api::convert::backup::order_from_proto);
            let log = |rejection: &model::Rejection| {
                tracing::error!(%rejection.message, "could not read the orders for backups")
            };
            orders.collect::<Result<Vec<_>, _>>().inspect_err(log).ok()
        });
        runner.order(orders.as_deref(), restores);
    }
}
