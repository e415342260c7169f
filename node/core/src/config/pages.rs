//! Settings of the pages of lists.

use serde::{Deserialize, Serialize};

/// Pages of lists. Their default and maximum size are part of the API: 50 and 500 rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PagesConfig {
    /// This many revisions are kept, so that all pages of a list show the same one.
    pub forks_max: usize,
    /// A revision is kept this long after its last page was read.
    pub fork_ms: u64,
}

impl Default for PagesConfig {
    fn default() -> Self {
        Self { forks_max: 64, fork_ms: 60_000 }
    }
}
