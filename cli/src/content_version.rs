//! `${content.version}` in manifests of this machine. Named files are read as in a commit, so a Git source finds the same version.

use crate::{client::load_schema, failure::Failure};
use artifact::tree::{NamedFiles, TreeError};
use manifest::{Document, PathRole};
use std::{collections::BTreeMap, path::Path};

/// Fills in the versions. `tenant` is the default tenant.
pub(crate) fn fill(documents: &mut [Document], tenant: &str) -> Result<(), Failure> {
    if !documents.iter().any(Document::wants_content_version) {
        return Ok(());
    }
    let (schema, mut errors) = (load_schema()?, manifest::Errors::new());
    manifest::fill_content_versions(documents, tenant, |_, package| {
        let mut digests = BTreeMap::new();
        // The errors of the manifest itself are reported with those of the others.
        for named in package.named_paths(&schema, tenant).unwrap_or_default() {
            match files(&Path::new(package.file()).with_file_name(&named.text), &named.role) {
                Ok(found) => _ = digests.insert(named.field, found.digest().to_string()),
                Err(error) => {
                    errors.push(package.error_at(&named.field, error.to_string(), error.remedy()));
                }
            }
        }
        Some(package.version_for(&digests))
    });
    if errors.is_empty() {
        return Ok(());
    }
    Err(Failure::from_status(&api::status::manifest_errors::status(errors, None)))
}

/// The versions of the packages, as a request has them.
pub(crate) fn by_position(documents: &[Document]) -> BTreeMap<u32, String> {
    let packages = documents
        .iter()
        .zip(0..)
        .filter(|(document, _)| document.kind() == Some(manifest::Kind::Package));
    packages
        .filter_map(|(package, position)| Some((position, package.content_version()?.to_owned())))
        .collect()
}

fn files(path: &Path, role: &PathRole) -> Result<NamedFiles, TreeError> {
    match role {
        PathRole::Image { .. } => NamedFiles::on_disk(path, NamedFiles::image),
        PathRole::Content { .. } => NamedFiles::on_disk(path, NamedFiles::content),
        PathRole::Icon => NamedFiles::on_disk(path, NamedFiles::file),
    }
}
