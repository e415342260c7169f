//! Uploads the files that the volumes of a manifest name by a path.

use super::path_error;
use crate::{
    command::{Session, image},
    failure::Failure,
};
use api::v1;
use artifact::{content::PackedContent, tree::NamedFiles};
use std::path::Path;

/// A manifest of a request.
pub(super) struct Manifest<'a> {
    pub(super) source: &'a manifest::Document,
    /// Its position in the request.
    pub(super) document: u32,
    pub(super) tenant: &'a str,
    /// Whether nothing may be stored.
    pub(super) preview: bool,
}

impl Manifest<'_> {
    /// Returns the digests for the request, and adds the paths that cannot be shipped to `errors`.
    pub(super) async fn upload(
        &self,
        session: &Session,
        draft: &mut v1::Document,
        errors: &mut manifest::Errors,
    ) -> Result<Vec<v1::ManifestImage>, Failure> {
        let mut given = Vec::new();
        for field in manifest::content_fields(draft) {
            if !field.volume.content.starts_with(['.', '/']) {
                continue;
            }
            let path = Path::new(self.source.file()).with_file_name(&field.volume.content);
            let packed = match self.source.content_version() {
                Some(_) => pack_as_in_git(&path),
                None => image::pack_content(&path),
            };
            let content = match packed {
                Ok(content) => content,
                Err(failure) => {
                    errors.push(path_error(self.source, &field.path, failure));
                    continue;
                }
            };
            let image = (content.digest.to_string(), content.manifest.len() as u64);
            given.push(field.given(self.document, image, content.file.clone()));
            if !self.preview {
                let pushed = image::push_content(session, self.tenant, content).await;
                pushed.map_err(|failure| failure.with_context(self.source.file()))?;
            }
        }
        Ok(given)
    }
}

/// Packs a content without the modes and empty folders that Git drops, because a content version does not depend on them.
fn pack_as_in_git(path: &Path) -> Result<PackedContent, Failure> {
    let failed = |why: String, remedy: &str| {
        Failure::usage(format!("{} cannot be shipped: {why}", path.display()), remedy)
    };
    let files = NamedFiles::on_disk(path, NamedFiles::content);
    let files = files.map_err(|error| failed(error.to_string(), error.remedy()))?;
    let packed = files.pack_content();
    packed
        .map_err(|error| failed(error.to_string(), "correct that, or put the files into an image"))
}
