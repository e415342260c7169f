//! The images and uploads on this node's disk, by tenant.
//!
//! Content is stored once, even if several tenants upload it. But an upload does not see stored
//! content until its tenant has sent all bytes and they match the digest. So a tenant can neither
//! register nor learn anything about the content of another. That proof is kept in memory; after a
//! restart the tenant has to send the bytes again.

use super::KeyedLocks;
use artifact::{Blob, BlobCheck, Digest, Store, StoreError, UploadId, UploadStart, UploadStatus};
use bytes::Bytes;
use model::{Clock, Name};
use node_core::{config::ArtifactsConfig, limits::is_fair};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard},
};
use storage::{Disk, DiskFile, Fault, disk::real::RealDisk, lock};

/// Content that is stored or being uploaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// Id of the upload.
    pub id: UploadId,
    pub tenant: Name,
    pub digest: Digest,
    /// Size in bytes; 0 if unknown.
    pub size_bytes: u64,
}

impl Item {
    /// The item of a tenant's upload.
    pub(crate) fn upload(tenant: &Name, digest: Digest, size_bytes: u64) -> Option<Self> {
        // A name has at most 63 characters. With dash and digest the id has at most 128, the limit
        // of an upload id.
        let id = format!("{tenant}-{}", digest.to_hex()).parse().ok()?;
        Some(Self { id, tenant: tenant.clone(), digest, size_bytes })
    }

    /// The item of a copy of a registered image. Its id has no dash, unlike the id of an upload.
    pub(crate) fn copy(tenant: &Name, digest: Digest, size_bytes: u64) -> Option<Self> {
        let id = digest.to_hex().parse().ok()?;
        Some(Self { id, tenant: tenant.clone(), digest, size_bytes })
    }
}

/// The tenant of an upload; `None` for a copy.
fn tenant_of(id: &UploadId) -> Option<&str> {
    Some(id.as_str().rsplit_once('-')?.0)
}

/// The part of an item that a node has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredPart {
    /// Whether the node has all of it, verified.
    pub complete: bool,
    /// Number of bytes that the tenant has sent, from the start.
    pub sent: u64,
    /// Total size in bytes; 0 if unknown.
    pub size_bytes: u64,
}

impl StoredPart {
    /// Number of durable bytes, from the start.
    pub(crate) fn durable(&self) -> u64 {
        if self.complete { self.size_bytes } else { self.sent }
    }
}

/// A finished upload. Its tenant may use the content.
struct PossessionProof {
    digest: Digest,
    touched_ms: u64,
}

/// The content on one node's disk.
pub(crate) struct LocalStore {
    disk: RealDisk,
    pub store: Store<RealDisk>,
    root: PathBuf,
    clock: Arc<dyn Clock>,
    config: ArtifactsConfig,
    proofs: Mutex<BTreeMap<UploadId, PossessionProof>>,
    /// Two pushes of one image share an upload. Neither may see it between its end and its proof.
    turns: KeyedLocks<UploadId, ()>,
}

impl LocalStore {
    pub(crate) async fn open(
        disk: RealDisk,
        root: &Path,
        config: ArtifactsConfig,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, Fault> {
        let store = Store::open(disk.clone(), root, config.store(), clock.now().0).await?;
        let (proofs, turns) = Default::default();
        Ok(Self { disk, store, root: root.to_owned(), clock, config, proofs, turns })
    }

    fn now_ms(&self) -> u64 {
        self.clock.now().0
    }

    fn proofs(&self) -> MutexGuard<'_, BTreeMap<UploadId, PossessionProof>> {
        // No critical section can leave the map inconsistent.
        lock(&self.proofs)
    }

    /// The stored content of a copy, or of an upload that has its proof.
    async fn content(&self, item: &Item) -> Result<Option<Blob>, StoreError> {
        if tenant_of(&item.id).is_some() && !self.proofs().contains_key(&item.id) {
            return Ok(None);
        }
        Ok(self.store.blob(&item.digest).await?)
    }

    /// The part of an item on this disk.
    pub(crate) async fn stored_part(&self, item: &Item) -> Result<StoredPart, StoreError> {
        let _turn = self.turns.of(&item.id).lock_owned().await;
        self.part_in_turn(item).await
    }

    async fn part_in_turn(&self, item: &Item) -> Result<StoredPart, StoreError> {
        if let Some(Blob { size_bytes, .. }) = self.content(item).await? {
            let sent = if tenant_of(&item.id).is_some() { size_bytes } else { 0 };
            return Ok(StoredPart { complete: true, sent, size_bytes });
        }
        let known = self.store.uploads().into_iter().find(|upload| upload.id == item.id);
        let Some(UploadStatus { digest, size_bytes, .. }) = known else {
            return Ok(StoredPart::default());
        };
        let sent = self.store.begin_upload(&item.id, digest, size_bytes, self.now_ms()).await?;
        Ok(StoredPart { complete: false, sent, size_bytes })
    }

