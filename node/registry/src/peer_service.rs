//! Copies images between control nodes. The calling node has already authorized its own caller.

use super::service::named;
use crate::{Artifacts as Images, Item, SentPart, StoredPart};
use api::{
    BoxStream,
    limits::CHUNK_MESSAGE_BYTES_MAX,
    v1::{self, peer_artifacts_server::PeerArtifacts as Service},
};
use model::NodeId;
use tonic::{Request, Response, Status, service::Routes};

/// The service.
pub(crate) struct PeerArtifacts(pub(crate) Images);

fn status(held: StoredPart) -> Response<v1::PeerArtifactStatus> {
    let StoredPart { complete, sent, size_bytes } = held;
    Response::new(v1::PeerArtifactStatus { complete, durable_offset: sent, size_bytes })
}

fn item(tenant: &str, digest: &str, size_bytes: u64) -> Result<Item, Status> {
    let (tenant, digest) = named(tenant, digest)?;
    Images::item(&tenant, digest, size_bytes)
}

impl PeerArtifacts {
    /// The item that answers a request about an upload, and this node's part of it.
    async fn find(&self, upload: Item, upload_only: bool) -> Result<(Item, StoredPart), Status> {
        let content = Item::copy(&upload.tenant, upload.digest, upload.size_bytes);
        if let Some(content) = content.filter(|_| !upload_only)
            && let Some(size_bytes) = self.0.stored_size(&content).await?
        {
            return Ok((content, StoredPart { complete: true, sent: 0, size_bytes }));
        }
        let held = self.0.stored_part(&upload).await?;
        Ok((upload, held))
    }
}

#[tonic::async_trait]
impl Service for PeerArtifacts {
    async fn has(
        &self,
        request: Request<v1::PeerArtifactRequest>,
    ) -> Result<Response<v1::PeerArtifactStatus>, Status> {
        let call = self.0.context().granted(request)?;
        let v1::PeerArtifactRequest { tenant, digest, size_bytes, upload_only, .. } = &call.request;
        let (_, held) = self.find(item(tenant, digest, *size_bytes)?, *upload_only).await?;
        Ok(status(held))
    }

    async fn write_chunk(
        &self,
        request: Request<v1::PeerChunk>,
    ) -> Result<Response<v1::PeerArtifactStatus>, Status> {
        let v1::PeerChunk { tenant, digest, size_bytes, offset, data } =
            self.0.context().granted(request)?.request;
        let item = item(&tenant, &digest, size_bytes)?;
        Ok(status(self.0.take(&item, offset, data).await?))
    }

    async fn finish(
        &self,
        request: Request<v1::PeerArtifactRequest>,
    ) -> Result<Response<v1::PeerArtifactStatus>, Status> {
        let call = self.0.context().granted(request)?;
        let v1::PeerArtifactRequest { tenant, digest, size_bytes, holder, .. } = &call.request;
        let item = item(tenant, digest, *size_bytes)?;
        let complete = match holder {
            Some(holder) => {
                let content = (&item.tenant, item.digest, item.size_bytes);
                self.0.fetch_for_node(content, NodeId(*holder)).await?;
                true
            }
            None => self.0.finish_for_node(&item).await?,
        };
        let (_, held) = self.find(item, false).await?;
        Ok(status(StoredPart { complete: complete && held.complete, ..held }))
    }

    type FetchStream = BoxStream<'static, Result<v1::PeerChunk, Status>>;

    async fn fetch(
        &self,
        request: Request<v1::PeerFetchRequest>,
    ) -> Result<Response<Self::FetchStream>, Status> {
        let v1::PeerFetchRequest { tenant, digest, offset, upload_only } =
            self.0.context().granted(request)?.request;
        let item = item(&tenant, &digest, 0)?;
        let slot = self.0.download_slot(&item.tenant)?;
        let (item, held) = self.find(item, upload_only).await?;
        let size_bytes = held.size_bytes;
        let wrap = move |offset, data| v1::PeerChunk {
            tenant: tenant.clone(),
            digest: digest.clone(),
            size_bytes,
            offset,
            data,
        };
        let item = Item { size_bytes, ..item };
        let part = SentPart { offset, end: held.durable(), chunk_bytes_max: u64::MAX };
        Ok(Response::new(self.0.send(item, part, slot, wrap)))
    }
}

/// Adds copies of images to the services of the peer port.
pub fn with_copies(routes: Routes, images: &Images) -> Routes {
    let service = PeerArtifacts(images.clone());
    routes.add_service(
        v1::peer_artifacts_server::PeerArtifactsServer::new(service)
            .max_decoding_message_size(CHUNK_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(CHUNK_MESSAGE_BYTES_MAX),
    )
}
