//! Uploads of blobs, in one request or in chunks.
//!
//! An upload lives in the memory and on the disk of the node that it began on. If the node restarts, the client
//! begins again, as it does with any registry.

use super::{
    Access, Answer, Body, Query, RegistryService, add, created, empty,
    failure::{Code, RegistryError},
    path::{TenantRepository, read_digest, read_place},
};
use artifact::{StagedBlob, UploadId};
use consensus::Ledger;
use http_body_util::BodyExt;
use hyper::{
    HeaderMap, Request, Response, StatusCode,
    header::{CONTENT_RANGE, HeaderName, LOCATION, RANGE},
};
use model::{Blob, Command, ContentDigest, ContentName, ContentValue, Digest, Name, State};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use storage::{disk::real::RealDisk, lock};
use tokio::time::{Instant, timeout};

const UPLOAD_ID: HeaderName = HeaderName::from_static("docker-upload-uuid");

/// The uploads of this node.
#[derive(Default)]
pub(super) struct Uploads(BTreeMap<UploadId, Arc<Upload>>);

struct Upload {
    place: TenantRepository,
    touched: Mutex<Instant>,
    /// `None` once it is finished or cancelled.
    staging: tokio::sync::Mutex<Option<StagedBlob<RealDisk>>>,
}

impl Upload {
    fn touch(&self) {
        *lock(&self.touched) = Instant::now();
    }

    fn idle(&self) -> Duration {
        lock(&self.touched).elapsed()
    }
}

