//! The root folder of a container, made by the job's init process in a mount namespace of its own.
//!
//! The image's layers lie below, and what the program writes above them, in the job's folder. Everything is mounted by
//! paths that stay inside the root, whatever links the image has.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::statvfs::{FsFlags, statvfs};

use super::{Container, FOLDER};
use crate::guard::files::removed;
use crate::images::in_root::Root;

const NONE: Option<&str> = None;
/// Folders in the container's folder.
const ROOT: &str = "root";
const UPPER: &str = "upper";
pub(super) const WORK: &str = "work";
/// This program, read-only, in the container's folder.
const OWN: &str = "own";
/// Longest options of a mount, in bytes.
const OPTIONS_BYTES_MAX: usize = 4_095;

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

fn quiet() -> MsFlags {
    MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC
}

/// Adds the attempt to an error.
pub(super) fn trying(attempt: impl std::fmt::Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {attempt}: {error}"))
}

impl Container {
    /// The program to start as `guard --enter`.
    pub(crate) fn own_program(&self) -> PathBuf {
        self.folder.join(OWN)
    }

    /// The folder that becomes the program's root.
    pub(super) fn root(&self) -> PathBuf {
        self.folder.join(ROOT)
    }

    /// Makes the root folder, for this process and its children.
    pub(crate) fn prepare(&self) -> io::Result<()> {
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount(NONE, "/", NONE, MsFlags::MS_SLAVE | MsFlags::MS_REC, NONE)?;
        for folder in [ROOT, UPPER, WORK] {
            fs::create_dir_all(self.folder.join(folder))?;
        }
        self.mount_layers()?;
        // The present folder of this process would lead the container to the host.
        std::env::set_current_dir("/")?;
        let root = Mounts(Root::open(&self.root())?);
        root.system(self.rootless)?;
        root.name_resolution()?;
        self.mount_data(&root)?;
        for (path, text) in &self.files {
            let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
            root.write(folder, name, text).map_err(trying(format_args!("write {path}")))?;
        }
        mount_own_program(&self.own_program())?;
        self.give_logs()
    }

    fn mount_layers(&self) -> io::Result<()> {
        // Layers are named relative to their folder, because options are short.
        std::env::set_current_dir(&self.store)?;
        let layers: Vec<&str> = self.image.layers.iter().rev().map(String::as_str).collect();
        overlay(&layers.join(":"), &self.folder)
    }

    /// Programs open `/dev/stdout` anew, as their own user.
    fn give_logs(&self) -> io::Result<()> {
        for log in ["/proc/self/fd/1", "/proc/self/fd/2"] {
            if !self.rootless && fs::metadata(log)?.file_type().is_fifo() {
                chown(log, Some(self.identity.uid), Some(self.identity.gid))?;
            }
        }
        Ok(())
    }
}

/// The program to start in the job of a directory as a part of muster. For a container it gets a mount of its own.
pub(crate) fn program_for(dir: &Path) -> io::Result<PathBuf> {
    let own = dir.join(FOLDER).join(OWN);
    if !own.exists() {
        return Ok("/proc/self/exe".into());
    }
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(NONE, "/", NONE, MsFlags::MS_SLAVE | MsFlags::MS_REC, NONE)?;
    mount_own_program(&own)?;
    Ok(own)
}

/// Mounts this program at a file, read-only: an image whose program is `/proc/self/exe` cannot overwrite muster.
fn mount_own_program(at: &Path) -> io::Result<()> {
    let program = std::env::current_exe()?;
    File::create(at)?;
    mount(Some(&program), at, NONE, MsFlags::MS_BIND, NONE)?;
    remount(at, MsFlags::MS_RDONLY)
}

/// Mounts layers, relative to the present folder, with the folders that a container's folder has.
fn overlay(layers: &str, folder: &Path) -> io::Result<()> {
    let (upper, work) = (folder.join(UPPER), folder.join(WORK));
    fs::set_permissions(&upper, PermissionsExt::from_mode(0o755))?;
    let options = format!(
        "lowerdir={layers},upperdir={},workdir={},userxattr",
        upper.display(),
        work.display()
    );
    if options.len() > OPTIONS_BYTES_MAX {
        return Err(io::Error::other("the image has too many layers"));
    }
    // Without `nodev`, root in the container could make a device of the host and open it.
    let (kind, flags) = (Some("overlay"), MsFlags::MS_NODEV);
    mount(kind, &folder.join(ROOT), kind, flags, Some(options.as_str()))
        .map_err(io::Error::from)
        .map_err(trying(
            "mount the image's layers (Linux 5.11 and an ordinary file system are needed)",
        ))
}

/// Tries what a container needs, in a child process of its own.
pub(super) fn try_overlay(folder: &Path) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(NONE, "/", NONE, MsFlags::MS_SLAVE | MsFlags::MS_REC, NONE)?;
    for part in [ROOT, UPPER, WORK, "layer"] {
        fs::create_dir_all(folder.join(part))?;
    }
    std::env::set_current_dir(folder)?;
    let tried = overlay("layer", folder);
    std::env::set_current_dir("/")?;
    if tried.is_ok() {
        nix::mount::umount2(&folder.join(ROOT), nix::mount::MntFlags::MNT_DETACH)?;
    }
    tried
}

/// Mounts below a container's root.
pub(super) struct Mounts(pub(super) Root);

impl Mounts {
    fn add(&self, path: &str, kind: &str, flags: MsFlags, options: &str) -> io::Result<()> {
        let at = self.0.folder(Path::new(path))?;
        mount(Some(kind), &at.path(), Some(kind), flags, Some(options))
            .map_err(io::Error::from)
            .map_err(trying(format_args!("mount {kind} at /{path}")))
    }