    /// Begins an upload, or finds the existing one. If there is no room, the tenant's stalled uploads lose theirs, and if
    /// it has none left, those of all.
    pub(crate) async fn begin(&self, item: &Item) -> Result<UploadStart, StoreError> {
        let _turn = self.turns.of(&item.id).lock_owned().await;
        self.begin_in_turn(item).await
    }

    async fn begin_in_turn(&self, item: &Item) -> Result<UploadStart, StoreError> {
        if self.content(item).await?.is_some_and(|blob| blob.size_bytes == item.size_bytes) {
            return Ok(UploadStart::Present);
        }
        let is_own = |id: &UploadId| tenant_of(id) == tenant_of(&item.id);
        let (now_ms, stall_ms) = (self.now_ms(), self.config.stall_ms);
        if self.check_room(item).is_err() {
            self.store.expire_among(is_own, now_ms, stall_ms).await?;
            if self.check_room(item).is_err()
                && !self.store.uploads().iter().any(|upload| is_own(&upload.id))
            {
                self.store.expire_among(|id| tenant_of(id).is_some(), now_ms, stall_ms).await?;
            }
            self.check_room(item)?;
        }
        let begun = self.store.begin_upload(&item.id, item.digest, item.size_bytes, now_ms);
        Ok(UploadStart::Upload { offset: begun.await? })
    }

    /// Rejects a new upload beyond the limits of the node, or beyond the share of its tenant.
    fn check_room(&self, item: &Item) -> Result<(), StoreError> {
        let mut uploads = self.store.uploads();
        uploads.retain(|upload| tenant_of(&upload.id).is_some());
        let Some(tenant) = tenant_of(&item.id) else { return Ok(()) };
        if uploads.iter().any(|upload| upload.id == item.id) {
            return Ok(());
        }
        let (number, bytes) =
            (uploads.len(), uploads.iter().map(|upload| upload.size_bytes).sum::<u64>());
        let places = self.config.uploads_max.saturating_sub(number) as u64;
        let room = self.config.uploads_bytes_max.saturating_sub(bytes);
        uploads.retain(|upload| tenant_of(&upload.id) == Some(tenant));
        let has_room = item.size_bytes <= room
            && is_fair(uploads.len() as u64, places)
            && is_fair(uploads.iter().map(|upload| upload.size_bytes).sum(), room);
        if has_room { Ok(()) } else { Err(StoreError::Busy { uploads: number, bytes }) }
    }

    /// Stores bytes durably and skips those that are already stored. Returns the number of bytes
    /// that the tenant has sent.
    pub(crate) async fn take(
        &self,
        item: &Item,
        offset: u64,
        data: Bytes,
    ) -> Result<u64, StoreError> {
        let _turn = self.turns.of(&item.id).lock_owned().await;
        if offset > 0 && self.part_in_turn(item).await?.size_bytes == 0 {
            // A late chunk must not restore a removed upload.
            return Err(StoreError::WrongOffset { expected: 0 });
        }
        let UploadStart::Upload { offset: held } = self.begin_in_turn(item).await? else {
            return Ok(item.size_bytes);
        };
        let Some(rest) = rest_of(offset, &data, held)? else { return Ok(held) };
        self.store.write(&item.id, held, rest, self.now_ms()).await
    }

    /// Ends an upload that was verified elsewhere, if this node has its content. Returns whether it has.
    pub(crate) async fn adopt(&self, item: &Item) -> Result<bool, StoreError> {
        let _turn = self.turns.of(&item.id).lock_owned().await;
        let is_stored = self.store.blob(&item.digest).await?.is_some();
        if is_stored {
            // With the proof, chunks that are still on their way do not begin another upload.
            self.prove(item);
            // After a failure the partial upload expires.
            drop(self.store.abort(&item.id).await);
        }
        Ok(is_stored)
    }

    fn prove(&self, item: &Item) {
        let now = self.now_ms();
        let mut proofs = self.proofs();
        if !proofs.contains_key(&item.id) && proofs.len() >= self.config.uploads_max {
            let oldest = proofs.iter().min_by_key(|(_, proof)| proof.touched_ms);
            if let Some(id) = oldest.map(|(id, _)| id.clone()) {
                proofs.remove(&id);
            }
        }
        proofs.insert(item.id.clone(), PossessionProof { digest: item.digest, touched_ms: now });
    }

