//! The settings of a deployment for its updates.

use crate::{Added, OnFailure, Wave};
use serde::{Deserialize, Serialize};

/// How an update is rolled out.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Strategy {
    /// Partitions of one application and cluster that may be down at once because of an update;
    /// at least 1.
    pub max_unavailable: u32,
    /// The waves in which an update goes over the clusters; those that no wave names follow at the end.
    /// Without any, it goes to one cluster first, and then to growing waves.
    pub waves: Added<601, Vec<Wave>>,
    /// The end of an update that fails on a cluster.
    pub on_failure: Added<602, OnFailure>,
    /// Whether changed secrets, and clusters without a maintenance window, wait for a window too.
    pub respect_maintenance: Added<1309, bool>,
    /// Extra copies of a stateless application that serve on a cluster while its copies restart.
    pub max_surge: Added<1516, u32>,
    /// See [`Strategy::progress_deadline`]; `None`: the default.
    pub progress_deadline_ms: Added<1630, Option<u64>>,
    /// Whether a host restores its copy from before a failed update if the earlier version fails too.
    pub restore_data: Added<1754, bool>,
    /// Whether hosts copy the data before an update. See [`State::copy_mode`](crate::State::copy_mode).
    pub before_update: Added<1860, crate::BeforeUpdate>,
    /// Whether updates begin outside maintenance windows. `respect_maintenance` prevails.
    pub ignore_windows: Added<1848, bool>,
    /// Whether each site rehearses an update on a copy of its data first.
    pub rehearse: Added<1807, bool>,
}

impl Strategy {
    /// The defaults, with this many partitions at once.
    pub fn new(max_unavailable: u32) -> Self {
        Self {
            max_unavailable,
            waves: Added::default(),
            on_failure: Added::default(),
            respect_maintenance: Added::default(),
            max_surge: Added::default(),
            progress_deadline_ms: Added::default(),
            restore_data: Added::default(),
            before_update: Added::default(),
            ignore_windows: Added::default(),
            rehearse: Added::default(),
        }
    }

    /// How long a job may take until it runs as asked, in ms.
    pub fn progress_deadline(&self) -> u64 {
        self.progress_deadline_ms.unwrap_or(crate::limits::PROGRESS_DEADLINE_MS)
    }
}
