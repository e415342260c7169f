//! Uploads: begin, write, finish. They resume after restarts, are removed after faults, and expire
//! when idle.

use std::collections::BTreeMap;
use std::sync::{
    Arc, MutexGuard,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use storage::Disk;

use crate::{
    Digest,
    store::{Blob, Store, StoreError, StoreInner, UploadId},
    upload::{self, ChunkBounds, ExpectedContent, PartialUpload},
};

/// The result of `begin`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UploadStart {
    /// The blob already exists. The client need not send it.
    Present,
    /// The client sends chunks from this offset on.
    Upload {
        /// The first byte that is not durable yet.
        offset: u64,
    },
}

/// An upload that is not finished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UploadStatus {
    /// The upload's id.
    pub id: UploadId,
    /// The announced digest.
    pub digest: Digest,
    /// The announced size.
    pub size_bytes: u64,
}

/// One upload, shared by all tasks that work on it.
#[derive(Debug)]
pub(super) struct UploadSlot<F> {
    expected: ExpectedContent,
    touched_ms: AtomicU64,
    state: Arc<tokio::sync::Mutex<UploadState<F>>>,
}

#[derive(Debug)]
enum UploadState<F> {
    /// The upload's files are not created or not opened yet.
    Cold { create: bool },
    /// The number of durable bytes is known.
    Warm(PartialUpload<F>),
    /// Another task finished or removed the upload.
    Gone,
}

impl<F> UploadSlot<F> {
    /// Creates the entry of a new upload, or of one from an earlier process.
    pub(super) fn new(expected: ExpectedContent, create: bool, now_ms: u64) -> Arc<Self> {
        let state = Arc::new(tokio::sync::Mutex::new(UploadState::Cold { create }));
        Arc::new(Self { expected, touched_ms: AtomicU64::new(now_ms), state })
    }
}

impl<D: Disk> Store<D> {
    /// Announces content. Resumes the upload if one with this id and content exists.
    ///
    /// # Errors
    /// `OtherContent`, `BlobTooLarge`, `Busy`, `Fault`.
    pub async fn begin(
        &self,
        id: &UploadId,
        digest: Digest,
        size_bytes: u64,
        now_ms: u64,
    ) -> Result<UploadStart, StoreError> {
        let is_whole = |blob: Blob| blob.size_bytes == size_bytes;
        if self.blob(&digest).await?.is_some_and(is_whole) {
            return Ok(UploadStart::Present);
        }
        match self.begin_upload(id, digest, size_bytes, now_ms).await {
            // Another caller has finished it meanwhile.
            Err(StoreError::UnknownUpload(_))
                if self.blob(&digest).await?.is_some_and(is_whole) =>
            {
                Ok(UploadStart::Present)
            }
            offset => Ok(UploadStart::Upload { offset: offset? }),
        }
    }

    /// Begins or resumes an upload, even if its blob exists. Returns the offset of the next chunk.
    ///
    /// # Errors
    /// As [`Store::begin`]. `UnknownUpload`: another caller has finished it meanwhile.
    pub async fn begin_upload(
        &self,
        id: &UploadId,
        digest: Digest,
        size_bytes: u64,
        now_ms: u64,
    ) -> Result<u64, StoreError> {
        self.reserve(id, ExpectedContent { digest, size_bytes }, now_ms)?;
        self.with_upload(id, now_ms, UploadWork::Prepare).await
    }

    /// Adds a chunk durably. Returns the offset of the next chunk.
    ///
    /// # Errors
    /// `UnknownUpload`, `WrongOffset`, `ChunkSize`, `BeyondEnd`: the upload is unchanged. `Fault`:
    /// the upload was removed.
    pub async fn write(
        &self,
        id: &UploadId,
        offset: u64,
        chunk: Bytes,
        now_ms: u64,
    ) -> Result<u64, StoreError> {
        self.with_upload(id, now_ms, UploadWork::Append { offset, chunk }).await
    }

    /// Turns a complete upload into a durable blob. Reads the bytes back and compares their digest
    /// first.
    ///
    /// # Errors
    /// `UnknownUpload`, `Incomplete`: the upload is unchanged. `DigestMismatch`, `Fault`: the
    /// upload was removed.
    pub async fn finish(&self, id: &UploadId, now_ms: u64) -> Result<Blob, StoreError> {
        let slot = self.inner.slot(id)?;
        let size_bytes = self.with_upload(id, now_ms, UploadWork::Finish).await?;
        Ok(Blob { digest: slot.expected.digest, size_bytes })
    }

