//! Lists: repositories, tags, and manifests that are about another one.

use super::{
    Access, Answer, Query, RegistryService, add,
    failure::{Code, RegistryError},
    full,
    manifests::ManifestFields,
};
use consensus::Ledger;
use hyper::{
    Response,
    header::{CONTENT_TYPE, HeaderName, LINK},
};
use identity::Principal;
use model::{ContentDigest, ContentName, ContentValue, Name, Repository, Role, State};
use node_core::limits::parsed_size;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

/// A page of referrers ends after manifests of this size.
const REFERRERS_PAGE_BYTES: u64 = 1 << 20;

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const FILTERS: HeaderName = HeaderName::from_static("oci-filters-applied");
/// Most entries of a page.
const PAGE_MAX: usize = 1_000;

/// One page of a list, and whether more follow.
struct Page(Vec<String>, bool);

impl Page {
    /// Takes as many entries as the query asks for.
    fn of(query: &Query, entries: impl Iterator<Item = String>) -> Result<Self, RegistryError> {
        let number = match query.get("n") {
            None => PAGE_MAX,
            Some(number) => number
                .parse::<usize>()
                .map_err(|_| RegistryError::new(Code::Unsupported, "n is not a number"))?
                .min(PAGE_MAX),
        };
        let mut entries: Vec<String> = entries.take(number + 1).collect();
        let more = entries.len() > number;
        entries.truncate(number);
        Ok(Self(entries, more && number > 0))
    }

    /// The answer, with a link to the next page.
    fn answer(self, path: &str, list: impl FnOnce(&[String]) -> Value) -> Answer {
        let Self(entries, more) = self;
        let mut response = Response::new(full(list(&entries).to_string()));
        add(response.headers_mut(), CONTENT_TYPE, "application/json");
        if more && let Some(last) = entries.last() {
            let link = format!("<{path}?n={}&last={last}>; rel=\"next\"", entries.len());
            add(response.headers_mut(), LINK, &link);
        }
        Ok(response)
    }
}

impl RegistryService {
    /// The repositories that the caller may read.
    pub(super) fn catalog(&self, caller: &Principal, query: &Query) -> Answer {
        let last = query.get("last").and_then(|last| super::path::read_place(last).ok());
        let page = self.context().ledger.read(|state| {
            let visible = node_core::access::visible_to(state, caller, Role::Viewer);
            let first = state.repository_after(last.as_ref());
            let all = std::iter::successors(first, |last| state.repository_after(Some(last)));
            Page::of(
                query,
                all.filter(|(tenant, repository)| {
                    visible.contains(tenant) && repository.npm_package().is_none()
                })
                .map(join),
            )
        });
        page?.answer("/v2/_catalog", |names| json!({ "repositories": names }))
    }

    pub(super) fn tags(&self, access: &Access, query: &Query) -> Answer {
        let last = query.get("last").unwrap_or_default();
        let page = self.context().ledger.read(|state: &State| {
            let mut content = state.contents_of(&access.tenant, &access.repository);
            if content.next().is_none() {
                let message = format!("there is no repository {}", access.name());
                return Err(RegistryError::new(Code::NameUnknown, message));
            }
            let tags = state.tags_after(&access.tenant, &access.repository, last);
            Page::of(query, tags.map(str::to_owned))
        });
        let name = access.name();
        let path = format!("/v2/{name}/tags/list");
        page?.answer(&path, |tags| json!({ "name": name, "tags": tags }))
    }

    /// The manifests whose subject is `digest`, such as signatures of an image.
    pub(super) async fn referrers(
        &self,
        access: &Access,
        digest: ContentDigest,
        query: &Query,
    ) -> Answer {
        let found: Vec<_> = self.context().ledger.read(|state| {
            let rows = state.contents_of(&access.tenant, &access.repository);
            let about = |(name, row): (&ContentName, &model::Content)| match (name, &row.value) {
                (ContentName::Manifest(own), ContentValue::Manifest(manifest))
                    if manifest.subject.as_ref() == Some(&digest) =>
                {
                    Some((own.clone(), manifest.clone()))
                }
                _ => None,
            };
            rows.filter_map(about).collect()
        });
        let wanted = query.get("artifactType");
        let mut manifests = self.statements_about(access, &digest);
        manifests.retain(|manifest| wanted.is_none_or(|wanted| manifest["artifactType"] == wanted));
        let (subject, last, mut size, mut next) = (digest, query.get("last"), 0, None);
        if last.is_some() {
            manifests.clear();
        }
        let memory = parsed_size(found.iter().map(|(_, row)| row.blob.size_bytes).sum());
        let _turn = self.artifacts.file_turn(&access.tenant, memory).await?;
        let mut found =
            found.into_iter().filter(|(digest, _)| last < Some(digest.as_str())).peekable();
        while let Some((digest, row)) = found.next_if(|_| size < REFERRERS_PAGE_BYTES) {
            size += row.blob.size_bytes;
            next = Some(digest.clone());
            let bytes = self.artifacts.whole_content(&access.tenant, row.blob).await?;
            let Ok(manifest) = artifact::container::json::<ManifestFields>(&bytes) else {
                continue;
            };
            // An image manifest without an artifact type has that of its configuration.
            let kind = manifest.artifact_type.or(manifest.config.map(|config| config.media_type));
            if wanted.is_some() && kind.as_deref() != wanted {
                continue;
            }
            let mut descriptor = json!({
                "mediaType": row.media_type,
                "digest": digest.as_str(),
                "size": row.blob.size_bytes,
            });
            if let Some(kind) = kind {
                descriptor["artifactType"] = kind.into();
            }
            if let Some(annotations) = manifest.annotations {
                descriptor["annotations"] = annotations.into();
            }
            manifests.push(descriptor);
        }
        let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests});
        let mut response = Response::new(full(index.to_string()));
        add(response.headers_mut(), CONTENT_TYPE, INDEX);
        if let Some(last) = next.filter(|_| found.peek().is_some()) {
            let filter = wanted.map(|kind| utf8_percent_encode(kind, NON_ALPHANUMERIC));
            let filter =
                filter.map(|encoded| format!("&artifactType={encoded}")).unwrap_or_default();
            let link = format!(
                "</v2/{}/referrers/{subject}?last={last}{filter}>; rel=\"next\"",
                access.name()
            );
            add(response.headers_mut(), LINK, &link);
        }
        if wanted.is_some() {
            add(response.headers_mut(), FILTERS, "artifactType");
        }
        Ok(response)
    }
}

fn join((tenant, repository): (Name, Repository)) -> String {
    format!("{tenant}/{repository}")
}
