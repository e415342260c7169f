//! Mounts below a container's root, by paths that stay inside it whatever links the image has.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::statfs::{CGROUP_SUPER_MAGIC, CGROUP2_SUPER_MAGIC, statfs};
use nix::sys::statvfs::{FsFlags, statvfs};

use crate::files::{ImageRoot, ResolvedPath, removed};
use crate::mount_table;

pub(super) const NONE: Option<&str> = None;

/// The flags of a mount without programs and devices.
pub(super) fn quiet() -> MsFlags {
    MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC
}

/// Adds the attempt to an error.
pub(super) fn trying(attempt: impl std::fmt::Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {attempt}: {error}"))
}

/// Gives this process a mount namespace whose mounts the host does not see.
pub(super) fn separate_mounts() -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    Ok(mount(NONE, "/", NONE, MsFlags::MS_SLAVE | MsFlags::MS_REC, NONE)?)
}

/// Mounts a file system in memory at a folder outside the container's root.
pub(super) fn mount_memory(at: &Path, flags: MsFlags) -> io::Result<()> {
    fs::create_dir_all(at)?;
    Ok(mount(Some("tmpfs"), at, Some("tmpfs"), flags, Some("mode=700"))?)
}

/// Mounts below a container's root.
pub(super) struct Mounts(pub(super) ImageRoot);

impl Mounts {
    /// Mounts a new file system.
    pub(super) fn add(
        &self,
        path: &str,
        kind: &str,
        flags: MsFlags,
        options: &str,
    ) -> io::Result<()> {
        let at = self.0.folder(Path::new(path))?;
        mount(Some(kind), &at.path(), Some(kind), flags, Some(options))
            .map_err(io::Error::from)
            .map_err(trying(format_args!("mount {kind} at /{}", path.trim_start_matches('/'))))
    }

    pub(super) fn bind(&self, from: &Path, path: &Path) -> io::Result<()> {
        let at = self.0.find(path)?;
        mount(Some(from), &at.path(), NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)
            .map_err(io::Error::from)
            .map_err(trying(format_args!("mount {} at {}", from.display(), path.display())))
    }

    /// Mounts a folder, file or device of the host.
    pub(super) fn bind_host(&self, host_path: &Path, path: &str) -> io::Result<()> {
        let found = fs::metadata(host_path);
        let found = found.map_err(trying(format_args!("use host path {}", host_path.display())))?;
        if found.is_dir() {
            self.0.folder(Path::new(path))?;
        } else if self.0.find(Path::new(path)).is_err() {
            self.write(path, "", 0o644)?;
        }
        self.bind(host_path, Path::new(path))
    }

    /// Where a path of the container leads, as a path of this process.
    pub(super) fn real_path(&self, path: &Path) -> io::Result<PathBuf> {
        fs::read_link(self.0.find(path)?.path())
    }

    /// Whether a path of the container is a link.
    pub(super) fn is_link(&self, path: &Path) -> bool {
        let folder = path.parent().and_then(|above| self.0.find(above).ok());
        folder.zip(path.file_name()).is_some_and(|(at, name)| at.path().join(name).is_symlink())
    }

    /// Fails if a missing mount point would have to be created in the host's `/dev`, or among its control groups.
    pub(super) fn check_mount_point(&self, path: &Path) -> io::Result<()> {
        let mut all = path.ancestors().enumerate();
        let nearest = all.find_map(|(up, at)| Some((up, self.0.find(at).ok()?)));
        let Some((1.., above)) = nearest else { return Ok(()) };
        let device = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
        let of_host = ["/dev", "/sys", "/sys/fs/cgroup"].map(|path| device(Path::new(path)));
        let (own, kind) = (device(&above.path()), statfs(&above.path())?.filesystem_type());
        if of_host.contains(&own) && own != device(Path::new("/"))
            || [CGROUP_SUPER_MAGIC, CGROUP2_SUPER_MAGIC].contains(&kind)
        {
            let path = path.display();
            let message =
                format!("{path} is missing, and cannot be created in the host's /dev or /sys");
            return Err(io::Error::other(message));
        }
        Ok(())
    }

    /// Keeps later mounts of the host out of a mount.
    pub(super) fn make_private(&self, path: &Path) -> io::Result<()> {
        let flags = MsFlags::MS_PRIVATE | MsFlags::MS_REC;
        Ok(mount(NONE, &self.0.find(path)?.path(), NONE, flags, NONE)?)
    }

    /// Gives a mount and those below it more flags.
    pub(super) fn restrict(&self, path: &Path, more: MsFlags) -> io::Result<()> {
        if more.is_empty() {
            return Ok(());
        }
        let top = self.0.find(path)?;
        let top_id = mount_id(&top)?;
        let host = ImageRoot::open(Path::new("/"))?;
        for listed in mount_table::below(mount_table::read()?, top_id) {
            // No path leads to a mount that another one covers.
            match host.find(&listed.path) {
                Ok(found) if mount_id(&found)? == listed.id => {
                    set_flags(&found.path(), listed.flags | more)?;
                }
                Ok(_) => {}
                Err(error) if is_out_of_reach(&error) && listed.id != top_id => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Writes a file of the container, in place of whatever the image has there.
    pub(super) fn write(&self, path: &str, text: &str, mode: u32) -> io::Result<()> {
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        let folder = self.0.folder(Path::new(folder))?;
        let at = folder.path().join(name);
        removed(fs::remove_file(&at))?;
        fs::write(&at, text)?;
        fs::set_permissions(&at, PermissionsExt::from_mode(mode))
    }
}

/// Gives a mount more flags. Those that it has must be named again.
pub(super) fn remount(at: &Path, more: MsFlags) -> io::Result<()> {
    let has = statvfs(at)?.flags();
    let mut flags = more;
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
    set_flags(at, flags)
}

fn set_flags(at: &Path, flags: MsFlags) -> io::Result<()> {
    let real = fs::read_link(at).unwrap_or_else(|_| at.to_owned());
    mount(NONE, at, NONE, MsFlags::MS_BIND | MsFlags::MS_REMOUNT | flags, NONE)
        .map_err(io::Error::from)
        .map_err(trying(format_args!("restrict the mount {}", real.display())))
}

/// The number of the mount that has a file.
fn mount_id(file: &ResolvedPath) -> io::Result<u64> {
    let number = file.path().file_name().unwrap_or_default().to_owned();
    let info = fs::read_to_string(Path::new("/proc/self/fdinfo").join(number))?;
    let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok());
    id.ok_or_else(|| io::Error::other("the kernel does not tell the mount of a file"))
}

fn is_out_of_reach(error: &io::Error) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound, PermissionDenied};
    matches!(error.kind(), NotFound | NotADirectory | PermissionDenied)
}

/// Writes a line to the job's log.
pub(super) fn log(line: &str) {
    // If this fails, there is no other place for it.
    drop(io::stderr().write_all(format!("muster: {line}\n").as_bytes()));
}
