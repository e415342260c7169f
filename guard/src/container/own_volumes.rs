//! The folder of a named or unnamed volume: its creation, its shipped files, and the part of it that is mounted.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use model::Volume;
use nix::fcntl::{Flock, FlockArg};
use nix::mount::{MntFlags, umount2};
use nix::unistd::syncfs;

use super::Container;
use super::content::{ContentSync, NewOwner, Notes};
use super::files::{MountPoints, Source};
use super::mounts::{Mounts, log, trying};
use super::opened::{Opened, Owner, set_owner_and_mode};
use super::volumes::copy_folder;
use crate::files::remove_tree;
use crate::layout::PARTIAL;

impl Container {
    /// The container's user, as the owner of files.
    pub(super) fn owner(&self) -> Owner {
        (!self.rootless).then_some((self.identity.uid, self.identity.gid))
    }

    /// Mounts the folder `name` among `all` volumes, or a part of it.
    pub(super) fn mount_own(
        &self,
        (root, points): (&Mounts, &mut MountPoints),
        mount: &Volume,
        (all, name): (&Path, &str),
    ) -> io::Result<Source> {
        let is_reader = mount.read_only && (mount.content.is_some() || *mount.no_copy);
        if is_reader && !self.rootless && self.identity.uid != 0 {
            // It must not own what another user has to write, whichever starts first.
            let mut as_root = self.clone();
            (as_root.identity.uid, as_root.identity.gid) = (0, 0);
            return as_root.mount_own((root, points), mount, (all, name));
        }
        let (path, volume) = (Path::new(&mount.path), all.join(name));
        let is_filled = mount.content.is_none() && mount.sub_path.is_empty() && !*mount.no_copy;
        if mount.sub_path.is_empty() {
            // If the image says nothing about this folder, it is the program's.
            points.make_folder(root, path, self.owner())?;
        }
        let in_image = root.0.find(path).ok().filter(|found| found.path().is_dir());
        let in_image = in_image.as_ref().map(|found| found.path());
        let (like, fill) = (in_image.as_deref(), in_image.as_deref().filter(|_| is_filled));
        // Containers that share a volume may start at once.
        let lock = Flock::lock(File::open(all)?, FlockArg::LockExclusive);
        let lock = lock.map_err(|(_, error)| error)?;
        // Root can write without being the owner, so it leaves shipped files to a user who shares them.
        let leaves_note = (mount.content.is_some() || is_reader) && self.identity.uid == 0;
        match fs::symlink_metadata(&volume) {
            Ok(found) if found.is_dir() && (mount.read_only || leaves_note) => {}
            Ok(found) if found.is_dir() => self
                .take_over(&volume, fill)
                .map_err(trying(format_args!("take over the volume {}", mount.path)))?,
            Ok(_) => {
                return Err(io::Error::other(format!("the volume {} is not a folder", mount.path)));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // Renamed when complete, so that an interrupted copy is made again.
                let part = all.join(PARTIAL);
                self.create(&part, mount, (like, fill))
                    .map_err(trying(format_args!("fill the volume {}", mount.path)))?;
                if leaves_note || self.is_task {
                    self.note_creator(&part)?;
                }
                if mount.name.is_some() {
                    Notes::of(&volume).remove()?;
                }
                if fs::read_dir(&part)?.next().is_some() {
                    syncfs(&*lock)?;
                }
                fs::rename(&part, &volume)?;
                lock.sync_all()?;
            }
            Err(error) => return Err(error),
        }
        self.sync_content(mount, &volume, name)?;
        let part = self.part(mount, &volume, like);
        let part =
            part.map_err(trying(format_args!("use {} of volume {name}", *mount.sub_path)))?;
        for path in self.mounted_paths(mount).into_iter().filter(|_| mount.name.is_some()) {
            points.hold(Notes::of(&volume).pin(&path.to_string_lossy())?);
        }
        points.bind(root, &part.path(), path, (self.owner(), &self.folder))?;
        Ok(Source::Own { volume, part: PathBuf::from(&*mount.sub_path) })
    }

