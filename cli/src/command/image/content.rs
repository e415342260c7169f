//! Packs and uploads the files that a package ships for a volume.

use crate::{command::Session, failure::Failure, registry::RegistryClient};
use artifact::content::{PackedContent, REPOSITORY};
use std::{io::ErrorKind, path::Path};

/// Packs a file or folder of this machine. Its digest is then known, and nothing is sent.
pub(crate) fn pack_content(path: &Path) -> Result<PackedContent, Failure> {
    PackedContent::of_path(path).map_err(|error| {
        let remedy = match error.kind() {
            ErrorKind::FileTooLarge => "put the files into an image, or use `muster volume import`",
            _ => "name a readable file, or a folder that has only files, folders and links",
        };
        Failure::usage(format!("{} cannot be shipped: {error}", path.display()), remedy).at("path")
    })
}

/// Uploads and registers a content, so that volumes can name its digest. Parts that are stored are not sent again.
pub(crate) async fn push_content(
    session: &Session,
    tenant: &str,
    content: PackedContent,
) -> Result<(), Failure> {
    let registry = RegistryClient::open(&session.client, tenant).await?;
    let (digest, blobs) = (content.digest.to_string(), vec![content.config, content.layer]);
    registry.repository(REPOSITORY)?.push(&digest, blobs, &content.manifest).await?;
    super::resolve_name(session, tenant, &format!("{tenant}/{REPOSITORY}@{digest}")).await.map(drop)
}
