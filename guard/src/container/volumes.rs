//! The volumes of a container: folders of the job's data, named volumes, shipped files, paths of the host, and memory.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, chown, lchown, symlink};
use std::path::{Path, PathBuf};

use model::{ContainerOptions, Volume};
use nix::mount::MsFlags;

use super::files::{MountPoints, Source};
use super::mounts::{Mounts, quiet, trying};
use super::{Container, ContainerImage, DATA, shared_memory};
use crate::files::{ImageRoot, copy_permissions};
use crate::layout::{self, OWN_DATA, UNNAMED};

/// Something that is mounted.
pub(super) enum Mount<'a> {
    Volume(Cow<'a, Volume>),
    /// Memory, with its size in bytes.
    Tmpfs(u64),
}

impl Mount<'_> {
    /// Whether it is a folder of the job's data.
    pub(super) fn is_unnamed(&self) -> bool {
        let Self::Volume(volume) = self else { return false };
        volume.name.is_none() && volume.content.is_none() && volume.host_path.is_empty()
    }
}

/// The mounts of a container in order of their paths, so that none covers another that lies below it. Those of the
/// package replace those of the image.
pub(super) fn mounts_of<'a>(
    image: &ContainerImage,
    volumes: &'a [Volume],
    options: &ContainerOptions,
) -> BTreeMap<String, Mount<'a>> {
    let of_image = image.process.volume_paths().into_iter();
    let of_image = of_image.map(|path| Cow::Owned(Volume { path, ..Volume::default() }));
    let all = of_image.chain(volumes.iter().map(Cow::Borrowed));
    let all = all.map(|volume| (volume.path.clone(), Mount::Volume(volume)));
    let in_memory = options.tmpfs.iter().map(|(path, size)| (path.clone(), Mount::Tmpfs(*size)));
    all.chain(in_memory).collect()
}

impl Container {
    /// Mounts the volumes, and the job's data folder at [`DATA`]. The program cannot rename any of them, and no link that
    /// an earlier program left leads out of the job's data.
    pub(super) fn mount_data(&self, root: &Mounts) -> io::Result<MountPoints> {
        let data = ImageRoot::open(&self.data)?;
        let mut points = MountPoints::default();
        let mounts = mounts_of(&self.image, &self.volumes, &self.options);
        for (number, (text, mount)) in mounts.into_iter().enumerate() {
            let path = Path::new(&text);
            let volume = match mount {
                Mount::Tmpfs(size) => {
                    self.mount_tmpfs((root, &mut points), &text, size)?;
                    continue;
                }
                Mount::Volume(volume) if !volume.host_path.is_empty() => {
                    self.mount_host_path(root, &mut points, &volume)?;
                    continue;
                }
                Mount::Volume(volume) => volume,
            };
            let source = match (&*volume.name, *volume.content) {
                (Some(name), _) => {
                    let all = layout::named_beside(&self.data);
                    fs::create_dir_all(&all)?;
                    self.mount_own((root, &mut points), &volume, (&all, name.as_str()))?
                }
                (None, Some(digest)) => {
                    let copy = self.copy_content(digest, &volume.sub_path, number);
                    let copy = copy.map_err(trying(format_args!("provide {text}")))?;
                    self.fill_secret_files(&volume, &copy, &volume.sub_path)?;
                    points.bind(root, &copy, path, (None, &self.folder))?;
                    Source::Own { volume: copy, part: PathBuf::new() }
                }
                (None, None) => {
                    let all = fs::read_link(data.folder(Path::new(UNNAMED))?.path())?;
                    let name = layout::folder_of_path(&text);
                    self.mount_own((root, &mut points), &volume, (&all, &name))?
                }
            };
            root.restrict(path, self.volume_flags(volume.read_only))?;
            points.add_volume(root.real_path(path)?, source);
        }
        let own = self.own_data(&data)?;
        root.bind_host(&own, DATA)?;
        root.restrict(Path::new(DATA), MsFlags::MS_NODEV | MsFlags::MS_NOSUID)?;
        let source = Source::Own { volume: own, part: PathBuf::new() };
        points.add_volume(root.real_path(Path::new(DATA))?, source);
        Ok(points)
    }

    pub(super) fn volume_flags(&self, read_only: bool) -> MsFlags {
        let mut flags = MsFlags::empty();
        flags.set(MsFlags::MS_NODEV | MsFlags::MS_NOSUID, !self.options.privileged);
        flags.set(MsFlags::MS_RDONLY, read_only);
        flags
    }

    fn mount_tmpfs(
        &self,
        (root, points): (&Mounts, &mut MountPoints),
        text: &str,
        size: u64,
    ) -> io::Result<()> {
        let (path, (flags, options)) = (Path::new(text), self.tmpfs(text, size));
        points.make_folder(root, path, None)?;
        let source = if let Some(name) = options.split(',').find_map(model::shared_tmpfs) {
            let joined = shared_memory::join(
                &layout::named_beside(&self.data).join(name),
                &options,
                self.rootless,
            );
            let (volume, lock) = joined.map_err(trying(format_args!("share the tmpfs {name}")))?;
            points.hold(lock);
            root.bind(&volume, path)?;
            root.restrict(path, flags & (quiet() | MsFlags::MS_RDONLY))?;
            Source::Own { volume, part: PathBuf::new() }
        } else {
            root.add(text, "tmpfs", flags, &options)?;
            Source::Memory
        };
        points.add_volume(root.real_path(path)?, source);
        Ok(())
    }

    /// The flags and the options of a tmpfs. Of two that contradict each other, the later one counts.
    fn tmpfs(&self, path: &str, size: u64) -> (MsFlags, String) {
        let (mut flags, mut options) = (quiet(), vec!["mode=1777".to_owned()]);
        options.extend((size > 0).then(|| format!("size={size}")));
        let times = MsFlags::MS_NOATIME | MsFlags::MS_RELATIME | MsFlags::MS_STRICTATIME;
        for option in self.options.tmpfs_options.get(path).into_iter().flatten() {
            match option.as_str() {
                "exec" | "noexec" => flags.set(MsFlags::MS_NOEXEC, option == "noexec"),
                "suid" | "nosuid" => flags.set(MsFlags::MS_NOSUID, option == "nosuid"),
                "rw" | "ro" => flags.set(MsFlags::MS_RDONLY, option == "ro"),
                "atime" | "relatime" => flags.remove(times),
                "noatime" => flags = flags.difference(times) | MsFlags::MS_NOATIME,
                "strictatime" => flags = flags.difference(times) | MsFlags::MS_STRICTATIME,
                "nodiratime" => flags.insert(MsFlags::MS_NODIRATIME),
                "nodev" => {}
                // An ordinary user has one identity, which owns all files.
                _ if self.rootless
                    && (option.starts_with("uid=") || option.starts_with("gid=")) => {}
                _ => options.push(option.clone()),
            }
        }
        (flags, options.join(","))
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
        if is_new && self.is_task {
            self.note_creator(&own)?;
        } else {
            self.take_over(&own, None).map_err(trying("take over the data folder"))?;
        }
        Ok(own)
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