    pub(super) fn bind(&self, from: &Path, path: &Path) -> io::Result<()> {
        let at = self.0.find(path)?;
        mount(Some(from), &at.path(), NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)
            .map_err(io::Error::from)
            .map_err(trying(format_args!("mount {} at {}", from.display(), path.display())))
    }

    /// Mounts a folder, file or device of the host.
    pub(super) fn bind_host(&self, host_path: &str, path: &str) -> io::Result<()> {
        let found = fs::metadata(host_path);
        let found = found.map_err(trying(format_args!("use {host_path} of the host")))?;
        if found.is_dir() {
            self.0.folder(Path::new(path))?;
        } else if self.0.find(Path::new(path)).is_err() {
            let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
            self.write(folder, name, "")?;
        }
        self.bind(Path::new(host_path), Path::new(path))
    }

    /// Gives a mount and those below it more flags.
    pub(super) fn restrict(&self, path: &Path, more: MsFlags) -> io::Result<()> {
        let at = fs::read_link(self.0.find(path)?.path())?;
        let mounts = fs::read_to_string("/proc/self/mounts")?;
        let paths = mounts.lines().filter_map(|mount| mount.split(' ').nth(1));
        let paths = paths.map(|path| PathBuf::from(path.replace("\\040", " ")));
        paths.filter(|path| path.starts_with(&at)).try_for_each(|path| remount(&path, more))
    }

    /// Writes a file of the container, in place of whatever the image has there.
    fn write(&self, folder: &str, name: &str, text: &str) -> io::Result<()> {
        let folder = self.0.folder(Path::new(folder))?;
        let at = folder.path().join(name);
        removed(fs::remove_file(&at))?;
        fs::write(&at, text)?;
        fs::set_permissions(&at, PermissionsExt::from_mode(0o644))
    }

    /// `/proc`, `/dev` and `/sys`.
    fn system(&self, rootless: bool) -> io::Result<()> {
        self.add("proc", "proc", quiet(), "")?;
        self.add("dev", "tmpfs", quiet(), "mode=755,size=65536k")?;
        for name in DEVICES {
            self.write("dev", name, "")?;
            self.bind(&Path::new("/dev").join(name), &Path::new("dev").join(name))?;
        }
        let dev = self.0.find(Path::new("dev"))?;
        for (name, target) in [
            ("fd", "/proc/self/fd"),
            ("stdin", "/proc/self/fd/0"),
            ("stdout", "/proc/self/fd/1"),
            ("stderr", "/proc/self/fd/2"),
            ("ptmx", "pts/ptmx"),
        ] {
            symlink(target, dev.path().join(name))?;
        }
        let terminals = "newinstance,ptmxmode=0666,mode=0620";
        // Group 5 owns terminals; an ordinary user has no such group.
        let terminals = if rootless { terminals.to_owned() } else { format!("{terminals},gid=5") };
        self.add("dev/pts", "devpts", MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC, &terminals)?;
        self.add("dev/shm", "tmpfs", quiet(), "mode=1777,size=65536k")?;
        self.add("dev/mqueue", "mqueue", quiet(), "")?;
        if self.add("sys", "sysfs", quiet() | MsFlags::MS_RDONLY, "").is_err() {
            // The host's network belongs to another user namespace.
            self.bind(Path::new("/sys"), Path::new("sys"))?;
            remount(&self.0.find(Path::new("sys"))?.path(), MsFlags::MS_RDONLY)?;
        }
        for path in READ_ONLY.map(Path::new) {
            if let Ok(found) = self.0.find(path) {
                self.bind(&found.path(), path)?;
                remount(&self.0.find(path)?.path(), MsFlags::MS_RDONLY)?;
            }
        }
        for path in HIDDEN {
            let Ok(found) = self.0.find(Path::new(path)) else { continue };
            match fs::metadata(found.path())?.is_dir() {
                true => self.add(path, "tmpfs", quiet() | MsFlags::MS_RDONLY, "size=0")?,
                false => self.bind(Path::new("/dev/null"), Path::new(path))?,
            }
        }
        Ok(())
    }

    /// The container has the host's network, so it has its names too.
    fn name_resolution(&self) -> io::Result<()> {
        let host = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let hosts = host("/etc/hosts");
        let local =
            if hosts.contains("localhost") { "" } else { "127.0.0.1 localhost\n::1 localhost\n" };
        self.write("etc", "hosts", &format!("{local}{hosts}"))?;
        self.write("etc", "hostname", &host("/etc/hostname"))?;
        self.write("etc", "resolv.conf", &host("/etc/resolv.conf"))
    }
}

/// Gives a mount more flags. Those that it has must be named again.
fn remount(at: &Path, more: MsFlags) -> io::Result<()> {
    let has = statvfs(at)?.flags();
    let mut flags = MsFlags::MS_BIND | MsFlags::MS_REMOUNT | more;
    for (one, same) in [
        (FsFlags::ST_NOSUID, MsFlags::MS_NOSUID),
        (FsFlags::ST_NODEV, MsFlags::MS_NODEV),
        (FsFlags::ST_NOEXEC, MsFlags::MS_NOEXEC),
        (FsFlags::ST_RDONLY, MsFlags::MS_RDONLY),
    ] {
        if has.contains(one) {
            flags |= same;
        }
    }
    mount(NONE, at, NONE, flags, NONE)
        .map_err(io::Error::from)
        .map_err(trying(format_args!("restrict the mount {}", at.display())))
}
