//! Downloads a blob, and writes it into the store chunk by chunk.

use std::time::Duration;

use super::{StoredImages, disk_error, files, store_error};
use crate::downloads::{
    DownloadSource, DownloadStream, ImageError, NodeError, PartProgress, WithoutLink,
};
use crate::downloads::{Fetch, local::digest_in_store};
use crate::peers::{PeerSource, Wish};
use api::v1;
use artifact::{UploadId, UploadStart, app_image::files::FileCache};
use bytes::{Bytes, BytesMut};
use model::{Digest, Name};
use storage::Disk;
use tokio::{sync::Mutex, time::Instant};

/// Over a slow link bytes are written after this time, so that a reboot loses few of them.
const WRITE_EVERY: Duration = Duration::from_secs(5);

/// Begins the id of a delta's download, which no document of its image names.
pub(super) const DELTA: &str = "delta-";

/// The way in which a node is asked for a blob.
#[derive(Clone, Copy)]
pub(in crate::images) enum Ask<'a> {
    Whole,
    /// A node may send the list of the image's files instead, which goes into this cache.
    List(&'a FileCache),
    /// The blob is the delta that this request has found. Its progress is that of this layer.
    Delta(Digest, &'a v1::DownloadRequest),
}

impl<D: Disk> StoredImages<D> {
    /// Continues where the last download stopped.
    pub(in crate::images) async fn download(
        &self,
        fetch: &Fetch,
        image: Digest,
        ask: Ask<'_>,
    ) -> Result<(), ImageError> {
        let (kind, part) =
            if let Ask::Delta(layer, _) = ask { (DELTA, layer) } else { ("", image) };
        let id: UploadId = format!("{kind}{}", hex::encode(image.0))
            .parse()
            .map_err(|error: artifact::UploadIdError| ImageError::permanent(error.to_string()))?;
        let (offset, buffer, written_at) = (None, BytesMut::new(), Instant::now());
        let mut download = Download { images: self, id, image, offset, buffer, written_at };
        let progress = self.fetches.part(fetch, part);
        if let Some(size_bytes) = download.resume().await? {
            progress.set(download.next_offset(), size_bytes);
        }
        // Only control tells the size, which bounds what a peer may send.
        let (_, size_bytes) = progress.bytes();
        let is_list = matches!(ask, Ask::List(_));
        let mut wish = self.peers.want(image, size_bytes, &progress).filter(|_| !is_list);
        // The attempts share the bytes that are too few for the store.
        let download = &Mutex::new(download);
        let attempt = |source| async move {
            Box::pin(download.lock().await.attempt(source, &fetch.tenant, ask)).await
        };
        let from_control = || self.downloader.download(&progress, fetch.without_link, &attempt);
        let Some(wish) = &mut wish else { return fetch.wait_for(from_control()).await };
        let shared = Box::pin(async {
            loop {
                if let Some(peer) = self.next_peer(fetch, wish).await {
                    let mut download = download.lock().await;
                    match Box::pin(download.copy_from(&peer, size_bytes, &progress)).await {
                        Err(error) if !error.is_disk_full => {
                            tracing::warn!(peer = %peer.name, digest = %image, %error, "could not copy from a peer");
                            continue;
                        }
                        copied => return copied,
                    }
                }
                tokio::select! {
                    biased;
                    downloaded = Box::pin(from_control()) => return downloaded,
                    () = wish.until_holder() => {}
                }
            }
        });
        fetch.wait_for(shared).await?;
        self.local.share_blob(image, &self.blob_path(image));
        Ok(())
    }

    /// See [`Wish::next_source`]. A repair does not wait for a link, also not for that of a peer.
    pub(super) async fn next_peer(&self, fetch: &Fetch, wish: &mut Wish) -> Option<PeerSource> {
        let has_link = || fetch.without_link == WithoutLink::Fail || self.downloader.has_link();
        Box::pin(wish.next_source(has_link)).await
    }
}

/// Writes a download into the store.
struct Download<'a, D: Disk> {
    images: &'a StoredImages<D>,
    id: UploadId,
    image: Digest,
    /// Number of durable bytes; `None` until the size is known.
    offset: Option<u64>,
    buffer: BytesMut,
    written_at: Instant,
}

