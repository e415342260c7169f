//! Settings of watches.

use serde::{Deserialize, Serialize};

/// Watches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WatchConfig {
    /// The node serves this many watches at once, and as many streams of `Fleet.Watch` and `Logs.ReadLines` together.
    /// One operator or tenant may have three quarters of them.
    pub watches_max: usize,
    /// This many events may wait for a slow watcher. A revision with more has the queue to itself.
    pub queue_events_max: usize,
    /// This many bytes may wait for a watcher. A larger revision is sent in parts.
    pub queue_bytes_max: usize,
    /// This many bytes, at most 4 GiB, may wait for all watchers. One operator or tenant may use three quarters.
    pub bytes_max: usize,
    /// A watch gets a bookmark after this time without an event.
    pub bookmark_ms: u64,
    /// A watcher that reads nothing for this long is disconnected.
    pub send_ms: u64,
}

impl Default for WatchConfig {
    fn default() -> Self {
        Self {
            watches_max: 16_384,
            queue_events_max: 64,
            queue_bytes_max: 1 << 20,
            bytes_max: 64 << 20,
            bookmark_ms: 10_000,
            send_ms: 30_000,
        }
    }
}
