//! Connects the main loop with the moves of volumes.

use model::JobKey;
use storage::Disk;
use tokio::time::Instant;

use super::{AgentLoop, RunError};
use crate::moves::{HostView, MoveRunner};
use crate::reconcile::{ActiveStep, ObservedJob};

/// Waits for work of the runner, if the host has one.
pub(super) async fn finished<D: Disk>(runner: &mut Option<MoveRunner<D>>) -> Option<()> {
    runner.as_mut()?.finished().await
}

impl<D: Disk> AgentLoop<D> {
    /// Has to come before the first plan, which would start sealed jobs.
    pub(super) async fn open_moves(&mut self) -> Result<(), RunError> {
        let deps = &self.deps;
        let Some(mover) = deps.mover.clone() else { return Ok(()) };
        let run = format!("{} {} {}", deps.run_id, deps.driver.boottime_ms(), deps.clock.now().0);
        let run = (deps.host.clone(), model::retry::stable_hash([run.as_str()]));
        self.moves =
            Some(MoveRunner::open(mover, run, deps.disk.clone(), &self.config.data).await?);
        Ok(())
    }

    pub(super) fn accept_moves(&mut self, orders: Vec<api::v1::MoveOrder>) {
        self.machine.gets_data |= !orders.is_empty();
        if let Some(runner) = &mut self.moves {
            runner.order(orders);
        }
    }

    /// Begins due work. Returns the time of more.
    pub(super) async fn advance_moves(&mut self) -> Option<Instant> {
        // The step that puts the volumes in place has to find their copies in the journal.
        if let (Some(backups), Some(mover)) = (&mut self.backups, &self.deps.mover)
            && let Some(orders) = self.moves.as_ref().and_then(MoveRunner::orders)
        {
            Box::pin(backups.follow_moves(&**mover, &orders)).await;
        }
        let (found, busy) = (&self.found, &self.busy);
        let is_down = |key: &JobKey| {
            !matches!(busy.get(key), Some(ActiveStep::Starting | ActiveStep::Stopping))
                && !found.get(key).is_some_and(ObservedJob::is_up)
        };
        let ailment = |key: &JobKey| {
            found.get(key).filter(|job| job.is_up() && job.is_unhealthy())?.unready.clone()
        };
        let has_saved_orders = !self.log.state().is_disk_full();
        let download_failure = self.machine.download_failure.as_deref();
        let view = HostView {
            is_down: &is_down,
            ailment: &ailment,
            driver: &self.deps.driver,
            images: &self.images,
            download_failure,
            has_saved_orders,
        };
        Box::pin(self.moves.as_mut()?.advance(&view)).await
    }
}
