//! Images on control nodes: uploads to a majority, downloads, and repair of missing copies.
//!
//! The node that receives a chunk writes it to its own disk and sends it to the other voters. It
//! acknowledges the chunk when a majority has it.
//!
//! An upload may continue on any node: among any majority is a node with all acknowledged bytes,
//! and this node first fetches from there what it lacks.
//!
//! Reading order: `local_store` (this node's disk), `peers` (copies on other nodes), `upload`,
//! `finish`, `content` (what clients of the registry push), `resolve` and `describe` (images by
//! name), `pull`, `manifests` and `logins` (of other registries), `charts` (of classic repositories), `containers` (of application images),
//! `file_lists` and `selection` (the files that a host lacks), `deltas` (of layers), `derived` (the cache of both),
//! `paced` (downloads of agents), `signatures` (of cosign),
//! `repair` (fetches missing content, removes unused content).

#![expect(missing_docs, reason = "items are public only for the other layers of the node")]

mod agent_downloads;
mod architectures;
mod charts;
mod containers;
mod content;
mod deltas;
mod deployer;
mod derived;
mod describe;
mod download;
mod errors;
mod export;
mod file_lists;
mod finish;
mod local_store;
mod logins;
mod manifests;
pub mod npm;
mod paced;
mod packed;
pub mod peer_service;
mod peers;
pub mod programs;
mod pull;
mod read_ahead;
mod repair;
mod resolve;
mod run_files;
mod selection;
pub mod service;
mod signatures;
pub mod spool;
mod upload;
mod upstream;
mod volume_content;

pub use describe::ImageDescription;
pub(crate) use errors::field;
pub use errors::of_store;
pub(crate) use local_store::{Item, StoredPart};
use node_core::config::ArtifactsConfig;
pub use packed::PackedImage;
pub use resolve::KnownTag;
pub(crate) use upload::Chunk;
pub use upstream::UpstreamClient;

use artifact::{Digest, Inspector};
use bytes::Bytes;
use consensus::Ledger;
use local_store::LocalStore;
use model::Name;
use node_core::{
    NodeContext, grpc_status,
    limits::{FairPool, PoolShare},
    raft_group::RaftGroup,
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use storage::{Fault, disk::real::RealDisk, lock};
use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinHandle,
    time::{Instant, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::TaskTracker;
use tonic::Status;
use tracing::Instrument;

/// Another node has this long to report which images it has.
const ASK_TIME: Duration = Duration::from_secs(2);
/// Another node has this long to store a chunk.
const PUSH_TIME: Duration = Duration::from_secs(60);
/// Validating and registering an upload may take this long.
const FINISH_TIME: Duration = Duration::from_secs(120);
/// This many chunks may be in transit to other nodes.
const PUSHES_MAX: usize = 256;
/// This many damaged images are kept for inspection.
const ASIDE_MAX: usize = 4;

/// The images of one node. Clones share all data.
pub struct Artifacts {
    inner: Arc<Inner>,
    /// A fork of the state with the registries and logins of a request that has not stored them yet.
    pending: Option<Arc<model::State>>,
}

model::thread_safe!(Artifacts: inner pending);

impl Clone for Artifacts {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), pending: self.pending.clone() }
    }
}

struct Inner {
    context: NodeContext,
    raft_group: Arc<dyn RaftGroup>,
    config: ArtifactsConfig,
    local: LocalStore,
    inspector: Inspector,
    pushes: Arc<Semaphore>,
    downloads: Arc<FairPool>,
    agent_downloads: agent_downloads::AgentDownloads,
    file_lists: derived::Derived<file_lists::Listing>,
    deltas: deltas::Deltas,
    compression: selection::CompressionBudget,
    /// Known offset of an upload on another node, while this node pushes to it.
    pushing: KeyedLocks<(model::NodeId, artifact::UploadId), u64>,
    /// One fetch per image at a time.
    fetching: KeyedLocks<Digest, ()>,
    /// Time of the last successful digest check of each image.
    verified: Mutex<BTreeMap<Digest, Instant>>,
    /// Time since which an image has been unused.
    unused: Mutex<BTreeMap<Digest, Instant>>,
    /// Time of the last search for unused content of repositories.
    collected: Mutex<Option<Instant>>,
    /// Images that are being copied from other registries, by tenant and name.
    pulls: Mutex<BTreeMap<String, pull::Pull>>,
    manifests: Mutex<manifests::RecentManifests>,
    searched: signatures::Searched,
    helpers: upstream::Helpers,
    programs: tokio::sync::Mutex<Option<programs::Attempt>>,
    tasks: TaskTracker,
}

