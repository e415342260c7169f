//! Begins and continues uploads, through any node.

use super::{Artifacts, Item, errors, peers::UploadProgress};
use api::v1;
use artifact::Digest;
use bytes::Bytes;
use consensus::Ledger;
use model::{Key, Name};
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
        let max = self.inner.config.image_bytes_max;
        if size_bytes == 0 || size_bytes > max {
            let message = format!("an image must have 1 to {max} bytes");
            return Err(errors::field("size_bytes", &message, "state the size of the file"));
        }
        self.touch(&digest);
        self.inner.local.begin(&item).await.map_err(errors::of_store)?;
        let sent = self.resume(&item, deadline).await?.sent;
        Ok(self.upload(&item, size_bytes, (sent, false)))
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
