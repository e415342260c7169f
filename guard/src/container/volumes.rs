//! The volumes of a container: folders of the job's data, named volumes, paths of the host, and memory.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, chown, lchown, symlink};
use std::path::{Path, PathBuf};

use model::{ContainerOptions, Name, Volume};
use nix::fcntl::{Flock, FlockArg};
use nix::mount::MsFlags;
use nix::unistd::syncfs;

use super::files::MountPoints;
use super::mounts::{Mounts, quiet, trying};
use super::{Container, ContainerImage, DATA};
use crate::files::{ImageRoot, copy_permissions, remove_tree};
use crate::layout::{self, OWN_DATA, PARTIAL, UNNAMED};

/// The source of a mount.
pub(super) enum Mount<'a> {
    Unnamed,
    Named(&'a Name),
    Host(&'a str),
    /// Memory, with its size in bytes.
    Tmpfs(u64),
}

/// The mounts of a container in order of their paths, so that none covers another that lies below it. Those of the
/// package replace those of the image.
pub(super) fn mounts_of<'a>(
    image: &ContainerImage,
    volumes: &'a [Volume],
    options: &ContainerOptions,
) -> BTreeMap<String, Mount<'a>> {
    let of_image = image.process.volume_paths().into_iter().map(|path| (path, Mount::Unnamed));
    let of_job = volumes.iter().map(|volume| {
        let mount = match (&*volume.name, volume.host_path.as_str()) {
            (Some(name), _) => Mount::Named(name),
            (None, "") => Mount::Unnamed,
            (None, host_path) => Mount::Host(host_path),
        };
        (volume.path.clone(), mount)
    });
    let in_memory = options.tmpfs.iter().map(|(path, size)| (path.clone(), Mount::Tmpfs(*size)));
    of_image.chain(of_job).chain(in_memory).collect()
}

impl Container {
    /// Mounts the volumes, and the job's data folder at [`DATA`]. The program cannot rename any of them, and no link that
    /// an earlier program left leads out of the job's data.
    pub(super) fn mount_data(&self, root: &Mounts) -> io::Result<MountPoints> {
        let data = ImageRoot::open(&self.data)?;
        let mut points = MountPoints::default();
        let plain = MsFlags::MS_NODEV | MsFlags::MS_NOSUID;
        for (path, mount) in mounts_of(&self.image, &self.volumes, &self.options) {
            let on_host = match mount {
                Mount::Tmpfs(size) => {
                    let size = if size > 0 { format!(",size={size}") } else { String::new() };
                    root.add(&path, "tmpfs", quiet(), &format!("mode=1777{size}"))?;
                    None
                }
                Mount::Host(host_path) => Some(PathBuf::from(host_path)),
                Mount::Unnamed => {
                    let all = fs::read_link(data.folder(Path::new(UNNAMED))?.path())?;
                    Some(self.own_volume(root, &path, &all, &layout::folder_of_path(&path))?)
                }
                Mount::Named(name) => {
                    let all = layout::named_beside(&self.data);
                    fs::create_dir_all(&all)?;
                    Some(self.own_volume(root, &path, &all, name.as_str())?)
                }
            };
            if let Some(on_host) = &on_host {
                root.bind_host(on_host, &path)?;
                let mut flags = if self.options.privileged { MsFlags::empty() } else { plain };
                flags.set(MsFlags::MS_RDONLY, self.is_read_only(&path));
                root.restrict(Path::new(&path), flags)?;
            }
            points.add_volume(root.real_path(Path::new(&path))?, on_host);
        }
        let own = self.own_data(&data)?;
        root.bind_host(&own, DATA)?;
        root.restrict(Path::new(DATA), plain)?;
        points.add_volume(root.real_path(Path::new(DATA))?, Some(own));
        Ok(points)
    }

    fn is_read_only(&self, path: &str) -> bool {
        self.volumes.iter().any(|volume| volume.path == path && volume.read_only)
    }

    /// The folder that the program sees at [`DATA`].
    fn own_data(&self, data: &ImageRoot) -> io::Result<PathBuf> {
        let is_new = data.find(Path::new(OWN_DATA)).is_err();
        let own = fs::read_link(data.folder(Path::new(OWN_DATA))?.path())?;
        if self.rootless {
            return Ok(own);
        }
        // A migration that runs as root can write anyway, and must not lock out the version that runs beside it.
        if !self.is_task || self.identity.uid != 0 {
            chown(&own, Some(self.identity.uid), Some(self.identity.gid))?;
        }
        if is_new {
            self.note_creator(&own)?;
        } else {
            self.take_over(&own, None).map_err(trying("take over the data folder"))?;
        }
        Ok(own)
    }

    /// The folder `name` among `all` volumes. The first time it gets what the image has at `path`.
    fn own_volume(&self, root: &Mounts, path: &str, all: &Path, name: &str) -> io::Result<PathBuf> {
        let is_new = root.0.find(Path::new(path)).is_err();
        let here = root.0.folder(Path::new(path))?;
        if is_new && !self.rootless {
            // The image says nothing about this folder, so it is the program's.
            chown(here.path(), Some(self.identity.uid), Some(self.identity.gid))?;
        }
        // Containers that share a volume may start at once.
        let lock = Flock::lock(File::open(all)?, FlockArg::LockExclusive);
        let lock = lock.map_err(|(_, error)| error)?;
        let volume = all.join(name);
        match fs::symlink_metadata(&volume) {
            Ok(found) if found.is_dir() && self.is_read_only(path) => return Ok(volume),
            Ok(found) if found.is_dir() => {
                let taken = self.take_over(&volume, Some(&here.path()));
                return taken
                    .map(|()| volume)
                    .map_err(trying(format_args!("take over the volume {path}")));
            }
            Ok(_) => return Err(io::Error::other(format!("the volume {path} is not a folder"))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        // Renamed when complete, so that an interrupted copy is made again.
        let part = all.join(PARTIAL);
        remove_tree(&part)?;
        fs::create_dir(&part)?;
        copy_folder(&here.path(), &part, !self.rootless)
            .map_err(trying(format_args!("fill the volume {path}")))?;
        self.note_creator(&part)?;
        if fs::read_dir(&part)?.next().is_some() {
            syncfs(&*lock)?;
        }
        fs::rename(&part, &volume)?;
        lock.sync_all()?;
        Ok(volume)
    }
}

/// Copies the files of a folder, with their modes and, as root, their owners.
pub(super) fn copy_folder(from: &Path, to: &Path, owners: bool) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        let kind = entry.file_type()?;
        if kind.is_dir() {
            fs::create_dir(&target)?;
            copy_folder(&source, &target, owners)?;
        } else if kind.is_symlink() {
            symlink(fs::read_link(&source)?, &target)?;
            let found = fs::symlink_metadata(&source)?;
            if owners {
                lchown(&target, Some(found.uid()), Some(found.gid()))?;
            }
        } else if kind.is_file() {
            fs::copy(&source, &target)?;
            copy_permissions(&source, &target, owners)?;
        }
    }
    copy_permissions(from, to, owners)
}
