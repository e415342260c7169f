//! A store of content by digest on one disk: a control node's artifacts, or an agent's cache.
//!
//! Content arrives as an upload in chunks. Each chunk is durable before it is acknowledged, so an
//! upload resumes after a restart. An upload becomes a blob when all bytes are present and, read
//! back from the disk, match the announced digest. The store limits the size and number of uploads.
//! It does not know tenants or deployments. It reads no clock: callers pass milliseconds of any
//! clock.
//!
//! A handle is cheap to clone. Work on an upload runs in its own task, so a caller that disconnects
//! does not leave it half done.

mod error;
mod staging;
mod uploads;

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::Path,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use storage::{Disk, DiskFile, Fault};

use self::uploads::UploadSlot;
pub use self::{
    error::{StoreError, UploadId, UploadIdError},
    staging::StagedBlob,
    uploads::{UploadStart, UploadStatus},
};
use crate::{
    Digest,
    layout::{EMPTY_INDEX, Layout, OCI_LAYOUT},
    upload,
};

/// Limits of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreConfig {
    /// A chunk that is read or written may be this large.
    pub chunk_bytes_max: u32,
    /// Each chunk but the last must be at least this large.
    pub chunk_bytes_min: u32,
    /// An image, or a layer of a container image, may be this large.
    pub blob_bytes_max: u64,
    /// This many images may be received at once.
    pub uploads_max: usize,
    /// The sizes of those images may add up to this.
    pub uploads_bytes_max: u64,
    /// A partly received image may be deleted after this time without a chunk.
    pub upload_idle_ms: u64,
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            chunk_bytes_max: 1 << 20,
            chunk_bytes_min: 1 << 16,
            blob_bytes_max: 64 << 30,
            uploads_max: 32,
            uploads_bytes_max: 128 << 30,
            upload_idle_ms: 3_600_000,
        }
    }
}

/// A blob of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Blob {
    /// The blob's digest.
    pub digest: Digest,
    /// The blob's size.
    pub size_bytes: u64,
}

/// The result of reading a blob back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlobCheck {
    /// The content matches the digest.
    Good,
    /// The content has another digest. Delete the blob and fetch it again.
    Bad,
    /// There is no such blob.
    Absent,
}

struct StoreInner<D: Disk> {
    disk: D,
    layout: Layout,
    config: StoreConfig,
    uploads: Mutex<BTreeMap<UploadId, Arc<UploadSlot<D::File>>>>,
    _lock: D::Lock,
}

/// A store of content. See the module.
pub struct Store<D: Disk> {
    inner: Arc<StoreInner<D>>,
}

impl<D: Disk> Clone for Store<D> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

impl<D: Disk> fmt::Debug for Store<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("layout", &self.inner.layout).finish_non_exhaustive()
    }
}

impl<D: Disk> Store<D> {
    /// Opens the store in the folder `root`, and creates it if needed. Restores the uploads of an
    /// earlier process; `now_ms` counts as their last use.
    ///
    /// # Errors
    /// A fault of the disk, `Fault::Locked` if another process uses the store.
    pub async fn open(
        disk: D,
        root: &Path,
        config: StoreConfig,
        now_ms: u64,
    ) -> Result<Self, Fault> {
        let layout = Layout::new(root);
        disk.create_dir(&layout.blobs()).await?;
        disk.create_dir(&layout.uploads()).await?;
        let lock = disk.lock(&layout.lock()).await?;
        for (path, content) in [(layout.marker(), OCI_LAYOUT), (layout.index(), EMPTY_INDEX)] {
            if !disk.exists(&path).await? {
                disk.replace_file(&path, Bytes::from_static(content.as_bytes())).await?;
            }
        }
        // An earlier process may not have synced its renames. Make the names durable now.
        disk.sync_dir(&layout.blobs()).await?;
        disk.sync_dir(&layout.uploads()).await?;
        let names = disk.list(&layout.uploads()).await?;
        let ids: BTreeSet<_> = names.iter().filter_map(|name| Layout::upload_of(name)).collect();
        let mut uploads = BTreeMap::new();
        for id in ids {
            match upload::expected(&disk, &layout, &id).await? {
                Some(expected) => {
                    tracing::info!(upload = %id, digest = %expected.digest, "restored an upload");
                    uploads.insert(id, UploadSlot::new(expected, false, now_ms));
                }
                None => upload::remove(&disk, &layout, &id).await?,
            }
        }
        let uploads = Mutex::new(uploads);
        Ok(Self { inner: Arc::new(StoreInner { disk, layout, config, uploads, _lock: lock }) })
    }

