//! Uploads and downloads of images, for operators and agents.

use crate::{
    Artifacts as Images, Chunk, Item, SentPart, field, paced::Wanted, selection::Selection,
};
use api::{
    BoxStream,
    limits::CHUNK_MESSAGE_BYTES_MAX,
    v1::{self, artifacts_server::Artifacts as Service},
};
use artifact::{Digest, Hasher};
use consensus::Ledger;
use futures::future::Either;
use model::Name;
use node_core::{
    access::AuthorizedCall,
    grpc_status::{AccessError, of_denied},
};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status, Streaming, service::Routes};

/// Most bytes in one message of a download.
pub(crate) const DOWNLOAD_BYTES: u64 = 128 << 10;

/// Time for a credential helper and a registry to answer a test.
const TEST_TIME: Duration = Duration::from_secs(25);

/// The service.
pub struct Artifacts(pub(crate) Images);

/// Parses the tenant and the digest of a request.
pub(crate) fn named(tenant: &str, digest: &str) -> Result<(Name, Digest), Status> {
    let tenant = Name::new(tenant)
        .map_err(|bad| field("tenant", &bad.to_string(), "name the tenant of the image"))?;
    let digest = digest.parse().map_err(|bad: artifact::DigestError| {
        field("digest", &bad.to_string(), "send the SHA-256 of all bytes")
    })?;
    Ok((tenant, digest))
}

fn check_id(id: &str, asked: &str) -> Result<(), Status> {
    if id == asked {
        Ok(())
    } else {
        let message = "upload_id does not match tenant and digest";
        Err(field("upload_id", message, "send the id from the response of `BeginUpload`"))
    }
}

/// Reduces an upload to the part that a deployer has sent itself.
fn own_part(upload: v1::Upload, unproven: Option<(u64, Hasher)>) -> v1::Upload {
    let Some((size_bytes, sent)) = unproven else { return upload };
    let offset = upload.offset.min(sent.length_bytes());
    v1::Upload { offset, size_bytes, finished: false, ..upload }
}

/// Whether a digest names shipped files.
fn is_shipped(state: &model::State, tenant: &Name, digest: Digest) -> bool {
    let digest = model::Digest(*digest.as_bytes());
    state.images.iter().any(|((owner, _), image)| {
        owner == tenant
            && image.application.name.as_str() == artifact::content::REPOSITORY
            && image.parts.blobs.iter().any(|blob| blob.digest == digest)
    })
}

impl Artifacts {
    /// Of the limited roles only a deployer downloads, because it renders its charts.
    fn check_limits(
        &self,
        call: &AuthorizedCall<v1::DownloadRequest>,
        (tenant, digest): (&Name, Digest),
    ) -> Result<(), Status> {
        let context = self.0.context();
        let is_open = context.ledger.read(|state| {
            call.limits(state).is_none()
                || context
                    .deployer(state, tenant, &call.caller)
                    .is_some_and(|own| own.may_download(model::Digest(*digest.as_bytes())))
        });
        let limited = AccessError::Limited { needed: model::Role::Viewer };
        if is_open { Ok(()) } else { Err(call.denied(context, of_denied(limited))) }
    }

    /// The item of a download, and the part of it that is sent in its place.
    async fn find(
        &self,
        (tenant, digest): (&Name, Digest),
        asked: &v1::DownloadRequest,
        deadline: Instant,
    ) -> Result<(Item, Option<Selection>), Status> {
        let item = self.0.for_download(tenant, digest, deadline).await?;
        if asked.offset > item.size_bytes {
            let message = format!("the image has {} bytes", item.size_bytes);
            return Err(field("offset", &message, "continue after the bytes that you have"));
        }
        let selection = match &asked.selection {
            Some(asked) => Box::pin(self.0.select(&item, asked)).await?,
            None => None,
        };
        Ok((item, selection))
    }
}

#[tonic::async_trait]
impl Service for Artifacts {
    async fn begin_upload(
        &self,
        request: Request<v1::BeginUploadRequest>,
    ) -> Result<Response<v1::Upload>, Status> {
        let call = self.0.context().granted_within_limits(request).await?;
        let v1::BeginUploadRequest { tenant, digest, size_bytes } = &call.request;
        let (tenant, digest) = named(tenant, digest)?;
        self.0.check_tenant(&tenant, call.deadline).await?;
        let upload = self.0.begin_upload(&tenant, (digest, *size_bytes), call.deadline).await?;
        let unproven = self.0.unproven((&tenant, &call.caller), digest, Some(*size_bytes))?;
        Ok(Response::new(own_part(upload, unproven)))
    }

