//! The product that a deployment belongs to, and the versions of it that the deployment ran.

use crate::{Deployment, DeploymentSpec, Name, Revision, State, Version, limits::RAN_VERSIONS_MAX};
use serde::{Deserialize, Serialize};

/// The past of a deployment that has run a version of a product.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProductHistory {
    /// The product.
    pub product: Name,
    /// Its versions that reached all clusters before a later change, the last one at the end.
    pub versions: Vec<Version>,
    /// Revision of the last return to an older version. Certifications before it are not followed.
    pub returned_at: Revision,
}

impl State {
    /// The product of a deployment. Rows of earlier releases have only their recent specs to tell it.
    pub(crate) fn product_of<'a>(&self, tenant: &Name, row: &'a Deployment) -> Option<&'a Name> {
        if self.is_before(10) || self.releases.is_empty() {
            return None;
        }
        let is_release = |spec: &&DeploymentSpec| self.releases.contains(&spec.release(tenant));
        let of = |spec: &'a DeploymentSpec| &spec.package;
        (Some(&row.spec).filter(is_release).map(of))
            .or(row.history.as_ref().map(|history| &history.product))
            .or_else(|| {
                row.revisions.iter().map(|revision| &revision.spec).rfind(is_release).map(of)
            })
    }

    /// The history of a deployment up to its last spec that reached all clusters.
    pub(crate) fn history_of(&self, tenant: &Name, row: &Deployment) -> Option<ProductHistory> {
        let product = self.product_of(tenant, row)?.clone();
        let stored = row.history.as_deref().filter(|history| history.product == product);
        let earlier =
            row.revisions.iter().map(|revision| &revision.spec).filter(|_| stored.is_none());
        let mut versions = stored.map(|history| history.versions.clone()).unwrap_or_default();
        for spec in earlier.chain([row.stable_spec()]).filter(|spec| spec.package == product) {
            versions.retain(|version| *version != spec.version);
            versions.push(spec.version.clone());
        }
        versions.drain(..versions.len().saturating_sub(RAN_VERSIONS_MAX));
        let returned_at = stored.map(|history| history.returned_at).unwrap_or_default();
        Some(ProductHistory { product, versions, returned_at })
    }

    /// The history of a deployment that gets `spec` at `revision`.
    pub(crate) fn history_after(
        &self,
        tenant: &Name,
        before: Option<&Deployment>,
        spec: &DeploymentSpec,
        revision: Revision,
    ) -> Option<Box<ProductHistory>> {
        let earlier = before.and_then(|row| self.history_of(tenant, row));
        let release = self.releases.get(&spec.release(tenant));
        let Some(release) = release.filter(|_| !self.is_before(10)) else {
            return earlier.map(Box::new);
        };
        let mut history =
            earlier.filter(|history| history.product == spec.package).unwrap_or_else(|| {
                ProductHistory {
                    product: spec.package.clone(),
                    versions: Vec::new(),
                    returned_at: Revision(0),
                }
            });
        let left = before.and_then(|row| self.releases.get(&row.spec.release(tenant)));
        if left.is_some_and(|left| left.submitted > release.submitted) {
            history.returned_at = revision;
        } else if before.is_some_and(|row| !*row.spec.follows_certified) && *spec.follows_certified
        {
            history.returned_at = Revision(0);
        }
        Some(Box::new(history))
    }
}
