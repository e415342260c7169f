//! The result of automatic backups, for status and metrics.

use model::Timestamp;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The time of a node's newest automatic backup, and why the last attempt has failed.
#[derive(Clone, Debug, Default)]
pub struct BackupStatus(Arc<Mutex<(Option<Timestamp>, String)>>);

impl BackupStatus {
    pub fn lock(&self) -> MutexGuard<'_, (Option<Timestamp>, String)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn last(&self) -> Option<Timestamp> {
        self.lock().0
    }

    pub fn problem(&self) -> String {
        self.lock().1.clone()
    }
}
