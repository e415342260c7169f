//! Folders and devices that a container gets beside its image: the job's data, and what the host offers.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, chown, lchown, symlink};
use std::path::Path;

use model::Volume;
use nix::mount::MsFlags;

use super::rootfs::{Mounts, trying};
use super::{Container, DATA};
use crate::images::in_root::Root;

/// The folder in a job's data that the program sees at [`DATA`].
const OWN_DATA: &str = "data";
/// The folder in a job's data with its volumes.
const VOLUMES: &str = "volumes";

impl Container {
    /// Mounts the job's data: a folder for all at [`DATA`], and one at each volume without a path of the host. The program
    /// cannot rename any of them, and no link that an earlier program left leads out of the job's data.
    pub(super) fn mount_data(&self, root: &Mounts) -> io::Result<()> {
        let data = Root::open(&self.data)?;
        let own = data.folder(Path::new(OWN_DATA))?;
        if !self.rootless {
            chown(own.path(), Some(self.identity.uid), Some(self.identity.gid))?;
        }
        let of_image = self.image.process.volumes.iter().flat_map(BTreeMap::keys);
        let of_image = of_image.map(|path| (path.trim_end_matches('/'), None));
        let of_job = self.volumes.iter().map(|volume| (volume.path.as_str(), Some(volume)));
        // In order of their paths, so that none covers another that lies below it.
        let all: BTreeMap<&str, Option<&Volume>> = of_image.chain(of_job).collect();
        for (path, volume) in all {
            match volume.map(|volume| volume.host_path.as_str()).filter(|path| !path.is_empty()) {
                Some(host_path) => root.bind_host(host_path, path)?,
                None => self.mount_own(&data, root, path)?,
            }
            let read_only = volume.is_some_and(|volume| volume.read_only);
            let more = if read_only { MsFlags::MS_RDONLY } else { MsFlags::empty() };
            root.restrict(Path::new(path), more | MsFlags::MS_NODEV | MsFlags::MS_NOSUID)?;
        }
        root.0.folder(Path::new(DATA))?;
        root.bind(&own.path(), Path::new(DATA))?;
        root.restrict(Path::new(DATA), MsFlags::MS_NODEV | MsFlags::MS_NOSUID)?;
        self.devices.iter().try_for_each(|device| root.bind_host(device, device))
    }

    /// Mounts a folder of the job's data. The first time it gets what the image has there.
    fn mount_own(&self, data: &Root, root: &Mounts, path: &str) -> io::Result<()> {
        let name = path.trim_matches('/').replace('/', "+");
        let kept = Path::new(VOLUMES).join(&name);
        let is_new = root.0.find(Path::new(path)).is_err();
        let here = root.0.folder(Path::new(path))?;
        if is_new && !self.rootless {
            // The image says nothing about this folder, so it is the program's.
            chown(here.path(), Some(self.identity.uid), Some(self.identity.gid))?;
        }
        if data.find(&kept).is_err() {
            // Renamed when complete, so that an interrupted copy is made again.
            let all = data.folder(Path::new(VOLUMES))?;
            let part = all.path().join(format!("{name}.partial"));
            let _ = fs::remove_dir_all(&part);
            fs::create_dir(&part)?;
            copy_folder(&here.path(), &part, !self.rootless)
                .map_err(trying(format_args!("fill the volume {path}")))?;
            fs::rename(&part, all.path().join(&name))?;
        }
        root.bind(&data.find(&kept)?.path(), Path::new(path))
    }
}

/// Copies the files of a folder, with their modes and, as root, their owners.
fn copy_folder(from: &Path, to: &Path, owners: bool) -> io::Result<()> {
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
            like(&source, &target, owners)?;
        }
    }
    like(from, to, owners)
}

/// Gives a file the owner and mode of another. A new owner takes mode bits away, so the mode comes last.
pub(crate) fn like(source: &Path, target: &Path, owners: bool) -> io::Result<()> {
    let found = fs::metadata(source)?;
    if owners {
        chown(target, Some(found.uid()), Some(found.gid()))?;
    }
    fs::set_permissions(target, found.permissions())
}
