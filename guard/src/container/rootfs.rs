//! The root folder of a container, made by the job's init process in a mount namespace of its own.
//!
//! The image's layers lie below, and what the program writes above them, in the job's folder.

use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};

use nix::mount::MsFlags;

use super::files::MountPoints;
use super::folder::ROOT;
use super::mounts::{Mounts, quiet, remount, separate_mounts};
use super::{Container, ROUTES, overlay};
use crate::files::ImageRoot;

/// Size of `/dev/shm` unless the package gives one, as under Docker.
const SHM_BYTES: u64 = 64 << 20;

/// Devices that every program may use.
const DEVICES: [&str; 6] = ["null", "zero", "full", "random", "urandom", "tty"];
/// Files of the kernel that a program may read only.
const READ_ONLY: [&str; 5] = ["proc/bus", "proc/fs", "proc/irq", "proc/sys", "proc/sysrq-trigger"];
/// Files of the kernel that tell about the host or other jobs.
const HIDDEN: [&str; 12] = [
    "proc/acpi",
    "proc/asound",
    "proc/interrupts",
    "proc/kcore",
    "proc/keys",
    "proc/latency_stats",
    "proc/sched_debug",
    "proc/scsi",
    "proc/timer_list",
    "proc/timer_stats",
    "sys/devices/virtual/powercap",
    "sys/firmware",
];

impl Container {
    /// The folder that becomes the program's root.
    pub(super) fn root(&self) -> PathBuf {
        self.folder.join(ROOT)
    }

    /// Makes the root folder, for this process and its children. Keep the result while the container runs.
    pub(crate) fn prepare(&self) -> io::Result<MountPoints> {
        super::enter::set_limits();
        separate_mounts()?;
        overlay::mount_layers(&self.store, &self.image.layers, &self.folder, self.rootless)?;
        let root = Mounts(ImageRoot::open(&self.root())?);
        self.mount_dev(&root)?;
        self.mount_sys(&root)?;
        self.mount_name_resolution(&root)?;
        // Many programs look for it, and then choose the paths and addresses of their image. A full disk stops no start.
        drop(root.write("/.dockerenv", "", 0o755));
        let mut mount_points = self.mount_data(&root)?;
        self.mount_devices(&root, &mut mount_points)?;
        self.mount_cdi(&root, &mut mount_points)?;
        // An agent of an earlier release may have prepared the job.
        if self.routes.is_dir() {
            root.bind_host(&self.routes, ROUTES)?;
            root.restrict(Path::new(ROUTES), quiet() | MsFlags::MS_RDONLY)?;
        }
        self.mount_files(&root, &mut mount_points)?;
        root.0.folder(Path::new("proc"))?;
        root.0.folder(self.directory())?;
        self.give_logs()?;
        Ok(mount_points)
    }

    /// Programs open `/dev/stdout` anew, as whichever user they have become. Only the job can reach these pipes.
    fn give_logs(&self) -> io::Result<()> {
        for log in ["/proc/self/fd/1", "/proc/self/fd/2"] {
            if !self.rootless && fs::metadata(log)?.file_type().is_fifo() {
                chown(log, Some(self.identity.uid), Some(self.identity.gid))?;
                fs::set_permissions(log, PermissionsExt::from_mode(0o622))?;
            }
        }
        Ok(())
    }

    fn mount_dev(&self, root: &Mounts) -> io::Result<()> {
        let is_of_host = self.options.privileged;
        if is_of_host {
            self.mount_dev_of_host(root)?;
        } else {
            root.add("dev", "tmpfs", quiet(), "mode=755,size=65536k")?;
            for name in DEVICES {
                root.bind_host(&Path::new("/dev").join(name), &format!("dev/{name}"))?;
            }
            let dev = root.0.find(Path::new("dev"))?;
            for (name, target) in [
                ("fd", "/proc/self/fd"),
                ("stdin", "/proc/self/fd/0"),
                ("stdout", "/proc/self/fd/1"),
                ("stderr", "/proc/self/fd/2"),
                ("ptmx", "pts/ptmx"),
            ] {
                symlink(target, dev.path().join(name))?;
            }
            if self.options.has_tty() {
                symlink("pts/0", dev.path().join("console"))?;
            }
        }
        self.mount_below_dev(root, is_of_host)
    }

    /// Mounts the container's own terminals, shared memory and message queues.
    pub(super) fn mount_below_dev(&self, root: &Mounts, is_of_host: bool) -> io::Result<()> {
        // Group 5 owns terminals; an ordinary user has no such group.
        let group = if self.rootless { "" } else { ",gid=5" };
        let terminals = format!("newinstance,ptmxmode=0666,mode=0620{group}");
        let shm_bytes = Some(self.options.shm_size_bytes).filter(|bytes| *bytes > 0);
        let shared = format!("mode=1777,size={}", shm_bytes.unwrap_or(SHM_BYTES));
        for (path, kind, flags, options) in [
            ("dev/pts", "devpts", MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC, terminals.as_str()),
            ("dev/shm", "tmpfs", quiet(), &shared),
            ("dev/mqueue", "mqueue", quiet(), ""),
        ] {
            // Kernels of small boards may be built without message queues.
            if kind == "mqueue" && !has_message_queues() {
                continue;
            }
            // No folder is created in the host's `/dev`.
            if !is_of_host || root.0.find(Path::new(path)).is_ok() {
                root.add(path, kind, flags, options)?;
            }
        }
        Ok(())
    }

    fn mount_sys(&self, root: &Mounts) -> io::Result<()> {
        let access = if self.options.privileged { MsFlags::empty() } else { MsFlags::MS_RDONLY };
        if root.add("sys", "sysfs", quiet() | access, "").is_err() {
            // The host's network belongs to another user namespace.
            root.bind(Path::new("/sys"), Path::new("sys"))?;
            remount(&root.0.find(Path::new("sys"))?.path(), MsFlags::MS_RDONLY)?;
        }
        Ok(())
    }

    /// Mounts `/proc` and hides the kernel's files. The program's own process does this: `/proc` shows the PID namespace
    /// of the process that mounts it.
    pub(super) fn mount_proc(&self) -> io::Result<()> {
        let root = Mounts(ImageRoot::open(&self.root())?);
        root.add("proc", "proc", quiet(), "")?;
        if self.options.privileged {
            return Ok(());
        }
        for path in READ_ONLY.map(Path::new) {
            if let Ok(found) = root.0.find(path) {
                root.bind(&found.path(), path)?;
                remount(&root.0.find(path)?.path(), MsFlags::MS_RDONLY)?;
            }
        }
        for path in HIDDEN.into_iter().filter(|path| !self.has_volume_below(&format!("/{path}"))) {
            let Ok(found) = root.0.find(Path::new(path)) else { continue };
            if fs::metadata(found.path())?.is_dir() {
                root.add(path, "tmpfs", quiet() | MsFlags::MS_RDONLY, "size=0")?
            } else {
                root.bind(Path::new("/dev/null"), Path::new(path))?
            }
        }
        Ok(())
    }
}

pub(super) fn has_message_queues() -> bool {
    fs::read_to_string("/proc/filesystems").map_or(true, |all| all.contains("\tmqueue\n"))
}
