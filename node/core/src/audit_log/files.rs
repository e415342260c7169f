//! The operations of the audit log on any disk.

use bytes::Bytes;
use std::path::Path;
use storage::{Disk, DiskFile as _, Fault};

/// [`Disk`] without its type.
#[tonic::async_trait]
pub(crate) trait Files: Send + Sync {
    /// The names in a folder; none if it is missing.
    async fn names(&self, dir: &Path) -> Result<Vec<String>, Fault>;
    async fn size(&self, path: &Path) -> Result<u64, Fault>;
    async fn read(&self, path: &Path, bytes: u64) -> Result<Bytes, Fault>;
    async fn make_folder(&self, dir: &Path) -> Result<(), Fault>;
    /// Creates an empty file with a durable name, unless its disk is short of space.
    async fn begin(&self, dir: &Path, name: &str, free_bytes_min: u64) -> Result<(), Fault>;
    /// Replaces the end of a file from `offset` on, durably.
    async fn write(&self, path: &Path, offset: u64, bytes: Bytes) -> Result<(), Fault>;
    async fn replace(&self, path: &Path, bytes: Bytes) -> Result<(), Fault>;
    /// Removes a file, if it exists.
    async fn remove(&self, path: &Path) -> Result<(), Fault>;
}

pub(crate) struct OnDisk<D>(pub(crate) D);

#[tonic::async_trait]
impl<D: Disk> Files for OnDisk<D> {
    async fn names(&self, dir: &Path) -> Result<Vec<String>, Fault> {
        match self.0.list(dir).await {
            Err(fault) if fault.is_not_found() => Ok(Vec::new()),
            listed => listed,
        }
    }

    async fn size(&self, path: &Path) -> Result<u64, Fault> {
        let file = self.0.open(path).await?;
        file.len().await
    }

    async fn read(&self, path: &Path, bytes: u64) -> Result<Bytes, Fault> {
        let file = self.0.open(path).await?;
        let bytes = bytes.min(file.len().await?);
        file.read_at(0, usize::try_from(bytes).unwrap_or_default()).await
    }

    async fn make_folder(&self, dir: &Path) -> Result<(), Fault> {
        self.0.create_dir(dir).await
    }

    async fn begin(&self, dir: &Path, name: &str, free_bytes_min: u64) -> Result<(), Fault> {
        // The Raft log needs the last of the disk: without it the node stops.
        if self.0.free_bytes(dir).await? < free_bytes_min {
            let attempted = "keep audit.free_bytes_min free in";
            return Err(Fault::Full { attempted, path: dir.to_owned() });
        }
        self.0.create(&dir.join(name)).await?;
        self.0.sync_dir(dir).await
    }

    async fn write(&self, path: &Path, offset: u64, bytes: Bytes) -> Result<(), Fault> {
        let file = self.0.open(path).await?;
        if file.len().await? != offset {
            file.set_len(offset).await?;
            file.sync().await?;
        }
        if bytes.is_empty() {
            return Ok(());
        }
        let written = file.write_at_synced(offset, bytes).await;
        if written.is_err() {
            // After a failed sync the lines can be read, but may never become durable.
            drop(file.set_len(offset).await);
        }
        written
    }

    async fn replace(&self, path: &Path, bytes: Bytes) -> Result<(), Fault> {
        self.0.replace_file(path, bytes).await
    }

    async fn remove(&self, path: &Path) -> Result<(), Fault> {
        match self.0.remove(path).await {
            Err(fault) if fault.is_not_found() => Ok(()),
            removed => removed,
        }
    }
}
