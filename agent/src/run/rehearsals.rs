//! Connects the main loop with the rehearsals of this host.

use std::time::Duration;

use api::v1;
use model::{RehearsalKind, RehearsalOrder};
use storage::Disk;
use tokio::time::Instant;

use super::AgentLoop;
use crate::moves::MoveRunner;

impl<D: Disk> AgentLoop<D> {
    pub(super) fn accept_rehearsals(&mut self, sent: Option<v1::RehearsalOrders>) {
        let Some(sent) = sent else { return };
        let orders = sent.orders.into_iter().map(api::convert::rehearsal::order_from_proto);
        match orders.collect::<Result<Vec<_>, _>>() {
            Ok(orders) => self.rehearsals.order(orders),
            Err(rejection) => {
                tracing::error!(%rejection.message, "could not read the orders for rehearsals")
            }
        }
    }

    /// Begins due work, and sends the results. Returns the earlier of `wake_at` and the time of more work.
    pub(super) fn advance_rehearsals(&mut self, wake_at: Instant) -> Instant {
        let (backups, is_ending) = (self.backups.as_ref(), self.machine.may_end_agent());
        let moves = self.moves.as_ref().and_then(MoveRunner::orders).unwrap_or_default();
        let key_of = |order: &RehearsalOrder| (order.deployment.clone(), order.cluster.clone());
        // Work on the real data needs the disk, the link and the pause.
        let has_to_wait = |order: &RehearsalOrder| {
            let mut moved = moves.iter().flat_map(|own| &own.jobs);
            is_ending
                || backups.is_some_and(|runner| runner.handles_data(&key_of(order)))
                || moved.any(|job| job.deployment == order.deployment.as_str())
        };
        let drill_of = |order: &RehearsalOrder| {
            backups.filter(|_| order.kind == RehearsalKind::Restore)?.drill(&key_of(order))
        };
        let now = self.deps.clock.now();
        let due = self.rehearsals.advance((&self.executor, now), has_to_wait, drill_of);
        if let Some(out) = self.out.as_ref().filter(|_| self.orders_received) {
            self.rehearsals.report(out);
        }
        let pause = due.map(|due| Duration::from_millis(due.since_ms(now)));
        pause.map_or(wake_at, |pause| wake_at.min(Instant::now() + pause))
    }
}
