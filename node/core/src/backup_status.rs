//! The result of automatic backups, for status and metrics.

use model::Timestamp;
use std::sync::{Arc, Mutex, MutexGuard};
use storage::lock;

/// The time of the newest backup, and why the last attempt has failed.
type Outcome = (Option<Timestamp>, String);

/// The results of a node's backups in its folder and in the repository.
#[derive(Clone, Debug, Default)]
pub struct BackupStatus {
    local: Arc<Mutex<Outcome>>,
    uploads: Arc<Mutex<Outcome>>,
    upload_turn: Arc<tokio::sync::Mutex<()>>,
}

impl BackupStatus {
    pub fn lock(&self) -> MutexGuard<'_, Outcome> {
        lock(&self.local)
    }

    pub fn last(&self) -> Option<Timestamp> {
        self.lock().0
    }

    pub fn problem(&self) -> String {
        self.lock().1.clone()
    }

    pub fn uploads(&self) -> MutexGuard<'_, Outcome> {
        lock(&self.uploads)
    }

    pub fn last_upload(&self) -> Option<Timestamp> {
        self.uploads().0
    }

    /// Waits until no other upload of this node runs.
    pub async fn upload_turn(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.upload_turn.lock().await
    }
}
