//! Gets a layer in the cheapest way: from an import, from a peer, as a delta, or else as a whole.
//!
//! The download of a whole layer may take hours, so it gives way when a peer or a delta has become available.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, atomic::AtomicBool};
use std::time::Duration;

use artifact::compression::decompressed;
use model::{Digest, WholeLayer};
use storage::{Disk, lock};
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use super::container::{DescribedImage, DescribedLayer, transient};
use super::deltas::DeltaOutcome;
use super::import::digest_of;
use super::stored::{StoredImages, store_error};
use crate::downloads::local::{create_part, digest_in_store};
use crate::downloads::{Fetch, ImageError, room::Room};
use crate::host_files::blocking;
use crate::peers::PeerSource;

/// A repair holds up other repairs, so it leaves the rest of a longer download to its next attempt.
const REPAIR_DOWNLOAD_MAX: Duration = Duration::from_secs(1_800);

type Turn = Arc<OwnedMutexGuard<()>>;

/// Passes a stream on, and keeps a compressed copy of it. A failure only costs the copy.
pub(super) struct Copying<R> {
    stream: R,
    /// The temporary path, the final one, and the writer.
    copy: Option<(PathBuf, PathBuf, zstd::Encoder<'static, File>)>,
}

impl<R> Copying<R> {
    pub(super) fn new(stream: R, to: Option<PathBuf>) -> Self {
        let begin = |to: PathBuf| {
            let (part, file) = create_part(&to).ok()?;
            Some((part, to, zstd::Encoder::new(file, 1).ok()?))
        };
        Self { stream, copy: to.and_then(begin) }
    }

    pub(super) fn end(&mut self, is_good: bool) {
        let Some((part, to, writer)) = self.copy.take() else { return };
        let keep = || writer.finish()?.sync_all().and_then(|()| fs::rename(&part, to));
        if !is_good || keep().is_err() {
            drop(fs::remove_file(part));
        }
    }
}

impl<R: Read> Read for Copying<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(buffer)?;
        if self.copy.as_mut().is_some_and(|(.., copy)| copy.write_all(&buffer[..count]).is_err()) {
            self.end(false);
        }
        Ok(count)
    }
}

impl<D: Disk> StoredImages<D> {
    /// Unpacks layer `at`. Returns the bytes that control has sent, and the reason if those were the whole layer.
    /// `room_bytes` is the least that the rest of the image takes. A repair has no `is_patient`, because it cannot rely on the old files.
    pub(super) async fn fetch_layer(
        &self,
        fetch: &Fetch,
        (image, at): (&DescribedImage, usize),
        (room_bytes, is_patient): (u64, Option<&AtomicBool>),
        turn: Turn,
    ) -> Result<(u64, Option<WholeLayer>), ImageError> {
        let DescribedLayer { packed, size_bytes, diff_id, .. } = image.layers[at];
        let (layers, progress) = (&image.layers[..=at], self.fetches.part(fetch, packed));
        let (plain, imported) = (Digest(*diff_id.as_bytes()), self.local.layer(&diff_id));
        if imported.exists() && self.check_room(fetch, room_bytes).is_err() {
            self.discard_downloads(packed).await;
        }
        self.check_room(fetch, room_bytes)?;
        let mut is_unpacked =
            imported.exists() && self.unpack_local(fetch, &imported, layers, &turn).await?;
        let (mut tried, mut whole, mut may_ask, mut delta_bytes) = (BTreeSet::new(), None, true, 0);
        while !is_unpacked {
            if let Some((peer, bytes)) = self.peers.layer_holder(plain, size_bytes, &tried).await {
                tried.insert(peer.key);
                is_unpacked = self.layer_from_peer(fetch, (&peer, bytes), layers, &turn).await?;
                continue;
            }
            if let Some(is_patient) = is_patient.filter(|_| may_ask) {
                let outcome =
                    Box::pin(self.try_delta(fetch, (image, at), is_patient, turn.clone()));
                match outcome.await? {
                    DeltaOutcome::Applied => {
                        delta_bytes = progress.sent_bytes();
                        break;
                    }
                    DeltaOutcome::Needless => {}
                    DeltaOutcome::Whole(why) => whole = Some(why),
                }
            }
            note_whole(fetch, whole);
            let left_bytes = size_bytes.saturating_sub(self.stored_bytes(packed));
            self.check_room(fetch, size_bytes.saturating_add(left_bytes))?;
            may_ask = whole.is_some_and(WholeLayer::may_pass);
            tokio::select! {
                biased;
                downloaded = Box::pin(self.download_layer(fetch, packed, is_patient.is_none())) => {
                    downloaded?;
                    let (blob, locks) = (self.blob_path(packed), (turn.clone(), fetch.working()));
                    self.unpack_layer((blob, None), layers, locks).await?;
                    let deleted = self.store.delete(&digest_in_store(packed)).await;
                    deleted.map_err(|error| store_error(&error))?;
                    let sent_bytes = progress.sent_bytes();
                    return Ok((sent_bytes, whole.filter(|_| sent_bytes > 0)));
                }
                () = Box::pin(self.peers.until_layer_holder(plain, size_bytes, &tried)) => {}
                () = Box::pin(self.until_delta(fetch, image, at)), if may_ask => {}
            }
            // The download that was dropped has allowed cleanups.
            fetch.wait_for(async {}).await;
        }
        note_whole(fetch, None);
        let sent_bytes = self.stored_bytes(packed) + delta_bytes;
        self.discard_downloads(packed).await;
        Ok((sent_bytes, None))
    }