impl Artifacts {
    /// Opens the image store, which only one process can have open. Nothing runs until
    /// [`Artifacts::start`].
    pub async fn open(
        context: NodeContext,
        raft_group: Arc<dyn RaftGroup>,
        disk: RealDisk,
    ) -> Result<Self, Fault> {
        let config = context.config.artifacts.clone();
        let (root, clock) = (context.folders.blobs(), context.clock.clone());
        let local = LocalStore::open(disk, &root, config.clone(), clock).await?;
        let limits = artifact::ImageLimits::default();
        let limits = artifact::ImageLimits {
            image_bytes_max: limits.image_bytes_max.min(config.image_bytes_max),
            ..limits
        };
        let slots = |number: usize| Arc::new(Semaphore::new(number.min(Semaphore::MAX_PERMITS)));
        let inner = Inner {
            local,
            inspector: Inspector::new(limits),
            pushes: slots(PUSHES_MAX),
            downloads: FairPool::new(config.downloads_max),
            agent_downloads: agent_downloads::AgentDownloads::new(config.downloads_max),
            file_lists: derived::Derived::default(),
            deltas: deltas::Deltas::default(),
            compression: selection::CompressionBudget::default(),
            pushing: KeyedLocks::default(),
            fetching: KeyedLocks::default(),
            verified: Mutex::default(),
            unused: Mutex::default(),
            collected: Mutex::default(),
            pulls: Mutex::default(),
            manifests: Mutex::default(),
            searched: signatures::Searched::default(),
            helpers: upstream::Helpers::new(&config.credential_helpers),
            programs: tokio::sync::Mutex::default(),
            tasks: TaskTracker::new(),
            context,
            raft_group,
            config,
        };
        Ok(Self { inner: Arc::new(inner), pending: None })
    }

    /// The same store, but it fetches with the registries and logins of `state`.
    pub fn with_registries(&self, state: model::State) -> Self {
        Self { inner: self.inner.clone(), pending: Some(Arc::new(state)) }
    }

    /// Reads registries and their logins.
    fn registries<T>(&self, read: impl FnOnce(&model::State) -> T) -> T {
        match &self.pending {
            Some(state) => read(state),
            None => self.inner.context.ledger.read(read),
        }
    }

    /// Starts the repair task. The returned handle ends when the node has stopped and all transfers
    /// have ended.
    pub fn start(&self) -> JoinHandle<()> {
        let (context, tasks) = (self.context(), self.inner.tasks.clone());
        let repair = context.background("images");
        let repair = repair.start(self, |all| async move { Box::pin(all.repair()).await });
        let pulls = context.background("architectures").while_leader(&context.ledger);
        let pulls =
            pulls.start(self, |all| async move { Box::pin(all.follow_architectures()).await });
        let signatures = context.background("signatures").while_leader(&context.ledger);
        let signatures =
            signatures.start(self, |all| async move { Box::pin(all.follow_signatures()).await });
        tasks.close();
        tokio::spawn(async move {
            drop((repair.await, pulls.await, signatures.await));
            tasks.wait().await;
        })
    }

    pub fn context(&self) -> &NodeContext {
        &self.inner.context
    }

