//! Looks for a signature in another registry, with few pulls: Docker Hub counts each `GET` of a manifest.
//!
//! A manifest or a layer that does not sign an image never will, so it is read once. A repeated search therefore costs no
//! pull while nothing has changed, and one that was interrupted continues.

use super::{Search, entries, signature_layers};
use crate::{
    manifests::RecentManifests,
    upstream::{Endpoint, ManifestAnswer, Upstream, UpstreamError},
};
use artifact::Digest;
use bytes::Bytes;
use futures::future::join_all;
use identity::cosign;
use model::Name;
use serde_json::Value;
use std::{collections::BTreeSet, sync::Mutex};
use storage::lock;

/// Most manifests and layers that a node remembers.
const SEARCHED_MAX: usize = 1 << 16;
/// Most manifests that are fetched at a time.
const AT_ONCE_MAX: usize = 16;
/// A few broken referrers must not hide a signature, but a registry that limits the rate is left alone.
const FAILURES_MAX: usize = 3;

/// The keys that have signed.
type Found = Result<BTreeSet<String>, UpstreamError>;

/// Hashes of the manifests and layers that were searched in vain.
pub(crate) type Searched = Mutex<BTreeSet<Digest>>;

/// The search for the signatures of one image in one repository.
pub(super) struct RemoteSearch<'a> {
    tenant: &'a Name,
    upstream: &'a Upstream,
    search: &'a Search,
    recent: &'a Mutex<RecentManifests>,
    searched: &'a Searched,
    /// A result holds only for the same tenant, image and keys.
    scope: Digest,
}

/// An answer that only says that there is no such thing is no error.
fn if_there<T>(answer: Result<T, UpstreamError>) -> Result<Option<T>, UpstreamError> {
    match answer {
        Err(
            UpstreamError::Missing(_) | UpstreamError::Absent(_) | UpstreamError::Denied { .. },
        ) => Ok(None),
        answer => answer.map(Some),
    }
}

impl<'a> RemoteSearch<'a> {
    pub(super) fn new(
        tenant: &'a Name,
        upstream: &'a Upstream,
        search: &'a Search,
        (recent, searched): (&'a Mutex<RecentManifests>, &'a Searched),
    ) -> Self {
        let scope = Digest::of(format!("{tenant} {} {:?}", search.image, search.keys).as_bytes());
        Self { tenant, upstream, search, recent, searched, scope }
    }

    fn mark(&self, part: &str) -> Digest {
        Digest::of(format!("{} {part}", self.scope).as_bytes())
    }

    fn was_searched(&self, part: &str) -> bool {
        lock(self.searched).contains(&self.mark(part))
    }

    fn remember(&self, part: &str) {
        let mut searched = lock(self.searched);
        if searched.len() >= SEARCHED_MAX {
            searched.pop_first();
        }
        searched.insert(self.mark(part));
    }

    /// Ends at the first signature. An error of the mirror does not count.
    pub(super) async fn run(self) -> Found {
        let mut found = Ok(BTreeSet::new());
        for endpoint in self.upstream.endpoints() {
            found = Box::pin(self.at(endpoint)).await;
            if found.as_ref().is_ok_and(|signers| !signers.is_empty()) {
                break;
            }
        }
        found
    }

    async fn at(&self, endpoint: &Endpoint) -> Found {
        let mut listed = Vec::new();
        for tag in self.search.tags() {
            let Some(document) = Box::pin(self.tagged(endpoint, &tag)).await? else { continue };
            let signers = Box::pin(self.in_layers(&document)).await?.unwrap_or_default();
            if !signers.is_empty() {
                return Ok(signers);
            }
            listed.extend(entries(&document, "manifests"));
        }
        // A registry without this API may answer with any error, so one counts only if nothing is found.
        let pages = if_there(Box::pin(self.upstream.referrers(endpoint, &self.search.image)).await);
        if let Ok(Some(pages)) = &pages {
            for page in pages.iter().rev() {
                listed.extend(entries(page, "manifests"));
            }
        }
        let signers = self.in_listed(self.candidates(listed)).await?;
        if signers.is_empty() { pages.map(|_| signers) } else { Ok(signers) }
    }

