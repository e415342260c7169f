//! Labels the log of a job for the log sinks.

use std::sync::atomic::Ordering;

use model::{DriverKind, JobKey, Workload};
use storage::Disk;

use super::Executor;
use crate::logs::sinks::label::label_logs;

impl<D: Disk> Executor<D> {
    /// Called between `prepare` and `start`, when the output of the version before is complete.
    pub(super) async fn label_log(&self, key: &JobKey, workload: &Workload) {
        if self.labels_logs.load(Ordering::Relaxed) && workload.driver != DriverKind::Helm {
            label_logs(&self.data, vec![(key.clone(), workload.version.clone())]).await;
        }
    }
}
