//! The host folders that backups save and restores fill.
//!
//! Such a folder may be a mount point, or lie on another disk, so it cannot be renamed. An exchange copies it to a stand-in
//! beside the volumes, replaces that like a volume, and then makes the folder equal to the stand-in. The folder of a
//! claim is filled in the same way.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use guard::files::remove_tree;
use model::VolumeKey;

use super::copy::{self, TreeCopy, can_clone};
use super::properties::Properties;
use super::{VolumeStore, layout, sync_above};
use crate::host::mounts::{check_folder, real_path};

/// Leaves out the host folders whose files another one of these keys has too.
pub(crate) fn without_included<'a>(
    keys: impl IntoIterator<Item = &'a VolumeKey>,
) -> Vec<VolumeKey> {
    let mut all = Vec::<VolumeKey>::new();
    for key in keys {
        if !all.iter().any(|other| other.id.includes(&key.id)) {
            all.retain(|other| !key.id.includes(&other.id));
            all.push(key.clone());
        }
    }
    all
}

fn sync(folder: &Path) -> io::Result<()> {
    Ok(nix::unistd::syncfs(File::open(folder)?)?)
}

impl VolumeStore {
    /// Lets backups use the host folders below these paths.
    pub(crate) fn allowing(self, host_paths: Vec<String>) -> Self {
        Self { host_paths, ..self }
    }

    /// A host folder's path without links, if the host allows that. It may not exist.
    pub(crate) fn host_folder(&self, path: &str) -> io::Result<PathBuf> {
        let (real, root) = (real_path(Path::new(path))?, real_path(&self.root)?);
        let mut allowed = self.host_paths.iter().filter_map(|top| real_path(Path::new(top)).ok());
        let is_of_agent = [real_path(&root.join("data"))?, root]
            .iter()
            .any(|folder| folder.starts_with(&real) || real.starts_with(folder));
        let fault = if !allowed.any(|top| real.starts_with(top)) {
            "is not among the paths that this host allows"
        } else if is_of_agent {
            "overlaps the agent's folder"
        } else if real.symlink_metadata().is_ok_and(|found| !found.is_dir()) {
            "is not a folder"
        } else {
            return check_folder(&self.root, &real).map(|()| real);
        };
        Err(io::Error::other(format!("{} {fault}", real.display())))
    }

    /// The real path and the stand-in of a host folder, or of the `claim` with this folder; `None` for a volume.
    fn with_stand_in(
        &self,
        key: &VolumeKey,
        claim: Option<&Path>,
    ) -> io::Result<Option<(PathBuf, PathBuf)>> {
        claim.into_iter().try_for_each(|folder| check_folder(&self.root, folder))?;
        let folder = key.id.host_folder().map(|path| self.host_folder(path)).transpose()?;
        Ok(folder.or_else(|| claim.map(Path::to_owned)).zip(layout::folder_of(&self.root, key)))
    }

    /// Durably copies a host folder to its stand-in. A missing folder is created.
    pub(super) fn make_stand_in(&self, key: &VolumeKey, claim: Option<&Path>) -> io::Result<()> {
        let Some((folder, stand_in)) = self.with_stand_in(key, claim)? else { return Ok(()) };
        fs::create_dir_all(&folder)?;
        // A disk that is read-only, or a share that refuses owners, must fail before any file has changed.
        Properties::read(&folder, &folder.symlink_metadata()?)?.apply(&folder)?;
        remove_tree(&stand_in)?;
        fs::create_dir_all(&stand_in)?;
        let mut check_room = |bytes: u64| {
            if bytes > 0 && bytes > self.spare_bytes()? {
                let message =
                    format!("the agent's disk has no room for the present files of {key}");
                return Err(io::Error::new(ErrorKind::StorageFull, message));
            }
            Ok(())
        };
        TreeCopy::new(folder, stand_in.clone(), can_clone(&stand_in)).update(&mut check_room)?;
        sync(&stand_in).and_then(|()| sync_above(&stand_in, &self.root))
    }

    /// Durably makes a host folder equal to its stand-in, or empty without one.
    pub(super) fn fill_from_stand_in(
        &self,
        key: &VolumeKey,
        claim: Option<&Path>,
    ) -> io::Result<()> {
        let Some((folder, stand_in)) = self.with_stand_in(key, claim)? else { return Ok(()) };
        if stand_in.try_exists()? {
            TreeCopy::new(stand_in, folder.clone(), false).update(&mut |_| Ok(()))?;
        } else {
            fs::read_dir(&folder)?.try_for_each(|entry| copy::remove(&entry?.path()))?;
        }
        sync(&folder)
    }

    /// Removes the stand-ins in the folder of a deployment and cluster. No exchange may need them.
    pub(super) fn remove_stand_ins(cluster: &Path) {
        // After a failure the next exchange tries again.
        drop(remove_tree(&cluster.join(layout::STAND_INS)));
    }
}
