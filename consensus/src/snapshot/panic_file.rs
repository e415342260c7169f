//! Keeps the [`PanicList`] in a file beside the snapshots.

use super::SnapshotStore;
use crate::{log::entry::EncodedBytes, state::panics::PanicList};
use artifact::Digest;
use serde::{Deserialize, Serialize};
use std::{
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};
use storage::{Disk, Fault, codec};
use tokio::time::Instant;

pub(crate) const FILE: &str = "panics";
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The content of the file. Append only.
#[derive(Serialize, Deserialize)]
enum StoredList {
    V1 { list: EncodedBytes, digest: [u8; 32] },
}

/// Reads the list in the folder of the snapshots. A damaged one counts as empty: it would reject other commands.
pub(crate) async fn read<D: Disk>(disk: &D, dir: &Path) -> Result<PanicList, Fault> {
    let path = dir.join(FILE);
    if !disk.exists(&path).await? {
        return Ok(PanicList::default());
    }
    let list = match codec::decode(&disk.read_file(&path, FILE_BYTES_MAX).await?) {
        Ok(StoredList::V1 { list, digest })
            if Digest::of(&list.0) == Digest::from_bytes(digest) =>
        {
            codec::decode(&list.0).ok()
        }
        Ok(StoredList::V1 { .. }) | Err(_) => None,
    };
    Ok(list.unwrap_or_else(|| {
        tracing::warn!(path = %path.display(), "ignored a damaged list of panics");
        PanicList::default()
    }))
}

/// The list of a running node.
pub(crate) struct PanicFile {
    list: Mutex<PanicList>,
    /// The last write of the file, or the last time at which this node did not lead.
    changed_at: Mutex<Instant>,
    writing: tokio::sync::Mutex<()>,
    folder: Arc<dyn SnapshotStore>,
}

impl PanicFile {
    pub(crate) fn new(list: PanicList, folder: Arc<dyn SnapshotStore>) -> Self {
        Self {
            list: Mutex::new(list),
            changed_at: Mutex::new(Instant::now()),
            writing: Default::default(),
            folder,
        }
    }

    pub(crate) fn read<R>(&self, reader: impl FnOnce(&PanicList) -> R) -> R {
        reader(&storage::lock(&self.list))
    }

    pub(crate) fn unchanged_for(&self) -> Duration {
        storage::lock(&self.changed_at).elapsed()
    }

    /// Begins the time for objections anew.
    pub(crate) fn restart_wait(&self) {
        *storage::lock(&self.changed_at) = Instant::now();
    }

    /// Changes the list durably. A node that knows of no panic has no file.
    pub(crate) async fn change(&self, change: impl FnOnce(&mut PanicList)) -> Result<(), Fault> {
        let _turn = self.writing.lock().await;
        let before = self.read(PanicList::clone);
        let mut after = before.clone();
        change(&mut after);
        after.trim();
        if after != before && !(before.entries.is_empty() && after.entries.is_empty()) {
            let list = EncodedBytes(codec::encode(&after)?);
            let stored = StoredList::V1 { digest: *Digest::of(&list.0).as_bytes(), list };
            self.folder.note(FILE, codec::encode(&stored)?).await?;
            self.restart_wait();
        }
        *storage::lock(&self.list) = after;
        Ok(())
    }
}
