//! The running fetches of a host, and how far each of their parts has come.
//!
//! Unused images may be removed only while all fetches wait, because a fetch has temporary files and relies on the
//! parts that it has found.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, Weak, atomic::AtomicBool};
use std::time::Duration;

use model::{Digest, Name, WholeLayer};
use storage::lock;
use tokio::sync::{OwnedRwLockReadGuard, RwLock, RwLockWriteGuard};
use tokio::time::Instant;

use super::WithoutLink;
use crate::download_watch::DownloadProgress;

/// The rate is the mean of this time.
const RECENT: Duration = Duration::from_secs(20);
const SECOND: Duration = Duration::from_secs(1);
/// A memory card checks and unpacks a layer at this rate. Smaller layers fit into any deadline.
const UNPACKED_BYTES_PER_SECOND: u64 = 5_000_000;
const LARGE_BYTES: u64 = 256 << 20;
/// Each report costs an entry in the log, so a shorter download of a whole layer is reported only after its end.
const WHOLE_REPORTED_AFTER: Duration = Duration::from_secs(10);

/// The progress of one blob, or of the missing files of an image.
#[derive(Debug, Default)]
pub struct PartProgress(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    received_bytes: u64,
    total_bytes: u64,
    /// The bytes that have arrived since the part was added.
    arrived_bytes: u64,
    /// The size of the layer, also if it travels as a delta.
    layer_bytes: u64,
    /// The bytes that have not come from a control node.
    local_bytes: u64,
    /// The bytes of each recent second, with its beginning.
    recent: VecDeque<(Instant, u64)>,
    /// When a node last sent something, or asked for patience.
    heard_at: Option<Instant>,
}

impl PartProgress {
    /// Notes the size, and the bytes that are on the disk.
    pub(crate) fn set(&self, received_bytes: u64, total_bytes: u64) {
        let mut counts = lock(&self.0);
        (counts.received_bytes, counts.total_bytes) = (received_bytes, total_bytes);
    }

    /// Notes the size of a part that another fetch may be downloading.
    pub(crate) fn announce(&self, total_bytes: u64) {
        let mut counts = lock(&self.0);
        (counts.total_bytes, counts.layer_bytes) = (total_bytes, total_bytes);
    }

    /// Notes a chunk of an answer of `size_bytes`. After a break that may be less than the whole part.
    pub(super) fn note_chunk(&self, bytes: u64, left_bytes: u64, size_bytes: u64) {
        let (mut counts, now) = (lock(&self.0), Instant::now());
        counts.total_bytes = counts.total_bytes.max(size_bytes);
        counts.received_bytes = counts.total_bytes - left_bytes;
        counts.arrived_bytes += bytes;
        match counts.recent.back_mut() {
            Some((began, sum)) if now - *began < SECOND => *sum += bytes,
            _ => {
                counts.recent.retain(|(began, _)| now - *began < RECENT);
                counts.recent.push_back((now, bytes));
            }
        }
    }

    /// Notes a chunk from a peer.
    pub(crate) fn note_local(&self, bytes: u64, left_bytes: u64, size_bytes: u64) {
        self.note_chunk(bytes, left_bytes, size_bytes);
        self.note_life();
        lock(&self.0).local_bytes += bytes;
    }

    /// Shows the download of the peer for which this host waits.
    pub(crate) fn follow(&self, received_bytes: u64, total_bytes: u64) {
        let received_bytes = received_bytes.min(total_bytes.saturating_sub(1));
        let bytes = received_bytes.saturating_sub(self.received_bytes());
        self.set(received_bytes, total_bytes);
        self.note_chunk(bytes, total_bytes - received_bytes, total_bytes);
        self.note_life();
    }

    /// Begins anew with content of this size.
    pub(crate) fn restart(&self, total_bytes: u64) {
        self.set(0, total_bytes);
        lock(&self.0).local_bytes = 0;
    }

    /// The bytes that are here, and all.
    pub(crate) fn bytes(&self) -> (u64, u64) {
        let counts = lock(&self.0);
        (counts.received_bytes, counts.total_bytes)
    }

