//! Lets one host of a cluster download some content, and the others copy it from there.
//!
//! A host that wants content becomes a candidate, and then asks its peers. So of two candidates at least one sees the
//! other, and the one with the higher rank gives way. Any disagreement costs only a second download.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use api::site::{self, Offer, Role};
use futures::future::join_all;
use model::{Digest, Name, retry::stable_hash};
use storage::lock;
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;

use super::watch::{ANSWER, Link};
use super::{PeerKey, Peers};
use crate::downloads::{ImageError, PartProgress};

/// Smaller content is not worth the wait.
const SHARED_BYTES_MIN: u64 = 64 << 10;
/// The time for the first calls to a new peer, as when a whole site starts.
const SETTLING: Duration = Duration::from_secs(3);
/// The pauses between two questions: among candidates, while a peer fetches, and while this host does.
const CONTESTED_PAUSE: Duration = Duration::from_millis(50);
const WAITING_PAUSE: Duration = Duration::from_millis(500);
const FETCHING_PAUSE: Duration = Duration::from_secs(5);
/// A peer is given up if it sends or fetches fewer bytes than these in this time.
const STALL: Duration = Duration::from_secs(30);
const COPIED_BYTES_MIN: usize = 256 << 10;
const PROGRESS_BYTES: u64 = 16 << 10;
/// The same for one that waits for its turn at a control node, or checks a digest.
const SERVED_STALL: Duration = Duration::from_secs(600);

/// The part of a [`Wish`] that peers see.
pub(super) struct OwnWish {
    digest: Digest,
    role: Mutex<Role>,
    progress: Arc<PartProgress>,
}

/// Content that this host wants. Drop it once peers can get the content here.
pub(crate) struct Wish {
    peers: Peers,
    own: Arc<OwnWish>,
    size_bytes: u64,
    /// The holders that have had their chance.
    tried: BTreeSet<PeerKey>,
    awaited: BTreeMap<PeerKey, Patience>,
}

/// Follows a peer that this host waits for.
pub(super) struct Patience {
    received_bytes: u64,
    advanced_at: Instant,
}

impl Patience {
    pub(super) fn new() -> Self {
        Self { received_bytes: 0, advanced_at: Instant::now() }
    }

    /// Whether the peer is worth a further wait. Without its own link, this host could do no better.
    pub(super) fn lasts(&mut self, offer: &Offer, size_bytes: u64, has_link: bool) -> bool {
        let received_bytes = offer.received_bytes.min(size_bytes);
        if !has_link || received_bytes >= self.received_bytes + PROGRESS_BYTES {
            self.received_bytes = self.received_bytes.max(received_bytes);
            self.advanced_at = Instant::now();
        }
        self.advanced_at.elapsed() < if offer.is_served { SERVED_STALL } else { STALL }
    }
}

/// A peer that answers.
pub(crate) struct PeerSource {
    pub(crate) name: Name,
    pub(crate) key: PeerKey,
    link: Link,
    /// The bytes that it has sent of [`COPIED_BYTES_MIN`], and the time that is left for the rest.
    pace: Mutex<(usize, Duration)>,
}

/// The chunks of a peer's answer.
pub(crate) struct PeerChunks<'a>(&'a PeerSource, Streaming<site::ContentChunk>);

impl PeerSource {
    /// Asks for a blob, or for a file of an application `image`.
    pub(crate) async fn open(
        &self,
        digest: Digest,
        image: Option<Digest>,
        offset: u64,
    ) -> Result<PeerChunks<'_>, ImageError> {
        let image = image.map(|image| image.to_string()).unwrap_or_default();
        self.download(site::ContentRequest {
            digest: digest.to_string(),
            image,
            offset,
            is_layer: false,
        })
        .await
    }

    /// Asks for a layer by its digest before compression.
    pub(crate) async fn open_layer(&self, diff_id: Digest) -> Result<PeerChunks<'_>, ImageError> {
        let digest = diff_id.to_string();
        self.download(site::ContentRequest { digest, is_layer: true, ..Default::default() }).await
    }

    async fn download(&self, asked: site::ContentRequest) -> Result<PeerChunks<'_>, ImageError> {
        let mut client = self.link.downloads.clone();
        let answer = self.wait_for(Box::pin(client.download(asked))).await?;
        Ok(PeerChunks(self, answer.into_inner()))
    }

    async fn wait_for<T>(
        &self,
        answer: impl Future<Output = Result<T, tonic::Status>>,
    ) -> Result<T, ImageError> {
        let (asked_at, (_, left)) = (Instant::now(), *lock(&self.pace));
        let answer = timeout(left, answer).await;
        lock(&self.pace).1 = left.saturating_sub(asked_at.elapsed());
        let answer = answer.map_err(|_| ImageError::transient("it is too slow"))?;
        answer
            .map_err(|status| ImageError::transient(format!("it has answered {:?}", status.code())))
    }
}