    /// Returns the size of a blob, if it exists. Does not read its content.
    ///
    /// # Errors
    /// A fault of the disk.
    pub async fn blob(&self, digest: &Digest) -> Result<Option<Blob>, Fault> {
        match self.file(digest).await? {
            Some(file) => Ok(Some(Blob { digest: *digest, size_bytes: file.len().await? })),
            None => Ok(None),
        }
    }

    /// Reads up to `bytes` bytes of a blob from `offset` on, at most `chunk_bytes_max`. Returns
    /// fewer only at the blob's end.
    ///
    /// # Errors
    /// `UnknownBlob`, `Fault`.
    pub async fn read(
        &self,
        digest: &Digest,
        offset: u64,
        bytes: u32,
    ) -> Result<Bytes, StoreError> {
        let file = self.file(digest).await?.ok_or(StoreError::UnknownBlob(*digest))?;
        let bytes = bytes.min(self.inner.config.chunk_bytes_max);
        Ok(file.read_at(offset, bytes as usize).await?)
    }

    /// Reads a blob back and compares its digest.
    ///
    /// # Errors
    /// `Fault`.
    pub async fn verify(&self, digest: &Digest) -> Result<BlobCheck, StoreError> {
        let Some(file) = self.file(digest).await? else { return Ok(BlobCheck::Absent) };
        let length = file.len().await?;
        let found = upload::digest_of(&file, length, self.inner.config.chunk_bytes_max).await?;
        Ok(if found == *digest { BlobCheck::Good } else { BlobCheck::Bad })
    }

    /// Removes a blob durably. Returns false if it did not exist. Open readers can read to the end.
    ///
    /// # Errors
    /// `Fault`.
    pub async fn delete(&self, digest: &Digest) -> Result<bool, StoreError> {
        match self.inner.disk.remove(&self.inner.layout.blob(digest)).await {
            Ok(()) => {}
            Err(fault) if fault.is_not_found() => return Ok(false),
            Err(fault) => return Err(fault.into()),
        }
        self.inner.disk.sync_dir(&self.inner.layout.blobs()).await?;
        Ok(true)
    }

    /// Lists all blobs, sorted by digest.
    ///
    /// # Errors
    /// A fault of the disk.
    pub async fn list(&self) -> Result<Vec<Blob>, Fault> {
        let mut blobs = Vec::new();
        for name in self.inner.disk.list(&self.inner.layout.blobs()).await? {
            // Files with other names do not belong to the store.
            let Ok(digest) = Digest::from_hex(&name) else { continue };
            blobs.extend(self.blob(&digest).await?);
        }
        Ok(blobs)
    }

    /// Removes every blob that is not in `keep`, and returns the removed ones.
    ///
    /// # Errors
    /// `Fault`. The remaining blobs are not removed then.
    pub async fn evict(&self, keep: &BTreeSet<Digest>) -> Result<Vec<Digest>, StoreError> {
        let mut removed = Vec::new();
        for blob in self.list().await? {
            if !keep.contains(&blob.digest) && self.delete(&blob.digest).await? {
                removed.push(blob.digest);
            }
        }
        Ok(removed)
    }

    /// The file with the bytes of an upload so far.
    #[must_use]
    pub fn upload_path(&self, id: &UploadId) -> std::path::PathBuf {
        self.inner.layout.upload(id)
    }

    /// Opens the file of a blob, if it exists.
    pub(crate) async fn file(&self, digest: &Digest) -> Result<Option<D::File>, Fault> {
        match self.inner.disk.open(&self.inner.layout.blob(digest)).await {
            Ok(file) => Ok(Some(file)),
            Err(fault) if fault.is_not_found() => Ok(None),
            Err(fault) => Err(fault),
        }
    }
}
