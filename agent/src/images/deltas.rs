//! Fetches a layer, or files of an application image, as a delta against what this host has. Whatever goes wrong, they
//! come as a whole instead, and the reason is reported.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use api::v1;
use artifact::delta::{BASES_MAX, DeltaReader, Format, time_limit};
use guard::files::ImageRoot;
use model::{Digest, WholeLayer, retry::Backoff};
use storage::{Disk, lock};
use tokio::time::Instant;

use super::HostImages;
use super::container::{DescribedImage, DescribedLayer};
use super::stored::{Ask, StoredImages};
use crate::downloads::{
    DownloadSource, Fetch, ImageError, NodeError, PartProgress, local::digest_in_store,
};

/// Smaller content costs less than the further call.
pub(super) const DELTA_BYTES_MIN: u64 = 64 << 10;
/// A node reads all bases, so those after the first may have only this many times the size of the layer.
const BASES_FACTOR: u64 = 8;
/// Attempts while the nodes answer with errors, and the pause between them. The whole layer costs far more.
const ATTEMPTS_MAX: u32 = 5;
const FAILED_PAUSE: Duration = Duration::from_secs(10);
/// The pauses after which a host asks for a missing delta again.
const ASK_AGAIN: Backoff = Backoff::from_millis(30_000, 300_000);

/// A delta that has not been applied yet. The cleanup spares it and its bases while any image is incomplete.
#[derive(Default)]
pub(super) struct PendingDelta {
    pub(super) digest: Option<Digest>,
    /// The names of the folders of its bases.
    pub(super) bases: Vec<String>,
}

/// The result of asking for a delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeltaOutcome {
    Applied,
    /// The host has no use for one: the content is small, or it is at the site.
    Needless,
    Whole(WholeLayer),
}

pub(super) fn request_for(bases: Vec<String>) -> v1::DeltaRequest {
    let formats = Format::ALL.map(Format::number).to_vec();
    v1::DeltaRequest { bases, formats, ..Default::default() }
}

/// The layers that have the files of layer `at`: an equal one of any `old` image, or else those that the job's `previous`
/// image has and the new one lacks, the nearest first.
fn bases_of<'a>(
    new: &DescribedImage,
    at: usize,
    previous: Option<&'a DescribedImage>,
    old: impl Iterator<Item = &'a DescribedImage>,
) -> Vec<&'a DescribedLayer> {
    let layer = &new.layers[at];
    let mut all = old.flat_map(|image| &image.layers);
    if let Some(same) = all.find(|own| own.diff_id == layer.diff_id) {
        return vec![same];
    }
    let is_kept =
        |own: &&DescribedLayer| new.layers.iter().any(|layer| layer.diff_id == own.diff_id);
    let Some(previous) = previous else { return Vec::new() };
    let mut replaced: Vec<_> = previous.layers.iter().enumerate().collect();
    replaced.retain(|(_, own)| !is_kept(own));
    replaced.sort_by_key(|(position, _)| position.abs_diff(at));
    let (mut bases, mut room) = (Vec::new(), layer.size_bytes.saturating_mul(BASES_FACTOR));
    for (_, base) in replaced {
        if bases.is_empty() || bases.len() < BASES_MAX && base.size_bytes <= room {
            room = room.saturating_sub(base.size_bytes);
            bases.push(base);
        }
    }
    bases
}

/// The plain stream of a delta. Each base is a folder, or the only file that the delta needs of it.
pub(super) fn applied(delta: File, bases: &[PathBuf]) -> io::Result<impl Read + use<>> {
    let open = |base: &PathBuf| {
        Ok((base.clone(), (!base.is_file()).then(|| ImageRoot::open(base)).transpose()?))
    };
    let roots = bases.iter().map(open).collect::<io::Result<Vec<_>>>()?;
    DeltaReader::new(BufReader::new(delta), move |number, path: &Path| {
        let found = match roots.get(number).ok_or(io::ErrorKind::NotFound)? {
            (_, Some(root)) => root.find(path)?,
            (file, None) => return File::open(file),
        };
        // A layer may have devices and pipes.
        if !fs::metadata(found.path())?.is_file() {
            return Err(io::Error::other(format!("{} is not a file", path.display())));
        }
        File::open(found.path())
    })
}

