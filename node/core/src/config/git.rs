//! Settings of Git sources.

use super::{ConfigError, refused};
use serde::{Deserialize, Serialize};

/// The limits of requests to Git servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GitConfig {
    /// A server has this long to name the commit of a branch or tag.
    pub answer_ms: u64,
    /// Fetching a commit may take this long.
    pub fetch_ms: u64,
    /// A server may send this much for one commit. All its files count in compressed form, also those outside the
    /// source's folder.
    pub fetch_bytes_max: u64,
    /// A fetch of more than 1 MiB is stopped when less space is free on the disk of the data directory.
    pub free_bytes_min: u64,
}

impl Default for GitConfig {
    fn default() -> Self {
        Self {
            answer_ms: 20_000,
            fetch_ms: 120_000,
            fetch_bytes_max: 256 << 20,
            free_bytes_min: 512 << 20,
        }
    }
}

impl GitConfig {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let all = [
            ("git.answer_ms", self.answer_ms),
            ("git.fetch_ms", self.fetch_ms),
            ("git.fetch_bytes_max", self.fetch_bytes_max),
        ];
        let zero = all.into_iter().find(|(_, value)| *value == 0);
        zero.map_or(Ok(()), |(setting, _)| Err(refused(setting, "it must be above 0")))
    }
}
