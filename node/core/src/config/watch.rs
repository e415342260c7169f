//! Settings of watches.

use serde::{Deserialize, Serialize};

/// Watches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WatchConfig {
    /// Concurrent watches; further ones are rejected. One operator gets at most three quarters of
    /// them, and so does one tenant.
    pub watches_max: usize,
    /// Most events that wait for a slow watcher. A revision with more events waits until the queue
    /// is empty.
    pub queue_events_max: usize,
    /// Most bytes of encoded events that wait for a watcher or are being sent to it. Small events
    /// need several times as much memory until they are sent. A larger revision is sent in batches,
    /// and a lagging watch may end in the middle of it. A single larger event waits until the queue
    /// is empty.
    pub queue_bytes_max: usize,
    /// Most bytes of events for all watches together, up to 4 GiB; further events wait. One
    /// operator gets at most three quarters, and so does one tenant.
    pub bytes_max: usize,
    /// A watch sends a bookmark after this time without an event, in ms.
    pub bookmark_ms: u64,
    /// A watch ends if the client accepts nothing for this time, in ms.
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
