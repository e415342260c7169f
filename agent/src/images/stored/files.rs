//! Fetches the files of an application image that this host needs and lacks: one call for the list, and one for the
//! files.
//!
//! The first call is the one that fetches the whole image from a node without a list, so small images and container
//! images cost no further call. The unpacked image looks like one from a zip, so an earlier agent can use
//! it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use api::v1;
use artifact::StoreError;
use artifact::app_image::Manifest;
use artifact::app_image::files::{FileCache, FileList, FileReceiver, LIST_BYTES_MAX, selection};
use bytes::Bytes;
use model::{Digest, Name};
use storage::{Disk, Fault, with_causes};

use super::{Ask, StoredImages, disk_error, store_error};
use crate::downloads::{DownloadSource, DownloadStream, ImageError, NodeError, PartProgress};
use crate::downloads::{Fetch, local::digest_in_store};
use crate::host_files::blocking;

/// The files of an image that this host lacks.
pub(super) struct Missing {
    pub(super) image: Digest,
    pub(super) cache: FileCache,
    pub(super) list: Arc<FileList>,
    pub(super) numbers: Vec<usize>,
    /// Whether a node has offered only the zip.
    is_zip_offered: AtomicBool,
    received_bytes: AtomicU64,
    pub(super) progress: Arc<PartProgress>,
}

/// The size of some files in the zip.
pub(super) fn stored_bytes(list: &FileList, numbers: &[usize]) -> u64 {
    numbers.iter().map(|number| list.files[*number].stored_bytes).sum()
}

impl Missing {
    /// Prepares for the files that have not arrived yet, and returns their numbers.
    async fn resume(&self) -> Result<(Vec<usize>, FileReceiver), ImageError> {
        let (cache, list, all) = (self.cache.clone(), self.list.clone(), self.numbers.clone());
        let (numbers, receiver) = on_disk(move || Ok(cache.receive(&list, &all))).await?;
        let total_bytes = stored_bytes(&self.list, &self.numbers);
        let left_bytes = stored_bytes(&self.list, &numbers) - receiver.offset();
        self.progress.set(total_bytes - left_bytes, total_bytes);
        Ok((numbers, receiver))
    }

    /// Asks for these files, from an offset in them.
    pub(super) fn request(
        &self,
        tenant: &Name,
        numbers: &[usize],
        offset: u64,
    ) -> v1::DownloadRequest {
        let files = selection::of(numbers, self.list.files.len()).into();
        v1::DownloadRequest {
            tenant: tenant.to_string(),
            digest: self.image.to_string(),
            // A node that ignores the selection sends one byte.
            offset: self.list.zip_bytes.saturating_sub(1),
            selection: Some(v1::ImageSelection { files, offset }),
            ..Default::default()
        }
    }
}

impl<D: Disk> StoredImages<D> {
    /// Fetches and unpacks an image file by file. Returns `None` if it has to come as a whole, or has just done so.
    pub(super) async fn fetch_files_of(
        &self,
        fetch: &Fetch,
        image: Digest,
    ) -> Result<Option<Box<Manifest>>, ImageError> {
        let cache = FileCache::new(&self.files, &digest_in_store(image));
        let Some(list) = self.list_of(fetch, image, &cache).await? else {
            return on_disk(move || cache.remove()).await.map(|()| None);
        };
        let needed = list.needed(std::env::consts::ARCH);
        let numbers = {
            let (cache, list, needed) = (cache.clone(), list.clone(), needed.clone());
            let unpacked = self.unpacked.clone();
            on_disk(move || cache.gather(&list, &needed, &unpacked)).await?
        };
        let (missing_files, whole_bytes) = (numbers.len(), stored_bytes(&list, &numbers));
        let unpacked_bytes: u64 =
            needed.iter().map(|number| list.files[*number].file.size_bytes).sum();
        let mut missing = Missing {
            image,
            cache: cache.clone(),
            list: list.clone(),
            numbers,
            is_zip_offered: AtomicBool::new(false),
            received_bytes: AtomicU64::new(0),
            progress: self.fetches.part(fetch, image),
        };
        let begun_bytes = missing.resume().await?.1.offset();
        self.check_room(fetch, unpacked_bytes + whole_bytes.saturating_sub(begun_bytes))?;
        let mut wish = self.peers.want(image, whole_bytes, &missing.progress);
        if let Some(wish) = &mut wish {
            Box::pin(fetch.wait_for(self.copy_files(fetch, wish, &mut missing))).await?;
        }
        let sent_bytes = if missing.numbers.is_empty() {
            0
        } else if begun_bytes == 0
            && Box::pin(self.try_file_delta(fetch, &missing, unpacked_bytes)).await?
        {
            missing.progress.sent_bytes()
        } else {
            let missing = Arc::new(missing);
            let attempt = |source| Box::pin(files_from(source, &fetch.tenant, missing.clone()));
            let download = self.downloader.download(&missing.progress, fetch.without_link, attempt);
            let downloaded = fetch.wait_for(download).await;
            let received_bytes = missing.received_bytes.load(Ordering::Relaxed);
            // A download that has made progress is worth another attempt.
            if downloaded.is_err()
                && missing.is_zip_offered.load(Ordering::Relaxed)
                && received_bytes == 0
            {
                return on_disk(move || cache.remove()).await.map(|()| None);
            }
            downloaded?;
            begun_bytes + received_bytes
        };
        self.local.share_files(image);
        drop(wish);
        self.note_transfer(fetch, sent_bytes, whole_bytes, None).await;
        let folder = self.free_folder(image).await?;
        // After a failure the next attempt finds the damaged files, and downloads only those again.
        let unpacked = self.inspector.unpack_files(cache, (list.clone(), needed), folder).await;
        unpacked.map_err(|error| {
            ImageError::transient(format!("image {image}: {}", with_causes(&error)))
        })?;
        tracing::info!(
            %image,
            files = missing_files,
            bytes = sent_bytes,
            zip_bytes = list.zip_bytes,
            "fetched the missing files of an image"
        );
        Ok(Some(Box::new(list.manifest.clone())))
    }

