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
}

impl Default for LastSeenConfig {
    fn default() -> Self {
        Self { keep_ms: 14 * 24 * 60 * 60 * 1_000, bytes_max: 256 << 20, free_bytes_min: 512 << 20 }
    }
}
