//! Container images for tests, and an image store without control nodes.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use api::network::{AddressError, RpcChannel};
use artifact::{Digest, archive};
use serde_json::json;
use storage::disk::real::{RealDisk, RealDiskConfig};

use super::StoredImages;
use crate::{AgentConfig, ControlNodePool};

/// Opens the images of an agent without control nodes.
pub(crate) async fn open(data: &Path) -> StoredImages<RealDisk> {
    let disk = RealDisk::start(&RealDiskConfig::new()).unwrap();
    let nowhere =
        |_: &str| -> Result<RpcChannel, AddressError> { unreachable!("no node is known") };
    let control_nodes = Arc::new(ControlNodePool::with_dial(nowhere, (Vec::new(), 1)));
    StoredImages::open(disk, &AgentConfig::new(data.to_owned()), control_nodes).await.unwrap()
}

pub(crate) fn tar(files: &[(&str, &[u8])]) -> Vec<u8> {
    let entry = |(path, content): &(&str, &[u8])| {
        let (before, after) = archive::frame(path, content.len() as u64).unwrap();
        [before, content.to_vec(), after].concat()
    };
    files.iter().flat_map(entry).chain(archive::END).collect()
}

/// An image whose only layer has the file `app`.
pub(crate) struct TestImage {
    pub(crate) layer: Vec<u8>,
    pub(crate) config: String,
}

impl TestImage {
    pub(crate) fn new(byte: u8) -> Self {
        let layer = tar(&[("app", &vec![byte; 700_000])]);
        let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let rootfs = json!({ "diff_ids": [Digest::of(&layer)] });
        let config = json!({ "architecture": architecture, "os": "linux", "rootfs": rootfs });
        Self { layer, config: config.to_string() }
    }

    /// Stores its documents as a download would, with this size of the layer. Returns its digest.
    pub(crate) fn describe(&self, data: &Path, size: u64) -> model::Digest {
        let config =
            json!({ "digest": Digest::of(self.config.as_bytes()), "size": self.config.len() });
        let layers = json!([{ "digest": Digest::of(&self.layer), "size": size }]);
        let manifest = json!({ "config": config, "layers": layers }).to_string();
        for text in [&self.config, &manifest] {
            let blobs = artifact::blobs_folder(&data.join("images"));
            fs::write(blobs.join(Digest::of(text.as_bytes()).to_hex()), text).unwrap();
        }
        model::Digest(*Digest::of(manifest.as_bytes()).as_bytes())
    }
}
