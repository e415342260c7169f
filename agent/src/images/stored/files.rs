//! Fetches the files of an application image that this host needs and lacks: one call for the list, and one for the
//! files.
//!
//! The first call is the one that fetches the whole image from a node without a list, so small images, container images
//! and earlier releases cost no further call. The unpacked image looks like one from a zip, so an earlier agent can use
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

use super::{Ask, StoredImages, blocking, digest_in_store, disk_error, store_error};
use crate::images::transfer::Fetch;
use crate::images::{DownloadSource, DownloadStream, ImageError, NodeError, PartProgress};

/// The files of an image that this host lacks.
struct Missing {
    image: Digest,
    cache: FileCache,
    list: Arc<FileList>,
    numbers: Vec<usize>,
    /// Whether a node has offered only the zip.
    is_zip_offered: AtomicBool,
    received_bytes: AtomicU64,
    progress: Arc<PartProgress>,
}

impl Missing {
    /// Prepares for the files that have not arrived yet, and returns their numbers.
    async fn resume(self: Arc<Self>) -> Result<(Vec<usize>, FileReceiver), ImageError> {
        on_disk(move || {
            let (numbers, receiver) = self.cache.receive(&self.list, &self.numbers);
            let bytes = |numbers: &[usize]| -> u64 {
                numbers.iter().map(|number| self.list.files[*number].stored_bytes).sum()
            };
            let total_bytes = bytes(&self.numbers);
            self.progress.set(total_bytes - bytes(&numbers) + receiver.offset(), total_bytes);
            Ok((numbers, receiver))
        })
        .await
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
        let missing = Arc::new(Missing {
            image,
            cache: cache.clone(),
            list: list.clone(),
            numbers,
            is_zip_offered: AtomicBool::new(false),
            received_bytes: AtomicU64::new(0),
            progress: self.fetches.part(fetch, image),
        });
        if !missing.numbers.is_empty() {
            missing.clone().resume().await?;
            let attempt = |source| Box::pin(files_from(source, &fetch.tenant, missing.clone()));
            let download = self.downloader.download(&missing.progress, fetch.without_link, attempt);
            let downloaded = fetch.wait_for(download).await;
            // A download that has made progress is worth another attempt.
            if downloaded.is_err()
                && missing.is_zip_offered.load(Ordering::Relaxed)
                && missing.received_bytes.load(Ordering::Relaxed) == 0
            {
                return on_disk(move || cache.remove()).await.map(|()| None);
            }
            downloaded?;
        }
        let folder = self.free_folder(image).await?;
        // After a failure the next attempt finds the damaged files, and downloads only those again.
        let unpacked = self.inspector.unpack_files(cache, (list.clone(), needed), folder).await;
        unpacked.map_err(|error| {
            ImageError::transient(format!("image {image}: {}", with_causes(&error)))
        })?;
        tracing::info!(
            %image,
            files = missing.numbers.len(),
            bytes = missing.received_bytes.load(Ordering::Relaxed),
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
    let (numbers, receiver) = missing.clone().resume().await?;
    if receiver.is_complete() {
        return Ok(());
    }
    let files = selection::of(&numbers, missing.list.files.len()).into();
    let asked = v1::DownloadRequest {
        tenant: tenant.to_string(),
        digest: missing.image.to_string(),
        // A node that ignores the selection sends one byte.
        offset: missing.list.zip_bytes.saturating_sub(1),
        size_bytes_max: 0,
        selection: Some(v1::ImageSelection { files, offset: receiver.offset() }),
        delta: None,
    };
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
async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Fault> + Send + 'static,
) -> Result<T, ImageError> {
    let done = blocking(move || Ok(work())).await;
    let done = done.map_err(|error| ImageError::transient(error.to_string()))?;
    done.map_err(|fault| store_error(&StoreError::Fault(fault)))
}