impl PeerChunks<'_> {
    /// The next chunk, which is not empty; `None` after the last one.
    pub(crate) async fn next(&mut self) -> Result<Option<site::ContentChunk>, ImageError> {
        let chunk = self.0.wait_for(self.1.message()).await?.filter(|chunk| !chunk.data.is_empty());
        let mut pace = lock(&self.0.pace);
        pace.0 += chunk.as_ref().map_or(0, |chunk| chunk.data.len());
        if pace.0 >= COPIED_BYTES_MIN {
            *pace = (0, STALL);
        }
        Ok(chunk)
    }
}

impl Peers {
    /// `None` if content of this size is not shared.
    pub(crate) fn want(
        &self,
        digest: Digest,
        size_bytes: u64,
        progress: &Arc<PartProgress>,
    ) -> Option<Wish> {
        if !self.is_enabled() || size_bytes < SHARED_BYTES_MIN {
            return None;
        }
        let (role, progress) = (Mutex::new(Role::Unspecified), progress.clone());
        let own = Arc::new(OwnWish { digest, role, progress });
        let mut wishes = lock(&self.0.wishes);
        wishes.retain(|other| other.strong_count() > 0);
        wishes.push(Arc::downgrade(&own));
        let (tried, awaited) = Default::default();
        Some(Wish { peers: self.clone(), own, size_bytes, tried, awaited })
    }

    /// Whether a peer has this content, or is fetching it.
    pub(crate) async fn is_at_site(&self, digest: Digest) -> bool {
        let offers = self.offers(digest, false).await;
        offers.iter().any(|(_, offer)| matches!(offer.role(), Role::Holder | Role::Fetcher))
    }

    /// A peer that has a layer in any compression and has not been `tried`, with the size of its copy.
    pub(crate) async fn layer_holder(
        &self,
        diff_id: Digest,
        size_bytes: u64,
        tried: &BTreeSet<PeerKey>,
    ) -> Option<(PeerSource, u64)> {
        if !self.is_enabled() || size_bytes < SHARED_BYTES_MIN {
            return None;
        }
        self.settle().await;
        // An agent of 0.16 answers about a blob, and names no size for one that it has.
        let holds = |(peer, offer): &(PeerSource, Offer)| {
            offer.role() == Role::Holder && offer.total_bytes > 0 && !tried.contains(&peer.key)
        };
        let found = Box::pin(self.offers(diff_id, true)).await.into_iter().find(holds);
        found.map(|(peer, offer)| (peer, offer.total_bytes))
    }

    /// Returns when [`Peers::layer_holder`] finds one.
    pub(crate) async fn until_layer_holder(
        &self,
        diff_id: Digest,
        size_bytes: u64,
        tried: &BTreeSet<PeerKey>,
    ) {
        loop {
            sleep(FETCHING_PAUSE).await;
            if self.layer_holder(diff_id, size_bytes, tried).await.is_some() {
                return;
            }
        }
    }

    pub(super) fn own_offer(&self, digest: Digest, is_layer: bool) -> Offer {
        if is_layer {
            let holder = |(_, total_bytes)| Offer {
                role: Role::Holder.into(),
                total_bytes,
                ..Offer::default()
            };
            return self.0.content.find_layer(digest).map(holder).unwrap_or_default();
        }
        if self.0.content.has(digest) {
            return Offer { role: Role::Holder.into(), ..Offer::default() };
        }
        let wishes = Vec::from_iter(lock(&self.0.wishes).iter().filter_map(Weak::upgrade));
        let Some(wish) = wishes.iter().find(|wish| wish.digest == digest) else {
            return Offer::default();
        };
        let (received_bytes, total_bytes) = wish.progress.bytes();
        // A host asks a busy node again after as much time.
        let is_served = received_bytes >= total_bytes
            || wish.progress.heard_at().is_some_and(|at| at.elapsed() < STALL + SETTLING);
        let role = *lock(&wish.role);
        Offer { role: role.into(), received_bytes, total_bytes, is_served }
    }

