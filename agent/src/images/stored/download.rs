//! Downloads a blob, and writes it into the store chunk by chunk.

use super::{StoredImages, digest_in_store, files, store_error};
use crate::images::{DownloadStream, ImageError, NodeError};
use api::{network::RpcChannel, v1};
use artifact::{UploadId, UploadStart, app_image::files::FileCache};
use bytes::{Bytes, BytesMut};
use model::{Digest, Name};
use storage::Disk;

impl<D: Disk> StoredImages<D> {
    /// Asks one control node after the other. Each continues where the last one stopped. With a `cache`, a node may
    /// send the list of the image's files instead.
    pub(super) async fn download(
        &self,
        tenant: &Name,
        image: Digest,
        cache: Option<&FileCache>,
    ) -> Result<(), ImageError> {
        self.control_nodes
            .download_from_any(|calls, max| self.download_from((calls, max), tenant, image, cache))
            .await
    }

    async fn download_from(
        &self,
        (calls, size_bytes_max): (RpcChannel, u64),
        tenant: &Name,
        image: Digest,
        cache: Option<&FileCache>,
    ) -> Result<(), NodeError> {
        let digest = digest_in_store(image);
        let id: UploadId = hex::encode(image.0)
            .parse()
            .map_err(|error: artifact::UploadIdError| ImageError::permanent(error.to_string()))?;
        let begun = self.store.uploads().into_iter().find(|upload| upload.id == id);
        let mut download =
            Download { images: self, id, digest, offset: None, buffer: BytesMut::new() };
        if let Some(upload) = begun {
            download.begin(upload.size_bytes).await?;
            if download.offset == Some(upload.size_bytes) {
                return Ok(download.finish().await?);
            }
        }
        // A zip that has begun to arrive is completed.
        let cache = cache.filter(|_| download.offset.is_none());
        let asked = v1::DownloadRequest {
            tenant: tenant.to_string(),
            digest: image.to_string(),
            offset: download.offset.unwrap_or(0),
            size_bytes_max,
            selection: cache.map(files::list_selection),
        };
        let mut chunks = DownloadStream::open(calls, image, asked, self.idle).await?;
        if let Some(cache) = cache.filter(|_| chunks.is_selection()) {
            return files::receive_list(cache.clone(), &mut chunks).await;
        }
        match download.receive(&mut chunks).await {
            Ok(()) => Ok(download.finish().await?),
            Err(error) => {
                // Over a slow link the bytes took long. The store rejects very few bytes.
                drop(download.flush().await);
                Err(error)
            }
        }
    }
}

/// Writes a download into the store.
struct Download<'a, D: Disk> {
    images: &'a StoredImages<D>,
    id: UploadId,
    digest: artifact::Digest,
    /// Number of durable bytes; `None` until the size is known.
    offset: Option<u64>,
    buffer: BytesMut,
}

impl<D: Disk> Download<'_, D> {
    async fn begin(&mut self, size_bytes: u64) -> Result<(), ImageError> {
        let begun = self.images.store.begin(&self.id, self.digest, size_bytes, 0).await;
        self.offset = Some(match begun.map_err(|error| store_error(&error))? {
            UploadStart::Present => size_bytes,
            UploadStart::Upload { offset } => offset,
        });
        Ok(())
    }

    /// Receives the rest of the image.
    async fn receive(&mut self, chunks: &mut DownloadStream) -> Result<(), NodeError> {
        while let Some(chunk) = chunks.chunk().await? {
            if self.offset.is_none() {
                self.begin(chunk.size_bytes).await?;
            }
            self.add(&chunk).await?;
        }
        Ok(())
    }

    async fn add(&mut self, chunk: &v1::DownloadChunk) -> Result<(), ImageError> {
        let expected = self.offset.unwrap_or(0) + self.buffer.len() as u64;
        if chunk.offset != expected {
            let message = format!("a chunk begins at {}, not at {expected}", chunk.offset);
            return Err(ImageError::transient(message));
        }
        self.buffer.extend_from_slice(&chunk.data);
        while self.buffer.len() >= self.images.chunk_bytes {
            let full = self.buffer.split_to(self.images.chunk_bytes).freeze();
            self.write(full).await?;
        }
        Ok(())
    }

    async fn write(&mut self, bytes: Bytes) -> Result<(), ImageError> {
        let offset = self.offset.unwrap_or(0);
        let written = self.images.store.write(&self.id, offset, bytes, 0).await;
        self.offset = Some(written.map_err(|error| store_error(&error))?);
        Ok(())
    }

    /// Writes the bytes that are not in the store yet.
    async fn flush(&mut self) -> Result<(), ImageError> {
        match self.buffer.split().freeze() {
            rest if rest.is_empty() => Ok(()),
            rest => self.write(rest).await,
        }
    }

    async fn finish(mut self) -> Result<(), ImageError> {
        self.flush().await?;
        match self.images.store.finish(&self.id, 0).await {
            Ok(_blob) => Ok(()),
            Err(error) => Err(store_error(&error)),
        }
    }
}
