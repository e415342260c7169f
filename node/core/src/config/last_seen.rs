//! Settings for the last reports of absent hosts.

use serde::{Deserialize, Serialize};

/// The folder `last-seen/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LastSeenConfig {
    /// An entry is kept for this time.
    pub keep_ms: u64,
    /// All entries may take this much space. Above it, the tenant that has the most loses its oldest.
    pub bytes_max: u64,
    /// With less free space on the disk, the node writes no entries and removes old ones.
    pub free_bytes_min: u64,
    /// The last lines of this many failures are kept for each host.
    pub failures_per_host_max: usize,
    /// Storing the last lines of a failure may take this long. It is also the first pause before the agent is asked
    /// again.
    pub retry_ms: u64,
    /// Expired entries and those of deleted tenants are removed at this interval.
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
