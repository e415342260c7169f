//! Helm charts as archives, and as images of a registry.
//!
//! `folder` packages a chart's folder by the rules of `ignore`, and `resources` makes a chart of Kubernetes resources.

mod folder;
mod ignore;
pub mod pods;
mod resources;

pub use folder::ReadYaml;
pub(crate) use ignore::IgnoreRules;
pub use resources::name_of_resources;

use crate::{Digest, Reference, tar_file};
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use serde_json::{Value, json};
use std::{collections::BTreeMap, io, path::PathBuf};

/// Media type of an OCI manifest.
pub const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
/// Media type of a chart's configuration, which is its `Chart.yaml` as JSON.
pub const CONFIG: &str = "application/vnd.cncf.helm.config.v1+json";
/// Media type of a chart's archive.
pub const CONTENT: &str = "application/vnd.cncf.helm.chart.content.v1.tar+gzip";

/// Most bytes of an unpacked chart, as with Helm.
pub const UNPACKED_MAX: u64 = 100 << 20;
const CHART_YAML_MAX: u64 = 1 << 20;

/// The files of a chart by their paths, of which the first part is its name.
pub type Files = BTreeMap<PathBuf, Vec<u8>>;

/// A part of an image or a chart.
#[derive(Clone, Debug)]
pub struct ImagePart {
    /// Its media type.
    pub media_type: &'static str,
    /// Its content.
    pub bytes: Vec<u8>,
}

/// A chart as an archive.
#[derive(Clone, Debug)]
pub struct PackagedChart {
    /// The fields of `Chart.yaml`.
    metadata: Value,
    archive: Vec<u8>,
}

impl PackagedChart {
    /// An archive with the text of [`about`] as JSON; `None` if that has no name or no version.
    pub fn new(metadata: Value, archive: Vec<u8>) -> Option<Self> {
        let is_complete = metadata["name"].is_string() && metadata["version"].is_string();
        is_complete.then_some(Self { metadata, archive })
    }

    /// Its name in the registry, its configuration and its layer.
    pub fn into_parts(self) -> (Reference, ImagePart, ImagePart) {
        let text = |field: &str| self.metadata[field].as_str().unwrap_or_default().to_owned();
        // A tag has no plus sign. Helm writes it this way too.
        let version = text("version").replace('+', "_");
        // A repository has no capitals.
        let name = text("name").to_lowercase();
        // The plain version may be the tag of a published chart.
        let tag = format!("{version}-{}", &Digest::of(&self.archive).to_hex()[..8]);
        let config =
            ImagePart { media_type: CONFIG, bytes: self.metadata.to_string().into_bytes() };
        let layer = ImagePart { media_type: CONTENT, bytes: self.archive };
        (Reference { registry: None, repository: name, tag, digest: None }, config, layer)
    }
}

/// The regular files of a chart's archive.
///
/// # Errors
/// If it is damaged or too large.
pub fn unpacked(archive: &[u8]) -> io::Result<Files> {
    let mut files = Files::new();
    tar_file::each(GzDecoder::new(archive), UNPACKED_MAX, |entry| {
        if entry.header().entry_type().is_file() {
            files.insert(entry.path()?.into_owned(), tar_file::content(entry, u64::MAX)?);
        }
        Ok(())
    })?;
    Ok(files)
}

/// Packs the files of a chart. Equal files make an equal archive.
///
/// # Errors
/// If a path is not relative.
pub fn packed(files: &Files) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (path, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o644);
        archive.append_data(&mut header, path, bytes.as_slice())?;
    }
    archive.into_inner()?.finish()
}

/// The text of `Chart.yaml` among the files of an archive; empty if there is none.
pub fn about(files: &Files) -> String {
    let is_own = |path: &PathBuf| path.ends_with("Chart.yaml") && path.components().count() == 2;
    let found = files.iter().find(|(path, _)| is_own(path));
    found.map(|(_, text)| String::from_utf8_lossy(text).into_owned()).unwrap_or_default()
}

/// The text of `Chart.yaml` in an archive.
///
/// # Errors
/// If the archive is damaged or too large, or has no such file.
pub fn chart_yaml(archive: &[u8]) -> io::Result<String> {
    let mut text = None;
    tar_file::each(GzDecoder::new(archive), UNPACKED_MAX, |entry| {
        let path = entry.path()?;
        if path.ends_with("Chart.yaml") && path.components().count() == 2 {
            text = Some(io::read_to_string(&tar_file::content(entry, CHART_YAML_MAX)?[..])?);
        }
        Ok(())
    })?;
    text.ok_or_else(|| io::Error::other("it has no Chart.yaml"))
}

/// The OCI manifest of a configuration and one layer, each after its media type.
pub fn manifest_of(config: (&str, &[u8]), layer: (&str, &[u8])) -> String {
    let described = |(media_type, bytes): (&str, &[u8])| -> Value {
        json!({ "mediaType": media_type, "digest": Digest::of(bytes).to_string(), "size": bytes.len() })
    };
    json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": described(config), "layers": [described(layer)] })
        .to_string()
}

/// Checks the output of `helm version --short`.
///
/// # Errors
/// If it is a version without server-side apply.
pub fn check_helm(version: &str) -> Result<(), String> {
    let version = version.trim();
    let major = version.trim_start_matches("Client: ").trim_start_matches('v').split('.').next();
    match major.and_then(|major| major.parse::<u32>().ok()) {
        Some(..4) => Err(format!("helm is {version}, but charts need Helm 4 or later")),
        _ => Ok(()),
    }
}