impl RegistryService {
    fn uploads(&self) -> MutexGuard<'_, Uploads> {
        // No critical section can leave the map inconsistent.
        lock(&self.uploads)
    }

    fn upload(&self, access: &Access, id: &UploadId) -> Result<Arc<Upload>, RegistryError> {
        let known = self.uploads().0.get(id).cloned();
        let own = |upload: &Arc<Upload>| {
            upload.place.0 == access.tenant && upload.place.1 == access.repository
        };
        let upload = known.filter(own).ok_or_else(RegistryError::unknown_upload)?;
        upload.touch();
        Ok(upload)
    }

    /// Removes uploads that no client has continued for `artifacts.upload_idle_ms`.
    pub(in crate::web) fn expire_uploads(&self) {
        self.remove_idle(None, self.context().config.artifacts.upload_idle_ms);
    }

    /// Whether the node and the tenant's share have room for another upload.
    fn has_room(&self, tenant: &Name) -> bool {
        let uploads = self.uploads();
        let own = uploads.0.values().filter(|upload| upload.place.0 == *tenant).count();
        let free = self.context().config.web.uploads_max.saturating_sub(uploads.0.len());
        node_core::limits::is_fair(own as u64, free as u64)
    }

    /// Removes the idle uploads of one tenant, or of all.
    fn remove_idle(&self, tenant: Option<&Name>, limit_ms: u64) {
        let limit = Duration::from_millis(limit_ms);
        let idle: Vec<_> = {
            let uploads = self.uploads();
            let idle = uploads.0.iter().filter(|(_, upload)| upload.idle() >= limit);
            let idle =
                idle.filter(|(_, upload)| tenant.is_none_or(|tenant| upload.place.0 == *tenant));
            idle.map(|(id, upload)| (id.clone(), upload.clone())).collect()
        };
        for (id, upload) in idle {
            // If the lock is taken, a request is using the upload.
            let Ok(mut staging) = upload.staging.try_lock() else { continue };
            self.uploads().0.remove(&id);
            drop(staging.take());
        }
    }

    /// Begins an upload, takes a whole blob, or takes over one that the tenant has elsewhere.
    pub(super) async fn begin(
        &self,
        access: &Access,
        query: &Query,
        request: Request<Body>,
    ) -> Answer {
        self.check_level(access)?;
        if let Some(digest) = query.get("mount") {
            let digest = read_digest(digest)?;
            if let Some(blob) = self.mountable(access, &digest, query.get("from")).await?
                && self.artifacts.is_available(&access.tenant, blob).await
            {
                return self.name_blob(access, digest, blob).await;
            }
        }
        if !self.has_room(&access.tenant) {
            // The uploads of others count only for a tenant that has none.
            let has_own = self.uploads().0.values().any(|upload| upload.place.0 == access.tenant);
            self.remove_idle(
                has_own.then_some(&access.tenant),
                self.context().config.artifacts.stall_ms,
            );
        }
        if !self.has_room(&access.tenant) {
            let max = self.context().config.web.uploads_max;
            let message = format!(
                "the tenant has reached its share of the node's {max} concurrent uploads; try again later"
            );
            return Err(RegistryError::new(Code::TooManyRequests, message));
        }
        let id = self.artifacts.push_id()?;
        let staging = self.artifacts.stage(id.clone()).await?;
        let upload = Arc::new(Upload {
            place: (access.tenant.clone(), access.repository.clone()),
            touched: Mutex::new(Instant::now()),
            staging: tokio::sync::Mutex::new(Some(staging)),
        });
        self.uploads().0.insert(id.clone(), upload);
        match query.get("digest") {
            Some(_) => self.finish(access, &id, (query, request)).await,
            None => Ok(under_way(access, &id, (StatusCode::ACCEPTED, 0))),
        }
    }

    /// Rejects a push while a control node with an earlier version is a member.
    pub(super) fn check_level(&self, access: &Access) -> Result<(), RegistryError> {
        let (tenant, repository) = (access.tenant.clone(), access.repository.clone());
        let push = Command::PutContent { tenant, repository, items: Vec::new() };
        let rejected = |state: &State| consensus::rejected_by_level(&push, state);
        match self.context().ledger.read(rejected).map(|outcome| outcome.result) {
            Some(Err(rejection)) => Err(node_core::grpc_status::of_rejection(&rejection).into()),
            _ => Ok(()),
        }
    }

    /// The blob that `from` has, or without `from` any repository of the tenant.
    async fn mountable(
        &self,
        access: &Access,
        digest: &ContentDigest,
        from: Option<&str>,
    ) -> Result<Option<Blob>, RegistryError> {
        let Some(from) = from else {
            if access.deployer.is_some() {
                return Ok(None);
            }
            let Ok(digest) = digest.as_str().parse::<Digest>() else { return Ok(None) };
            let size = |state: &State| state.blob_size(&access.tenant, digest);
            let size = self.context().ledger.read(size);
            return Ok(size.map(|size_bytes| Blob { digest, size_bytes }));
        };
        let caller = access.caller.clone();
        let place = read_place(from)?;
        // A repository that the caller may not read is like one that does not exist.
        let Ok(from) = self.access(caller, place, super::RepositoryAction::Pull).await else {
            return Ok(None);
        };
        if from.check_readable().is_err() {
            return Ok(None);
        }
        let found = self.find(&from, ContentName::Blob(digest.clone())).await;
        Ok(found.ok().and_then(|content| content.blob()))
    }

    pub(super) async fn name_blob(
        &self,
        access: &Access,
        digest: ContentDigest,
        blob: Blob,
    ) -> Answer {
        let item = (ContentName::Blob(digest.clone()), ContentValue::Blob(blob));
        self.put(access, vec![item]).await?;
        Ok(created(access, "blobs", &digest))
    }

    /// Adds a chunk.
    pub(super) async fn receive(
        &self,
        access: &Access,
        id: &UploadId,
        request: Request<Body>,
    ) -> Answer {
        let upload = self.upload(access, id)?;
        let mut staging = upload.staging.lock().await;
        let staging = staging.as_mut().ok_or_else(RegistryError::unknown_upload)?;
        self.take(&upload, staging, request).await?;
        Ok(under_way(access, id, (StatusCode::ACCEPTED, staging.length_bytes())))
    }

    /// Adds the body of a request to an upload.
    async fn take(
        &self,
        upload: &Upload,
        staging: &mut StagedBlob<RealDisk>,
        request: Request<Body>,
    ) -> Result<(), RegistryError> {
        check_begin(request.headers(), staging.length_bytes())?;
        let stall = Duration::from_millis(self.context().config.artifacts.stall_ms);
        let mut body = request.into_body();
        let broken = |error: String| {
            RegistryError::new(Code::Unknown, format!("the request body was interrupted: {error}"))
        };
        while let Some(frame) =
            timeout(stall, body.frame()).await.map_err(|late| broken(late.to_string()))?
        {
            let frame = frame.map_err(|error| broken(error.to_string()))?;
            if let Ok(bytes) = frame.into_data() {
                let added = staging.append(&bytes).await;
                added.map_err(|error| match error {
                    artifact::StoreError::BlobTooLarge { .. } => {
                        RegistryError::new(Code::SizeInvalid, error)
                    }
                    error => node_registry::of_store(error).into(),
                })?;
            }
            upload.touch();
        }
        Ok(())
    }

    /// Takes the last chunk, which may be empty, and stores the blob on a majority.
    pub(super) async fn finish(
        &self,
        access: &Access,
        id: &UploadId,
        (query, request): (&Query, Request<Body>),
    ) -> Answer {
        let digest = query.get("digest").ok_or_else(|| {
            RegistryError::new(
                Code::DigestInvalid,
                "the last request of an upload must specify its digest",
            )
        })?;
        let digest = read_digest(digest)?;
        let upload = self.upload(access, id)?;
        let mut slot = upload.staging.lock().await;
        let staging = slot.as_mut().ok_or_else(RegistryError::unknown_upload)?;
        self.take(&upload, staging, request).await?;
        self.uploads().0.remove(id);
        let Some(mut staging) = slot.take() else { return Err(RegistryError::unknown_upload()) };
        let found = if digest.is_sha512() {
            staging.sha512().await.map(|hex| format!("sha512:{hex}"))
        } else {
            staging.sha256().await.map(|digest| digest.to_string())
        };
        let found = found.map_err(node_registry::of_store)?;
        if found != digest.as_str() {
            let message = format!("the content has the digest {found}, not {digest}");
            return Err(RegistryError::new(Code::DigestInvalid, message));
        }
        let blob = self.artifacts.keep_content(&access.tenant, staging).await?;
        self.name_blob(access, digest, blob).await
    }

    pub(super) async fn progress(&self, access: &Access, id: &UploadId) -> Answer {
        let upload = self.upload(access, id)?;
        let staging = upload.staging.lock().await;
        let received = staging.as_ref().ok_or_else(RegistryError::unknown_upload)?.length_bytes();
        Ok(under_way(access, id, (StatusCode::NO_CONTENT, received)))
    }

    pub(super) async fn cancel(&self, access: &Access, id: &UploadId) -> Answer {
        let upload = self.upload(access, id)?;
        let staging = upload.staging.lock().await.take();
        self.uploads().0.remove(id);
        drop(staging);
        Ok(empty(StatusCode::NO_CONTENT))
    }
}

/// Rejects a chunk that says that it begins elsewhere than at the end of the bytes so far.
fn check_begin(headers: &HeaderMap, received: u64) -> Result<(), RegistryError> {
    let Some(range) = headers.get(CONTENT_RANGE).and_then(|range| range.to_str().ok()) else {
        return Ok(());
    };
    let range = range.trim_start_matches("bytes").trim_start_matches([' ', '=']);
    let begin = range.split('-').next().and_then(|begin| begin.parse::<u64>().ok());
    if begin == Some(received) { Ok(()) } else { Err(RegistryError::out_of_order(received)) }
}

/// The answer while an upload goes on: where, and how many bytes have arrived.
fn under_way(
    access: &Access,
    id: &UploadId,
    (status, received): (StatusCode, u64),
) -> Response<Body> {
    let mut response = empty(status);
    let headers = response.headers_mut();
    add(headers, LOCATION, &format!("/v2/{}/blobs/uploads/{id}", access.name()));
    add(headers, RANGE, &format!("0-{}", received.saturating_sub(1)));
    add(headers, UPLOAD_ID, id.as_str());
    response
}
