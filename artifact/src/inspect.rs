//! Validates and unpacks application images in a store.
//!
//! Validation and extraction read synchronously and may take seconds of processor time. The async
//! runtime often has a single thread and must not wait. Images up to `IN_PLACE_BYTES_MAX` are read
//! into memory and validated in place. Larger images are processed one at a time on a blocking
//! thread, which reads the blob through the `Disk` trait.

use std::{
    io::{self, Cursor, Read, Seek, SeekFrom},
    path::PathBuf,
    sync::Arc,
};

use bytes::Bytes;
use storage::{Disk, DiskFile};
use tokio::{runtime::Handle, sync::Semaphore};

use crate::{
    Digest, ImageLimits,
    app_image::{
        self, ExtractError, ValidImage, ValidationError,
        files::{FileCache, FileList, ListedImage},
    },
    container::ArchivedImage,
    store::{Store, StoreError, UploadId},
};

/// Images up to this size are validated in place. They inflate to at most 25 MiB.
const IN_PLACE_BYTES_MAX: u64 = 64 << 10;
/// Bytes of a blob that are read at a time.
const STEP_BYTES: usize = 256 * 1024;

/// Validates and unpacks the images of stores.
#[derive(Debug, Clone)]
pub struct Inspector {
    limits: Arc<ImageLimits>,
    /// Allows one blocking thread at a time, because validation uses much processor time.
    turn: Arc<Semaphore>,
}

/// The reason why an image was not validated or not unpacked.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// The image is not valid, or could not be read.
    #[error("the image was rejected")]
    Invalid(
        #[from]
        #[source]
        ValidationError,
    ),
    /// The image is valid, but its files could not be written.
    #[error("the image could not be unpacked")]
    Extract(
        #[from]
        #[source]
        ExtractError,
    ),
    /// The store does not have the image, or its disk failed.
    #[error("the image could not be opened")]
    Store(
        #[from]
        #[source]
        StoreError,
    ),
}

impl Inspector {
    /// Creates an inspector with these limits on images.
    #[must_use]
    pub fn new(limits: ImageLimits) -> Self {
        Self { limits: Arc::new(limits), turn: Arc::new(Semaphore::new(1)) }
    }

    /// Validates an image of a store.
    ///
    /// # Errors
    /// `ValidationError` with all violations, `Store` if there is no such blob or the disk fails.
    pub async fn validate<D: Disk>(
        &self,
        store: &Store<D>,
        digest: &Digest,
    ) -> Result<ValidImage, InspectError> {
        let (file, length) = self.open(store, digest).await?;
        if length <= IN_PLACE_BYTES_MAX {
            let bytes = file.read_at(0, step(length)).await.map_err(StoreError::Fault)?;
            return Ok(app_image::validate(Cursor::new(bytes), &self.limits)?);
        }
        let limits = self.limits.clone();
        self.blocking(move |handle| {
            Ok(app_image::validate(BlobReader::new(handle, file, length), &limits)?)
        })
        .await
    }

    /// Validates an image of a store and extracts it to `destination`, which must not exist. The files of
    /// containers are left out: they run from images of their own.
    ///
    /// # Errors
    /// Like `validate`, and `Extract`. The destination does not exist then.
    pub async fn unpack<D: Disk>(
        &self,
        store: &Store<D>,
        digest: &Digest,
        destination: PathBuf,
    ) -> Result<ValidImage, InspectError> {
        let (file, length) = self.open(store, digest).await?;
        let limits = self.limits.clone();
        self.blocking(move |handle| {
            let mut reader = BlobReader::new(handle, file, length);
            let mut image = app_image::validate(&mut reader, &limits)?;
            let containers = &image.manifest.containers;
            image.index.retain(|file| containers.iter().all(|container| container.file != *file));
            app_image::extract(&mut reader, &image, &destination)?;
            Ok(image)
        })
        .await
    }

    /// Validates an image of a store and lists its files. Returns `None` if the list would be too large.
    ///
    /// # Errors
    /// Like `validate`.
    pub async fn list<D: Disk>(
        &self,
        store: &Store<D>,
        digest: &Digest,
    ) -> Result<Option<ListedImage>, InspectError> {
        let (file, length) = self.open(store, digest).await?;
        let limits = self.limits.clone();
        self.blocking(move |handle| {
            let mut reader = BlobReader::new(handle, file, length);
            let image = app_image::validate(&mut reader, &limits)?;
            Ok(ListedImage::of(&mut reader, image).map_err(ValidationError::Read)?)
        })
        .await
    }

