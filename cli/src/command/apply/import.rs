//! The images of exports, and the files of Open Edge Platform. The control nodes convert those.

use super::export::Export;
use crate::{command::Session, failure::Failure, manifest_files::read_text};
use api::v1::{self, document::Draft};
use artifact::archive::IndexEntry;
use manifest::import;
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// Most files below a folder that are looked at.
const FILES_MAX: usize = 5_000;
/// Largest file that may be one of values in spite of its name.
const OTHER_BYTES_MAX: u64 = 1 << 20;

/// Pushes the images of exports, once the manifests of the request are known to fit. A dry run only describes them.
pub(super) async fn push_exports(
    session: &Session,
    mut request: v1::ApplyManifestsRequest,
    exports: &[(Export, Vec<IndexEntry>)],
    preview: bool,
) -> Result<v1::ApplyManifestsRequest, Failure> {
    if exports.is_empty() {
        return Ok(request);
    }
    request.tenant = session.client.tenant().await?;
    let entries: Vec<_> = exports.iter().flat_map(|(_, entries)| entries).collect();
    let mut described = request.clone();
    described.images.extend(descriptors(session, &request, &entries)?);
    if preview {
        return Ok(described);
    }
    let trial = v1::ApplyManifestsRequest { validate_only: true, ..described };
    super::send::call(session, &trial, true).await?;
    for (export, entries) in exports {
        for entry in entries {
            export.push(session, &request.tenant, entry).await?;
        }
    }
    Ok(request)
}

/// The images and contents that the manifests of a request name among those of exports.
fn descriptors(
    session: &Session,
    request: &v1::ApplyManifestsRequest,
    entries: &[&IndexEntry],
) -> Result<Vec<v1::ManifestImage>, Failure> {
    let (documents, mut images) = (manifest::documents(&request.files), Vec::new());
    for (document, position) in documents.unwrap_or_default().iter().zip(0..) {
        let draft = document.draft(session.client.schema(), &request.tenant);
        let Ok(mut draft) = draft else { continue };
        images.extend(manifest::content_fields(&mut draft).iter().filter_map(|field| {
            let entry = entries.iter().find(|entry| entry.digest == field.volume.content)?;
            Some(field.given(position, (entry.digest.clone(), entry.size), None))
        }));
        for field in manifest::pod_image_fields(&mut draft) {
            let is_named =
                |entry: &&&IndexEntry| field.text.ends_with(&format!("@{}", entry.digest));
            let Some(entry) = entries.iter().find(is_named) else { continue };
            images.push(v1::ManifestImage {
                document: position,
                application: field.application,
                migration: field.migration,
                image: Some(v1::Image {
                    digest: entry.digest.clone(),
                    size_bytes: entry.size,
                    ..Default::default()
                }),
            });
        }
        let Some(Draft::Package(package)) = draft.draft else { continue };
        for (own, application) in package.applications.into_iter().zip(0..) {
            for (role, digest) in &own.artifacts {
                let Some(entry) = entries.iter().find(|entry| entry.digest == *digest) else {
                    continue;
                };
                let artifacts = [("main".to_owned(), digest.clone())].into();
                let described = v1::Application { process: None, artifacts, ..own.clone() };
                let image =
                    Some(crate::registry::descriptor(Ok::<_, String>(described), entry.size)?);
                let migration = if role == "main" { String::new() } else { role.clone() };
                images.push(v1::ManifestImage {
                    document: position,
                    application,
                    migration,
                    image,
                });
            }
        }
    }
    Ok(images)
}

/// Whether a YAML file among these has documents with `specSchema`.
pub(super) fn has_foreign(files: &[v1::ManifestFile]) -> bool {
    files.iter().any(|file| import::is_yaml(&file.name) && import::is_foreign(&file.text))
}

/// The text files below a folder, for an import. `top` are those directly in it. Manifests among them make it a folder
/// of manifests, whose subfolders do not count.
pub(super) fn files_below(
    path: &Path,
    top: &[v1::ManifestFile],
) -> Result<Option<Vec<v1::ManifestFile>>, Failure> {
    if !has_foreign(top) && top.iter().any(|file| file.text.contains("apiVersion")) {
        return Ok(None);
    }
    let unreadable = |error| {
        Failure::usage(
            format!("{} cannot be read: {error}", path.display()),
            "name a smaller folder that is readable",
        )
        .at("file")
    };
    let mut files = Vec::new();
    for file in walk(path).map_err(unreadable)? {
        let name = file.display().to_string();
        if import::is_yaml(&name) {
            files.push(v1::ManifestFile { text: read_text(&file)?, name });
        } else if file.metadata().is_ok_and(|metadata| metadata.len() <= OTHER_BYTES_MAX) {
            files.extend(read_text(&file).ok().map(|text| v1::ManifestFile { name, text }));
        }
    }
    Ok(Some(files))
}

/// The files below a folder in order, without hidden ones. Links to folders are not followed.
pub(super) fn walk(root: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut files, mut open) = (Vec::new(), vec![root.to_owned()]);
    while let Some(folder) = open.pop() {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let name = entry.file_name();
            if name.as_encoded_bytes().starts_with(b".") || name == "__MACOSX" {
                continue;
            }
            if entry.file_type()?.is_dir() {
                open.push(entry.path());
            } else if entry.path().is_file() {
                files.push(entry.path());
            }
        }
        if files.len() + open.len() > FILES_MAX {
            return Err(io::Error::other(format!("it has more than {FILES_MAX} files")));
        }
    }
    files.sort();
    Ok(files)
}