    async fn tagged(&self, endpoint: &Endpoint, tag: &str) -> Result<Option<Bytes>, UpstreamError> {
        let known = |digest: Digest| lock(self.recent).get(self.tenant, &digest);
        let is_known = |digest: Digest| known(digest).is_some();
        let answer = self.upstream.companion(endpoint, (tag, &self.search.image), &is_known).await;
        Ok(match if_there(answer)? {
            Some(ManifestAnswer::Known(digest)) => known(digest),
            Some(ManifestAnswer::Sent((text, _))) => {
                lock(self.recent).add(self.tenant, Digest::of(&text), text.clone());
                Some(text)
            }
            None => None,
        })
    }

    /// The manifests that are worth a pull, the most likely first.
    fn candidates(&self, mut listed: Vec<(Value, Digest)>) -> Vec<Digest> {
        let mut seen = BTreeSet::new();
        listed.retain(|(entry, digest)| {
            cosign::claims_signature(entry) != Some(false)
                && seen.insert(*digest)
                && !self.was_searched(&digest.to_string())
        });
        listed.sort_by_key(|(entry, _)| cosign::claims_signature(entry).is_none());
        listed.into_iter().map(|(_, digest)| digest).collect()
    }

    /// Begins with one manifest, because that is usually the signature, and then takes more at a time.
    async fn in_listed(&self, digests: Vec<Digest>) -> Found {
        let (mut rest, mut at_once, mut failures) = (digests.as_slice(), 1, Vec::new());
        while !rest.is_empty() && failures.len() < FAILURES_MAX {
            let (now, later) = rest.split_at(rest.len().min(at_once));
            let mut searches = Vec::new();
            for digest in now {
                searches.push(Box::pin(self.in_manifest(*digest)));
            }
            for found in join_all(searches).await {
                match found {
                    Ok(signers) if signers.is_empty() => {}
                    Ok(signers) => return Ok(signers),
                    Err(error) => failures.push(error),
                }
            }
            (rest, at_once) = (later, AT_ONCE_MAX.min(2 * at_once));
        }
        failures.pop().map_or(Ok(BTreeSet::new()), Err)
    }

    async fn in_manifest(&self, digest: Digest) -> Found {
        let name = digest.to_string();
        let Some((text, _)) = if_there(self.upstream.manifest(&name).await)? else {
            return Ok(BTreeSet::new());
        };
        let fields: Value = artifact::container::json(&text).unwrap_or_default();
        let signers = match cosign::claims_signature(&fields) {
            Some(false) => Some(BTreeSet::new()),
            _ => self.in_layers(&text).await?,
        };
        if signers.as_ref().is_some_and(BTreeSet::is_empty) && Digest::of(&text) == digest {
            self.remember(&name);
        }
        Ok(signers.unwrap_or_default())
    }