    async fn resolve(
        &self,
        request: Request<v1::ResolveImageRequest>,
    ) -> Result<Response<v1::ResolvedImage>, Status> {
        let call = self.0.context().granted_within_limits(request).await?;
        let v1::ResolveImageRequest { tenant, reference } = &call.request;
        let tenant = Name::new(tenant)
            .map_err(|bad| field("tenant", &bad.to_string(), "name the tenant of the image"))?;
        Box::pin(self.0.check_name((&tenant, &call.caller), reference, call.deadline)).await?;
        Ok(Response::new(self.0.resolve((&tenant, &call.caller), reference, call.deadline).await?))
    }

    async fn test_registry(
        &self,
        request: Request<v1::TestRegistryRequest>,
    ) -> Result<Response<v1::TestRegistryResponse>, Status> {
        let context = self.0.context();
        let deadline = context.extended_deadline(request.metadata().as_ref(), TEST_TIME);
        let call = context.granted_in_tenant(request).await?;
        let v1::TestRegistryRequest { tenant, reference } = &call.request;
        let tenant = Name::new(tenant)
            .map_err(|bad| field("tenant", &bad.to_string(), "name the tenant of the registry"))?;
        // The secret may have been set a moment ago, at another node.
        context.linearize(call.deadline).await?;
        let _slot = self.0.download_slot(&tenant)?;
        let tested = timeout_at(deadline, Box::pin(self.0.test_logins(&tenant, reference))).await;
        let logins = tested.map_err(|_| {
            Status::deadline_exceeded(
                "the registry or its credential helper did not answer in time",
            )
        })??;
        Ok(Response::new(v1::TestRegistryResponse { logins }))
    }

    async fn get_upload(
        &self,
        request: Request<v1::GetUploadRequest>,
    ) -> Result<Response<v1::Upload>, Status> {
        let call = self.0.context().granted_within_limits(request).await?;
        let (tenant, digest) = named(&call.request.tenant, &call.request.digest)?;
        let unproven = self.0.unproven((&tenant, &call.caller), digest, None)?;
        let upload = self.0.get_upload(&tenant, digest, call.deadline).await?;
        Ok(Response::new(own_part(upload, unproven)))
    }

    async fn write_chunk(
        &self,
        request: Request<v1::WriteChunkRequest>,
    ) -> Result<Response<v1::WriteChunkResponse>, Status> {
        let call = self.0.context().granted_within_limits(request).await?;
        let v1::WriteChunkRequest { tenant, upload_id, offset, data, digest } = call.request;
        let (tenant, digest) = named(&tenant, &digest)?;
        check_id(Images::item(&tenant, digest, 0)?.id.as_str(), &upload_id)?;
        let chunk = Chunk { tenant, digest, offset, data };
        let durable_offset =
            Box::pin(self.0.write_chunk_of(&call.caller, chunk, call.deadline)).await?;
        Ok(Response::new(v1::WriteChunkResponse { durable_offset }))
    }

    async fn finish_upload(
        &self,
        request: Request<v1::FinishUploadRequest>,
    ) -> Result<Response<v1::FinishUploadResponse>, Status> {
        let call = self.0.context().granted_within_limits(request).await?;
        let v1::FinishUploadRequest { tenant, upload_id, digest, request_id } = &call.request;
        let (tenant, digest) = named(tenant, digest)?;
        let item = Images::item(&tenant, digest, 0)?;
        check_id(item.id.as_str(), upload_id)?;
        if let Some((_, sent)) = self.0.unproven((&tenant, &call.caller), digest, None)? {
            return Err(api::status::upload_offset(sent.length_bytes()));
        }
        let request_id = call.request_id(self.0.context(), request_id)?;
        // A publisher must not reach other registries, or use the tenant's credentials for them.
        let may_fetch =
            api::access::requirement("/muster.v1.Artifacts/Resolve").is_some_and(|rule| {
                self.0.context().ledger.read(|state| call.may_call(state, rule, Some(&tenant)))
            });
        let by = (request_id, may_fetch.then(|| call.caller.clone()));
        let image = (tenant.clone(), model::Digest(*digest.as_bytes()));
        let is_new = !self.0.context().ledger.read(|state| state.images.contains(&image));
        let finished = Box::pin(self.0.finish_upload(item, by, call.deadline)).await?;
        if is_new {
            let resource = format!("tenants/{tenant}/images/{digest}");
            let entry = node_core::audit::Entry::new("image.upload", resource);
            node_core::audit::note(self.0.context(), &call.caller, entry);
        }
        Box::pin(self.0.note_choice(&call.caller, &tenant, image.1)).await?;
        Ok(Response::new(finished))
    }