    /// Removes an upload.
    ///
    /// # Errors
    /// `UnknownUpload`, `Fault`.
    pub async fn abort(&self, id: &UploadId) -> Result<(), StoreError> {
        let slot = self.inner.slot(id)?;
        self.remove_upload(id, slot.state.clone().lock_owned().await).await
    }

    /// The current uploads, sorted by id.
    #[must_use]
    pub fn uploads(&self) -> Vec<UploadStatus> {
        let uploads = self.inner.uploads();
        uploads
            .iter()
            .map(|(id, slot)| UploadStatus {
                id: id.clone(),
                digest: slot.expected.digest,
                size_bytes: slot.expected.size_bytes,
            })
            .collect()
    }

    /// Removes and returns the uploads that were idle for `upload_idle_ms`.
    ///
    /// # Errors
    /// `Fault`. The remaining uploads are not removed then.
    pub async fn expire(&self, now_ms: u64) -> Result<Vec<UploadId>, StoreError> {
        self.expire_among(|_| true, now_ms, self.inner.config.upload_idle_ms).await
    }

    /// Removes and returns those of the `chosen` uploads that were idle for `idle_ms`.
    ///
    /// # Errors
    /// As [`Store::expire`].
    pub async fn expire_among(
        &self,
        chosen: impl Fn(&UploadId) -> bool,
        now_ms: u64,
        idle_ms: u64,
    ) -> Result<Vec<UploadId>, StoreError> {
        let idle = |slot: &UploadSlot<D::File>| {
            let touched = slot.touched_ms.load(Ordering::Relaxed);
            now_ms.saturating_sub(touched) >= idle_ms
        };
        let found: Vec<_> = {
            let uploads = self.inner.uploads();
            let found = uploads.iter().filter(|(id, slot)| chosen(id) && idle(slot));
            found.map(|(id, slot)| (id.clone(), slot.clone())).collect()
        };
        let mut expired = Vec::new();
        for (id, slot) in found {
            // If the lock is taken, a task is using the upload.
            let Ok(guard) = slot.state.clone().try_lock_owned() else { continue };
            if !idle(&slot) || matches!(*guard, UploadState::Gone) {
                continue;
            }
            self.remove_upload(&id, guard).await?;
            tracing::info!(upload = %id, "idle upload expired");
            expired.push(id);
        }
        Ok(expired)
    }

    /// Registers an upload, unless one with the same id and content exists.
    fn reserve(
        &self,
        id: &UploadId,
        expected: ExpectedContent,
        now_ms: u64,
    ) -> Result<(), StoreError> {
        let config = &self.inner.config;
        let ExpectedContent { digest, size_bytes } = expected;
        if size_bytes > config.blob_bytes_max {
            return Err(StoreError::BlobTooLarge { found: size_bytes, max: config.blob_bytes_max });
        }
        let mut uploads = self.inner.uploads();
        if let Some(slot) = uploads.get(id) {
            if slot.expected == expected {
                return Ok(());
            }
            let ExpectedContent { digest, size_bytes } = slot.expected;
            return Err(StoreError::OtherContent { id: id.clone(), digest, size_bytes });
        }
        let bytes: u64 = uploads.values().map(|slot| slot.expected.size_bytes).sum();
        let room = config.uploads_bytes_max.saturating_sub(bytes);
        if uploads.len() >= config.uploads_max || size_bytes > room {
            return Err(StoreError::Busy { uploads: uploads.len(), bytes });
        }
        tracing::debug!(upload = %id, %digest, size_bytes, "upload began");
        uploads.insert(id.clone(), UploadSlot::new(expected, true, now_ms));
        Ok(())
    }

    /// Runs `work` with exclusive access to an upload. The work completes even if the caller is
    /// dropped. Removes the upload after a fault or a wrong digest.
    async fn with_upload(
        &self,
        id: &UploadId,
        now_ms: u64,
        work: UploadWork,
    ) -> Result<u64, StoreError> {
        let slot = self.inner.slot(id)?;
        slot.touched_ms.fetch_max(now_ms, Ordering::Relaxed);
        let store = self.clone();
        let id = id.clone();
        let task = tokio::spawn(async move {
            let mut guard = slot.state.clone().lock_owned().await;
            let result = store.inner.perform(&id, &slot.expected, &mut guard, work).await;
            if matches!(&result, Err(StoreError::Fault(_) | StoreError::DigestMismatch { .. }))
                && let Err(error) = store.remove_upload(&id, guard).await
            {
                // The caller gets the first error, so this one is only logged.
                tracing::warn!(upload = %id, %error, "could not remove an upload");
            }
            result
        });
        task.await.map_err(|_| StoreError::Stopped)?
    }

