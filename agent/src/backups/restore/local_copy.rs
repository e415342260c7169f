//! Reads a copy from before an update in place of a backup.

use std::path::PathBuf;

use model::{BackupCause, BackupOrder, BackupPolicy, Revision, UpdateCopy, VolumeId};

use super::{Chosen, Downloads};
use crate::backups::before_update::SavedCopy;
use crate::backups::{
    BackupError, BackupHost, Captured, ClosingRecord, DataOwner, LocalArchive, PlaceRequest,
};

impl ClosingRecord {
    /// Whether it describes a copy from before an update.
    pub(in crate::backups) fn is_local(&self) -> bool {
        self.copy.is_empty()
    }
}

impl BackupHost {
    pub(in crate::backups) fn local_record(
        &self,
        order: &BackupOrder,
        summary: &UpdateCopy,
        captured: &Captured,
    ) -> ClosingRecord {
        let files = captured.archives.iter().map(|local| {
            let file = local.path.file_name().unwrap_or_default().to_string_lossy();
            (file.into_owned(), local.archive.clone())
        });
        ClosingRecord {
            format: BackupPolicy::FOLDERS,
            deployment: order.deployment.clone(),
            cluster: order.cluster.clone(),
            host: self.name.clone(),
            host_key: self.parts.host_key.clone(),
            copy: String::new(),
            earlier_copies: Vec::new(),
            number: 0,
            time: summary.time,
            mode: summary.mode,
            // The order names the version of the update.
            version: String::new(),
            pause_ms: captured.paused_ms,
            files: files.collect(),
            dump_application: None,
            dumped_volumes: Vec::new(),
            spare_dump: None.into(),
            omission: None.into(),
        }
    }

    /// Its damage is that of the disk, and says nothing about the repository.
    pub(in crate::backups) async fn check_copy(&self, copy: &SavedCopy) -> Result<(), BackupError> {
        for local in &copy.archives {
            if !self.parts.local.is_intact(local).await {
                let message = format!("the copy {} has changed or is gone", copy.summary.id);
                return Err(BackupError::new(BackupCause::Disk, message));
            }
        }
        Ok(())
    }

    /// Prepares folders that can take the place of the volumes. Without room they are those of the copy itself.
    pub(in crate::backups) async fn fetch_copy(
        &self,
        copy: &SavedCopy,
        set: String,
    ) -> Result<(Chosen, Downloads), BackupError> {
        self.check_copy(copy).await?;
        let chosen = Chosen {
            id: copy.summary.id.clone(),
            record: copy.record.clone(),
            retired: None.into(),
        };
        let folder = match self.parts.local.stage(&set, copy.record.size_bytes()).await {
            Err(error) if error.cause == BackupCause::NoSpace => {
                let (set, archives) = (copy.set.clone(), copy.archives.clone());
                return Ok((chosen, Downloads { set, folder: PathBuf::new(), archives }));
            }
            folder => folder?,
        };
        let mut archives = Vec::new();
        for (number, local) in copy.archives.iter().enumerate() {
            let path = folder.join(number.to_string());
            self.parts.local.duplicate(local, &path).await?;
            archives.push(LocalArchive { path, ..local.clone() });
        }
        Ok((chosen, Downloads { set, folder, archives }))
    }

    /// Restores a copy without an order, and sets aside the volumes that it lacks. Returns the set whose folders have become the volumes.
    pub(in crate::backups) async fn return_copy(
        &self,
        (owner, present): (DataOwner, Vec<VolumeId>),
        copy: &SavedCopy,
        set: String,
        revision: Revision,
    ) -> Result<String, BackupError> {
        let (_, Downloads { set, archives, .. }) = self.fetch_copy(copy, set).await?;
        // A claim that the copy lacks may be older than it, or somebody else's.
        let later =
            present.iter().filter(|id| !copy.summary.volumes.contains(id) && id.claim().is_none());
        let emptied =
            later.map(|id| format!("{}/{}/{id}", owner.deployment, owner.cluster)).collect();
        let request = PlaceRequest { owner, revision, archives, emptied, overwrite: true };
        self.parts.local.place(&request).await?;
        Ok(set)
    }
}
