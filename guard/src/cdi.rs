//! Devices of the Container Device Interface (CDI), as a container gets them.
//!
//! Before each start the agent reads the host's specifications, and writes the [`Edits`] of the job's devices into its
//! directory. `container::cdi` applies them, and `hooks` runs their programs. The fields are those of the specifications.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::files::{read_json, removed, write_whole};

pub(crate) mod hooks;

/// The file with the edits, in a job's directory.
const EDITS: &str = "cdi.json";
/// The mark of a start that a hook on the host has failed. A new reason of exit would be unreadable for an earlier agent.
const HOOK_FAILED: &str = "hook-failed";
/// The time for a hook that has no `timeout`, and the longest one that counts.
const HOOK_SECONDS: u64 = 30;
const HOOK_SECONDS_MAX: u64 = 600;

/// The changes that devices make to a container. Unknown fields are errors, because a container would lack them in silence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Edits {
    /// Variables, each `NAME=VALUE`.
    pub env: Vec<String>,
    /// Device files.
    pub device_nodes: Vec<DeviceNode>,
    /// Files and folders of the host.
    pub mounts: Vec<Mount>,
    /// Programs that run when the container starts and ends.
    pub hooks: Vec<Hook>,
    /// Further groups of the program.
    #[serde(alias = "additionalGIDs")]
    pub additional_gids: Vec<u32>,
}

/// A device file. It gets the type and numbers of the host's file: those of a specification go stale with a boot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeviceNode {
    /// The path in the container.
    pub path: String,
    host_path: String,
    /// The allowed kinds of access, such as `rw`; empty: all.
    pub permissions: String,
    pub(crate) file_mode: Option<u32>,
    pub(crate) uid: Option<u32>,
    pub(crate) gid: Option<u32>,
}

impl DeviceNode {
    /// The path on the host.
    pub fn on_host(&self) -> &str {
        if self.host_path.is_empty() { &self.path } else { &self.host_path }
    }
}

/// A bind mount.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Mount {
    /// The path on the host.
    pub host_path: PathBuf,
    /// The path in the container.
    pub container_path: PathBuf,
    /// The type of its file system.
    pub r#type: String,
    /// Options such as `ro`.
    pub options: Vec<String>,
}

/// A hook of the OCI runtime specification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hook {
    /// When and where it runs.
    #[serde(rename = "hookName")]
    pub stage: Stage,
    /// Its program.
    pub path: PathBuf,
    /// The arguments, beginning with the program's name.
    #[serde(default)]
    args: Vec<String>,
    #[serde(default)]
    env: Vec<String>,
    timeout: Option<u64>,
}

impl Hook {
    /// The time after which it is killed.
    pub fn seconds_max(&self) -> u64 {
        self.timeout.unwrap_or(HOOK_SECONDS).clamp(1, HOOK_SECONDS_MAX)
    }
}

/// The stages of hooks, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Stage {
    /// The earlier form of `CreateRuntime`.
    Prestart,
    /// On the host, once the container has its namespaces and mounts.
    CreateRuntime,
    /// A program of the host in the container's namespaces, before the root changes.
    CreateContainer,
    /// A program of the container, with the rights of the container's own.
    StartContainer,
    /// On the host, once the container's program runs.
    Poststart,
    /// On the host, after the container has ended.
    Poststop,
}

impl Edits {
    /// Adds what it does not have yet. The devices of one vendor repeat each other's edits.
    pub fn add(&mut self, other: &Self) {
        fn merge<T: Clone + PartialEq>(all: &mut Vec<T>, more: &[T]) {
            for item in more {
                if !all.contains(item) {
                    all.push(item.clone());
                }
            }
        }
        merge(&mut self.env, &other.env);
        merge(&mut self.device_nodes, &other.device_nodes);
        merge(&mut self.mounts, &other.mounts);
        merge(&mut self.hooks, &other.hooks);
        merge(&mut self.additional_gids, &other.additional_gids);
    }

    /// Stores them for the next start of the job in `dir`.
    pub fn store(&self, dir: &Path) -> io::Result<()> {
        removed(fs::remove_file(dir.join(HOOK_FAILED)))?;
        write_if_changed(&dir.join(EDITS), self)
    }

    pub(crate) fn load(dir: &Path) -> io::Result<Self> {
        read_json(&dir.join(EDITS))
    }
}

/// Whether a hook has failed since the edits of the job in `dir` were stored.
pub fn has_failed_hook(dir: &Path) -> bool {
    dir.join(HOOK_FAILED).exists()
}

/// A restart with the same devices needs no room on the disk.
pub(crate) fn write_if_changed(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let bytes = serde_json::to_vec(value)?;
    if fs::read(path).is_ok_and(|stored| stored == bytes) {
        return Ok(());
    }
    write_whole(path, &bytes, false)
}
