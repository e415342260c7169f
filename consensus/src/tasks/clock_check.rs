//! Logs wrong clocks, and gives leadership away while this node's clock is wrong.
//!
//! A node with a wrong clock takes the certificates of others for expired and rejects their calls. If it
//! went on leading, no other node could write.

use crate::raft::core::LedgerCore;
use model::NodeId;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Pause after a transfer of leadership that failed: writes wait during each try.
const PAUSE: Duration = Duration::from_secs(3);
/// The state's time is logged if it is further ahead of the clocks than this, in ms.
const AHEAD_MS: u64 = 60_000;
/// The only clock of a cluster cannot be compared with others. A jump by more than this between two
/// checks is logged, in ms.
const JUMP_MS: i64 = 60_000;

const REMEDY: &str = "correct the clock, for example with an NTP service";

/// Runs until it is aborted.
pub(crate) async fn run(core: Arc<LedgerCore>) {
    let mut ticks = core.pace.duty_ticks();
    let (mut log, mut transfer_at) = (ClockLog::new(&core), Instant::now());
    loop {
        ticks.tick().await;
        log.look(&core);
        let leads = core.leadership.borrow().is_leader;
        if leads && log.wrong.contains_key(&core.node_id) && Instant::now() >= transfer_at {
            tracing::warn!("another node should lead until this node's clock is correct");
            if let Err(error) = core.hand_over(None).await {
                tracing::warn!(%error, "leadership was not transferred");
            }
            transfer_at = Instant::now() + PAUSE;
        }
    }
}

/// The last logged difference.
struct ClockLog {
    /// Wrong clocks, and how far each is ahead, in ms.
    wrong: BTreeMap<NodeId, i64>,
    /// Whether the state's time is far ahead of the clocks.
    ahead: bool,
    /// This node's clock at the last check.
    last: (i64, Instant),
}

impl ClockLog {
    fn new(core: &LedgerCore) -> Self {
        Self { wrong: BTreeMap::new(), ahead: false, last: reading(core) }
    }

    fn look(&mut self, core: &LedgerCore) {
        let wrong = core.clocks.wrong();
        for (node, off_ms) in wrong.iter().filter(|(node, _)| !self.wrong.contains_key(node)) {
            let (node, off_s) = (node.0, off_ms / 1_000);
            tracing::warn!(
                node,
                off_s,
                remedy = REMEDY,
                "the clock of a control node differs from those of a majority"
            );
        }
        for node in self.wrong.keys().filter(|node| !wrong.contains_key(node)) {
            tracing::info!(
                node = node.0,
                "the clock of a control node is no longer considered wrong"
            );
        }
        self.wrong = wrong;
        let now = reading(core);
        let passed = now.1.duration_since(self.last.1).as_millis();
        let jump_ms = now.0.saturating_sub(self.last.0).saturating_sub_unsigned(passed as u64);
        self.last = now;
        if jump_ms.abs() > JUMP_MS {
            let jump_s = jump_ms / 1_000;
            tracing::warn!(
                jump_s,
                "the clock of this node was changed, or the machine was suspended"
            );
        }
        let clock = core.clocks.stamp();
        let ahead_ms = core.replica.published.read(|state| state.globals.time.since_ms(clock));
        if (ahead_ms > AHEAD_MS) != self.ahead {
            self.ahead = !self.ahead;
            if self.ahead {
                tracing::warn!(
                    ahead_s = ahead_ms / 1_000,
                    "the control plane's time is ahead of the clocks, as a clock was wrong: it runs at half speed until \
                     they have caught up, so deadlines are late"
                )
            } else {
                tracing::info!("the clocks have caught up with the control plane's time")
            }
        }
    }
}

/// This node's clock in ms, and when it was read.
fn reading(core: &LedgerCore) -> (i64, Instant) {
    (core.clocks.own().0.cast_signed(), Instant::now())
}
