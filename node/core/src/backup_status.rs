//! The result of automatic backups, for status and metrics.

use model::Timestamp;
use std::sync::{Arc, Mutex, MutexGuard};
use storage::lock;

/// The time of a node's newest automatic backup, and why the last attempt has failed.
#[derive(Clone, Debug, Default)]
pub struct BackupStatus(Arc<Mutex<(Option<Timestamp>, String)>>);

impl BackupStatus {
    pub fn lock(&self) -> MutexGuard<'_, (Option<Timestamp>, String)> {
        lock(&self.0)
    }

    pub fn last(&self) -> Option<Timestamp> {
        self.lock().0
    }

    pub fn problem(&self) -> String {
        self.lock().1.clone()
    }
}
