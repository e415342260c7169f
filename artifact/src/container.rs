//! Container images, by the OCI image specification and by Docker: what muster reads of their documents.
//!
//! An index names the manifests of one image for several platforms. A manifest names a configuration, which says how
//! to start the program, and the layers of its files.

mod archive;

pub use archive::ArchivedImage;

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use crate::Digest;

/// The folder in a chart of resource files with its namespaces and definitions of kinds. The agent applies them before
/// the others, and never removes them.
pub const CHART_PREREQUISITES: &str = "muster-prerequisites";

/// Largest manifest, index or configuration, in bytes.
pub const DOCUMENT_BYTES_MAX: u64 = 8 << 20;

/// Parses a manifest, index, configuration or list of a registry.
///
/// # Errors
/// If it has too many values, or is no JSON of this type.
pub fn json<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    model::check_json_size(bytes).map_err(serde::de::Error::custom)?;
    serde_json::from_slice(bytes)
}

/// A document that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ContainerError(String);

impl ContainerError {
    fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }
}

/// A manifest or an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OciDocument {
    /// One image for one platform.
    Manifest(OciManifest),
    /// The manifests of several platforms.
    Index(Vec<Descriptor>),
}

/// One image for one platform.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct OciManifest {
    /// Its configuration.
    pub config: Descriptor,
    /// Its layers, the lowest first.
    pub layers: Vec<Descriptor>,
}

impl OciManifest {
    /// The archive of a Helm chart; `None` if the manifest is of something else.
    pub fn chart(&self) -> Option<&Descriptor> {
        let archive = self.layers.iter().find(|layer| layer.media_type == crate::chart::CONTENT);
        archive.filter(|_| self.config.media_type == crate::chart::CONFIG)
    }
}

/// The configuration of a Helm chart.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct ChartConfig {
    /// Its name.
    pub name: String,
}

/// A reference to stored bytes.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    /// Kind of the content.
    #[serde(default)]
    pub media_type: String,
    /// Its digest.
    pub digest: Digest,
    /// Its size in bytes.
    #[serde(rename = "size")]
    pub size_bytes: u64,
    /// The platform of a manifest in an index.
    pub platform: Option<Platform>,
}

/// A platform, in the words of Go.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Platform {
    /// Such as `amd64`.
    pub architecture: String,
    /// Such as `linux`.
    pub os: String,
    /// The version of the processor, such as `v7`.
    #[serde(default)]
    pub variant: Option<String>,
}

impl Platform {
    /// Whether the image says nothing about its platform, as images that were made from a tar file.
    pub fn is_unknown(&self) -> bool {
        self.os.is_empty() && self.architecture.is_empty()
    }

    /// The version of its variant: 7 for `v7`.
    fn version(&self) -> Option<u32> {
        self.variant.as_ref()?.trim_start_matches('v').split('.').next()?.parse().ok()
    }

    /// The architecture as hosts report it, such as `x86_64`; `None` if no host of muster has it.
    pub fn architecture(&self) -> Option<&'static str> {
        if self.os != "linux" {
            return None;
        }
        Some(match self.architecture.as_str() {
            "amd64" => "x86_64",
            "arm64" => "aarch64",
            "arm" => "arm",
            "386" => "x86",
            "riscv64" => "riscv64",
            "ppc64le" => "powerpc64",
            "s390x" => "s390x",
            _ => return None,
        })
    }
}

impl OciDocument {
    /// Reads a manifest or an index.
    ///
    /// # Errors
    /// When it is neither, or names content by another digest than SHA-256.
    pub fn read(bytes: &[u8]) -> Result<Self, ContainerError> {
        #[derive(Deserialize)]
        struct Index {
            manifests: Vec<Descriptor>,
        }
        let unreadable = |bad: serde_json::Error| {
            ContainerError::new(format!("the manifest does not describe a container image: {bad}"))
        };
        let fields: serde_json::Value = json(bytes).map_err(unreadable)?;
        if fields.get("manifests").is_some() {
            let index: Index = serde_json::from_value(fields).map_err(unreadable)?;
            return Ok(Self::Index(index.manifests));
        }
        Ok(Self::Manifest(serde_json::from_value(fields).map_err(unreadable)?))
    }
}

/// The manifest of an index for this architecture. `machine` is what `uname -m` prints: a 32-bit ARM processor gets the
/// highest variant that it runs, and others get the lowest.
///
/// # Errors
/// When there is none; the message names those that there are.
pub fn for_architecture<'a>(
    manifests: &'a [Descriptor],
    architecture: &str,
    machine: &str,
) -> Result<&'a Descriptor, ContainerError> {
    let of = |manifest: &'a Descriptor| manifest.platform.as_ref().and_then(Platform::architecture);
    let version = |manifest: &Descriptor| manifest.platform.as_ref().and_then(Platform::version);
    let fitting = manifests.iter().filter(|manifest| of(manifest) == Some(architecture));
    let best = if architecture == "arm" {
        let own = machine.strip_prefix("armv").and_then(|rest| rest.chars().next()?.to_digit(10));
        let version = |manifest: &Descriptor| version(manifest).unwrap_or(7);
        fitting
            .filter(|manifest| version(manifest) <= own.unwrap_or(8))
            .max_by_key(|manifest| version(manifest))
    } else {
        fitting.min_by_key(|manifest| version(manifest))
    };
    best.ok_or_else(|| {
        let others: Vec<_> = manifests.iter().filter_map(of).collect();
        let others = if others.is_empty() { "none".into() } else { others.join(", ") };
        ContainerError::new(format!("the image is not built for {architecture}, but for: {others}"))
    })
}

