//! Settings of the key-value store.

use serde::{Deserialize, Serialize};

/// The store with the journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KvConfig {
    /// Memory for cached pages, in bytes.
    pub cache_bytes: u64,
    /// Most callers that wait for a sync.
    pub sync_waiters_max: usize,
    /// Number of damaged stores kept for inspection.
    pub aside_max: usize,
    /// Timeout for the lock of the directory, in ms.
    pub lock_wait_ms: u64,
}

impl Default for KvConfig {
    fn default() -> Self {
        Self { cache_bytes: 16 << 20, sync_waiters_max: 4_096, aside_max: 1, lock_wait_ms: 2_000 }
    }
}
