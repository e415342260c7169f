//! Finds the folder of the node that has a claim's files.

use std::path::{Path, PathBuf};

use model::ClaimObstacle;
use serde_json::Value;

use super::super::Kubernetes;
use super::super::workloads::text;
use crate::driver::DriverError;
use crate::host::mounts::real_path;

/// The variable of an agent in a pod with the folders of the node that the pod mounts.
const NODE_FOLDERS: &str = "MUSTER_NODE_FOLDERS";
const POD_LOGS: &str = "/var/log/pods";
/// A restore must replace nothing in these folders.
const SYSTEM: [&str; 10] =
    ["/bin", "/boot", "/dev", "/etc", "/lib", "/proc", "/run", "/sbin", "/sys", "/usr"];
/// Nor one that contains any of these.
const SHARED: [&str; 5] =
    ["/home", "/root", "/var/lib/kubelet", "/var/lib/rancher/k3s/storage", POD_LOGS];

/// The folder of a claim, or the reason why it has none.
pub(super) type Folder = Result<PathBuf, ClaimObstacle>;

/// The folders in which the agent sees the files of the only node, and may write them.
pub(super) async fn visible(
    cluster: &Kubernetes,
    nodes: &[Value],
) -> Result<Vec<PathBuf>, DriverError> {
    let ([node], true) = (nodes, nix::unistd::geteuid().is_root()) else { return Ok(Vec::new()) };
    if let Some(folders) = std::env::var_os(NODE_FOLDERS) {
        return Ok(std::env::split_paths(&folders).filter(|path| path.is_absolute()).collect());
    }
    let logs = Path::new(POD_LOGS);
    if text(node, "/status/nodeInfo/bootID") != guard::files::boot_id() || !logs.is_dir() {
        return Ok(Vec::new());
    }
    // A node in a container has this kernel too, but other files.
    let names =
        "jsonpath={range .items[*]}{.metadata.namespace}_{.metadata.name}_{.metadata.uid};{end}";
    let running = ["get", "pods", "-A", "--field-selector=status.phase=Running", "-o", names];
    let pods = cluster.read("kubectl", &running, "").await?;
    let has_logs = |pod: &str| !pod.is_empty() && logs.join(pod).exists();
    let is_here = pods.is_empty() || String::from_utf8_lossy(&pods).split(';').any(has_logs);
    Ok(Vec::from_iter(is_here.then(|| PathBuf::from("/"))))
}

/// The agent's view of the cluster's storage.
pub(super) struct Storage<'a> {
    pub(super) nodes: usize,
    pub(super) visible: &'a [PathBuf],
    /// The agent's own folder, without links.
    pub(super) own: &'a Path,
}

impl Storage<'_> {
    /// The folder of a claim with this PersistentVolume. It may not exist before the first pod.
    pub(super) fn folder(&self, claim: &Value, volume: &Value) -> Folder {
        if matches!(text(claim, "/status/phase"), "" | "Pending") {
            return Err(ClaimObstacle::Unbound);
        }
        let spec = &volume["spec"];
        let is_folder = spec["volumeMode"] != "Block"
            && matches!(text(spec, "/hostPath/type"), "" | "Directory" | "DirectoryOrCreate");
        let path = spec["hostPath"]["path"].as_str().or(spec["local"]["path"].as_str());
        let path = path.filter(|path| is_folder && path.starts_with('/'));
        let path = Path::new(path.ok_or(ClaimObstacle::NotAFolder)?);
        if self.nodes > 1 {
            return Err(ClaimObstacle::SeveralNodes);
        }
        let path = real_path(path).map_err(|_| ClaimObstacle::NoAccess)?;
        let is_inside = |folder: &Path| path.starts_with(folder);
        if !self.visible.iter().any(|folder| is_inside(folder))
            || path.iter().any(|part| part == "..")
            || SYSTEM.into_iter().map(Path::new).chain([self.own]).any(is_inside)
            || SHARED.into_iter().map(Path::new).chain([self.own]).any(|at| at.starts_with(&path))
        {
            return Err(ClaimObstacle::NoAccess);
        }
        if path.exists() && !path.is_dir() { Err(ClaimObstacle::NotAFolder) } else { Ok(path) }
    }
}
