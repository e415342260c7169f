//! Application images as artifacts of OCI registries: a manifest whose only layer is the zip.

use super::LocalImage;
use crate::{
    command::Session,
    failure::Failure,
    global::GlobalFlags,
    oci::{RegistryFlags, RemoteRepository, body_of, local_failure},
    registry::RegistryClient,
};
use artifact::{
    APP_IMAGE_MEDIA_TYPE, Digest, ImageLimits, Reference, chart::MANIFEST, container::OciDocument,
};
use serde_json::json;
use std::fs::File;

/// Media type of the configuration, which has the application's name and version.
const CONFIG: &str = "application/vnd.muster.appimage.config.v1+json";

/// Reads the name that an image gets.
pub(super) fn parse(text: &str) -> Result<Reference, String> {
    let name = Reference::read(text).ok().filter(|name| name.digest.is_none());
    name.ok_or_else(|| {
        "write [REGISTRY/]REPOSITORY[:TAG], with the repository in lower case".to_owned()
    })
}

/// A name without a registry means the tenant's own.
async fn repository(
    name: &Reference,
    access: &RegistryFlags,
    global: &GlobalFlags,
) -> Result<RemoteRepository, Failure> {
    if let Some(host) = &name.registry {
        return RemoteRepository::open(host, name, access);
    }
    let own = async |session: &Session| {
        let tenant = session.client.tenant().await?;
        let short = name.repository.strip_prefix(&format!("{tenant}/")).unwrap_or(&name.repository);
        RegistryClient::open(&session.client, &tenant).await?.repository(short)
    };
    Session::with(global, own).await
}

/// Pushes an image, and returns its full name with the digest of the manifest.
pub(super) async fn push(
    local: &mut LocalImage,
    name: &Reference,
    access: &RegistryFlags,
    global: &GlobalFlags,
) -> Result<String, Failure> {
    let mut repository = repository(name, access, global).await?;
    let config = local
        .manifest
        .as_ref()
        .map(|own| json!({ "name": own.name, "version": own.version.to_string() }));
    let config = config.unwrap_or_default().to_string();
    repository.push_blob(&local.digest, local.size_bytes, &|| body_of(&local.file)).await?;
    let blobs = vec![config.clone().into_bytes()];
    let parts = [
        (CONFIG, Digest::of(config.as_bytes()), config.len() as u64),
        (APP_IMAGE_MEDIA_TYPE, local.digest, local.size_bytes),
    ];
    let [config, layer] = parts.map(|(kind, digest, size)| json!({ "mediaType": kind, "digest": digest.to_string(), "size": size }));
    let manifest =
        json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer] })
            .to_string();
    repository.push(&name.tag, blobs, manifest.as_bytes()).await?;
    Ok(format!("{}:{}@{}", repository.full_name(), name.tag, Digest::of(manifest.as_bytes())))
}

/// Downloads the zip of an image, and returns it with the digest of the manifest.
pub(super) async fn pull(
    name: &Reference,
    access: &RegistryFlags,
    global: &GlobalFlags,
) -> Result<(File, Digest), Failure> {
    let mut repository = repository(name, access, global).await?;
    let text = repository.manifest(name.digest.as_deref().unwrap_or(&name.tag)).await?;
    let layers = match OciDocument::read(&text) {
        Ok(OciDocument::Manifest(manifest)) => manifest.layers,
        _ => Vec::new(),
    };
    match &layers[..] {
        [layer]
            if layer.media_type == APP_IMAGE_MEDIA_TYPE
                && layer.size_bytes <= ImageLimits::default().image_bytes_max =>
        {
            let mut file = tempfile::tempfile().map_err(local_failure)?;
            repository.blob(&layer.digest, layer.size_bytes, &mut file).await?;
            Ok((file, Digest::of(&text)))
        }
        _ => Err(Failure::usage(
            format!("{name} is not a package image"),
            "push one with `muster image build --push --tag`",
        )),
    }
}
