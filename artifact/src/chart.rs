//! Helm charts as archives, and as images of a registry.

use crate::{Digest, tar_file};
use flate2::read::GzDecoder;
use serde_json::{Value, json};
use std::io;

/// Media type of an OCI manifest.
pub const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
/// Media type of a chart's configuration, which is its `Chart.yaml` as JSON.
pub const CONFIG: &str = "application/vnd.cncf.helm.config.v1+json";
/// Media type of a chart's archive.
pub const CONTENT: &str = "application/vnd.cncf.helm.chart.content.v1.tar+gzip";

/// Most bytes of an unpacked chart, as with Helm.
pub const UNPACKED_MAX: u64 = 100 << 20;
const CHART_YAML_MAX: u64 = 1 << 20;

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
