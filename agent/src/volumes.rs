//! The volumes on this host: listed for control, measured, exported, imported, and deleted when control orders it.
//!
//! `layout` says where they are, `inventory` lists them, `marks` keeps their history, and `archive` reads and writes tar
//! files. `tasks` serves the requests of operators, and `docker` imports Docker's data. Nothing here deletes data by its own decision.

mod archive;
mod docker;
mod inventory;
pub(crate) mod layout;
mod marks;
pub mod offline;
pub(crate) mod tasks;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use artifact::Digest;
use guard::files::remove_tree;
use guard::layout::{folder_of_path, notes_beside, unnamed_volumes};
use guard::{files, is_up};
use model::{DataMark, DriverKind, JobKey, Name, Revision, VolumeId, VolumeKey};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use tokio::sync::RwLock;

use self::layout::{FolderInfo, JobFolders};
use crate::driver::JobSpec;
use crate::driver::guarded::mounts::check_folder;
use crate::host::naming;

/// Reasons why a volume was not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error("job {0} uses the volume")]
    InUse(JobKey),
    #[error("the volume is not empty")]
    NotEmpty,
    #[error("the host has no data for this volume")]
    Missing,
    #[error("the host does not know which driver this data folder belongs to")]
    UnknownDriver,
    #[error("the archive cannot be unpacked: {0}")]
    Archive(io::Error),
    #[error(transparent)]
    Disk(#[from] io::Error),
}

/// The volumes below an agent's folder. All methods block.
#[derive(Debug)]
pub struct VolumeStore {
    root: PathBuf,
    /// The paths from which Docker's data may be imported.
    docker_paths: Vec<String>,
    /// Held for reading while a job starts, and for writing while a volume is replaced or removed.
    pub(crate) starts: RwLock<()>,
    temporaries: AtomicU64,
    /// Held while a file with marks is changed.
    marking: Mutex<()>,
}

/// A folder for work in progress. It is removed with this value.
struct Temporary(PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        // After a failure the next agent tries again.
        drop(remove_tree(&self.0));
    }
}

impl VolumeStore {
    /// The volumes of the agent with this folder.
    pub(crate) fn new(root: PathBuf, docker_paths: Vec<String>) -> Self {
        Self {
            root,
            docker_paths,
            starts: RwLock::default(),
            temporaries: AtomicU64::default(),
            marking: Mutex::default(),
        }
    }

    /// The agent's folder.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// The names of this agent's temporary folders begin with this.
    fn own_prefix() -> String {
        format!("{}-{}-", files::boot_id(), std::process::id())
    }

    fn temporary(&self) -> io::Result<Temporary> {
        let (all, number) =
            (layout::temporaries(&self.root), self.temporaries.fetch_add(1, Ordering::Relaxed));
        fs::create_dir_all(&all)?;
        let path = all.join(format!("{}{number}", Self::own_prefix()));
        remove_tree(&path)?;
        Ok(Temporary(path))
    }

    /// Finishes the deletions of earlier agents, and removes their incomplete imports.
    pub(crate) fn remove_remains(&self) {
        let all = fs::read_dir(layout::temporaries(&self.root)).into_iter().flatten().flatten();
        let own = Self::own_prefix();
        for entry in all.filter(|entry| !entry.file_name().to_string_lossy().starts_with(&own)) {
            drop(Temporary(entry.path()));
        }
    }

    /// The names of a tenant's volumes. `known` describes the folders of present jobs, which earlier releases did not
    /// note.
    pub(crate) fn list(
        &self,
        tenant: &Name,
        known: &BTreeMap<JobKey, FolderInfo>,
    ) -> BTreeSet<String> {
        inventory::list(&self.root, tenant, known)
    }

    /// Fails while a disk with volumes is not mounted, because they would seem to be gone.
    pub(crate) fn check_disks(&self) -> io::Result<()> {
        check_folder(&self.root, &self.root.join("data"))
    }