    /// Extracts the `needed` files of a cache to `destination`, which must not exist.
    ///
    /// # Errors
    /// `Extract`. The destination does not exist then.
    pub async fn unpack_files(
        &self,
        cache: FileCache,
        (list, needed): (Arc<FileList>, Vec<usize>),
        destination: PathBuf,
    ) -> Result<(), InspectError> {
        self.blocking(move |_| Ok(cache.extract(&list, &needed, &destination)?)).await
    }

    /// Adds the parts of the container image at `path` of a validated image to the store. No other upload may have `id`.
    ///
    /// # Errors
    /// `Store` if the disk is full or fails, `Invalid` if the image cannot be read.
    pub async fn store_parts<D: Disk>(
        &self,
        store: &Store<D>,
        digest: &Digest,
        (path, image): (&str, &ArchivedImage),
        id: UploadId,
    ) -> Result<(), InspectError> {
        let (file, length) = self.open(store, digest).await?;
        let (store, path, image) = (store.clone(), path.to_owned(), image.clone());
        self.blocking(move |handle| {
            let reader = BlobReader::new(handle.clone(), file, length);
            let stored = app_image::read_file(reader, &path, |archive| {
                image.each_part(archive, |part| {
                    let digest = store_blob(&handle, &store, &id, part)?;
                    if image.parts.contains_key(&digest) {
                        Ok(())
                    } else {
                        Err(io::Error::other("the image differs from the validated one"))
                    }
                })
            });
            stored.map_err(|error| match error.downcast::<StoreError>() {
                Ok(error) => InspectError::Store(error),
                Err(error) => InspectError::Invalid(ValidationError::Read(error)),
            })
        })
        .await
    }

    async fn open<D: Disk>(
        &self,
        store: &Store<D>,
        digest: &Digest,
    ) -> Result<(D::File, u64), StoreError> {
        let file = store.file(digest).await?.ok_or(StoreError::UnknownBlob(*digest))?;
        let length = file.len().await?;
        Ok((file, length))
    }

    /// Waits for earlier work, then runs `work` on a blocking thread.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(Handle) -> Result<T, InspectError> + Send + 'static,
    ) -> Result<T, InspectError> {
        let turn = self.turn.clone().acquire_owned().await.map_err(|_| StoreError::Stopped)?;
        let handle = Handle::current();
        #[expect(
            clippy::disallowed_methods,
            reason = "inflating and hashing a large image takes seconds; simulated images are small"
        )]
        let task = tokio::task::spawn_blocking(move || {
            let result = work(handle);
            drop(turn);
            result
        });
        task.await.map_err(|_| StoreError::Stopped)?
    }
}

/// Stores content from a blocking thread. An error of the store is the payload of the result's.
fn store_blob<D: Disk>(
    handle: &Handle,
    store: &Store<D>,
    id: &UploadId,
    content: &mut dyn Read,
) -> io::Result<Digest> {
    let mut staged = handle.block_on(store.stage(id.clone())).map_err(io::Error::other)?;
    let mut buffer = vec![0; STEP_BYTES];
    while let count @ 1.. = content.read(&mut buffer)? {
        handle.block_on(staged.append(&buffer[..count])).map_err(io::Error::other)?;
    }
    Ok(handle.block_on(staged.finish()).map_err(io::Error::other)?.digest)
}

/// Converts the length of one read.
fn step(length: u64) -> usize {
    usize::try_from(length).unwrap_or(usize::MAX)
}

/// Reads a blob synchronously, on a blocking thread.
struct BlobReader<F> {
    handle: Handle,
    file: F,
    length: u64,
    position: u64,
    /// Bytes read ahead. They begin at `ahead_at`.
    ahead: Bytes,
    ahead_at: u64,
}

impl<F: DiskFile> BlobReader<F> {
    fn new(handle: Handle, file: F, length: u64) -> Self {
        Self { handle, file, length, position: 0, ahead: Bytes::new(), ahead_at: 0 }
    }
}

impl<F: DiskFile> Read for BlobReader<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let behind = self.ahead_at + self.ahead.len() as u64;
        if self.position < self.ahead_at || self.position >= behind {
            self.ahead = self.handle.block_on(self.file.read_at(self.position, STEP_BYTES))?;
            self.ahead_at = self.position;
        }
        let ahead = &self.ahead[step(self.position - self.ahead_at).min(self.ahead.len())..];
        let count = ahead.len().min(buffer.len());
        buffer[..count].copy_from_slice(&ahead[..count]);
        self.position += count as u64;
        Ok(count)
    }
}

impl<F: DiskFile> Seek for BlobReader<F> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let target = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::End(offset) => self.length.checked_add_signed(offset),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
        };
        self.position = target.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}