    async fn download_layer(
        &self,
        fetch: &Fetch,
        packed: Digest,
        is_repair: bool,
    ) -> Result<(), ImageError> {
        let download = Box::pin(self.ensure_blob(fetch, packed));
        if !is_repair {
            return download.await;
        }
        let ended = tokio::time::timeout(REPAIR_DOWNLOAD_MAX, download).await;
        ended.map_err(|_| ImageError::transient(format!("layer {packed} has not arrived yet")))?
    }

    /// Unpacks the last of `layers` from a file that an import or a peer has brought. Returns whether that was good.
    async fn unpack_local(
        &self,
        fetch: &Fetch,
        file: &Path,
        layers: &[DescribedLayer],
        turn: &Turn,
    ) -> Result<bool, ImageError> {
        let Some(&DescribedLayer { packed, size_bytes, .. }) = layers.last() else {
            return Ok(true);
        };
        let (progress, locks) = (self.fetches.part(fetch, packed), (turn.clone(), fetch.working()));
        progress.set(size_bytes, size_bytes);
        match self.unpack_layer((file.to_owned(), None), layers, locks).await {
            Ok(()) => Ok(true),
            Err(error) if error.is_disk_full => Err(error),
            Err(error) => {
                tracing::warn!(%error, "could not unpack a layer of an import or a peer");
                drop(error.permanent.then(|| fs::remove_file(file)));
                progress.restart(size_bytes);
                Ok(false)
            }
        }
    }

    /// Returns whether the last of `layers` has come from this peer, which has it in `bytes`. The copy is passed on.
    async fn layer_from_peer(
        &self,
        fetch: &Fetch,
        (peer, bytes): (&PeerSource, u64),
        layers: &[DescribedLayer],
        turn: &Turn,
    ) -> Result<bool, ImageError> {
        let Some(layer) = layers.last() else { return Ok(true) };
        let (to, progress) =
            (self.local.shared_layer(&layer.diff_id), self.fetches.part(fetch, layer.packed));
        let Ok((part, file)) = create_part(&to) else { return Ok(false) };
        let copy = async {
            self.check_room(fetch, bytes.saturating_add(layer.size_bytes))?;
            let (file, mut left_bytes) = (Arc::new(file), bytes);
            let mut chunks = peer.open_layer(Digest(*layer.diff_id.as_bytes())).await?;
            progress.restart(bytes);
            while let Some(chunk) = chunks.next().await? {
                let (count, file) = (chunk.data.len() as u64, file.clone());
                let left = left_bytes.checked_sub(count);
                left_bytes = left.ok_or_else(|| ImageError::transient("its copy is too large"))?;
                progress.note_local(count, left_bytes, bytes);
                blocking(move || (&*file).write_all(&chunk.data)).await.map_err(transient)?;
            }
            // Nothing of a peer is unpacked before it has been checked.
            let (part, bytes_max) = (part.clone(), Room::of(&self.images).free_bytes);
            let plain = move || digest_of(decompressed(File::open(part)?)?.take(bytes_max));
            if blocking(plain).await.map_err(transient)? != layer.diff_id {
                return Err(ImageError::transient("its copy is damaged"));
            }
            Ok(())
        };
        let unpacked = match fetch.wait_for(Box::pin(copy)).await {
            Ok(()) => self.unpack_local(fetch, &part, layers, turn).await,
            Err(error) => {
                tracing::warn!(peer = %peer.name, digest = %layer.packed, %error, "could not copy from a peer");
                progress.restart(layer.size_bytes);
                Ok(false)
            }
        };
        if unpacked == Ok(true) {
            tracing::info!(peer = %peer.name, digest = %layer.packed, bytes, "copied from a peer");
            drop(fs::rename(&part, to));
        }
        drop(fs::remove_file(part));
        unpacked
    }
}

fn note_whole(fetch: &Fetch, why: Option<WholeLayer>) {
    let mut whole = lock(&fetch.whole);
    let since = whole.map_or_else(Instant::now, |(_, since)| since);
    *whole = why.map(|why| (why, since));
}
