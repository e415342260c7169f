//! Folders, files and devices of the host in a container.

use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;

use model::Volume;
use nix::mount::MsFlags;
use nix::sys::stat::{Mode, SFlag, mknod};

use super::Container;
use super::files::{MountPoints, Source};
use super::mounts::{Mounts, mount_memory, trying};

/// The folder with the container's own device nodes, in its folder.
const DEVICES: &str = "devices";
/// File systems below `/dev` that hold data.
const WITHOUT_DEVICES: [&str; 3] = ["/dev/shm", "/dev/mqueue", "/dev/hugepages"];

impl Container {
    /// Mounts a volume with a host path. One that needs no offer is left out if the host has no such file.
    pub(super) fn mount_host_path(
        &self,
        root: &Mounts,
        points: &mut MountPoints,
        volume: &Volume,
    ) -> io::Result<()> {
        let (on_host, path) = (Path::new(&volume.host_path), Path::new(&volume.path));
        if volume.is_always_offered() {
            if !on_host.is_file() {
                return Ok(());
            }
            // `/etc/localtime` is a link in most images. The mount would cover the zone UTC, and its name would remain.
            if root.is_link(path) && !points.is_in_volume(root, path)? {
                root.write(&volume.path, "", 0o644)?;
            }
        }
        self.mount_of_host(root, points, (on_host, path), volume.read_only)?;
        if volume.path == "/dev" { self.mount_below_dev(root, true) } else { Ok(()) }
    }

    pub(super) fn mount_of_host(
        &self,
        root: &Mounts,
        points: &mut MountPoints,
        (on_host, path): (&Path, &Path),
        read_only: bool,
    ) -> io::Result<()> {
        let real = fs::canonicalize(on_host);
        let real = real.map_err(trying(format_args!("use host path {}", on_host.display())))?;
        points.bind(root, &real, path, (None, &self.folder))?;
        let mut flags = self.volume_flags(read_only);
        if real.starts_with("/dev")
            && !WITHOUT_DEVICES.iter().any(|folder| real.starts_with(folder))
            && !self.options.privileged
        {
            // Devices can still be written. But root cannot make a node for the host's disk, or change the host's nodes.
            flags = MsFlags::MS_NOSUID | MsFlags::MS_RDONLY;
        }
        let is_of_system = real == Path::new("/")
            || ["/dev", "/proc", "/sys"].iter().any(|top| real.starts_with(top));
        if is_of_system && flags.contains(MsFlags::MS_RDONLY) {
            // They would be writable. Below other paths they are wanted, such as a USB stick.
            root.make_private(path)?;
        }
        root.restrict(path, flags)?;
        points.add_volume(root.real_path(path)?, Source::Host(real));
        Ok(())
    }

    /// Gives the container nodes of its own for the host's devices. They belong to its user, and still work after the
    /// device was plugged in again. Folders of devices, and devices under an ordinary user, are mounted.
    pub(super) fn mount_devices(&self, root: &Mounts, points: &mut MountPoints) -> io::Result<()> {
        let moved = &*self.options.device_paths;
        let stays = |device: &&String| {
            !self.options.privileged && !moved.values().any(|other| other == *device)
        };
        let in_place = self.devices.iter().filter(stays).map(|device| (device, device));
        let nodes = self.folder.join(DEVICES);
        for (number, (path, device)) in in_place.chain(moved).enumerate() {
            if number == 0 {
                mount_memory(&nodes, MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC)?;
            }
            let node = nodes.join(number.to_string());
            self.mount_device(root, points, (device, Path::new(path)), &node)?;
        }
        Ok(())
    }

    /// Returns whether the container got `node`, and not the host's own file.
    pub(super) fn mount_device(
        &self,
        root: &Mounts,
        points: &mut MountPoints,
        (device, path): (&str, &Path),
        node: &Path,
    ) -> io::Result<bool> {
        let is_own = !self.rootless && self.copy_node(device, node).is_ok();
        if is_own {
            points.bind(root, node, path, (None, &self.folder))?;
        } else {
            self.mount_of_host(root, points, (Path::new(device), path), false)?;
        }
        Ok(is_own)
    }

    fn copy_node(&self, device: &str, node: &Path) -> io::Result<()> {
        let found = fs::metadata(device)?;
        let kind = match found.file_type() {
            kind if kind.is_char_device() => SFlag::S_IFCHR,
            kind if kind.is_block_device() => SFlag::S_IFBLK,
            _ => return Err(io::ErrorKind::InvalidInput.into()),
        };
        mknod(node, kind, Mode::empty(), found.rdev())?;
        chown(node, Some(self.identity.uid), Some(found.gid()))?;
        fs::set_permissions(node, PermissionsExt::from_mode(found.mode() & 0o666 | 0o600))
    }

    /// Gives a privileged container the host's `/dev`. If it needs further names there, it gets a folder of its own with
    /// the host's present entries.
    pub(super) fn mount_dev_of_host(&self, root: &Mounts) -> io::Result<()> {
        let volumes = self.volumes.iter().map(|volume| &volume.path);
        let nodes = self.cdi.device_nodes.iter().map(|node| &node.path);
        let mut paths = volumes.chain(self.options.device_paths.keys()).chain(nodes).map(Path::new);
        if !paths.any(|path| path.starts_with("/dev") && !path.exists()) {
            return root.bind_host(Path::new("/dev"), "dev");
        }
        root.add("dev", "tmpfs", MsFlags::MS_NOSUID, "mode=755,size=65536k")?;
        let dev = root.0.find(Path::new("dev"))?;
        for entry in fs::read_dir("/dev")? {
            let entry = entry?;
            let mirrored = match fs::read_link(entry.path()) {
                Ok(target) => symlink(target, dev.path().join(entry.file_name())),
                Err(_) => root.bind_host(&entry.path(), &entry.path().to_string_lossy()),
            };
            // A device may have just been unplugged.
            crate::files::removed(mirrored)?;
        }
        Ok(())
    }

    /// Whether the package mounts something at a path of the kernel, or below it.
    pub(super) fn has_volume_below(&self, path: &str) -> bool {
        let mut offered = self.volumes.iter().filter(|volume| !volume.is_always_offered());
        offered.any(|volume| Path::new(&volume.path).starts_with(path))
    }

    /// Whether the package has asked for the host's control groups in place of the container's own.
    pub(super) fn has_groups_of_host(&self) -> bool {
        let path = "/sys/fs/cgroup";
        self.has_volume_below(path)
            || self.volumes.iter().any(|volume| Path::new(path).starts_with(&volume.path))
    }
}