    /// The signers of the first layer that has any; `None` if there are none, but a layer may still arrive.
    async fn in_layers(&self, manifest: &[u8]) -> Result<Option<BTreeSet<String>>, UpstreamError> {
        let mut is_complete = true;
        for (layer, digest) in Vec::from_iter(signature_layers(manifest)) {
            // The signature may be in the annotations, so the digest does not identify it.
            let name = layer.to_string();
            if self.was_searched(&name) {
                continue;
            }
            let Some(response) = if_there(self.upstream.blob(&digest, 0).await)? else {
                is_complete = false;
                continue;
            };
            let content = self.upstream.document(response).await?;
            let signers = self.search.signers_of(&layer, &content);
            if !signers.is_empty() {
                return Ok(Some(signers));
            }
            if Digest::of(&content) == digest {
                self.remember(&name);
            } else {
                is_complete = false;
            }
        }
        Ok(is_complete.then(BTreeSet::new))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{tests::serve_bodies, upstream::UpstreamLocation};
    use artifact::Reference;
    use node_core::egress::EgressFilter;
    use serde_json::json;
    use std::{collections::BTreeMap, sync::Arc};

    /// A key, and its signature of the payload that `signature` writes.
    const KEY: &str = "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEkukmIzX6AfhctwIiyamIW7S4MPosFKzMSrZON9/Oy7gAnDEe0jZXbjdHk/16bWbzDdeiLO7UtI54mS4FKm1hyQ==";
    const SIGNATURE: &str = "MEUCIQDMwIBTgtS9HjhidT18swdAZ+B7BCzBOIaMtYWMHLCcHAIgKHVfP8h95254JLnnAliIWtVr1xKt8C7jaq2oQKGW+54=";

    /// The documents of a registry by their paths, and the number of its pulls.
    #[derive(Default)]
    struct Registry {
        documents: BTreeMap<String, String>,
        pulls: usize,
    }

    impl Registry {
        fn add(&mut self, folder: &str, document: &Value) -> String {
            let digest = Digest::of(document.to_string().as_bytes()).to_string();
            self.documents.insert(format!("{folder}/{digest}"), document.to_string());
            digest
        }

        /// Stores a signature, and returns its entry for a list.
        fn signature(&mut self, image: &str) -> Value {
            let payload = json!({ "critical": { "image": { "docker-manifest-digest": image } } });
            let layer = json!({
                "mediaType": "application/vnd.dev.cosign.simplesigning.v1+json",
                "digest": self.add("blobs", &payload),
                "size": 100,
                "annotations": { "dev.cosignproject.cosign/signature": SIGNATURE },
            });
            json!({ "digest": self.add("manifests", &json!({ "layers": [layer] })) })
        }

        fn answer(&mut self, request: &str) -> (String, String) {
            let path = request.split(' ').nth(1).unwrap().trim_start_matches("/v2/web/");
            let is_get = request.starts_with("get ");
            self.pulls += usize::from(is_get && path.starts_with("manifests/"));
            let Some(text) = self.documents.get(path) else {
                return ("404 No".to_owned(), String::new());
            };
            let mut head =
                format!("200 OK\r\nDocker-Content-Digest: {}", Digest::of(text.as_bytes()));
            if self.documents.contains_key(&format!("{path}?page=2")) {
                head = format!("{head}\r\nLink: </v2/web/{path}?page=2>; rel=next");
            }
            (head, if is_get { text.clone() } else { String::new() })
        }
    }

    #[tokio::test]
    async fn signature_is_found_among_many_attestations_and_no_manifest_is_pulled_twice() {
        let mut registry = Registry::default();
        let image = registry.add("manifests", &json!({}));
        let signature = registry.signature(&image);
        let mut attestations = Vec::new();
        for number in 0..150 {
            attestations
                .push(json!({ "digest": registry.add("manifests", &json!({ "n": number })) }));
        }
        let sbom = json!({
            "digest": Digest::of(b"sbom").to_string(),
            "annotations": { "dev.sigstore.bundle.predicateType": "https://spdx.dev/Document" },
        });
        let index = |entries: &[Value]| json!({ "manifests": entries }).to_string();
        let tag = format!("manifests/{}", image.replace(':', "-"));
        registry.documents.insert(tag, index(&attestations));
        registry.documents.insert(format!("referrers/{image}"), index(&[sbom]));

        let registry = Arc::new(Mutex::new(registry));
        let served = registry.clone();
        let address = serve_bodies(move |request| lock(&served).answer(request)).await;
        let (tenant, name) = (Name::new("acme").unwrap(), format!("{address}/web"));
        let reference = Reference::read(&name).unwrap();
        let place = UpstreamLocation::of(&model::State::default(), &tenant, &reference);
        let upstream =
            Upstream::new(place, None, None, &[address], EgressFilter::default()).unwrap();
        let keys = BTreeSet::from([KEY.to_owned()]);
        let search = Search { image: image.clone(), keys: keys.clone(), signers: BTreeSet::new() };
        let (recent, searched) = (Mutex::default(), Searched::default());
        let check = async || {
            let remote = RemoteSearch::new(&tenant, &upstream, &search, (&recent, &searched));
            let signers = remote.run().await.unwrap();
            (signers, std::mem::take(&mut lock(&registry).pulls))
        };
        assert_eq!(check().await, (BTreeSet::new(), 151));
        assert_eq!(check().await, (BTreeSet::new(), 0));

        let page = format!("referrers/{image}?page=2");
        lock(&registry).documents.insert(page, index(&[signature]));
        assert_eq!(check().await, (keys.clone(), 1));
        lock(&searched).clear();
        assert_eq!(check().await, (keys, 151));
    }
}
