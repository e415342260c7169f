//! Gets the manifests of other registries with few pulls: Docker Hub counts each `GET` of a manifest, but no `HEAD`.
//!
//! Only what the same tenant has stored or fetched counts as known. Knowing a digest gives no access to an image.

use super::{
    Artifacts, errors,
    pull::of_upstream,
    upstream::{ManifestAnswer, Upstream},
};
use artifact::Digest;
use bytes::Bytes;
use model::{Blob, Name};
use std::collections::VecDeque;
use storage::lock;
use tonic::Status;

const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
/// Most manifests in memory.
const RECENT_MAX: usize = 1_024;
/// Most memory for them, in bytes.
const RECENT_BYTES_MAX: usize = 8 << 20;

/// A manifest or an index, with its media type.
pub(crate) type Fetched = (Bytes, String);

/// The manifests that were fetched last. Plans and failed pulls store none, and are often repeated.
#[derive(Default)]
pub(crate) struct RecentManifests(VecDeque<(Name, Digest, Bytes)>);

impl RecentManifests {
    pub(crate) fn get(&self, tenant: &Name, digest: &Digest) -> Option<Bytes> {
        let found = self.0.iter().find(|(of, own, _)| of == tenant && own == digest);
        found.map(|(_, _, text)| text.clone())
    }

    pub(crate) fn add(&mut self, tenant: &Name, digest: Digest, text: Bytes) {
        self.0.retain(|(of, own, _)| of != tenant || *own != digest);
        self.0.push_back((tenant.clone(), digest, text));
        while self.0.len() > RECENT_MAX
            || self.0.iter().map(|(_, _, text)| text.len()).sum::<usize>() > RECENT_BYTES_MAX
        {
            self.0.pop_front();
        }
    }
}

impl Artifacts {
    /// The manifest that a tag or a digest means in another registry now.
    pub(crate) async fn current_manifest(
        &self,
        tenant: &Name,
        upstream: &Upstream,
        reference: &str,
    ) -> Result<Fetched, Status> {
        if reference.contains(':') && reference.parse::<Digest>().is_err() {
            let remedy = "write sha256: and all 64 hexadecimal digits";
            return Err(errors::field("reference", "the digest is not valid", remedy));
        }
        let is_known = |digest: Digest| {
            self.owned(tenant, &digest).is_some()
                || lock(&self.inner.manifests).get(tenant, &digest).is_some()
        };
        let answer = Box::pin(upstream.changed_manifest(reference, &is_known)).await;
        match answer.map_err(of_upstream)? {
            ManifestAnswer::Known(digest) => {
                self.manifest_by_digest(tenant, upstream, digest).await
            }
            ManifestAnswer::Sent(sent) => self.received(tenant, reference, sent),
        }
    }

    /// The manifest with this digest. The registry is asked only if the tenant lacks it.
    pub(crate) async fn manifest_by_digest(
        &self,
        tenant: &Name,
        upstream: &Upstream,
        digest: Digest,
    ) -> Result<Fetched, Status> {
        if let Some(text) = Box::pin(self.known_document(tenant, digest)).await {
            let media_type = media_type_of(&text);
            return Ok((text, media_type));
        }
        let reference = digest.to_string();
        let sent = Box::pin(upstream.manifest(&reference)).await.map_err(of_upstream)?;
        self.received(tenant, &reference, sent)
    }

    /// A document that the tenant has. After a restore the state may name one that no node has.
    pub(crate) async fn known_document(&self, tenant: &Name, digest: Digest) -> Option<Bytes> {
        let recent = lock(&self.inner.manifests).get(tenant, &digest);
        if recent.is_some() {
            return recent;
        }
        let size_bytes = self.owned(tenant, &digest)?;
        let blob = Blob { digest: model::Digest(*digest.as_bytes()), size_bytes };
        if !self.is_available(tenant, blob).await {
            return None;
        }
        self.whole_content(tenant, blob).await.ok().filter(|text| Digest::of(text) == digest)
    }

    fn received(&self, tenant: &Name, reference: &str, sent: Fetched) -> Result<Fetched, Status> {
        let digest = Digest::of(&sent.0);
        if reference.contains(':') && reference != digest.to_string() {
            return Err(Status::data_loss(
                "the registry sent a manifest that does not match its digest",
            ));
        }
        lock(&self.inner.manifests).add(tenant, digest, sent.0.clone());
        Ok(sent)
    }
}

/// Docker's formats always state their media type, and those of OCI may leave it out.
fn media_type_of(text: &[u8]) -> String {
    let fields: serde_json::Value = artifact::container::json(text).unwrap_or_default();
    let usual = if fields["manifests"].is_array() { OCI_INDEX } else { artifact::chart::MANIFEST };
    fields["mediaType"].as_str().unwrap_or(usual).to_owned()
}
