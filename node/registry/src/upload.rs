//! Begins and continues uploads, through any node.
//!
//! A deployer sends all bytes to one node, even those that are stored already: only that lets it name them.

use super::{Artifacts, Item, errors, peers::UploadProgress};
use api::v1;
use artifact::{Digest, Hasher};
use bytes::Bytes;
use consensus::Ledger;
use model::{Caller, Key, Name};
use node_core::receipts::Receipt;
use std::collections::BTreeMap;
use tokio::time::Instant;
use tonic::Status;

/// One chunk of a tenant's upload.
pub struct Chunk {
    pub tenant: Name,
    pub digest: Digest,
    pub offset: u64,
    pub data: Bytes,
}

impl Artifacts {
    /// The item of a tenant's upload.
    pub(crate) fn item(tenant: &Name, digest: Digest, size_bytes: u64) -> Result<Item, Status> {
        let item = Item::upload(tenant, digest, size_bytes);
        item.ok_or_else(|| errors::field("tenant", "the tenant's name is too long", "shorten it"))
    }

    /// Rejects a tenant that does not exist. Cluster admins pass the role check for any name.
    pub(crate) async fn check_tenant(
        &self,
        tenant: &Name,
        deadline: Instant,
    ) -> Result<(), Status> {
        let ledger = &self.inner.context.ledger;
        let exists = || ledger.read(|state| state.tenants.contains(tenant));
        if !exists() {
            self.inner.context.linearize(deadline).await?;
        }
        if exists() {
            Ok(())
        } else {
            let unknown = node_core::rows::unknown(&Key::Tenant(tenant.clone()));
            Err(node_core::grpc_status::of_rejection(&unknown))
        }
    }

    /// Begins an upload, or finds the existing one.
    pub async fn begin_upload(
        &self,
        tenant: &Name,
        (digest, size_bytes): (Digest, u64),
        deadline: Instant,
    ) -> Result<v1::Upload, Status> {
        self.inner.context.linearize(deadline).await?;
        let item = Self::item(tenant, digest, size_bytes)?;
        if let Some(size_bytes) = self.available_size(tenant, &digest).await {
            return Ok(self.upload(&item, size_bytes, (size_bytes, true)));
        }
        self.check_size(size_bytes)?;
        self.touch(&digest);
        self.inner.local.begin(&item).await.map_err(errors::of_store)?;
        let sent = self.resume(&item, deadline).await?.sent;
        Ok(self.upload(&item, size_bytes, (sent, false)))
    }

    fn check_size(&self, size_bytes: u64) -> Result<(), Status> {
        let max = self.inner.config.image_bytes_max;
        if size_bytes == 0 || size_bytes > max {
            let message = format!("an image must have 1 to {max} bytes");
            return Err(errors::field("size_bytes", &message, "state the size of the file"));
        }
        Ok(())
    }

    /// The size of a deployer's upload, and the bytes that it has sent itself. `None` for a caller that may name the
    /// content. With a `new_size` the upload begins if necessary.
    pub(crate) fn unproven(
        &self,
        by: (&Name, &Caller),
        digest: Digest,
        new_size: Option<u64>,
    ) -> Result<Option<(u64, Hasher)>, Status> {
        let (context, digest) = (self.context(), model::Digest(*digest.as_bytes()));
        if context.may_name(by, digest) {
            return Ok(None);
        }
        if let Some(Receipt::Partial { size_bytes, sent }) =
            context.receipts.get(by, digest, context.clock.now())
            && new_size.is_none_or(|size| size == size_bytes)
        {
            return Ok(Some((size_bytes, sent)));
        }
        let size_bytes = new_size.ok_or_else(errors::unknown_upload)?;
        self.check_size(size_bytes)?;
        let receipt = Receipt::Partial { size_bytes, sent: Hasher::new() };
        context.receipts.put(by, digest, receipt, context.clock.now());
        Ok(Some((size_bytes, Hasher::new())))
    }

