//! Content of repositories: layers, configurations and manifests that clients of the registry push.
//!
//! Its digest is known at its end only. So this node receives all of it, and the other voters fetch it from here
//! before the push is acknowledged.

use super::{Artifacts, Item, SentPart, errors};
use artifact::{Digest, StagedBlob, UploadId, container::DOCUMENT_BYTES_MAX};
use bytes::Bytes;
use consensus::Ledger;
use model::{Blob, Command, Name, NodeId, Timestamp};
use node_core::blocking::aside;
use std::{collections::BTreeMap, time::Duration};
use storage::{disk::real::RealDisk, lock};
use tokio::time::Instant;
use tonic::Status;

/// Slowest useful transfer to another node, in bytes per ms: 1 MB/s.
const BYTES_PER_MS: u64 = 1_000;
/// The search for unused content runs this often within the time for which unused content is kept.
const SEARCHES: u32 = 100;

impl Artifacts {
    /// The id of new content.
    pub fn push_id(&self) -> Result<UploadId, Status> {
        let mut bytes = [0; 16];
        let filled = self.inner.context.entropy.fill(&mut bytes);
        filled.map_err(|error| Status::internal(error.to_string()))?;
        let id = format!("push-{}", hex::encode(bytes)).parse();
        id.map_err(|bad: artifact::UploadIdError| Status::internal(bad.to_string()))
    }

    /// Begins to receive content.
    pub async fn stage(&self, id: UploadId) -> Result<StagedBlob<RealDisk>, Status> {
        self.inner.local.store.stage(id).await.map_err(errors::of_store)
    }

    /// Stores content on a majority, even if the caller disconnects.
    pub async fn keep_content(
        &self,
        tenant: &Name,
        staging: StagedBlob<RealDisk>,
    ) -> Result<Blob, Status> {
        let (all, tenant) = (self.clone(), tenant.clone());
        let kept = self.spawn(async move {
            let blob = staging.finish().await.map_err(errors::of_store)?;
            all.touch(&blob.digest);
            lock(&all.inner.verified).insert(blob.digest, Instant::now());
            let item = Item::copy(&tenant, blob.digest, blob.size_bytes);
            let item = item.ok_or_else(errors::unknown_upload)?;
            all.keep_at_majority(&item, (true, Some(all.inner.context.node_id))).await?;
            let digest = model::Digest(*blob.digest.as_bytes());
            Ok(Blob { digest, size_bytes: blob.size_bytes })
        });
        kept.await.ok().flatten().ok_or_else(api::status::stopped)?
    }

    /// Fetches content from the node that received it.
    pub(crate) async fn fetch_for_node(
        &self,
        (tenant, digest, size_bytes): (&Name, Digest, u64),
        holder: NodeId,
    ) -> Result<(), Status> {
        let item = Item::copy(tenant, digest, size_bytes).ok_or_else(errors::unknown_upload)?;
        self.touch(&digest);
        self.ensure_from(&item, Some(holder)).await
    }

    /// The time for another node to finish an item.
    pub(crate) fn finish_limit(&self, item: &Item) -> Duration {
        crate::FINISH_TIME + Duration::from_millis(item.size_bytes / BYTES_PER_MS)
    }