    /// Fails while the disk of this volume is not mounted.
    fn check_disk_of(&self, key: &VolumeKey) -> io::Result<()> {
        match layout::folder_of(&self.root, key) {
            Some(folder) => check_folder(&self.root, &folder),
            None => self.check_disks(),
        }
    }

    /// The bytes that a volume takes on the disk.
    pub(crate) fn size(&self, key: &VolumeKey) -> io::Result<u64> {
        self.check_disk_of(key)?;
        match layout::folder_of(&self.root, key) {
            Some(folder) if folder.exists() => archive::disk_usage(&folder),
            _ => Ok(0),
        }
    }

    /// Writes a volume as a tar archive, and returns its digest.
    pub(crate) fn export(&self, key: &VolumeKey, to: impl Write) -> Result<Digest, VolumeError> {
        self.check_disk_of(key)?;
        let folder = layout::folder_of(&self.root, key).filter(|folder| folder.exists());
        Ok(archive::pack(&[(".".into(), folder.ok_or(VolumeError::Missing)?)], to)?)
    }

    /// Unpacks an archive beside a volume, and exchanges the two when it is complete. Returns the digest of the plain
    /// archive.
    pub(crate) fn import(
        &self,
        (key, revision): (&VolumeKey, Revision),
        driver: Option<DriverKind>,
        replace: bool,
        from: impl Read,
    ) -> Result<Digest, VolumeError> {
        self.check_can_fill(key, replace)?;
        let (new, digest) = self.unpack(key, from)?;
        self.exchange(&[(key, new)], (revision, driver), replace)?;
        Ok(digest)
    }

    fn check_can_fill(&self, key: &VolumeKey, replace: bool) -> Result<(), VolumeError> {
        self.check_disk_of(key)?;
        self.check_unused(key)?;
        if !replace && inventory::has_files(&self.root, key) {
            return Err(VolumeError::NotEmpty);
        }
        Ok(())
    }

    /// Unpacks an archive for a volume into a temporary folder.
    fn unpack(&self, key: &VolumeKey, from: impl Read) -> Result<(Temporary, Digest), VolumeError> {
        let new = self.temporary()?;
        let like = layout::folder_of(&self.root, key);
        let digest =
            archive::unpack(from, &new.0, like.as_deref()).map_err(VolumeError::Archive)?;
        Ok((new, digest))
    }

    /// Puts complete folders in place of volumes, while no job starts. The temporary folders get the earlier files.
    fn exchange(
        &self,
        all: &[(&VolumeKey, Temporary)],
        (revision, driver): (Revision, Option<DriverKind>),
        replace: bool,
    ) -> Result<(), VolumeError> {
        for (_, new) in all {
            nix::unistd::syncfs(File::open(&new.0)?).map_err(io::Error::from)?;
        }
        let _no_starts = self.starts.blocking_write();
        all.iter().try_for_each(|(key, _)| self.check_can_fill(key, replace))?;
        // The steps that need room on the disk come before the first exchange.
        let folders = all.iter().map(|(key, _)| self.place_for(key, driver));
        let folders = folders.collect::<Result<Vec<_>, _>>()?;
        for ((key, new), folder) in all.iter().zip(&folders) {
            self.remove_notes(key)?;
            if folder.exists() {
                renameat_with(CWD, &new.0, CWD, folder, RenameFlags::EXCHANGE)
                    .map_err(io::Error::from)?
            } else {
                fs::rename(&new.0, folder)?
            }
        }
        for ((key, _), folder) in all.iter().zip(&folders) {
            sync_above(folder, &self.root)?;
            self.change_mark(key, |_| Some(DataMark { revision, ..DataMark::default() }))?;
        }
        Ok(())
    }