    /// Removes an upload's files and its entry.
    async fn remove_upload(
        &self,
        id: &UploadId,
        mut guard: tokio::sync::OwnedMutexGuard<UploadState<D::File>>,
    ) -> Result<(), StoreError> {
        if matches!(*guard, UploadState::Gone) {
            return Err(StoreError::UnknownUpload(id.clone()));
        }
        *guard = UploadState::Gone;
        let removed = upload::remove(&self.inner.disk, &self.inner.layout, id).await;
        self.inner.forget(id);
        Ok(removed?)
    }
}

/// Work on an upload. Each kind returns the offset of the first byte that is not durable.
enum UploadWork {
    /// Finds the number of durable bytes.
    Prepare,
    /// Adds a chunk.
    Append { offset: u64, chunk: Bytes },
    /// Turns the upload into a blob.
    Finish,
}

impl<D: Disk> StoreInner<D> {
    fn uploads(&self) -> MutexGuard<'_, BTreeMap<UploadId, Arc<UploadSlot<D::File>>>> {
        // A panic cannot leave the map inconsistent, so poisoning is ignored.
        storage::lock(&self.uploads)
    }

    fn slot(&self, id: &UploadId) -> Result<Arc<UploadSlot<D::File>>, StoreError> {
        self.uploads().get(id).cloned().ok_or_else(|| StoreError::UnknownUpload(id.clone()))
    }

    fn forget(&self, id: &UploadId) {
        self.uploads().remove(id);
    }

    fn bounds(&self) -> ChunkBounds {
        ChunkBounds { min: self.config.chunk_bytes_min, max: self.config.chunk_bytes_max }
    }

    async fn perform(
        &self,
        id: &UploadId,
        expected: &ExpectedContent,
        state: &mut UploadState<D::File>,
        work: UploadWork,
    ) -> Result<u64, StoreError> {
        if let UploadState::Cold { create } = state {
            let (disk, layout) = (&self.disk, &self.layout);
            let partial = if *create {
                PartialUpload::create(disk, layout, id, expected).await?
            } else {
                PartialUpload::reopen(disk, layout, id, expected, self.bounds()).await?
            };
            *state = UploadState::Warm(partial);
        }
        let UploadState::Warm(partial) = state else {
            return Err(StoreError::UnknownUpload(id.clone()));
        };
        match work {
            UploadWork::Prepare => Ok(partial.offset),
            UploadWork::Append { offset, chunk } => {
                self.check_chunk(expected, partial.offset, offset, chunk.len() as u64)?;
                if !chunk.is_empty() {
                    partial.append(chunk).await?;
                }
                Ok(partial.offset)
            }
            UploadWork::Finish => {
                let ExpectedContent { digest, size_bytes } = *expected;
                if partial.offset != size_bytes {
                    return Err(StoreError::Incomplete { durable: partial.offset, size_bytes });
                }
                let found = partial.digest(self.config.chunk_bytes_max).await?;
                if found != digest {
                    return Err(StoreError::DigestMismatch { expected: digest, found });
                }
                upload::promote(&self.disk, &self.layout, id, &digest).await?;
                *state = UploadState::Gone;
                self.forget(id);
                Ok(size_bytes)
            }
        }
    }

    /// Checks a chunk of `found` bytes at `offset`, when `durable` bytes are already stored.
    fn check_chunk(
        &self,
        expected: &ExpectedContent,
        durable: u64,
        offset: u64,
        found: u64,
    ) -> Result<(), StoreError> {
        if offset != durable {
            return Err(StoreError::WrongOffset { expected: durable });
        }
        let left = expected.size_bytes - offset;
        if found > left {
            return Err(StoreError::BeyondEnd { size_bytes: expected.size_bytes });
        }
        let ChunkBounds { min, max } = self.bounds();
        let too_small = found < u64::from(min) && found < left && found > 0;
        if found > u64::from(max) || too_small {
            return Err(StoreError::ChunkSize { found, min, max });
        }
        Ok(())
    }
}
