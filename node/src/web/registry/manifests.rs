//! Manifests and indexes: of images, charts, signatures and anything else.

use super::{
    Access, Answer, Body, CONTENT_DIGEST, Query, RegistryService, add, created,
    failure::{Code, RegistryError},
    full,
};
use artifact::container::DOCUMENT_BYTES_MAX;
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::{
    Request, Response,
    header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue, X_CONTENT_TYPE_OPTIONS},
};
use model::{ContentDigest, ContentManifest, ContentName, ContentValue};
use node_core::{
    blocking::aside,
    limits::{PoolShare, QuotaOwner, parsed_size},
};
use serde::Deserialize;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, timeout_at};

const SUBJECT: HeaderName = HeaderName::from_static("oci-subject");
const TAG: HeaderName = HeaderName::from_static("oci-tag");

/// The fields that the registry reads of a manifest of any kind.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ManifestFields {
    media_type: Option<String>,
    pub(super) artifact_type: Option<String>,
    pub(super) config: Option<Descriptor>,
    #[serde(default)]
    layers: Vec<Descriptor>,
    /// Of the artifact manifests of an earlier specification.
    #[serde(default)]
    blobs: Vec<Descriptor>,
    #[serde(default)]
    manifests: Vec<Descriptor>,
    subject: Option<Descriptor>,
    #[serde(default)]
    pub(super) annotations: Option<serde_json::Map<String, serde_json::Value>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Descriptor {
    #[serde(default)]
    pub(super) media_type: String,
    digest: String,
    /// Places outside of this registry.
    #[serde(default)]
    urls: Option<Vec<String>>,
}

impl Descriptor {
    fn digest(&self) -> Result<ContentDigest, RegistryError> {
        self.digest.parse().map_err(|bad| {
            RegistryError::new(
                Code::ManifestInvalid,
                format!("the manifest names {}: {bad}", self.digest),
            )
        })
    }

    /// Whether its bytes may be elsewhere only, as base layers of Windows are.
    fn is_foreign(&self) -> bool {
        let elsewhere = self.urls.as_ref().is_some_and(|urls| !urls.is_empty());
        elsewhere
            || self.media_type.contains("nondistributable")
            || self.media_type.contains(".foreign.")
    }
}

impl ManifestFields {
    /// The blobs and manifests that must be in the repository. With `is_strict` even foreign ones must.
    fn uses(&self, is_strict: bool) -> Result<BTreeSet<ContentName>, RegistryError> {
        let blobs = self.config.iter().chain(&self.layers).chain(&self.blobs);
        let blobs = blobs
            .filter(|blob| is_strict || !blob.is_foreign())
            .map(|blob| blob.digest().map(ContentName::Blob));
        let manifests =
            self.manifests.iter().map(|manifest| manifest.digest().map(ContentName::Manifest));
        blobs.chain(manifests).collect()
    }
}

/// The manifest's record in the state.
struct Parts {
    media_type: String,
    uses: Vec<ContentName>,
    subject: Option<ContentDigest>,
}

impl Parts {
    /// Reads a manifest that was sent with this media type.
    fn of(bytes: &[u8], sent: Option<String>, is_strict: bool) -> Result<Self, RegistryError> {
        let invalid = |message: String| RegistryError::new(Code::ManifestInvalid, message);
        let manifest: ManifestFields = artifact::container::json(bytes)
            .map_err(|bad| invalid(format!("the manifest cannot be read: {bad}")))?;
        let media_type = match (sent, &manifest.media_type) {
            (Some(sent), Some(own)) if sent != *own => {
                let message =
                    format!("Content-Type is {sent}, but the manifest's mediaType is {own}");
                return Err(invalid(message));
            }
            (Some(sent), _) => sent,
            (None, Some(own)) => own.clone(),
            (None, None) => return Err(invalid("the manifest has no media type".to_owned())),
        };
        if !is_manifest_type(&media_type) {
            return Err(invalid(format!(
                "{media_type:?} is not the media type of a manifest or an index"
            )));
        }
        let subject = manifest.subject.as_ref().map(|subject| subject.digest()).transpose()?;
        Ok(Self { media_type, uses: manifest.uses(is_strict)?.into_iter().collect(), subject })
    }
}

/// Whether it is a vendor's JSON type, as those of manifests are. A browser shows none of these as a page.
fn is_manifest_type(media_type: &str) -> bool {
    let name =
        media_type.strip_prefix("application/vnd.").and_then(|rest| rest.strip_suffix("+json"));
    name.is_some_and(|name| {
        name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'))
    })
}

/// A manifest with its tags.
fn named(
    digest: &ContentDigest,
    manifest: ContentManifest,
    tags: Vec<String>,
) -> Vec<(ContentName, ContentValue)> {
    let name = ContentName::Manifest(digest.clone());
    let manifest = (name, ContentValue::Manifest(Box::new(manifest)));
    let tag = |tag: String| (ContentName::Tag(tag), ContentValue::Tag(digest.clone()));
    std::iter::once(manifest).chain(tags.into_iter().map(tag)).collect()
}

pub(super) fn manifest_response(bytes: Bytes, media_type: &str, digest: &str) -> Response<Body> {
    let length = HeaderValue::from(bytes.len());
    let mut response = Response::new(full(bytes));
    let headers = response.headers_mut();
    headers.insert(CONTENT_LENGTH, length);
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // Earlier releases and other registries accept any type.
    let media_type = if is_manifest_type(media_type) { media_type } else { "application/json" };
    add(headers, CONTENT_TYPE, media_type);
    add(headers, CONTENT_DIGEST, digest);
    response
}

