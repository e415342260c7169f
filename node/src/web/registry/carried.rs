//! Images that a tenant's charts carry under the name of another tenant, as those of extensions do.
//!
//! An agent gets them from its own tenant's copy, so the other tenant's repository stays closed.

use super::{
    Body, RegistryService, RepositoryAction,
    failure::RegistryError,
    manifests::manifest_response,
    path::{RegistryRoute, TenantRepository},
};
use artifact::Reference;
use hyper::{HeaderMap, Method, Response};
use identity::Principal;
use model::{Blob, ChartSpec, ContentName, Digest, Name, State};

/// A host's request for a part of an image.
struct Wanted<'a> {
    tenant: &'a Name,
    host: &'a Name,
    /// With the other tenant.
    repository: String,
    name: ContentName,
}

impl Wanted<'_> {
    /// Versions may have different images under one tag, so the host's own come first, and then the newest.
    fn find(&self, state: &State) -> Option<Blob> {
        let mut jobs = state.jobs_on(self.tenant, self.host);
        jobs.find_map(|(_, job)| self.in_chart(state, &job.workload.process.chart)).or_else(|| {
            let found = state.packages_of(self.tenant).filter_map(|package| {
                let mut all = package.applications.iter();
                let blob =
                    all.find_map(|application| self.in_chart(state, &application.process.chart))?;
                Some((package.meta.revision, blob))
            });
            found.max_by_key(|(revision, _)| *revision).map(|(_, blob)| blob)
        })
    }

    fn in_chart(&self, state: &State, chart: &ChartSpec) -> Option<Blob> {
        chart.images.iter().filter(|text| text.contains(&self.repository)).find_map(|text| {
            let named =
                Reference::read(text).ok().filter(|named| named.repository == self.repository)?;
            let image = state.images.get(&(self.tenant.clone(), model::pinned_image(text)?.1))?;
            let top = Blob { digest: image.digest, size_bytes: image.size_bytes };
            match &self.name {
                ContentName::Tag(tag) => (!tag.is_empty() && *tag == named.tag).then_some(top),
                ContentName::Manifest(digest) | ContentName::Blob(digest) => {
                    let digest: Digest = digest.as_str().parse().ok()?;
                    let mut parts = image.parts.blobs.iter().copied().chain([top]);
                    parts.find(|part| part.digest == digest)
                }
            }
        })
    }
}

impl RegistryService {
    /// `None` unless an agent pulls such an image.
    pub(super) async fn carried(
        &self,
        caller: &Principal,
        target: &RegistryRoute,
        (method, headers): (&Method, &HeaderMap),
    ) -> Result<Option<Response<Body>>, RegistryError> {
        let ((owner, repository), name): (&TenantRepository, _) = match target {
            RegistryRoute::Blob(place, digest) => (place, ContentName::Blob(digest.clone())),
            RegistryRoute::Manifest(place, name) => (place, name.clone()),
            _ => return Ok(None),
        };
        let Principal::Agent { tenant, host } = caller else { return Ok(None) };
        if owner == tenant || !matches!(*method, Method::GET | Method::HEAD) {
            return Ok(None);
        }
        let wanted = Wanted { tenant, host, repository: format!("{owner}/{repository}"), name };
        let mut found = wanted.find(&self.context().fork().0);
        if found.is_none() {
            self.context().linearize(self.deadline()).await?;
            found = wanted.find(&self.context().fork().0);
        }
        let Some(blob) = found else { return Ok(None) };
        let own = (tenant.clone(), repository.clone());
        let access = self.access(caller.clone(), own, RepositoryAction::Pull).await?;
        if let ContentName::Blob(digest) = &wanted.name {
            return self.send_blob(&access, (digest, blob), (method, headers)).await.map(Some);
        }
        let bytes = self.artifacts.whole_content(tenant, blob).await?;
        let media_type = artifact::archive::media_type_of(&bytes);
        Ok(Some(manifest_response(bytes, &media_type, &blob.digest.to_string())))
    }
}
