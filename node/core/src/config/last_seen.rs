//! Settings for the last reports of absent hosts.

use serde::{Deserialize, Serialize};

/// The folder `last-seen/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LastSeenConfig {
    /// An entry is kept for this time, in ms.
    pub keep_ms: u64,
    /// Size of all entries, in bytes. Above it, the tenant that has the most loses its oldest.
    pub bytes_max: u64,
    /// Space that has to stay free on the disk, in bytes. Below it, no entry is written and old ones are removed.
    pub free_bytes_min: u64,
    /// Most failures of one host whose last lines are kept. Above it, the host loses its oldest.
    pub failures_per_host_max: usize,
    /// Timeout for storing the last lines of a failure, and the first pause before the agent is asked again, in ms.
    pub retry_ms: u64,
    /// Time between two searches for expired entries and those of deleted tenants, in ms.
    pub sweep_ms: u64,
}

impl Default for LastSeenConfig {
    fn default() -> Self {
        Self {
            keep_ms: 14 * 24 * 60 * 60 * 1_000,
            bytes_max: 256 << 20,
            free_bytes_min: 512 << 20,
            failures_per_host_max: 128,
            retry_ms: 30_000,
            sweep_ms: 60_000,
        }
    }
}