impl RegistryService {
    pub(super) async fn manifest(&self, access: &Access, mut name: ContentName) -> Answer {
        let mut content = match self.find(access, name.clone()).await {
            Ok(content) => content,
            Err(failure) => return self.statement_part(access, &name).ok_or(failure),
        };
        if let ContentValue::Tag(digest) = content.value {
            name = ContentName::Manifest(digest);
            content = self.find(access, name.clone()).await?;
        }
        let (ContentValue::Manifest(manifest), ContentName::Manifest(digest)) =
            (&content.value, &name)
        else {
            return Err(RegistryError::unknown(&name, &access.name()));
        };
        let bytes = self.artifacts.whole_content(&access.tenant, manifest.blob).await?;
        Ok(manifest_response(bytes, &manifest.media_type, digest.as_str()))
    }

    pub(super) async fn put_manifest(
        &self,
        access: &Access,
        reference: ContentName,
        (query, request): (&Query, Request<Body>),
    ) -> Answer {
        self.check_level(access)?;
        let sent = request.headers().get(CONTENT_TYPE).and_then(|header| header.to_str().ok());
        let sent = sent.map(|text| text.split(';').next().unwrap_or(text).trim().to_owned());
        let mut memory =
            self.context().turns.bodies.open(Some(QuotaOwner::Tenant(access.tenant.clone())));
        let bytes = self.read(request, &mut memory).await?;
        let turn =
            self.artifacts.file_turn(&access.tenant, parsed_size(bytes.len() as u64)).await?;
        // A host would get a missing part from any repository of the tenant.
        let (text, is_strict) = (bytes.clone(), access.deployer.is_some());
        let Parts { media_type, uses: wanted, subject } =
            aside(move || (Parts::of(&text, sent, is_strict), turn)).await?.0?;
        let mut uses = Vec::new();
        for used in wanted {
            // An export has only the architectures that its installation had copied.
            let may_lack =
                query.get("partial") == Some("true") && matches!(used, ContentName::Manifest(_));
            match self.find(access, used.clone()).await {
                Ok(part) if self.may_name(access, &part) => uses.push(used),
                Err(_) if may_lack && !is_strict => {}
                _ => {
                    let message = format!("the repository has no {used}, which the manifest names");
                    return Err(RegistryError::new(Code::ManifestBlobUnknown, message));
                }
            }
        }
        let (digest, mut tags) = match reference {
            ContentName::Manifest(digest) => (Some(digest), Vec::new()),
            ContentName::Tag(tag) => (None, vec![tag]),
            ContentName::Blob(_) => return Err(RegistryError::method()),
        };
        tags.extend(query.all("tag").map(str::to_owned));
        let (digest, blob) = self.keep_manifest(access, bytes, digest).await?;
        let value = ContentManifest { blob, media_type, uses, subject: subject.clone() };
        self.put(access, named(&digest, value, tags)).await?;
        let mut response = created(access, "manifests", &digest);
        if let Some(subject) = subject {
            add(response.headers_mut(), SUBJECT, subject.as_str());
        }
        for tag in query.all("tag") {
            add(response.headers_mut(), TAG, tag);
        }
        Ok(response)
    }

    async fn read(
        &self,
        request: Request<Body>,
        memory: &mut PoolShare,
    ) -> Result<Bytes, RegistryError> {
        let limit = Duration::from_millis(self.context().config.server.call_timeout_ms);
        let (mut body, mut bytes, until) =
            (request.into_body(), BytesMut::new(), Instant::now() + limit);
        let broken = |error: String| {
            RegistryError::new(
                Code::Unknown,
                format!("the upload of the manifest was interrupted: {error}"),
            )
        };
        while let Some(frame) =
            timeout_at(until, body.frame()).await.map_err(|late| broken(late.to_string()))?
        {
            let frame = frame.map_err(|error| broken(error.to_string()))?;
            if let Ok(part) = frame.into_data() {
                if !memory.grow(part.len()) {
                    return Err(api::status::overloaded().into());
                }
                bytes.extend_from_slice(&part);
            }
            if bytes.len() as u64 > DOCUMENT_BYTES_MAX {
                let message = format!("a manifest may have at most {DOCUMENT_BYTES_MAX} bytes");
                return Err(RegistryError::new(Code::SizeInvalid, message));
            }
        }
        Ok(bytes.freeze())
    }

    /// Stores the bytes of a manifest on a majority, and checks their digest if the client stated one.
    async fn keep_manifest(
        &self,
        access: &Access,
        bytes: Bytes,
        stated: Option<ContentDigest>,
    ) -> Result<(ContentDigest, model::Blob), RegistryError> {
        let of_store = node_registry::of_store;
        let mut staging = self.artifacts.stage(self.artifacts.push_id()?).await?;
        staging.append(&bytes).await.map_err(of_store)?;
        let found = if stated.as_ref().is_some_and(ContentDigest::is_sha512) {
            format!("sha512:{}", staging.sha512().await.map_err(of_store)?)
        } else {
            staging.sha256().await.map_err(of_store)?.to_string()
        };
        if stated.is_some_and(|stated| stated.as_str() != found) {
            let message = format!("the manifest has the digest {found}");
            return Err(RegistryError::new(Code::DigestInvalid, message));
        }
        let digest = super::path::read_digest(&found)?;
        Ok((digest, self.artifacts.keep_content(&access.tenant, staging).await?))
    }
}
