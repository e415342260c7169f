//! Pauses between the tries of a request to the leader.

use crate::raft::core::LedgerCore;
use model::retry::Backoff;
use tokio::time::Instant;

/// Counts a pause and waits for it. Returns early at the deadline, or when another node leads.
pub(crate) async fn back_off(core: &LedgerCore, pauses: &mut u32, deadline: Instant) {
    let first_ms = core.config.retry_min_ms.max(1);
    let backoff = Backoff::from_millis(first_ms, core.config.retry_max_ms.max(first_ms));
    let until = deadline.min(Instant::now() + backoff.pause(*pauses));
    *pauses = pauses.saturating_add(1);
    let mut leadership = core.leadership.subscribe();
    let before = leadership.borrow().leader;
    let changed = leadership.wait_for(|now| now.leader != before && now.leader.is_some());
    drop(tokio::time::timeout_at(until, changed).await);
}