    /// The answers of the peers that are in reach, in the order of their ranks.
    async fn offers(&self, digest: Digest, is_layer: bool) -> Vec<(PeerSource, Offer)> {
        let source = |peer: super::ListedPeer| {
            let link = lock(&self.0.known).get(&peer.key)?.link.clone()?;
            Some(PeerSource { name: peer.name, key: peer.key, link, pace: Mutex::new((0, STALL)) })
        };
        let mut sources = Vec::from_iter(self.all_listed().into_iter().filter_map(source));
        sources.sort_by_cached_key(|source| rank(digest, &source.name));
        let ask = |source: PeerSource| async move {
            let (mut calls, digest) = (source.link.calls.clone(), digest.to_string());
            let offer =
                timeout(ANSWER, Box::pin(calls.find(site::FindRequest { digest, is_layer }))).await;
            Some((source, offer.ok()?.ok()?.into_inner()))
        };
        join_all(sources.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Waits for the first calls to peers that have just been listed.
    async fn settle(&self) {
        let is_new = |peer: &super::ListedPeer| {
            let known = lock(&self.0.known);
            known
                .get(&peer.key)
                .is_none_or(|own| own.link.is_none() && own.added_at.elapsed() < SETTLING)
        };
        let began = Instant::now();
        while began.elapsed() < SETTLING && self.all_listed().iter().any(is_new) {
            sleep(CONTESTED_PAUSE).await;
        }
    }
}

fn rank(digest: Digest, host: &Name) -> u64 {
    stable_hash([digest.to_string().as_str(), host.as_str()])
}

impl Wish {
    /// Waits for the next peer that has the content. `None` if this host is to download it from the control nodes.
    pub(crate) async fn next_source(&mut self, has_link: impl Fn() -> bool) -> Option<PeerSource> {
        self.peers.settle().await;
        let (digest, own) = (self.own.digest, self.own.clone());
        let own_rank = self.peers.0.list.borrow().as_ref().map(|(host, _)| rank(digest, host));
        let (mut role, (received_bytes, total_bytes)) = (Role::Candidate, own.progress.bytes());
        let source = loop {
            *lock(&own.role) = role;
            let mut offers = self.peers.offers(digest, false).await;
            if let Some(at) = offers.iter().position(|offer| self.is_new_holder(offer)) {
                break Some(offers.swap_remove(at).0);
            }
            offers.retain(|(peer, offer)| {
                matches!(offer.role(), Role::Candidate | Role::Fetcher)
                    && (self.awaited.entry(peer.key).or_insert_with(Patience::new)).lasts(
                        offer,
                        self.size_bytes,
                        has_link(),
                    )
            });
            if offers.is_empty() && role == Role::Candidate {
                break None;
            }
            let fetcher = offers.iter().find(|(_, offer)| offer.role() == Role::Fetcher);
            let is_behind =
                offers.iter().any(|(peer, _)| Some(rank(digest, &peer.name)) < own_rank);
            role = if fetcher.is_some() || is_behind { Role::Unspecified } else { Role::Candidate };
            *lock(&own.role) = role;
            if let Some((_, offer)) = fetcher {
                own.progress.follow(offer.received_bytes, offer.total_bytes.min(self.size_bytes));
            }
            sleep(if fetcher.is_some() { WAITING_PAUSE } else { CONTESTED_PAUSE }).await;
        };
        *lock(&own.role) = if source.is_some() { Role::Unspecified } else { Role::Fetcher };
        own.progress.set(received_bytes, total_bytes);
        self.tried.extend(source.as_ref().map(|source| source.key));
        source
    }

    /// Returns when a further peer has the content, such as from an import.
    pub(crate) async fn until_holder(&self) {
        loop {
            sleep(FETCHING_PAUSE).await;
            let offers = self.peers.offers(self.own.digest, false).await;
            if offers.iter().any(|offer| self.is_new_holder(offer)) {
                return;
            }
        }
    }

    fn is_new_holder(&self, (peer, offer): &(PeerSource, Offer)) -> bool {
        offer.role() == Role::Holder && !self.tried.contains(&peer.key)
    }
}