/// The configuration of an image.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct ImageConfig {
    /// The platform that it is built for.
    #[serde(flatten)]
    pub platform: Platform,
    /// How to start the program.
    #[serde(default)]
    pub config: ImageProcess,
    /// Its files.
    pub rootfs: RootFs,
}

impl ImageConfig {
    /// Reads a configuration.
    ///
    /// # Errors
    /// When it has no architecture or no layers, or is no JSON.
    pub fn read(bytes: &[u8]) -> Result<Self, ContainerError> {
        json(bytes).map_err(|bad| {
            ContainerError::new(format!("the image's configuration cannot be read: {bad}"))
        })
    }
}

/// The digests of an image's layers before compression, the lowest first.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct RootFs {
    /// The digests.
    pub diff_ids: Vec<Digest>,
}

/// How an image starts its program. Every field may be missing or null.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ImageProcess {
    /// The program with its first arguments.
    pub entrypoint: Option<Vec<String>>,
    /// Further arguments, or the program if there is no entrypoint.
    pub cmd: Option<Vec<String>>,
    /// Variables, as `NAME=value`.
    pub env: Option<Vec<String>>,
    /// `user` or `user:group`, as names or numbers.
    pub user: Option<String>,
    /// Folder in which the program starts.
    pub working_dir: Option<String>,
    /// Folders with data that outlives the container.
    pub volumes: Option<BTreeMap<String, serde_json::Value>>,
    /// Ports on which it listens, as `8080/tcp`.
    pub exposed_ports: Option<BTreeMap<String, serde_json::Value>>,
    /// The signal that asks it to stop, such as `SIGQUIT` or `3`.
    pub stop_signal: Option<String>,
    /// Its `HEALTHCHECK`.
    pub healthcheck: Option<Healthcheck>,
    /// The shell of `CMD-SHELL`, with its first arguments.
    pub shell: Option<Vec<String>>,
}

/// The `HEALTHCHECK` of an image. Times are in nanoseconds, and 0 stands for Docker's default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Healthcheck {
    /// `["CMD", PROGRAM, ..]`, `["CMD-SHELL", TEXT]` or `["NONE"]`.
    pub test: Option<Vec<String>>,
    /// Time between checks.
    pub interval: Option<i64>,
    /// Longest time of a check.
    pub timeout: Option<i64>,
    /// Failed checks in a row after which the container is unhealthy.
    pub retries: Option<i64>,
    /// Time from the start in which failed checks do not count.
    pub start_period: Option<i64>,
}

impl ImageProcess {
    /// The paths of its volumes: absolute, without `.` and empty parts. Those with `..` are left out, as is `/`.
    pub fn volume_paths(&self) -> BTreeSet<String> {
        let plain = |path: &String| {
            let parts: Vec<_> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
            (!parts.is_empty() && !parts.contains(&"..")).then(|| format!("/{}", parts.join("/")))
        };
        self.volumes.iter().flat_map(BTreeMap::keys).filter_map(plain).collect()
    }

    /// The TCP ports on which it listens.
    pub fn tcp_ports(&self) -> impl Iterator<Item = u16> {
        self.exposed_ports.iter().flat_map(BTreeMap::keys).filter_map(|port| {
            let (number, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
            number.parse().ok().filter(|number| protocol == "tcp" && *number > 0)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_of_docker_and_oci_are_read() {
        let digest = format!("sha256:{}", "0a".repeat(32));
        let layer = format!("{{\"mediaType\":\"x\",\"digest\":\"{digest}\",\"size\":3}}");
        let manifest = format!("{{\"schemaVersion\":2,\"config\":{layer},\"layers\":[{layer}]}}");
        let OciDocument::Manifest(read) = OciDocument::read(manifest.as_bytes()).unwrap() else {
            panic!()
        };
        assert_eq!((read.layers.len(), read.config.size_bytes), (1, 3));
        let platform = |arch: &str, os: &str| {
            format!(
                "{{\"digest\":\"{digest}\",\"size\":1,\"platform\":{{\"architecture\":\"{arch}\",\"os\":\"{os}\"}}}}"
            )
        };
        // A builder adds attestations, which are for no platform.
        let all = [platform("unknown", "unknown"), platform("arm64", "linux")].join(",");
        let index = format!("{{\"manifests\":[{all}]}}");
        let OciDocument::Index(index) = OciDocument::read(index.as_bytes()).unwrap() else {
            panic!()
        };
        assert_eq!(for_architecture(&index, "aarch64", "aarch64").unwrap(), &index[1]);
        let missing = for_architecture(&index, "x86_64", "x86_64").unwrap_err().to_string();
        assert_eq!(missing, "the image is not built for x86_64, but for: aarch64");
        assert!(OciDocument::read(b"{}").is_err());
        assert!(OciDocument::read(b"PK\x03\x04").is_err());
    }

    #[test]
    fn configuration_may_leave_out_everything_but_platform_and_layers() {
        let read = |process: &str| {
            let text = format!(
                "{{\"architecture\":\"amd64\",\"os\":\"linux\",\"config\":{process},\"rootfs\":{{\"type\":\"layers\",\"diff_ids\":[]}}}}"
            );
            ImageConfig::read(text.as_bytes()).unwrap().config
        };
        assert_eq!(read("{\"Cmd\":null}"), ImageProcess::default());
        let ports = read("{\"ExposedPorts\":{\"80/tcp\":{},\"53/udp\":{},\"443\":{}}}");
        assert_eq!(ports.tcp_ports().collect::<Vec<_>>(), [443, 80]);
    }
}
