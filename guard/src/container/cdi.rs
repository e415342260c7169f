//! The device files and mounts of a container's CDI devices, and the OCI bundle for their hooks.

use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;

use nix::mount::MsFlags;
use serde_json::json;

use super::Container;
use super::files::MountPoints;
use super::mounts::{Mounts, mount_memory, trying};
use crate::cdi::hooks::{self, HostHooks, OCI_VERSION};
use crate::cdi::{Stage, write_if_changed};

/// The folder with the nodes, in the container's folder.
const NODES: &str = "cdi-devices";

impl Container {
    pub(super) fn mount_cdi(&self, root: &Mounts, points: &mut MountPoints) -> io::Result<()> {
        let nodes = self.folder.join(NODES);
        if !self.cdi.device_nodes.is_empty() {
            mount_memory(&nodes, MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC)?;
        }
        for (number, given) in self.cdi.device_nodes.iter().enumerate() {
            let node = nodes.join(number.to_string());
            if self.mount_device(root, points, (given.on_host(), Path::new(&given.path)), &node)? {
                chown(&node, given.uid, given.gid)?;
                if let Some(mode) = given.file_mode {
                    fs::set_permissions(&node, PermissionsExt::from_mode(mode & 0o666))?;
                }
            }
        }
        let mut mounts = Vec::from_iter(&self.cdi.mounts);
        mounts.sort_by_key(|mount| mount.container_path.components().count());
        for mount in mounts {
            let has = |option: &str| mount.options.iter().any(|own| own == option);
            self.mount_of_host(root, points, (&mount.host_path, &mount.container_path), has("ro"))?;
            if has("noexec") {
                root.restrict(&mount.container_path, MsFlags::MS_NOEXEC)?;
            }
        }
        if self.cdi.hooks.is_empty() {
            return Ok(());
        }
        // Hooks find the root here. The job's own variables are left out, because they may be secrets.
        let user = json!({ "uid": self.identity.uid, "gid": self.identity.gid });
        let config = json!({
            "ociVersion": OCI_VERSION,
            "root": { "path": self.root().to_string_lossy(), "readonly": self.options.read_only_root },
            "process": { "user": user, "cwd": self.directory().to_string_lossy(), "env": self.cdi.env },
        });
        write_if_changed(&self.folder.join("config.json"), &config)
            .map_err(trying("write the bundle for the CDI hooks"))
    }

    /// Runs hooks from the process that becomes the program.
    pub(super) fn run_hooks(&self, stage: Stage) -> io::Result<()> {
        hooks::run(&self.cdi, stage, &self.folder, std::process::id())
    }

    /// Has the first hooks run on the host. The init process has one child by now, and still sees the host's `/proc`.
    pub(super) fn begin_host_hooks(&self) -> io::Result<HostHooks> {
        let program = || {
            let own = fs::read_link("/proc/self")?.to_string_lossy().parse();
            let child = crate::exec::children(own.map_err(io::Error::other)?).pop();
            child.ok_or_else(|| io::Error::other("the container's process has ended"))
        };
        HostHooks::create(self.folder.parent().unwrap_or(&self.folder), &self.cdi, program)
    }
}
