//! Connects the main loop with the backups and restores of this host.

use api::v1;
use futures::future::BoxFuture;
use identity::Secret;
use model::Name;
use storage::Disk;
use tokio::time::Instant;

use super::log_sinks::NEWEST;
use super::{AgentLoop, RunError};
use crate::backups::{BackupHost, BackupRunner, BackupSecrets, BackupWorkResult, HistoryReader};
use crate::executor::Executor;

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

    /// Begins due work. Returns the earlier of `wake_at` and the time of more work.
    pub(super) async fn advance_backups(&mut self, wake_at: Instant) -> Instant {
        let Some(runner) = &mut self.backups else { return wake_at };
        Box::pin(runner.advance()).await.map_or(wake_at, |at| at.min(wake_at))
    }

    pub(super) fn take_backup_result(&mut self, finished: BackupWorkResult) {
        if let Some(runner) = &mut self.backups {
            runner.take(finished);
        }
    }

    pub(super) fn accept_backups(
        &mut self,
        backups: Option<v1::BackupOrders>,
        restores: Vec<v1::RestoreOrder>,
    ) {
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