    /// The folder of a volume, with those above it created.
    fn place_for(
        &self,
        key: &VolumeKey,
        driver: Option<DriverKind>,
    ) -> Result<PathBuf, VolumeError> {
        if let Some(job) = JobFolders::of_volume(&self.root, key) {
            let driver = if key.id.is_data_folder() { driver } else { Some(DriverKind::Container) };
            let known =
                job.info().or_else(|| job.current().map(|folder| FolderInfo::guessed(&folder)));
            let mut info = match (known, driver) {
                (Some(info), _) => info,
                (None, Some(driver)) => FolderInfo {
                    container: driver == DriverKind::Container,
                    ..FolderInfo::default()
                },
                (None, None) => return Err(VolumeError::UnknownDriver),
            };
            info.stateless &= !key.id.is_data_folder();
            job.write_info(&info)?;
        }
        let folder = layout::folder_of(&self.root, key).ok_or(VolumeError::Missing)?;
        fs::create_dir_all(folder.parent().unwrap_or(&self.root))?;
        Ok(folder)
    }

    /// Deletes a volume. Succeeds if it does not exist.
    pub(crate) fn delete(&self, key: &VolumeKey) -> Result<(), VolumeError> {
        self.check_disk_of(key)?;
        let trash = self.temporary()?;
        // Dropped first: removing the files may take long, and must not delay other jobs.
        let _no_starts = self.starts.blocking_write();
        self.check_unused(key)?;
        self.change_mark(key, |_| None)?;
        self.remove_notes(key)?;
        let job = JobFolders::of_volume(&self.root, key);
        if let Some(job) = &job {
            job.detach_superseded()?;
        }
        let Some(folder) = layout::folder_of(&self.root, key).filter(|folder| folder.exists())
        else {
            return Ok(());
        };
        fs::rename(&folder, &trash.0)?;
        sync_above(&folder, &self.root)?;
        match job {
            // A job that is prepared expects its data folder.
            Some(job) if self.is_prepared(&job.key) && key.id.is_data_folder() => {
                fs::create_dir(&folder)?
            }
            Some(job) if self.is_prepared(&job.key) => {}
            Some(job) => job.remove_if_empty(),
            None => layout::remove_empty_above(&folder, &self.root),
        }
        Ok(())
    }

    /// Removes the record of a volume's shipped files, which is only true for its present data.
    fn remove_notes(&self, key: &VolumeKey) -> io::Result<()> {
        match (&key.id, layout::folder_of(&self.root, key)) {
            (VolumeId::Named(_), Some(folder)) => remove_tree(&notes_beside(&folder)),
            _ => Ok(()),
        }
    }

    fn is_prepared(&self, key: &JobKey) -> bool {
        naming::job_id(key).is_some_and(|id| self.root.join("jobs").join(id.as_str()).exists())
    }

    /// Fails while a process of a job may use the volume.
    fn check_unused(&self, key: &VolumeKey) -> Result<(), VolumeError> {
        for entry in fs::read_dir(self.root.join("jobs"))? {
            let dir = entry?.path();
            let Ok(spec) = files::read_json::<JobSpec>(&dir.join(files::SPEC)) else { continue };
            let Some((job, _)) = naming::key_of_spec(&spec) else { continue };
            if *key == VolumeKey::of(&job, key.id.clone(), &key.host)
                && uses(&job, &spec, &key.id)
                && is_up(&dir)?
            {
                return Err(VolumeError::InUse(job));
            }
        }
        Ok(())
    }
}

/// Whether a job of the volume's deployment and cluster mounts it.
fn uses(job: &JobKey, spec: &JobSpec, id: &VolumeId) -> bool {
    match id {
        VolumeId::Named(name) => {
            spec.process.volumes.iter().any(|volume| volume.name.as_ref() == Some(name))
        }
        VolumeId::OfJob { path, .. } if *id != VolumeId::of_job(job, path) => false,
        VolumeId::OfJob { path, .. } if path.is_empty() => true,
        VolumeId::OfJob { path, .. } => unnamed_volumes(spec).map_or(true, |mounted| {
            mounted.iter().any(|own| folder_of_path(own) == folder_of_path(path))
        }),
    }
}

/// Makes the folders between a changed one and `root` durable.
fn sync_above(changed: &Path, root: &Path) -> io::Result<()> {
    let mut above = changed.ancestors().skip(1).take_while(|folder| folder.starts_with(root));
    above.try_for_each(|folder| File::open(folder)?.sync_all())
}

#[cfg(test)]
mod tests;
