//! The `files` and secret files of a container.
//!
//! Their content never enters a volume or a host path: it is mounted over them. A mount needs a file to cover, so a
//! missing one is created, empty and with mode 0, and removed after the container has ended. Containers that share a
//! volume hold a lock on it meanwhile, because its removal would end their mounts.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, chown};
use std::path::{Path, PathBuf};

use model::FilePermissions;
use nix::fcntl::{Flock, FlockArg};
use nix::mount::MsFlags;
use serde::{Deserialize, Serialize};

use super::Container;
use super::mounts::{Mounts, mount_memory, quiet, remount, trying};
use super::opened::{Owner, set_owner_and_mode};
use crate::files::ImageRoot;
use crate::files::{read_json, write_json};

/// The list of mount points in volumes, in the container's folder.
const MOUNT_POINTS: &str = "mount-points.json";
/// The file system in memory with the mounted files, in the container's folder.
const FILES: &str = "files";
/// Attempts to lock a mount point that other containers remove.
const LOCK_ATTEMPTS_MAX: u32 = 10;

/// An empty file in a volume.
#[derive(Debug, Serialize, Deserialize)]
struct MountPoint {
    /// The volume's folder on the host.
    volume: PathBuf,
    /// The file in it.
    path: PathBuf,
    /// Number of the folders above the file that were created for it.
    new_folders: usize,
    #[serde(skip)]
    is_of_host: bool,
}

/// The origin of a mount.
pub(super) enum Source {
    Memory,
    /// A volume or a copy of a content, with the part of it that is mounted.
    Own {
        volume: PathBuf,
        part: PathBuf,
    },
    Host(PathBuf),
}

/// The volumes of a container, and its mount points in them.
#[derive(Default)]
pub(crate) struct MountPoints {
    /// Each volume's path in this process, with its origin.
    volumes: Vec<(PathBuf, Source)>,
    created: Vec<MountPoint>,
    locks: Vec<Flock<File>>,
    /// The certificates stay open, because the agent reaches them only by this process.
    certificates: Vec<File>,
}

impl MountPoints {
    /// Notes a mount. Later ones lie on top of earlier ones.
    pub(super) fn add_volume(&mut self, at: PathBuf, source: Source) {
        self.volumes.push((at, source));
    }

    /// Keeps a lock while the container runs.
    pub(super) fn hold(&mut self, lock: Flock<File>) {
        self.locks.push(lock);
    }

    /// Whether a path of the container leads into a volume or a host path.
    pub(super) fn is_in_volume(&self, root: &Mounts, path: &Path) -> io::Result<bool> {
        Ok(self.place_of(root, path)?.is_some())
    }

    /// Like [`Self::place_of`], without host paths: a read-only one must stay as it is.
    fn own_place_of(&self, root: &Mounts, path: &Path) -> io::Result<Option<MountPoint>> {
        Ok(self.place_of(root, path)?.filter(|place| !place.is_of_host))
    }

    /// Makes sure that there is a folder to mount on, also below a read-only volume. A new one belongs to `owner`.
    pub(super) fn make_folder(&self, root: &Mounts, path: &Path, owner: Owner) -> io::Result<()> {
        if root.0.find(path).is_ok() {
            return Ok(());
        }
        root.check_mount_point(path)?;
        let made = match self.own_place_of(root, path)? {
            Some(place) => ImageRoot::open(&place.volume)?.folder(&place.path),
            None => root.0.folder(path),
        };
        let made = made.map_err(trying(format_args!("create {}", path.display())))?;
        owner.map_or(Ok(()), |(user, group)| chown(made.path(), Some(user), Some(group)))
    }

    /// Mounts a file or folder, and makes its mount point. `folder` is the container's.
    pub(super) fn bind(
        &mut self,
        root: &Mounts,
        from: &Path,
        path: &Path,
        (owner, folder): (Owner, &Path),
    ) -> io::Result<()> {
        if from.is_dir() {
            self.make_folder(root, path, owner)?;
        } else if let Some(place) = self.own_place_of(root, path)? {
            self.provide(place, folder)?;
        } else if root.0.find(path).is_err() {
            root.check_mount_point(path)?;
            let made = root.write(&path.to_string_lossy(), "", 0o644);
            made.map_err(trying(format_args!("create {}", path.display())))?;
        }
        root.bind(from, path)
    }

    /// The place in a volume to which a path of the container leads; `None` if it leads to no volume.
    fn place_of(&self, root: &Mounts, path: &Path) -> io::Result<Option<MountPoint>> {
        let mut above = path.ancestors().skip(1).enumerate();
        let found = above.find_map(|(new, above)| Some((new, above, root.real_path(above).ok()?)));
        let (new_folders, above, real) = found.ok_or(io::ErrorKind::NotFound)?;
        let real = real.join(path.strip_prefix(above).map_err(io::Error::other)?);
        let mut volumes = self.volumes.iter().rev();
        let place = volumes.find_map(|(at, source)| Some((real.strip_prefix(at).ok()?, source)));
        let (volume, path, is_of_host) = match place {
            None | Some((_, Source::Memory)) => return Ok(None),
            Some((path, Source::Own { volume, part })) => (volume, part.join(path), false),
            Some((path, Source::Host(volume))) => (volume, path.to_owned(), true),
        };
        Ok(Some(MountPoint { volume: volume.clone(), path, new_folders, is_of_host }))
    }