    /// The bytes of a finished download that control nodes have sent.
    pub(crate) fn sent_bytes(&self) -> u64 {
        let counts = lock(&self.0);
        counts.total_bytes.saturating_sub(counts.local_bytes)
    }

    /// Notes that the download is not stalled.
    pub(super) fn note_life(&self) {
        lock(&self.0).heard_at = Some(Instant::now());
    }

    pub(super) fn received_bytes(&self) -> u64 {
        lock(&self.0).received_bytes
    }

    pub(super) fn arrived_bytes(&self) -> u64 {
        lock(&self.0).arrived_bytes
    }

    pub(crate) fn heard_at(&self) -> Option<Instant> {
        lock(&self.0).heard_at
    }
}

/// One request for an image or other content, with the parts that it lacks.
#[derive(Debug)]
pub(crate) struct Fetch {
    pub(crate) tenant: Name,
    pub(crate) without_link: WithoutLink,
    pub(crate) image: Digest,
    /// Whether no job needs the image yet.
    pub(crate) is_ahead: AtomicBool,
    /// Why it downloads a whole layer, and since when.
    pub(crate) whole: Mutex<Option<(WholeLayer, Instant)>>,
    began: Instant,
    parts: Mutex<BTreeMap<Digest, Arc<PartProgress>>>,
    disk: Arc<RwLock<()>>,
    /// `None` while it waits.
    working: Mutex<Option<Arc<OwnedRwLockReadGuard<()>>>>,
}

impl Fetch {
    /// Waits for the link or for another fetch. Unused images may be removed meanwhile.
    pub(crate) async fn wait_for<T>(&self, event: impl Future<Output = T>) -> T {
        lock(&self.working).take();
        let outcome = event.await;
        let working = self.disk.clone().read_owned().await;
        *lock(&self.working) = Some(Arc::new(working));
        outcome
    }

    /// Keeps images from being removed, for work on another thread that goes on when the fetch is dropped.
    pub(crate) fn working(&self) -> Option<Arc<OwnedRwLockReadGuard<()>>> {
        lock(&self.working).clone()
    }

    fn progress(&self) -> DownloadProgress {
        let (mut sum, now) = (DownloadProgress::default(), Instant::now());
        let (mut heard_at, mut recent_bytes) = (self.began, 0);
        for part in lock(&self.parts).values() {
            let counts = lock(&part.0);
            sum.received_bytes += counts.received_bytes.min(counts.total_bytes);
            sum.total_bytes = sum.total_bytes.saturating_add(counts.total_bytes);
            if counts.received_bytes >= counts.total_bytes && counts.layer_bytes >= LARGE_BYTES {
                let seconds = counts.layer_bytes / UNPACKED_BYTES_PER_SECOND;
                sum.unpacking = sum.unpacking.saturating_add(Duration::from_secs(seconds));
            }
            heard_at = counts.heard_at.map_or(heard_at, |at| at.max(heard_at));
            let recent = counts.recent.iter().filter(|(at, _)| *at >= self.began);
            let recent = recent.filter(|(at, _)| now - *at < RECENT);
            recent_bytes += recent.map(|(_, bytes)| bytes).sum::<u64>();
        }
        let seconds = (now - self.began).clamp(SECOND, RECENT).as_secs_f64();
        let bytes_per_second = (recent_bytes as f64 / seconds) as u64;
        DownloadProgress { bytes_per_second, idle: now - heard_at, ..sum }
    }
}

/// The running fetches, the oldest first. Each ends when it is dropped.
#[derive(Debug, Default)]
pub(crate) struct Fetches {
    running: Mutex<Vec<Weak<Fetch>>>,
    disk: Arc<RwLock<()>>,
}

impl Fetches {
    pub(crate) async fn begin(
        &self,
        tenant: &Name,
        image: Digest,
        without_link: WithoutLink,
    ) -> Arc<Fetch> {
        let (tenant, began, parts) = (tenant.clone(), Instant::now(), Mutex::default());
        let disk = self.disk.clone();
        let working = Mutex::new(Some(Arc::new(disk.clone().read_owned().await)));
        let (is_ahead, whole) = Default::default();
        let fetch = Arc::new(Fetch {
            tenant,
            without_link,
            image,
            is_ahead,
            whole,
            began,
            parts,
            disk,
            working,
        });
        let mut running = lock(&self.running);
        running.retain(|other| other.strong_count() > 0);
        running.push(Arc::downgrade(&fetch));
        fetch
    }