impl<D: Disk> Download<'_, D> {
    async fn attempt(
        &mut self,
        source: DownloadSource,
        tenant: &Name,
        ask: Ask<'_>,
    ) -> Result<(), NodeError> {
        // Another image with the same configuration may have got it meanwhile.
        let blob = self.images.store.blob(&digest_in_store(self.image)).await;
        if blob.map_err(|fault| disk_error(&fault))?.is_some() {
            return Ok(());
        }
        if self.resume().await? == Some(self.next_offset()) {
            return Ok(self.finish().await?);
        }
        let (digest, offset) = (self.image.to_string(), self.next_offset());
        let asked = match ask {
            Ask::Delta(_, found) => {
                let delta =
                    found.delta.clone().map(|own| v1::DeltaRequest { digest, offset, ..own });
                v1::DownloadRequest { delta, ..found.clone() }
            }
            Ask::Whole | Ask::List(_) => {
                let selection = match ask {
                    // A zip that has begun to arrive is completed.
                    Ask::List(cache) if self.offset.is_none() => Some(files::list_selection(cache)),
                    _ => None,
                };
                let tenant = tenant.to_string();
                v1::DownloadRequest { tenant, digest, offset, selection, ..Default::default() }
            }
        };
        let mut chunks = source.open(self.image, asked).await?;
        match (ask, chunks.is_selection()) {
            (Ask::List(cache), true) => {
                return files::receive_list(cache.clone(), &mut chunks).await;
            }
            (Ask::Delta(..), false) => {
                return Err(ImageError::transient("the control node has another delta").into());
            }
            _ => {}
        }
        let received = self.receive(&mut chunks).await;
        // The other downloads get its share of the link while the digest is checked.
        drop(chunks);
        match received {
            Ok(()) => Ok(self.finish().await?),
            Err(error) => {
                self.save().await?;
                Err(error)
            }
        }
    }

    /// Continues with the bytes of a peer. The store drops all if their digest is wrong.
    async fn copy_from(
        &mut self,
        peer: &PeerSource,
        size_bytes: u64,
        progress: &PartProgress,
    ) -> Result<(), ImageError> {
        if self.resume().await?.is_none() {
            self.begin(size_bytes).await?;
        }
        let mut chunks = peer.open(self.image, None, self.next_offset()).await?;
        while let Some(left_bytes @ 1..) = size_bytes.checked_sub(self.next_offset()) {
            let data = chunks.next().await?.map(|chunk| chunk.data);
            let data = data.filter(|data| data.len() as u64 <= left_bytes);
            let data = data.ok_or_else(|| ImageError::transient("its copy has another size"))?;
            progress.note_local(data.len() as u64, left_bytes - data.len() as u64, size_bytes);
            let offset = self.next_offset();
            self.add(&v1::DownloadChunk { offset, data, ..Default::default() }).await?;
        }
        self.finish().await.inspect_err(|_| progress.restart(size_bytes))?;
        tracing::info!(peer = %peer.name, digest = %self.image, size_bytes, "copied from a peer");
        Ok(())
    }

    /// Follows the store, which drops an upload after a fault. Returns the size if the download has begun.
    async fn resume(&mut self) -> Result<Option<u64>, ImageError> {
        let known = self.offset.take();
        let begun = self.images.store.uploads().into_iter().find(|upload| upload.id == self.id);
        let size_bytes = begun.map(|upload| upload.size_bytes);
        if let Some(size_bytes) = size_bytes {
            self.begin(size_bytes).await?;
        }
        if self.offset.is_none() || self.offset != known {
            self.buffer.clear();
        }
        Ok(size_bytes)
    }

    async fn begin(&mut self, size_bytes: u64) -> Result<(), ImageError> {
        let digest = digest_in_store(self.image);
        let begun = self.images.store.begin(&self.id, digest, size_bytes, 0).await;
        self.offset = Some(match begun.map_err(|error| store_error(&error))? {
            UploadStart::Present => size_bytes,
            UploadStart::Upload { offset } => offset,
        });
        Ok(())
    }

    fn next_offset(&self) -> u64 {
        self.offset.unwrap_or(0) + self.buffer.len() as u64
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
        let expected = self.next_offset();
        if chunk.offset != expected {
            let message = format!("a chunk begins at {}, not at {expected}", chunk.offset);
            return Err(ImageError::transient(message));
        }
        self.buffer.extend_from_slice(&chunk.data);
        let (_, bytes_max) = self.images.chunk_bytes;
        while self.buffer.len() >= bytes_max {
            let full = self.buffer.split_to(bytes_max).freeze();
            self.write(full).await?;
        }
        if self.written_at.elapsed() >= WRITE_EVERY {
            self.save().await?;
        }
        Ok(())
    }

    async fn write(&mut self, bytes: Bytes) -> Result<(), ImageError> {
        // After a failure the rest of the buffer does not follow the durable bytes.
        let offset = self.offset.take().unwrap_or(0);
        self.written_at = Instant::now();
        let written = self.images.store.write(&self.id, offset, bytes, 0).await;
        self.offset = Some(written.map_err(|error| store_error(&error))?);
        Ok(())
    }

    /// Writes the waiting bytes, if they are enough for the store.
    async fn save(&mut self) -> Result<(), ImageError> {
        let (bytes_min, _) = self.images.chunk_bytes;
        if self.offset.is_some() && self.buffer.len() >= bytes_min {
            self.flush().await?;
        }
        Ok(())
    }

    /// Writes the bytes that are not in the store yet.
    async fn flush(&mut self) -> Result<(), ImageError> {
        match self.buffer.split().freeze() {
            rest if rest.is_empty() => Ok(()),
            rest => self.write(rest).await,
        }
    }

    async fn finish(&mut self) -> Result<(), ImageError> {
        self.flush().await?;
        match self.images.store.finish(&self.id, 0).await {
            Ok(_blob) => Ok(()),
            Err(error) => Err(store_error(&error)),
        }
    }
}
