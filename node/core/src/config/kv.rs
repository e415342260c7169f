//! Settings of the key-value store.

use serde::{Deserialize, Serialize};

/// The store with the journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KvConfig {
    /// The page cache has this size.
    pub cache_bytes: u64,
    /// This many callers may wait for a sync.
    pub sync_waiters_max: usize,
    /// This many damaged stores are kept as `kv.aside-N` for inspection.
    pub aside_max: usize,
    /// The node waits this long for the lock of the directory.
    pub lock_wait_ms: u64,
}

impl Default for KvConfig {
    fn default() -> Self {
        Self { cache_bytes: 16 << 20, sync_waiters_max: 4_096, aside_max: 1, lock_wait_ms: 2_000 }
    }
}