    /// Reads at most a chunk from `offset`: from the finished content, or from the durable part of
    /// an upload.
    pub(crate) async fn bytes(
        &self,
        item: &Item,
        offset: u64,
        bytes_max: u64,
    ) -> Result<Bytes, StoreError> {
        let chunk = bytes_max.min(u64::from(self.config.chunk_bytes()));
        let bytes = u32::try_from(chunk).unwrap_or(u32::MAX);
        // Downloads of one image do not wait for each other.
        if self.content(item).await?.is_none() {
            let _turn = self.turns.of(&item.id).lock_owned().await;
            let held = self.part_in_turn(item).await?;
            if held.size_bytes == 0 {
                return Err(StoreError::UnknownBlob(item.digest));
            }
            if !held.complete {
                let left = held.sent.saturating_sub(offset).min(u64::from(bytes));
                let left = usize::try_from(left).unwrap_or(usize::MAX);
                return match self.disk.open(&self.root.join("uploads").join(item.id.as_str())).await
                {
                    Ok(file) => Ok(file.read_at(offset, left).await?),
                    // It was rejected or has expired meanwhile.
                    Err(fault) if fault.is_not_found() => {
                        Err(StoreError::UnknownUpload(item.id.clone()))
                    }
                    Err(fault) => Err(fault.into()),
                };
            }
        }
        self.store.read(&item.digest, offset, bytes).await
    }

    /// Verifies a complete upload or copy, and stores it as a blob. For an upload, that is its tenant's proof.
    pub(crate) async fn finish(&self, item: &Item) -> Result<Blob, StoreError> {
        let _turn = self.turns.of(&item.id).lock_owned().await;
        let blob = match self.store.finish(&item.id, self.now_ms()).await {
            // Another call may have stored it first.
            Err(error @ (StoreError::UnknownUpload(_) | StoreError::Incomplete { .. })) => {
                let blob = self.content(item).await?.ok_or(error)?;
                // After a failure the partial upload expires.
                drop(self.store.abort(&item.id).await);
                blob
            }
            finished => finished?,
        };
        if tenant_of(&item.id).is_some() {
            self.prove(item);
        }
        Ok(blob)
    }

    /// Removes an item. The content itself stays if other tenants need it (`needed`).
    pub(crate) async fn remove(&self, item: &Item, needed: bool) -> Result<(), StoreError> {
        let _turn = self.turns.of(&item.id).lock_owned().await;
        self.proofs().remove(&item.id);
        match self.store.abort(&item.id).await {
            Ok(()) | Err(StoreError::UnknownUpload(_)) => {}
            Err(error) => return Err(error),
        }
        if !needed {
            self.store.delete(&item.digest).await?;
        }
        Ok(())
    }

    /// Whether content is stored and matches its digest. Damaged content is moved to the folder
    /// `aside`.
    pub(crate) async fn verify(&self, digest: &Digest) -> Result<bool, StoreError> {
        match self.store.verify(digest).await? {
            BlobCheck::Good => Ok(true),
            BlobCheck::Absent => Ok(false),
            BlobCheck::Bad => {
                tracing::error!(%digest, "moved a damaged image aside");
                self.set_aside(digest).await?;
                Ok(false)
            }
        }
    }

    async fn set_aside(&self, digest: &Digest) -> Result<(), Fault> {
        let (blobs, aside) = (self.root.join("blobs/sha256"), self.root.join("aside"));
        self.disk.create_dir(&aside).await?;
        let kept = self.disk.list(&aside).await?;
        let surplus = (kept.len() + 1).saturating_sub(crate::ASIDE_MAX);
        for name in kept.iter().take(surplus) {
            self.disk.remove(&aside.join(name)).await?;
        }
        let name = digest.to_hex();
        self.disk.rename(&blobs.join(&name), &aside.join(&name)).await?;
        self.disk.sync_dir(&aside).await?;
        self.disk.sync_dir(&blobs).await
    }

    /// Removes idle uploads and idle proofs.
    pub(crate) async fn expire(&self) -> Result<(), StoreError> {
        let (now, idle) = (self.now_ms(), self.config.upload_idle_ms);
        self.proofs().retain(|_, proof| now.saturating_sub(proof.touched_ms) < idle);
        self.store.expire(now).await.map(drop)
    }

    /// Digests of all uploads and proofs.
    pub(crate) fn under_way(&self) -> BTreeSet<Digest> {
        let proofs: Vec<Digest> = self.proofs().values().map(|proof| proof.digest).collect();
        self.store.uploads().iter().map(|upload| upload.digest).chain(proofs).collect()
    }
}

/// The part of a chunk after the first `held` bytes of the item; `None` if all of it is stored.
fn rest_of(offset: u64, data: &Bytes, held: u64) -> Result<Option<Bytes>, StoreError> {
    let Some(known) = held.checked_sub(offset) else {
        return Err(StoreError::WrongOffset { expected: held });
    };
    match usize::try_from(known) {
        Ok(known) if known < data.len() => Ok(Some(data.slice(known..))),
        _ => Ok(None),
    }
}
