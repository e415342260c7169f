//! Pauses between the tries of a request to the leader.

use crate::{config::FORWARD, raft::core::LedgerCore};
use model::retry::Backoff;
use tokio::time::Instant;

const RETRY_MIN_MS: u64 = 10;
pub(crate) const RETRY_MAX_MS: u64 = 200;

/// The deadline of a try that starts now.
pub(crate) fn try_until(deadline: Instant) -> Instant {
    deadline.min(Instant::now() + FORWARD)
}

/// Counts a pause and waits for it. Returns early at the deadline, or when another node leads.
pub(crate) async fn back_off(core: &LedgerCore, pauses: &mut u32, deadline: Instant) {
    let backoff = Backoff::from_millis(RETRY_MIN_MS, RETRY_MAX_MS);
    let until = deadline.min(Instant::now() + backoff.pause(*pauses));
    *pauses = pauses.saturating_add(1);
    let mut leadership = core.leadership.subscribe();
    let before = leadership.borrow().leader;
    let changed = leadership.wait_for(|now| now.leader != before && now.leader.is_some());
    drop(tokio::time::timeout_at(until, changed).await);
}