    type DownloadStream = BoxStream<'static, Result<v1::DownloadChunk, Status>>;

    async fn download(
        &self,
        request: Request<v1::DownloadRequest>,
    ) -> Result<Response<Self::DownloadStream>, Status> {
        let call = self.0.context().granted_within_limits(request).await?;
        let offset = call.request.offset;
        let (tenant, digest) = named(&call.request.tenant, &call.request.digest)?;
        self.check_limits(&call, (&tenant, digest))?;
        let is_agent = matches!(call.caller, model::Caller::Agent { .. });
        let slot = if is_agent { None } else { Some(self.0.download_slot(&tenant)?) };
        let whole = v1::DownloadRequest { selection: None, ..call.request.clone() };
        let (item, _) = self.find((&tenant, digest), &whole, call.deadline).await?;
        let context = self.0.context();
        // Shipped files may have passwords, so they need the same role as in the registry.
        if !is_agent && context.ledger.read(|state| is_shipped(state, &tenant, digest)) {
            let rule = api::access::requirement("/muster.v1.Artifacts/WriteChunk")
                .ok_or_else(api::status::fault)?;
            let target = format!("tenants/{tenant}/images/{digest}");
            Box::pin(call.require_on(context, (rule, Some(&tenant)), &target)).await?;
        }
        let size_bytes = item.size_bytes;
        let wrap = move |offset, data| v1::DownloadChunk {
            offset,
            data,
            size_bytes,
            ..Default::default()
        };
        // An outdated agent fetches its upgrade here. It opens another connection for a size that would delay its lease.
        if (1..size_bytes).contains(&call.request.size_bytes_max) {
            let only_size = wrap(offset, Default::default());
            return Ok(Response::new(Box::pin(futures::stream::iter([Ok(only_size)]))));
        }
        let slot = match slot {
            Some(slot) => Either::Left(slot),
            None => Either::Right(self.0.agent_downloads().turn(size_bytes).await?),
        };
        let part = SentPart { offset, end: size_bytes, chunk_bytes_max: DOWNLOAD_BYTES };
        let chunks = self.0.send(item, part, slot, wrap);
        Ok(Response::new(self.0.context().while_granted(&call, chunks)))
    }

    type DownloadPacedStream = BoxStream<'static, Result<v1::DownloadChunk, Status>>;

    async fn download_paced(
        &self,
        request: Request<Streaming<v1::PacedDownloadRequest>>,
    ) -> Result<Response<Self::DownloadPacedStream>, Status> {
        let (call, credits) = self.0.context().granted_by_first(request).await?;
        let asked = call.request.download.clone().unwrap_or_default();
        let (tenant, digest) = named(&asked.tenant, &asked.digest)?;
        let (item, selection) = self.find((&tenant, digest), &asked, call.deadline).await?;
        let files = asked.selection.as_ref().map(|chosen| &chosen.files);
        let delta = match &asked.delta {
            Some(delta) => Box::pin(self.0.delta((&item, files), delta)).await?,
            None => Err(v1::NoDelta::Unspecified),
        };
        let wanted = match (delta, selection) {
            (Ok((delta, offset)), _) => Wanted::Delta { delta, offset },
            (Err(_), Some(selection)) if asked.delta.is_none() => {
                Wanted::Selection(Box::new(selection))
            }
            (Err(no_delta), _) => Wanted::Whole { item, offset: asked.offset, no_delta },
        };
        let turn = self.0.agent_downloads().turn(wanted.left_bytes()).await?;
        let chunks = self.0.send_paced(wanted, (call.request.clone(), credits), turn);
        Ok(Response::new(self.0.context().while_granted_to_end(&call, chunks)))
    }
}

/// Adds uploads and downloads to the services of the client port.
pub fn with_transfers(routes: Routes, images: &Images) -> Routes {
    routes.add_service(
        v1::artifacts_server::ArtifactsServer::new(Artifacts(images.clone()))
            .max_decoding_message_size(CHUNK_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(CHUNK_MESSAGE_BYTES_MAX),
    )
}