    /// Reads a part of content that a tenant has; fetches the content first if this node lacks it.
    pub async fn content(
        &self,
        tenant: &Name,
        blob: Blob,
        (offset, end): (u64, u64),
    ) -> Result<api::BoxStream<'static, Result<Bytes, Status>>, Status> {
        let item = self.local_item(tenant, blob).await?;
        let slot = self.download_slot(tenant)?;
        let part = SentPart { offset, end, chunk_bytes_max: u64::MAX };
        Ok(self.send(item, part, slot, |_offset, bytes| bytes))
    }

    /// Reads all of it without a place among the downloads, so that a burst of requests is not refused. This is for reads
    /// that no client can hold up: those of this node itself, and those of one chunk.
    pub(crate) async fn brief_content(
        &self,
        tenant: &Name,
        blob: Blob,
    ) -> Result<api::BoxStream<'static, Result<Bytes, Status>>, Status> {
        let item = self.local_item(tenant, blob).await?;
        let part = SentPart { offset: 0, end: blob.size_bytes, chunk_bytes_max: u64::MAX };
        Ok(self.send(item, part, (), |_offset, bytes| bytes))
    }

    /// Fetches content if this node lacks it.
    async fn local_item(&self, tenant: &Name, blob: Blob) -> Result<Item, Status> {
        let digest = Digest::from_bytes(blob.digest.0);
        let item = Item::copy(tenant, digest, blob.size_bytes);
        let item = item.ok_or_else(errors::unknown_upload)?;
        self.ensure(&item).await?;
        Ok(item)
    }

    /// Whether a reachable node has the bytes. After a restore from a backup the state may name content that no node has:
    /// then it has to be pushed again.
    pub async fn is_available(&self, tenant: &Name, blob: Blob) -> bool {
        let digest = Digest::from_bytes(blob.digest.0);
        let here = self.inner.local.store.blob(&digest).await.ok().flatten();
        let Some(item) = Item::copy(tenant, digest, blob.size_bytes) else { return false };
        here.is_some() || !self.holders(&item).await.is_empty()
    }

    /// Whether every node says that it lacks the bytes.
    pub(crate) async fn is_lost(&self, tenant: &Name, blob: Blob) -> bool {
        let digest = Digest::from_bytes(blob.digest.0);
        let Some(item) = Item::copy(tenant, digest, blob.size_bytes) else { return false };
        matches!(self.inner.local.store.blob(&digest).await, Ok(None))
            && self.no_peer_has(&item).await
    }

    /// Reads all of a document: a manifest or a configuration.
    pub async fn whole_content(&self, tenant: &Name, blob: Blob) -> Result<Bytes, Status> {
        if blob.size_bytes > DOCUMENT_BYTES_MAX {
            let message = format!(
                "{} has {} bytes, which is too large for a manifest",
                blob.digest, blob.size_bytes
            );
            return Err(errors::field("reference", &message, "name an image"));
        }
        self.read_whole(tenant, blob).await.map(Bytes::from)
    }

    /// Removes the generated package versions and the content of repositories that nothing has used for
    /// `content_unused_ms`, on the leader.
    pub(crate) async fn collect_unused_content(&self) {
        let context = &self.inner.context;
        let unused = Duration::from_millis(self.inner.config.content_unused_ms);
        let every = unused / SEARCHES;
        let is_due = {
            let mut last = lock(&self.inner.collected);
            let is_due = context.ledger.leadership().borrow().is_leader
                && last.is_none_or(|at| at.elapsed() >= every);
            if is_due {
                *last = Some(Instant::now());
            }
            is_due
        };
        if !is_due {
            return;
        }
        let state = context.ledger.read(model::State::clone);
        let now = state.time_at(context.clock.now());
        let limit = Timestamp(now.0.saturating_sub(self.inner.config.content_unused_ms));
        let search = move || {
            let tenants = state.tenants.iter().map(|(name, _)| name.clone());
            let expiring = tenants.filter(|own| !state.expiry_changes(own, now, limit).is_empty());
            (Vec::from_iter(expiring), state.unused_content(limit))
        };
        let Ok((expiring, repositories)) = aside(search).await else { return };
        let timeout = Duration::from_millis(context.config.server.call_timeout_ms);
        for tenant in expiring {
            let command = Command::Catalog(model::CatalogCommand::Expire(tenant.clone(), limit));
            let (caller, deadline) =
                (model::Caller::Node(context.node_id), Instant::now() + timeout);
            if let Err(error) = context.decided(caller, None, command, deadline).await {
                tracing::warn!(%tenant, %error, "could not let unused package versions expire");
            }
        }
        for ((tenant, repository), names) in repositories {
            let deadline = Instant::now() + timeout;
            let number = names.len();
            let command = Command::RemoveContent {
                tenant: tenant.clone(),
                repository: repository.clone(),
                names,
                unused_since: Some(limit),
            };
            let caller = model::Caller::Node(context.node_id);
            match context.decided(caller, None, command, deadline).await {
                Ok(_) => tracing::info!(%tenant, %repository, number, "removed unused content"),
                Err(error) => {
                    tracing::warn!(%tenant, %repository, %error, "could not remove unused content")
                }
            }
        }
    }

    /// All stored bytes that the state needs, each with one of its tenants and its size.
    pub(crate) fn needed_blobs(&self) -> BTreeMap<Digest, (Name, u64)> {
        self.inner.context.ledger.read(|state| {
            let blobs = state.blobs();
            blobs
                .map(|(digest, tenant, size)| {
                    (Digest::from_bytes(digest.0), (tenant.clone(), size))
                })
                .collect()
        })
    }
}