impl<D: Disk> StoredImages<D> {
    /// Fetches layer `at` as a delta, if that is smaller than the rest of its download. It fails only if the whole layer
    /// would fail too. `is_patient` ends when a node has kept the host waiting in vain.
    pub(super) async fn try_delta(
        &self,
        fetch: &Fetch,
        (image, at): (&DescribedImage, usize),
        is_patient: &AtomicBool,
        turn: impl Send + 'static,
    ) -> Result<DeltaOutcome, ImageError> {
        let DescribedLayer { packed: layer, size_bytes, .. } = image.layers[at];
        let left_bytes = size_bytes.saturating_sub(self.stored_bytes(layer));
        if left_bytes < DELTA_BYTES_MIN || self.peers.is_at_site(layer).await {
            self.discard_delta(layer).await;
            return Ok(DeltaOutcome::Needless);
        }
        let Some((asked, bases)) = self.delta_request(fetch, image, at).await? else {
            self.discard_delta(layer).await;
            return Ok(DeltaOutcome::Whole(WholeLayer::NoBase));
        };
        // A download that has begun does not wait for a node.
        is_patient.fetch_and(left_bytes == size_bytes, Ordering::Relaxed);
        let folders = bases.iter().map(|name| self.layers.join(name)).collect();
        lock(&self.deltas).entry(layer).or_default().bases = bases;
        let apply = |delta| async move {
            let (source, locks) = ((delta, Some(folders)), (turn, fetch.working()));
            self.unpack_layer(source, &image.layers[..=at], locks).await
        };
        self.with_delta(fetch, (layer, left_bytes), (&asked, is_patient), apply).await
    }

    /// Downloads the delta for a layer or an image, and has the path of its file applied.
    pub(super) async fn with_delta<F: Future<Output = Result<(), ImageError>>>(
        &self,
        fetch: &Fetch,
        (part, whole_bytes): (Digest, u64),
        (asked, is_patient): (&v1::DownloadRequest, &AtomicBool),
        apply: impl FnOnce(PathBuf) -> F,
    ) -> Result<DeltaOutcome, ImageError> {
        let mut attempts = 1;
        let fetched = loop {
            match Box::pin(self.fetch_delta(fetch, (part, whole_bytes), asked, is_patient)).await {
                Err(error)
                    if !error.permanent && !error.is_disk_full && attempts < ATTEMPTS_MAX =>
                {
                    attempts += 1;
                    fetch.wait_for(tokio::time::sleep(FAILED_PAUSE)).await;
                }
                fetched => break fetched,
            }
        };
        let failed = |error: ImageError, why| {
            if error.is_disk_full {
                return Err(error);
            }
            tracing::warn!(digest = %part, %error, "a delta has failed, so the whole content is fetched");
            Ok(DeltaOutcome::Whole(why))
        };
        let outcome = match fetched {
            Ok(Ok((delta, bytes))) => match Box::pin(apply(self.blob_path(delta))).await {
                Ok(()) => {
                    tracing::info!(digest = %part, bytes, whole_bytes, "applied a delta");
                    DeltaOutcome::Applied
                }
                Err(error) => failed(error, WholeLayer::Unusable)?,
            },
            Ok(Err(why)) => DeltaOutcome::Whole(why),
            Err(error) => failed(error, WholeLayer::NotMade)?,
        };
        self.discard_delta(part).await;
        if outcome != DeltaOutcome::Applied {
            self.fetches.part(fetch, part).restart(whole_bytes);
        }
        Ok(outcome)
    }

    /// Frees the room of a layer's delta, which the whole layer may need.
    async fn discard_delta(&self, layer: Digest) {
        let pending = lock(&self.deltas).remove(&layer);
        if let Some(delta) = pending.and_then(|own| own.digest) {
            self.discard_blob(delta).await;
        }
    }

    /// Frees the room of all that has been downloaded for a layer.
    pub(super) async fn discard_downloads(&self, layer: Digest) {
        self.discard_delta(layer).await;
        self.discard_blob(layer).await;
    }

    /// After a fault the cleanup removes it.
    async fn discard_blob(&self, blob: Digest) {
        let blob = digest_in_store(blob);
        for upload in self.store.uploads().iter().filter(|upload| upload.digest == blob) {
            drop(self.store.abort(&upload.id).await);
        }
        drop(self.store.delete(&blob).await);
    }

