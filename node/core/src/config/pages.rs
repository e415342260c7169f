//! Settings of the pages of lists.

use serde::{Deserialize, Serialize};

/// Pages of lists. Their default and maximum size are part of the API: 50 and 500 rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PagesConfig {
    /// Revisions whose state is kept for the next pages of lists.
    pub forks_max: usize,
    /// The state of a revision is kept this long after its last page, in ms.
    pub fork_ms: u64,
}

impl Default for PagesConfig {
    fn default() -> Self {
        Self { forks_max: 64, fork_ms: 60_000 }
    }
}