    /// The list of an image's files; `None` if the image itself is here now, or its list is unusable.
    async fn list_of(
        &self,
        fetch: &Fetch,
        image: Digest,
        cache: &FileCache,
    ) -> Result<Option<Arc<FileList>>, ImageError> {
        let digest = digest_in_store(image);
        if self.store.blob(&digest).await.map_err(|fault| disk_error(&fault))?.is_some() {
            return Ok(None);
        }
        if let Some(list) = self.stored_list(cache).await? {
            return Ok(Some(list));
        }
        Box::pin(self.download(fetch, image, Ask::List(cache))).await?;
        self.stored_list(cache).await
    }

    async fn stored_list(&self, cache: &FileCache) -> Result<Option<Arc<FileList>>, ImageError> {
        let (cache, limits) = (cache.clone(), self.limits.clone());
        on_disk(move || Ok(cache.list(&limits)?.map(Arc::new))).await
    }
}

/// Asks one node for the files that have not arrived yet.
async fn files_from(
    source: DownloadSource,
    tenant: &Name,
    missing: Arc<Missing>,
) -> Result<(), NodeError> {
    let (numbers, receiver) = missing.resume().await?;
    if receiver.is_complete() {
        return Ok(());
    }
    let asked = missing.request(tenant, &numbers, receiver.offset());
    let mut chunks = source.open(missing.image, asked).await?;
    if !chunks.is_selection() {
        missing.is_zip_offered.store(true, Ordering::Relaxed);
        return Err(ImageError::transient("the control node sends only whole images").into());
    }
    let received = receive(receiver, &mut chunks).await;
    missing.received_bytes.fetch_add(chunks.received_bytes(), Ordering::Relaxed);
    received
}

/// Asks for the part of a list that has not arrived yet.
pub(super) fn list_selection(cache: &FileCache) -> v1::ImageSelection {
    v1::ImageSelection { files: Bytes::new(), offset: cache.list_offset() }
}

/// Writes a list into the cache.
pub(super) async fn receive_list(
    cache: FileCache,
    chunks: &mut DownloadStream,
) -> Result<(), NodeError> {
    let first = chunks.chunk().await?.ok_or_else(incomplete)?;
    if first.size_bytes > LIST_BYTES_MAX {
        // Without a list the zip is fetched.
        return Ok(());
    }
    let begun = move || cache.receive_list(first.offset, first.size_bytes)?.write(&first.data);
    let receiver = on_disk(begun).await?;
    receive(receiver, chunks).await
}

async fn receive(mut receiver: FileReceiver, chunks: &mut DownloadStream) -> Result<(), NodeError> {
    while let Some(chunk) = chunks.chunk().await? {
        receiver = on_disk(move || receiver.write(&chunk.data)).await?;
    }
    if receiver.is_complete() { Ok(()) } else { Err(incomplete().into()) }
}

fn incomplete() -> ImageError {
    ImageError::transient("the control node sent fewer bytes than the list states")
}

/// Works with a cache on another thread. Its faults read like those of the blob store.
pub(super) async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Fault> + Send + 'static,
) -> Result<T, ImageError> {
    let done = blocking(move || Ok(work())).await;
    let done = done.map_err(|error| ImageError::transient(error.to_string()))?;
    done.map_err(|fault| store_error(&StoreError::Fault(fault)))
}