    /// [`Self::write_chunk`] for a caller. A deployer's answers are the same whether or not the content is stored.
    pub(crate) async fn write_chunk_of(
        &self,
        caller: &Caller,
        chunk: Chunk,
        deadline: Instant,
    ) -> Result<u64, Status> {
        let (tenant, digest, context) = (chunk.tenant.clone(), chunk.digest, self.context());
        let Some((size_bytes, mut sent)) = self.unproven((&tenant, caller), digest, None)? else {
            return self.write_chunk(chunk, deadline).await;
        };
        if chunk.offset > sent.length_bytes() {
            return Err(api::status::upload_offset(sent.length_bytes()));
        }
        self.check_chunk(
            &Self::item(&tenant, digest, size_bytes)?,
            chunk.offset,
            chunk.data.len(),
        )?;
        if chunk.offset == sent.length_bytes() {
            sent.update(&chunk.data);
        }
        let keep = |receipt: Receipt| {
            let digest = model::Digest(*digest.as_bytes());
            context.receipts.put((&tenant, caller), digest, receipt, context.clock.now());
        };
        let (length, is_complete) = (sent.length_bytes(), sent.length_bytes() == size_bytes);
        if is_complete && sent.clone().finish() != digest {
            keep(Receipt::Partial { size_bytes, sent: Hasher::new() });
            return Err(errors::field(
                "data",
                "the bytes do not match the digest",
                "push it again",
            ));
        }
        if self.available_size(&tenant, &digest).await.is_none() {
            self.write_chunk(chunk, deadline).await?;
        }
        keep(if is_complete { Receipt::Complete } else { Receipt::Partial { size_bytes, sent } });
        Ok(length)
    }

    /// Returns the progress of an upload.
    pub async fn get_upload(
        &self,
        tenant: &Name,
        digest: Digest,
        deadline: Instant,
    ) -> Result<v1::Upload, Status> {
        self.inner.context.linearize(deadline).await?;
        let item = Self::item(tenant, digest, 0)?;
        if let Some(size_bytes) = self.available_size(tenant, &digest).await {
            return Ok(self.upload(&item, size_bytes, (size_bytes, true)));
        }
        let UploadProgress { sent, size_bytes, .. } = self.resume(&item, deadline).await?;
        Ok(self.upload(&item, size_bytes, (sent, false)))
    }

    /// Adds a chunk. Returns the number of bytes that a majority has.
    pub async fn write_chunk(&self, chunk: Chunk, deadline: Instant) -> Result<u64, Status> {
        let Chunk { tenant, digest, offset, data } = chunk;
        if let Some(size_bytes) = self.registered(&tenant, &digest)
            && self.is_valid(&digest).await?
        {
            return Ok(size_bytes);
        }
        self.touch(&digest);
        let mut item = Self::item(&tenant, digest, 0)?;
        let held = self.stored_part(&item).await?;
        item.size_bytes = held.size_bytes;
        if held.size_bytes == 0 || offset > held.sent {
            // The upload began or continued on another node.
            item.size_bytes = self.resume(&item, deadline).await?.size_bytes;
        }
        self.check_chunk(&item, offset, data.len())?;
        let taken = self.inner.local.take(&item, offset, data).await;
        let sent = taken.map_err(errors::of_store)?;
        // The bytes stored before this call may be unacknowledged, so the other nodes are asked in
        // any case.
        self.replicate(&item, (offset, sent), &BTreeMap::new(), deadline).await?;
        Ok(sent)
    }

    fn check_chunk(&self, item: &Item, offset: u64, bytes: usize) -> Result<(), Status> {
        let config = &self.inner.config;
        let (bytes, max) = (bytes as u64, u64::from(config.chunk_bytes()));
        let left = item.size_bytes.saturating_sub(offset);
        let min = u64::from(config.chunk_bytes_min).min(max).min(left).max(1);
        if bytes < min || bytes > max {
            let message = format!("this chunk must have {min} to {max} bytes");
            return Err(errors::field(
                "data",
                &message,
                "send chunks of the size that `Upload` states",
            ));
        }
        if bytes > left {
            let message = format!("the upload has {} bytes in total", item.size_bytes);
            return Err(errors::field("data", &message, "begin an upload of the right size"));
        }
        Ok(())
    }

    /// Finds the furthest progress of an upload on any node and brings a majority to it.
    pub(crate) async fn resume(
        &self,
        item: &Item,
        deadline: Instant,
    ) -> Result<UploadProgress, Status> {
        let survey = tokio::time::timeout_at(deadline, self.survey(item)).await;
        let survey = survey.map_err(|_| errors::no_majority("report their copies"))??;
        if survey.size_bytes == 0 {
            return Err(errors::unknown_upload());
        }
        let item = Item { size_bytes: survey.size_bytes, ..item.clone() };
        self.replicate(&item, (0, survey.sent), &survey.known, deadline).await?;
        Ok(survey)
    }

    fn upload(&self, item: &Item, size_bytes: u64, (offset, finished): (u64, bool)) -> v1::Upload {
        v1::Upload {
            id: item.id.to_string(),
            offset,
            chunk_bytes: self.inner.config.chunk_bytes(),
            size_bytes,
            finished,
        }
    }
}