    /// Runs work that continues when its caller disconnects.
    fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<Option<T>> {
        let (stop, work) = (self.inner.context.stop.clone(), work.in_current_span());
        self.inner.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => None,
                done = work => Some(done),
            }
        })
    }

    /// The size of an image that a tenant has registered.
    fn registered(&self, tenant: &Name, digest: &Digest) -> Option<u64> {
        let key = (tenant.clone(), model::Digest(*digest.as_bytes()));
        self.inner.context.ledger.read(|state| state.images.get(&key).map(|image| image.size_bytes))
    }

    /// The size of an image that a tenant has registered, if at least one node has it. After a
    /// restore from a backup the state may list images that no node has; those can be uploaded
    /// again.
    async fn available_size(&self, tenant: &Name, digest: &Digest) -> Option<u64> {
        let size_bytes = self.registered(tenant, digest)?;
        let item = Item::copy(tenant, *digest, size_bytes)?;
        let here = self.is_valid(digest).await.unwrap_or(false);
        (here || !self.holders(&item).await.is_empty()).then_some(size_bytes)
    }

    /// Whether any tenant has an image or a repository with these bytes.
    fn is_used(&self, digest: &Digest) -> bool {
        let wanted = model::Digest(*digest.as_bytes());
        self.inner.context.ledger.read(|state| state.needs_blob(wanted))
    }

    /// The size of bytes that a tenant has, as an image or in a repository.
    fn owned(&self, tenant: &Name, digest: &Digest) -> Option<u64> {
        let wanted = model::Digest(*digest.as_bytes());
        self.inner.context.ledger.read(|state| state.blob_size(tenant, wanted))
    }

    /// The part of an item that this node has.
    pub(crate) async fn stored_part(&self, item: &Item) -> Result<StoredPart, Status> {
        self.inner.local.stored_part(item).await.map_err(of_store)
    }

    /// The size of an item's content, if this node has it. Unlike `stored_part`, it does not wait for a copy that arrives.
    pub(crate) async fn stored_size(&self, item: &Item) -> Result<Option<u64>, Status> {
        let blob = self.inner.local.store.blob(&item.digest).await;
        Ok(blob.map_err(|fault| of_store(fault.into()))?.map(|blob| blob.size_bytes))
    }

    /// Stores a chunk from another node.
    pub async fn take(&self, item: &Item, offset: u64, data: Bytes) -> Result<StoredPart, Status> {
        self.touch(&item.digest);
        self.inner.local.take(item, offset, data).await.map_err(of_store)?;
        self.stored_part(item).await
    }

    /// Marks content as used, so that repair does not remove it.
    fn touch(&self, digest: &Digest) {
        lock(&self.inner.unused).remove(digest);
    }

    /// A permit for one download.
    pub(crate) fn download_slot(&self, tenant: &Name) -> Result<PoolShare, Status> {
        self.inner.downloads.one_for(tenant)
    }

    /// The turns of agents' downloads.
    pub(crate) fn agent_downloads(&self) -> &agent_downloads::AgentDownloads {
        &self.inner.agent_downloads
    }

    /// Sends a part of an item. `wrap` makes the message of each chunk. A reader that takes nothing
    /// for `stall_ms` is disconnected.
    pub fn send<M: Send + 'static>(
        &self,
        item: Item,
        part: SentPart,
        slot: impl Send + 'static,
        wrap: impl Fn(u64, Bytes) -> M + Send + Sync + 'static,
    ) -> api::BoxStream<'static, Result<M, Status>> {
        let (sender, receiver) = mpsc::channel(2);
        let all = self.clone();
        let sending = self.spawn(async move {
            let stall = Duration::from_millis(all.inner.config.stall_ms);
            let SentPart { mut offset, end, chunk_bytes_max } = part;
            while offset < end {
                let bytes = chunk_bytes_max.min(end - offset);
                let read = all.inner.local.bytes(&item, offset, bytes).await;
                let message = match read {
                    Ok(bytes) if bytes.is_empty() => Err(Status::data_loss(
                        "the image on disk is smaller than its registered size",
                    )),
                    Ok(bytes) => {
                        let at = offset;
                        offset += bytes.len() as u64;
                        Ok(wrap(at, bytes))
                    }
                    Err(error) => Err(of_store(error)),
                };
                let failed = message.is_err();
                match timeout(stall, sender.send(message)).await {
                    Ok(Ok(())) if !failed => {}
                    _ => break,
                }
            }
            drop(slot);
        });
        drop(sending);
        Box::pin(ReceiverStream::new(receiver))
    }

    /// Fetches an image or other content of a tenant, if this node lacks it. Returns the item with its size.
    pub(crate) async fn for_download(
        &self,
        tenant: &Name,
        digest: Digest,
        deadline: Instant,
    ) -> Result<Item, Status> {
        let mut size = self.owned(tenant, &digest);
        if size.is_none() {
            // Another node may have registered it a moment ago.
            self.inner.context.linearize(deadline).await?;
            size = self.owned(tenant, &digest);
        }
        let key = model::Key::Image(tenant.clone(), model::Digest(*digest.as_bytes()));
        let unknown = || grpc_status::of_rejection(&node_core::rows::unknown(&key));
        let size_bytes = size.ok_or_else(unknown)?;
        let item = Item::copy(tenant, digest, size_bytes).ok_or_else(unknown)?;
        self.ensure(&item).await?;
        Ok(item)
    }
}

/// The part of an item that a reader gets.
pub struct SentPart {
    pub offset: u64,
    pub end: u64,
    /// Most bytes in one message.
    pub(crate) chunk_bytes_max: u64,
}

/// Values behind one lock per key. A value exists as long as a caller uses it.
struct KeyedLocks<K, V>(Mutex<BTreeMap<K, Arc<tokio::sync::Mutex<V>>>>);

impl<K, V> Default for KeyedLocks<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord + Clone, V: Default> KeyedLocks<K, V> {
    fn of(&self, key: &K) -> Arc<tokio::sync::Mutex<V>> {
        let mut locks = lock(&self.0);
        locks.retain(|_, key_lock| Arc::strong_count(key_lock) > 1);
        locks.entry(key.clone()).or_default().clone()
    }
}

#[cfg(test)]
mod tests;