    /// Makes the folder of a new volume. `like` is the image's folder at its path, and `fill` the one to copy.
    fn create(
        &self,
        folder: &Path,
        mount: &Volume,
        (like, fill): (Option<&Path>, Option<&Path>),
    ) -> io::Result<()> {
        remove_tree(folder)?;
        fs::create_dir(folder)?;
        if let Some(in_image) = fill {
            return copy_folder(in_image, folder, !self.rootless);
        }
        let (owner, mode) = self.new_folder(like)?;
        let mode = match *mount.content {
            Some(digest) => fs::metadata(self.content(digest)?)?.mode() & 0o777,
            None if mount.sub_path.is_empty() => mode,
            None => 0o755,
        };
        set_owner_and_mode(folder, owner, mode)
    }

    /// The owner and mode of an empty folder. A program that starts as root changes to the user for whom its image has it.
    fn new_folder(&self, like: Option<&Path>) -> io::Result<(Owner, u32)> {
        let Some(like) = like.map(fs::metadata).transpose()? else {
            return Ok((self.owner(), 0o755));
        };
        let owner = self.owner().map(|own| if own.0 == 0 { (like.uid(), like.gid()) } else { own });
        Ok((owner, like.mode() & 0o7777))
    }

    fn sync_content(&self, mount: &Volume, volume: &Path, name: &str) -> io::Result<()> {
        let Some(digest) = *mount.content else { return Ok(()) };
        let owner = match self.owner() {
            None => NewOwner::Agent,
            Some((0, _)) => NewOwner::Inherited,
            Some((user, group)) => NewOwner::User(user, group),
        };
        let (folder, digest) =
            (self.content(digest)?, self.filled_digest(mount, digest.to_string()));
        let filled = self.fill_secret_files(mount, &folder, "")?;
        let log = |line: String| log(&format!("volume {name}: {line}"));
        let content = (folder.as_path(), digest.as_str());
        let sync = ContentSync { volume, content, part: &mount.sub_path, owner, log: &log };
        sync.run().map_err(trying(format_args!("ship files to volume {name}")))?;
        // Another volume may have the same content with other secrets.
        Ok(filled.iter().try_for_each(|path| umount2(path, MntFlags::MNT_DETACH))?)
    }

    /// The mounted file or folder of a volume. Missing folders are created.
    fn part(&self, mount: &Volume, volume: &Path, like: Option<&Path>) -> io::Result<Opened> {
        let mut at = Opened::at(volume)?;
        for name in mount.sub_path.split('/').filter(|name| !name.is_empty()) {
            at = match at.child(name)? {
                Some(entry) if entry.found.is_dir() || entry.found.is_file() => entry,
                Some(_) => {
                    return Err(io::Error::other(format!("{name} is a link or a special file")));
                }
                None => at.add_folder(name, &Notes::of(volume).spare()?, self.new_folder(like)?)?,
            };
        }
        Ok(at)
    }

    /// The paths in a volume that this container needs to stay: the mounted part, and the targets of mounts below it.
    fn mounted_paths(&self, mount: &Volume) -> Vec<PathBuf> {
        let part = Path::new(&*mount.sub_path);
        let volumes = self.volumes.iter().map(|volume| &volume.path);
        let secrets = self.secrets.iter().map(|secret| &secret.path);
        let of_image = self.image.process.volume_paths();
        let targets = volumes.chain(secrets).chain(&of_image);
        let targets = targets.chain(self.files.keys()).chain(self.options.tmpfs.keys());
        let below = targets.filter_map(|path| Path::new(path).strip_prefix(&mount.path).ok());
        // Without the `/` that joining an empty path leaves.
        let paths = below.map(|below| part.join(below).components().collect::<PathBuf>());
        paths.filter(|path| !path.as_os_str().is_empty()).collect()
    }
}
