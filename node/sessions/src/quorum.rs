//! Keeps the confirmation by a majority fresh, without which this node grants no lease.

use super::{Sessions, admission::longest_patience};
use consensus::Ledger;
use model::{State, Timestamp};
use node_core::NodeContext;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Asks a majority again and again, until the node stops. The age of the last confirmation is missing from each grant,
/// and so from the time that a host has to find another node.
pub(crate) async fn run(sessions: Sessions) {
    let context = sessions.context();
    let old = Duration::from_millis(context.config.lease.renew_every_ms() / 5);
    loop {
        let ttl_ms = context.ledger.read(|state| context.config.lease.ttl_ms_in(state));
        // A job begins to stop well before the end of its lease. Confirmations come once in each pause.
        let longest_break = Duration::from_millis(ttl_ms / 4).max(crate::SWEEP * 4);
        context.ledger.leases().set_longest_break(longest_break);
        sleep(crate::SWEEP).await;
        // Also without sessions: the hosts of a failed node need a lease at once.
        let has_hosts = context.ledger.read(|state| !state.hosts.is_empty());
        if has_hosts && sessions.unconfirmed_for() >= old {
            // A node that is seconds behind the log has to get its confirmation all the same: it grants shorter leases.
            let deadline = Instant::now() + crate::SWEEP.max(Duration::from_millis(ttl_ms / 2));
            // Without a majority this node grants no lease, and agents connect to another node.
            drop(timeout_at(deadline, context.ledger.linearize(deadline)).await);
        }
    }
}

/// The end of the last time without a majority, until every host has either connected or been declared lost. `now` is on
/// the state's clock.
pub fn recent_outage_end(
    context: &NodeContext,
    state: &State,
    now: Timestamp,
) -> Option<Timestamp> {
    let ago = context.ledger.leases().unbroken_for(context.clock.now());
    let lease = &context.config.lease;
    let lost_after = Duration::from_millis(lease.lost_after_ms(state));
    let failover = Duration::from_millis(lease.quiet_failover_ms(state));
    // The losses take some time to reach the log.
    let settled_after =
        lost_after + lost_after / 4 + failover + longest_patience(state.hosts.len());
    let ago_ms = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
    (ago < settled_after).then_some(Timestamp(now.0.saturating_sub(ago_ms)))
}

impl Sessions {
    /// The age of the last confirmation by a majority.
    fn unconfirmed_for(&self) -> Duration {
        let context = self.context();
        let support = context.ledger.leases().confirmation();
        support.map_or(Duration::MAX, |support| support.age(context.clock.now()))
    }
}
