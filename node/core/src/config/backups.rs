//! Settings of automatic backups.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Automatic backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BackupsConfig {
    /// Time between two backups, in ms; 0 disables them.
    pub every_ms: u64,
    /// Number of backups to keep.
    pub keep: usize,
    /// Folder for backups. A relative path is resolved from the data folder.
    pub folder: PathBuf,
    /// A backup is skipped if it would leave less space on its disk.
    pub free_bytes_min: u64,
}

impl Default for BackupsConfig {
    fn default() -> Self {
        Self {
            every_ms: 24 * 60 * 60 * 1_000,
            keep: 7,
            folder: "backups".into(),
            free_bytes_min: 1 << 30,
        }
    }
}
