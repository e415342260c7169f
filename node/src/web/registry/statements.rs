//! Signed statements of releases as referrers of their images. They are derived from the state at each request, so
//! a revocation replaces a certificate at once.

use super::{Access, Body, CONTENT_DIGEST, RegistryService, add, full};
use crate::keys::statement::PAYLOAD_TYPE;
use artifact::{Digest, chart::MANIFEST};
use hyper::{
    Response,
    header::{CONTENT_LENGTH, CONTENT_TYPE},
};
use model::{ContentDigest, ContentName, ContentValue};
use serde_json::{Value, json};

const ENVELOPE: &str = "application/vnd.dsse.envelope.v1+json";
const EMPTY: (&str, &str) = ("application/vnd.oci.empty.v1+json", "{}");

/// A statement about one image.
struct Referrer {
    subject: ContentDigest,
    manifest: String,
    envelope: String,
    annotations: Value,
}

fn descriptor((media_type, text): (&str, &str)) -> Value {
    json!({ "mediaType": media_type, "digest": Digest::of(text.as_bytes()).to_string(), "size": text.len() })
}

impl RegistryService {
    /// The tenant's statements about the images of a repository.
    fn statements(&self, access: &Access) -> Vec<Referrer> {
        let (state, _) = self.context().fork();
        let mut found = Vec::new();
        for (key, release) in state
            .releases_of(&access.tenant, None)
            .filter(|(_, release)| !release.statement.is_empty() && !release.retired)
        {
            for subject in release.images.iter().map(|image| ContentDigest::from(*image)) {
                let content =
                    state.contents.get(&access.at(ContentName::Manifest(subject.clone())));
                let Some(ContentValue::Manifest(image)) = content.map(|content| &content.value)
                else {
                    continue;
                };
                let mut layer = descriptor((ENVELOPE, &release.statement));
                layer["annotations"] =
                    json!({ "org.opencontainers.image.title": "statement.json" });
                let annotations = json!({ "muster.release": key.to_string(), "muster.decision": release.by_tenant });
                let manifest = json!({
                    "schemaVersion": 2, "mediaType": MANIFEST, "artifactType": PAYLOAD_TYPE,
                    "config": descriptor(EMPTY), "layers": [layer], "annotations": annotations,
                    "subject": { "mediaType": image.media_type, "digest": subject, "size": image.blob.size_bytes },
                });
                found.push(Referrer {
                    subject,
                    manifest: manifest.to_string(),
                    envelope: release.statement.clone(),
                    annotations,
                });
            }
        }
        found
    }

    /// The entries for the list of an image's referrers.
    pub(super) fn statements_about(&self, access: &Access, subject: &ContentDigest) -> Vec<Value> {
        let entry = |statement: Referrer| {
            let mut entry = descriptor((MANIFEST, &statement.manifest));
            (entry["artifactType"], entry["annotations"]) =
                (PAYLOAD_TYPE.into(), statement.annotations);
            entry
        };
        self.statements(access)
            .into_iter()
            .filter(|statement| statement.subject == *subject)
            .map(entry)
            .collect()
    }

    /// The manifest or blob of a statement.
    pub(super) fn statement_part(
        &self,
        access: &Access,
        name: &ContentName,
    ) -> Option<Response<Body>> {
        let all = self.statements(access);
        let (digest, parts): (_, Vec<(&str, &str)>) = match name {
            ContentName::Manifest(digest) => {
                (digest, all.iter().map(|statement| (MANIFEST, &*statement.manifest)).collect())
            }
            ContentName::Blob(digest) => (
                digest,
                all.iter()
                    .flat_map(|statement| [(ENVELOPE, &*statement.envelope), EMPTY])
                    .collect(),
            ),
            ContentName::Tag(_) => return None,
        };
        let (media_type, text) =
            parts.into_iter().find(|part| descriptor(*part)["digest"] == digest.as_str())?;
        let mut response = Response::new(full(text.to_owned()));
        add(response.headers_mut(), CONTENT_TYPE, media_type);
        add(response.headers_mut(), CONTENT_LENGTH, &text.len().to_string());
        add(response.headers_mut(), CONTENT_DIGEST, digest.as_str());
        Some(response)
    }
}