    /// The request for the delta of layer `at`, and the names of its bases; `None` if the host has no base.
    async fn delta_request(
        &self,
        fetch: &Fetch,
        new: &DescribedImage,
        at: usize,
    ) -> Result<Option<(v1::DownloadRequest, Vec<String>)>, ImageError> {
        let layer = &new.layers[at];
        let mut old = BTreeMap::new();
        for image in self.present().await? {
            old.extend(self.documents(image).await.1.map(|described| (image, described)));
        }
        let previous = lock(&self.uses).before(fetch.image).iter().find_map(|own| old.get(own));
        let bases = bases_of(new, at, previous, old.values());
        // The node may have deleted the image that had the same layer.
        let known =
            bases.iter().map(|base| if base.diff_id == layer.diff_id { layer } else { *base });
        let digests = known.map(|base| base.packed.to_string()).collect();
        let asked = v1::DownloadRequest {
            tenant: fetch.tenant.to_string(),
            digest: layer.packed.to_string(),
            // A node without a delta sends one byte.
            offset: layer.size_bytes - 1,
            delta: Some(request_for(digests)),
            ..Default::default()
        };
        Ok((!bases.is_empty())
            .then(|| (asked, bases.iter().map(|base| base.name.clone()).collect())))
    }

    /// The images of this host, the newest last.
    pub(super) async fn present_by_age(&self) -> Result<Vec<Digest>, ImageError> {
        let mut present = Vec::from_iter(self.present().await?);
        present.sort_by_cached_key(|image| {
            self.folder(*image).metadata().and_then(|own| own.modified()).ok()
        });
        Ok(present)
    }

    /// Asks now and then, and returns when a node has a delta for layer `at` that is smaller than the rest of its download.
    pub(super) async fn until_delta(&self, fetch: &Fetch, image: &DescribedImage, at: usize) {
        let DescribedLayer { packed, size_bytes, .. } = image.layers[at];
        for round in 0.. {
            tokio::time::sleep(Duration::from_millis(ASK_AGAIN.pause_ms(round))).await;
            let Ok(Some((asked, _))) = self.delta_request(fetch, image, at).await else { continue };
            let (progress, is_patient) = (Arc::default(), AtomicBool::new(false));
            let found =
                self.ask((fetch, &progress), (packed, size_bytes), &asked, &is_patient).await;
            let left_bytes = size_bytes.saturating_sub(self.stored_bytes(packed));
            if matches!(found, Ok(Ok((_, bytes))) if bytes.max(DELTA_BYTES_MIN) < left_bytes)
                && !self.peers.is_at_site(packed).await
            {
                return;
            }
        }
    }

    /// Waits until a node has made the delta. Returns its digest and its size.
    async fn ask(
        &self,
        (fetch, progress): (&Fetch, &Arc<PartProgress>),
        (part, whole_bytes): (Digest, u64),
        asked: &v1::DownloadRequest,
        is_patient: &AtomicBool,
    ) -> Result<Result<(Digest, u64), WholeLayer>, ImageError> {
        let (found, busy_since) = (&OnceLock::new(), &Mutex::new(None));
        let attempt = |source: DownloadSource| async move {
            let opened = Box::pin(source.open(part, asked.clone())).await;
            let since = lock(busy_since).take().unwrap_or_else(Instant::now);
            match opened {
                Ok(chunks) => _ = found.set(chunks.delta()),
                Err(NodeError::Busy) => {
                    let has_time = since.elapsed() < time_limit(whole_bytes);
                    if is_patient.fetch_and(has_time, Ordering::Relaxed) && has_time {
                        *lock(busy_since) = Some(since);
                        return Err(NodeError::Busy);
                    }
                }
                Err(error) => return Err(error),
            }
            Ok(())
        };
        self.downloader.download(progress, fetch.without_link, attempt).await?;
        Ok(found.get().copied().unwrap_or(Err(WholeLayer::Late)))
    }

    /// Downloads the delta. Returns its digest and its size.
    async fn fetch_delta(
        &self,
        fetch: &Fetch,
        (part, whole_bytes): (Digest, u64),
        asked: &v1::DownloadRequest,
        is_patient: &AtomicBool,
    ) -> Result<Result<(Digest, u64), WholeLayer>, ImageError> {
        let progress = self.fetches.part(fetch, part);
        let found = Box::pin(self.ask((fetch, &progress), (part, whole_bytes), asked, is_patient));
        let (delta, bytes) = match fetch.wait_for(found).await? {
            Ok((_, bytes)) if bytes >= whole_bytes => return Ok(Err(WholeLayer::Late)),
            Ok(found) => found,
            Err(why) => return Ok(Err(why)),
        };
        lock(&self.deltas).entry(part).or_default().digest = Some(delta);
        progress.restart(bytes);
        if !self.blob_path(delta).exists() {
            Box::pin(self.download(fetch, delta, Ask::Delta(part, asked))).await?;
        }
        progress.set(bytes, bytes);
        Ok(Ok((delta, bytes)))
    }
}
