//! Keeps the confirmation by a majority fresh, without which this node grants no lease.

use super::Sessions;
use consensus::Ledger;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Asks a majority whenever the last confirmation is older than half a renewal interval, until the node stops.
pub(super) async fn run<L: Ledger>(sessions: Sessions<L>) {
    let context = sessions.context();
    let pause = Duration::from_millis(sessions.config().sweep_ms.max(1));
    let old = Duration::from_millis(context.config.lease.renew_every_ms() / 2);
    // A node that is seconds behind the log has to get its confirmation all the same: it grants shorter leases.
    let patience = pause.max(sessions.times().ttl / 2);
    let confirm = async {
        loop {
            sleep(pause).await;
            let support = context.ledger.leases().confirmation();
            if support.is_none_or(|it| it.age(context.clock.now()) > old) && sessions.count() > 0 {
                let deadline = Instant::now() + patience;
                // Without a majority this node grants no lease, and agents connect to another node.
                drop(timeout_at(deadline, context.ledger.linearize(deadline)).await);
            }
        }
    };
    context.stop.run_until_cancelled(confirm).await;
}
