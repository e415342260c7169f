//! `${content.version}` in the manifests of a request.

use super::{manifests::Manifests, version_keys::VersionKeys};
use api::{json::Schema, v1};
use manifest::Document;
use model::State;
use std::collections::BTreeMap;

/// Fills in the versions. A node opens no path, so those of packages that name any are `given` by the client.
pub(super) fn fill(
    schema: &Schema,
    documents: &mut [Document],
    tenant: &str,
    given: &BTreeMap<u32, String>,
    keys: &VersionKeys,
) {
    manifest::fill_content_versions(documents, tenant, |position, package| {
        let own = || {
            let paths = package.named_paths(schema, tenant).unwrap_or_default();
            paths.is_empty().then(|| package.version_for(&BTreeMap::new()))
        };
        let plain = given.get(&u32::try_from(position).ok()?).cloned().or_else(own)?;
        Some(keys.version(schema, package, tenant, plain))
    });
}

/// Leaves the content versions that are stored as they are, whatever their tags and the client's `images` mean now.
pub(super) fn keep_stored(
    state: &State,
    manifests: &mut Manifests,
    images: &mut Vec<v1::ManifestImage>,
) {
    for (position, entry) in manifests.entries.iter_mut().enumerate() {
        if let Ok((_, draft)) = &mut entry.read
            && entry.document.keep_stored(state, draft)
        {
            images.retain(|image| image.document as usize != position);
        }
    }
}