    /// Keeps all fetches waiting. `None` if one works on the disk.
    pub(crate) fn hold(&self) -> Option<RwLockWriteGuard<'_, ()>> {
        self.disk.try_write().ok()
    }

    fn running(&self) -> Vec<Arc<Fetch>> {
        lock(&self.running).iter().filter_map(Weak::upgrade).collect()
    }

    /// Adds a part to a fetch. Fetches that wait for the same part see the same progress.
    pub(crate) fn part(&self, fetch: &Fetch, digest: Digest) -> Arc<PartProgress> {
        let shared = self.running().iter().find_map(|any| lock(&any.parts).get(&digest).cloned());
        lock(&fetch.parts).entry(digest).or_insert(shared.unwrap_or_default()).clone()
    }

    /// The images that are being fetched, and their known parts.
    pub(crate) fn digests(&self) -> (BTreeSet<Digest>, BTreeSet<Digest>) {
        let (mut images, mut parts) = (BTreeSet::new(), BTreeSet::new());
        for fetch in self.running() {
            images.insert(fetch.image);
            parts.extend(lock(&fetch.parts).keys());
        }
        (images, parts)
    }

    /// The images of which a whole layer has been downloading for a while.
    pub(crate) fn whole_layers(&self) -> BTreeMap<Digest, WholeLayer> {
        let of = |fetch: Arc<Fetch>| {
            let (why, since) = (*lock(&fetch.whole))?;
            (since.elapsed() >= WHOLE_REPORTED_AFTER).then_some((fetch.image, why))
        };
        self.running().into_iter().filter_map(of).collect()
    }

    /// The progress of the oldest fetch that waits for this image. Later ones wait for that one.
    pub(crate) fn progress(&self, image: Digest) -> Option<DownloadProgress> {
        let waits = |fetch: &&Arc<Fetch>| fetch.without_link == WithoutLink::Wait;
        let running = self.running();
        running.iter().filter(waits).find(|fetch| fetch.image == image).map(|own| own.progress())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn progress_counts_resumed_bytes_and_layers_that_another_fetch_downloads() {
        let (fetches, tenant) = (Fetches::default(), Name::new("acme").unwrap());
        let [web, api, base, top] = [1, 2, 3, 4].map(|number| Digest([number; 32]));
        let first = fetches.begin(&tenant, web, WithoutLink::Wait).await;
        let second = fetches.begin(&tenant, api, WithoutLink::Wait).await;
        let layer = fetches.part(&first, base);
        layer.set(4_000, 10_000);
        fetches.part(&second, base).announce(10_000);
        fetches.part(&second, top).announce(500);
        layer.note_life();
        layer.note_chunk(2_000, 4_000, 10_000);
        let idle = Duration::from_secs(4);
        tokio::time::advance(idle).await;
        let (received_bytes, total_bytes, bytes_per_second) = (6_000, 10_500, 500);
        let expected = DownloadProgress {
            received_bytes,
            total_bytes,
            bytes_per_second,
            idle,
            ..Default::default()
        };
        assert_eq!(fetches.progress(api), Some(expected));

        drop(first);
        assert_eq!(fetches.progress(web), None);
        assert_eq!(fetches.digests(), ([api].into(), [base, top].into()));
        assert!(fetches.hold().is_none());
        assert!(second.wait_for(async { fetches.hold().is_some() }).await);
        assert!(fetches.hold().is_none());
        tokio::time::advance(RECENT).await;
        assert_eq!(fetches.progress(api).unwrap().bytes_per_second, 0);

        let (model, unpacking) =
            (fetches.part(&second, web), || fetches.progress(api).unwrap().unpacking);
        model.announce(10_000_000_000);
        assert_eq!(unpacking(), Duration::ZERO);
        model.set(9, 9);
        assert_eq!(unpacking(), Duration::from_secs(2_000), "a small delta takes as long");
    }
}
