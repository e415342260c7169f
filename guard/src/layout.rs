//! The folders that the agent and a guard both use: unpacked container images, routes and volumes.

use std::path::{Path, PathBuf};

use artifact::container::ImageProcess;
use serde::{Deserialize, Serialize};

pub use crate::container::{ContainerFolder, changed_files, take_shipped, unnamed_volumes};

/// The file in an unpacked image's folder that describes it.
pub const DESCRIPTION: &str = "container.json";
/// The folder with all layers, in the agent's folder.
pub const LAYERS: &str = "layers";
/// The folder with the descriptions of unpacked images, in the agent's folder.
pub const UNPACKED: &str = "unpacked";
/// The folder with the routes, in the agent's folder.
pub const ROUTES: &str = "routes";
/// The file with the routing table, in that folder.
pub const ENDPOINTS: &str = "endpoints.json";
/// The folder in a container's data that it sees as its data folder.
pub const OWN_DATA: &str = "data";
/// The folder in a container's data with its unnamed volumes.
pub const UNNAMED: &str = "volumes";
/// The folder of a cluster's named volumes. No application can have this name.
pub const NAMED: &str = "+named";
/// The end of the name of a volume that is being filled from its image.
pub const PARTIAL: &str = ".partial";

/// An unpacked container image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerImage {
    /// Names of the folders with its layers, the lowest first.
    pub layers: Vec<String>,
    /// How to start its program.
    pub process: ImageProcess,
}

/// The name of an unnamed volume's folder.
pub fn folder_of_path(path: &str) -> String {
    path.trim_matches('/').replace('/', "+")
}

/// The folder with the named volumes that the job of this data folder can use.
pub(crate) fn named_beside(data_dir: &Path) -> PathBuf {
    data_dir.ancestors().nth(2).unwrap_or(data_dir).join(NAMED)
}

/// The attribute of a volume's folder or of a shipped file with the digest that was shipped. Unlike the record, it is part of an export.
pub fn content_attribute(is_root: bool) -> &'static str {
    if is_root { "trusted.muster.content" } else { "user.muster.content" }
}

/// The folder beside a named volume with the record of its shipped files. No volume can have its name.
pub fn notes_beside(volume: &Path) -> PathBuf {
    volume.with_extension("shipped")
}
