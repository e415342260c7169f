//! Finds the stored content versions of packages with passwords, which only a control node can compute.

use super::Resource;
use crate::{command::Session, content_version, manifest_files::ManifestFiles};
use api::{rpc, v1};

/// Gives such packages the names that an `apply` of the same files has.
pub(super) async fn correct(session: &Session, files: &ManifestFiles, resources: &mut [Resource]) {
    let content_versions = content_version::by_position(&files.documents);
    let has_passwords = |package: &manifest::Document| package.version_prefix(&[]).is_some();
    if content_versions.is_empty() || !files.documents.iter().any(has_passwords) {
        return;
    }
    let request = v1::ApplyManifestsRequest {
        tenant: files.tenant.clone(),
        files: files.files.clone(),
        content_versions,
        validate_only: true,
        ..Default::default()
    };
    // Without an answer, the deletion reports the version that it does not find.
    let Ok(plan) = Box::pin(session.client.call(rpc::apply::ApplyManifests, request)).await else {
        return;
    };
    for (_, resource) in resources {
        let Some((package, _)) = resource.split_once("/versions/content-") else { continue };
        let start = format!("{package}/versions/content-");
        if let Some(stored) =
            plan.outcomes.iter().find(|outcome| outcome.resource.starts_with(&start))
        {
            resource.clone_from(&stored.resource);
        }
    }
}
