//! Returns freed memory to the system.
//!
//! An allocator keeps it for later use. Large documents are parsed on any thread of a pool, so each of
//! them would keep the memory of one. Large changes and checkpoints leave free memory in the middle of the heaps.

use crate::blocking::aside;
use consensus::Ledger;
use std::time::Duration;
use storage::release_free_memory;
use tokio::time::sleep;

/// Shortest time between two releases.
const PAUSE: Duration = Duration::from_secs(30);
/// A release locks the heaps one by one, so it waits for a pause with at most this many commands. A busy node also
/// needs the memory again.
const QUIET_COMMANDS: u64 = 300;
/// It waits for at most this many pauses.
const PAUSES_MAX: usize = 10;

/// Releases memory until the node stops. The last release comes a whole pause after the last change, so it also follows
/// the checkpoint of that change. Then the task sleeps.
pub async fn release_after_changes(ledger: consensus::AnyLedger) {
    let mut applied = ledger.applied();
    // A start reads the whole state.
    applied.mark_changed();
    while applied.changed().await.is_ok() {
        for _ in 0..PAUSES_MAX {
            let before = applied.borrow_and_update().0;
            sleep(PAUSE).await;
            if applied.borrow().0.saturating_sub(before) <= QUIET_COMMANDS {
                break;
            }
        }
        if aside(release_free_memory).await.is_err() {
            return;
        }
    }
}
