//! A container's folder in its job's directory. It holds the writable layer, which lasts until the workload changes.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::files::{remove_tree, removed, write_whole};

/// Name of the folder in a job's directory.
pub(crate) const FOLDER: &str = "container";
/// The mount point of the container's root.
pub(super) const ROOT: &str = "root";
/// The writable layer, and the work folder of overlayfs.
pub(super) const UPPER: &str = "upper";
pub(super) const WORK: &str = "work";
/// The file with the identity of the workload that the writable layer belongs to.
const WORKLOAD: &str = "workload";

/// The folder with the writable layer of one job's container.
pub struct ContainerFolder(PathBuf);

impl ContainerFolder {
    /// The folder in this job's directory.
    pub fn of(dir: &Path) -> Self {
        Self(dir.join(FOLDER))
    }

    /// Prepares a start. The layer of another workload is removed.
    pub(crate) fn open_for(&self, workload_id: &str) -> io::Result<()> {
        self.release_volumes();
        if fs::read_to_string(self.0.join(WORKLOAD)).is_ok_and(|id| id == workload_id) {
            return Ok(());
        }
        self.remove()?;
        fs::create_dir_all(&self.0)?;
        write_whole(&self.0.join(WORKLOAD), workload_id.as_bytes(), true)
    }

    /// Removes the mount points that the last start left in volumes.
    pub(crate) fn release_volumes(&self) {
        super::files::remove_mount_points(&self.0);
        super::shared_memory::clear_unused();
    }

    /// Resets `/tmp` to the image's, after a program has finished its work.
    pub(crate) fn clear_tmp(&self) {
        let tmp = self.0.join(UPPER).join("tmp");
        if fs::symlink_metadata(&tmp).is_ok_and(|found| found.is_dir()) {
            // The folder itself stays, because the image may have none. Files that resist do no harm.
            for entry in fs::read_dir(&tmp).into_iter().flatten().flatten() {
                drop(fs::remove_file(entry.path()).or_else(|_| remove_tree(&entry.path())));
            }
        }
    }

    /// Removes the folder with the writable layer.
    pub fn remove(&self) -> io::Result<()> {
        self.release_volumes();
        // First, so that no start finds half of a layer.
        removed(fs::remove_file(self.0.join(WORKLOAD)))?;
        remove_tree(&self.0)
    }
}
