//! Holds back elections after this node stood still. The silence of the leader then proves nothing: its heartbeats
//! may wait in a socket, or it shares the machine and stood still too.

use super::RaftLedger;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A node that keeps stalling holds back for at most this many election timeouts, and then not for as long.
const HOLDS_MAX: u32 = 10;

impl RaftLedger {
    /// Watches the thread of Raft, on which it has to run, until the ledger stops.
    pub async fn hold_elections_after_stalls(self) {
        let core = &self.inner.core;
        let timeout = Duration::from_millis(core.config.election_max_ms);
        let stalls = async || {
            let began = Instant::now();
            // More often than Raft ticks, so that this timer is usually the first one after a stall.
            sleep(Duration::from_millis(core.config.heartbeat_ms.div_ceil(4))).await;
            began.elapsed() > timeout / 2
        };
        while !core.is_stopped() {
            if !stalls().await {
                continue;
            }
            core.raft.runtime_config().elect(false);
            let (mut calm_at, limit) =
                (Instant::now() + timeout, Instant::now() + timeout * HOLDS_MAX);
            while Instant::now() < calm_at.min(limit) {
                if stalls().await {
                    calm_at = Instant::now() + timeout;
                }
            }
            core.raft.runtime_config().elect(true);
            if calm_at > limit {
                sleep(timeout * HOLDS_MAX).await;
            }
        }
    }
}