    /// Makes sure that a volume has a file to cover. It goes by the host's path, because the mount may be read-only.
    fn provide(&mut self, place: MountPoint, folder: &Path) -> io::Result<()> {
        let Some(name) = place.path.file_name().map(ToOwned::to_owned) else { return Ok(()) };
        let (volume, parent) = (ImageRoot::open(&place.volume)?, parent_of(&place.path).to_owned());
        let found = volume.find(&parent).and_then(|at| fs::symlink_metadata(at.path().join(&name)));
        if found.is_ok_and(|found| !is_mount_point(&found)) {
            return Ok(());
        }
        self.created.push(place);
        write_json(&folder.join(MOUNT_POINTS), &self.created)?;
        for _ in 0..LOCK_ATTEMPTS_MAX {
            let parent = volume.folder(&parent)?;
            let file = open(File::options().write(true).create(true), &parent.path().join(&name))?;
            let lock = Flock::lock(file, FlockArg::LockShared).map_err(|(_, error)| error)?;
            if lock.metadata()?.nlink() > 0 {
                self.locks.push(lock);
                return Ok(());
            }
        }
        Err(io::ErrorKind::ResourceBusy.into())
    }
}

fn parent_of(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new(""))
}

fn open(options: &mut fs::OpenOptions, path: &Path) -> io::Result<File> {
    options.mode(0o0).custom_flags(nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK).open(path)
}

fn is_mount_point(found: &fs::Metadata) -> bool {
    found.is_file() && found.len() == 0 && found.mode() & 0o7777 == 0
}

/// Removes the mount points that a container's last start created, unless another container uses them.
pub(super) fn remove_mount_points(folder: &Path) {
    let list = folder.join(MOUNT_POINTS);
    let Ok(created) = read_json::<Vec<MountPoint>>(&list) else { return };
    for point in created.iter().rev() {
        // Fails if the volume is gone, or the file is still needed.
        drop(remove(point));
    }
    drop(fs::remove_file(list));
}

fn remove(point: &MountPoint) -> io::Result<()> {
    let volume = ImageRoot::open(&point.volume)?;
    for (level, path) in point.path.ancestors().take(point.new_folders + 1).enumerate() {
        let parent = volume.find(parent_of(path))?;
        let at = parent.path().join(path.file_name().ok_or(io::ErrorKind::NotFound)?);
        if level > 0 {
            fs::remove_dir(at)?;
        } else if is_mount_point(&fs::symlink_metadata(&at)?) {
            let file = open(File::options().read(true), &at)?;
            let lock = Flock::lock(file, FlockArg::LockExclusiveNonblock);
            let _lock = lock.map_err(|(_, error)| error)?;
            fs::remove_file(at)?;
        }
    }
    Ok(())
}

impl Container {
    /// Puts files and secrets in place. Secrets stay in memory, and by default every user of the container can read them.
    pub(super) fn mount_files(&self, root: &Mounts, points: &mut MountPoints) -> io::Result<()> {
        if self.files.is_empty() && self.secrets.is_empty() {
            return Ok(());
        }
        let memory = self.folder.join(FILES);
        mount_memory(&memory, MsFlags::MS_NOSUID | MsFlags::MS_NODEV)?;
        let files = self.files.iter().map(|(path, text)| (path, text.as_bytes(), Some(text), None));
        let secrets = self
            .secrets
            .iter()
            .filter(|secret| !crate::secrets::is_shipped(&self.volumes, &secret.name))
            .map(|secret| (&secret.path, &secret.value[..], None, secret.replaceable_file()));
        for (number, (path, content, text, name)) in files.chain(secrets).enumerate() {
            let mode = match self.file_options.get(path) {
                _ if text.is_none() && name.is_none() => 0o444,
                Some(options) if options.executable => 0o755,
                _ => 0o644,
            };
            let given = self.options.file_permissions.get(path);
            let given = given.and_then(|text| FilePermissions::parse(text));
            let mode = given.and_then(|given| given.mode).unwrap_or(mode);
            let owner = given.zip(self.owner()).map(|(given, (user, group))| {
                (given.uid.unwrap_or(user), given.gid.unwrap_or(group))
            });
            let mut place = || {
                root.check_mount_point(Path::new(path))?;
                match (points.place_of(root, Path::new(path))?, text) {
                    (Some(place), _) => points.provide(place, &self.folder)?,
                    (None, Some(text)) if owner.is_none() => return root.write(path, text, mode),
                    (None, _) => root.write(path, "", mode)?,
                }
                let source = memory.join(name.clone().unwrap_or_else(|| number.to_string()));
                fs::write(&source, content)?;
                points.certificates.extend(name.as_ref().map(|_| File::open(&source)).transpose()?);
                set_owner_and_mode(&source, owner, mode)?;
                root.bind(&source, Path::new(path))?;
                match text {
                    // Programs may change the owner of their configuration.
                    Some(_) => Ok(()),
                    None => {
                        let mut flags = quiet() | MsFlags::MS_RDONLY;
                        flags.set(MsFlags::MS_NOEXEC, mode & 0o111 == 0);
                        remount(&root.0.find(Path::new(path))?.path(), flags)
                    }
                }
            };
            place().map_err(trying(format_args!("provide {path}")))?;
        }
        Ok(())
    }
}
