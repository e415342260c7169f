//! The volumes on this host: listed for control, measured, exported, imported, and deleted when control orders it.
//!
//! `layout` says where they are, `inventory` lists them, `marks` keeps their history, `register` notices lost ones, and `archive` reads and writes tar
//! files. `copy` follows a volume in use, with `walk` and `properties`, and `mirror` does so across a link. `users` finds their jobs, and `exchange` replaces several at once. `tasks` serves the requests of operators,
//! and `docker` imports Docker's data. `claims` adds the claims of charts. Nothing here deletes data by its own decision.

pub(crate) mod archive;
pub(crate) mod claims;
pub(crate) mod copy;
mod docker;
pub(crate) mod exchange;
pub(crate) mod host_folder;
pub(crate) mod inventory;
pub(crate) mod layout;
mod marks;
pub(crate) mod mirror;
pub mod offline;
pub(crate) mod properties;
pub mod register;
pub(crate) mod tasks;
pub(crate) mod users;
pub(crate) mod walk;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use artifact::Digest;
use guard::files::{self, remove_tree};
use guard::layout::notes_beside;
use model::{ClaimObstacle, DriverKind, JobKey, Name, Revision, VolumeId, VolumeKey};

use self::exchange::{Exchange, Filling, Purpose};
pub use self::layout::FolderInfo;
use self::layout::JobFolders;
pub use self::register::VolumeInventory;
pub(crate) use self::users::StartHold;
use crate::host::{mounts::check_folder, naming};

/// Reasons why a volume was not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error("job {0} uses the volume")]
    InUse(JobKey),
    #[error("pod {0} mounts the claim")]
    Mounted(String),
    #[error("the claim cannot be copied, because {}", .0.cause())]
    NoFolder(ClaimObstacle),
    #[error("Kubernetes: {0}")]
    Kubernetes(io::Error),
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
    /// The paths that containers may use.
    host_paths: Vec<String>,
    /// The locks that are in use, by the folder of their deployment and cluster.
    start_locks: Mutex<BTreeMap<PathBuf, Arc<users::StartLock>>>,
    /// The same for host folders, by their real paths.
    folder_locks: Mutex<BTreeMap<PathBuf, Arc<users::StartLock>>>,
    /// Held during the renames of an exchange, between which a volume seems to be gone.
    exchanging: Mutex<()>,
    temporaries: AtomicU64,
    /// Held while a file with marks is changed.
    marking: Mutex<()>,
    /// Held while the list of known volumes is changed.
    registering: Mutex<()>,
    claims: OnceLock<Arc<dyn claims::Claims>>,
}

/// A folder for work in progress. It is removed with this value.
pub(crate) struct Temporary(pub(crate) PathBuf);

impl Temporary {
    /// Leaves the folder on the disk.
    pub(crate) fn keep(self) -> PathBuf {
        std::mem::take(&mut std::mem::ManuallyDrop::new(self).0)
    }
}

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
            host_paths: Vec::new(),
            start_locks: Mutex::default(),
            folder_locks: Mutex::default(),
            exchanging: Mutex::default(),
            temporaries: AtomicU64::default(),
            marking: Mutex::default(),
            registering: Mutex::default(),
            claims: OnceLock::new(),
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

    pub(crate) fn temporary(&self) -> io::Result<Temporary> {
        let (all, number) =
            (layout::temporaries(&self.root), self.temporaries.fetch_add(1, Ordering::Relaxed));
        fs::create_dir_all(&all)?;
        let path = all.join(format!("{}{number}", Self::own_prefix()));
        remove_tree(&path)?;
        Ok(Temporary(path))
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
    pub(crate) fn check_disk_of(&self, key: &VolumeKey) -> io::Result<()> {
        match layout::folder_of(&self.root, key) {
            Some(folder) => check_folder(&self.root, &folder),
            None => self.check_disks(),
        }
    }

    /// The bytes that a volume takes on the disk.
    pub(crate) fn size(&self, key: &VolumeKey) -> io::Result<u64> {
        self.check_disk_of(key)?;
        match self.files_of(key).map_err(io::Error::other)? {
            Some(folder) if folder.exists() => archive::disk_usage(&folder),
            _ => Ok(0),
        }
    }

    pub(crate) fn spare_bytes(&self) -> io::Result<u64> {
        spare_bytes_at(&self.root.join("data")).or_else(|_| spare_bytes_at(&self.root))
    }

    /// Writes a volume as a tar archive, and returns its digest. Without a `copy` of it, no job may write to it meanwhile.
    pub(crate) fn export(
        &self,
        key: &VolumeKey,
        copy: Option<&Path>,
        to: impl Write,
    ) -> Result<Digest, VolumeError> {
        if let Some(copy) = copy {
            return Ok(archive::pack(&[(".".into(), copy.to_owned())], to)?);
        }
        self.check_disk_of(key)?;
        let cluster = layout::cluster_of(&self.root, key);
        let folder = self.files_of(key)?.filter(|folder| folder.exists());
        let unwritten = |users: Vec<users::User>| {
            if key.id.claim().is_some() {
                return self.check_unused(key);
            }
            let writer = users.into_iter().find(|user| user.writes(&key.id));
            writer.map_or(Ok(()), |user| Err(VolumeError::InUse(user.key)))
        };
        let lock = self.start_lock(&cluster);
        // The lock for writing waits for the starts in progress.
        let starts = || lock.blocking_write().load(Ordering::Relaxed);
        let before = starts();
        unwritten(self.users(&cluster)?)?;
        let digest = archive::pack(&[(".".into(), folder.ok_or(VolumeError::Missing)?)], to)?;
        if starts() != before {
            unwritten(self.prepared(&cluster)?)?;
        }
        Ok(digest)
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
        if key.id.claim().is_some() {
            self.accept_successor(key)?;
        }
        let (new, digest) = self.unpack(key, from)?;
        let all = vec![Filling { key: key.clone(), driver, new: Some(new.0.clone()) }];
        self.exchange(all, Exchange { purpose: Purpose::Import, revision, replace }, vec![new])?;
        Ok(digest)
    }

    pub(crate) fn check_can_fill(&self, key: &VolumeKey, replace: bool) -> Result<(), VolumeError> {
        self.check_disk_of(key)?;
        self.check_unused(key)?;
        // The files of a host folder may be those of a new machine's image. They are set aside.
        if !replace && key.id.host_folder().is_none() && self.has_files(key)? {
            return Err(VolumeError::NotEmpty);
        }
        Ok(())
    }

    /// Unpacks an archive for a volume into a temporary folder.
    pub(crate) fn unpack(
        &self,
        key: &VolumeKey,
        from: impl Read,
    ) -> Result<(Temporary, Digest), VolumeError> {
        let new = self.temporary()?;
        let like = self.files_of(key)?;
        let digest =
            archive::unpack(from, &new.0, like.as_deref()).map_err(VolumeError::Archive)?;
        Ok((new, digest))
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
        if key.id.claim().is_some() {
            return self.delete_claim(key);
        }
        self.remove(key)?;
        // Afterwards, because a scan may have seen the volume until now.
        Ok(self.unregister(key)?)
    }

    fn remove(&self, key: &VolumeKey) -> Result<(), VolumeError> {
        self.check_disk_of(key)?;
        let trash = self.temporary()?;
        let cluster = layout::cluster_of(&self.root, key);
        let lock = self.start_lock(&cluster);
        // Dropped first: removing the files may take long, and must not delay other jobs.
        let _no_starts = lock.blocking_write();
        self.settle(&cluster)?;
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
}

/// The free bytes of a folder's disk, less a margin for everything else that has to write.
pub(crate) fn spare_bytes_at(folder: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(folder)?;
    let margin = (disk.f_blocks.saturating_mul(disk.f_frsize) / 20).min(1 << 30);
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(margin))
}

/// Makes the folders between a changed one and `root` durable.
pub(crate) fn sync_above(changed: &Path, root: &Path) -> io::Result<()> {
    let mut above = changed.ancestors().skip(1).take_while(|folder| folder.starts_with(root));
    above.try_for_each(|folder| File::open(folder)?.sync_all())
}

#[cfg(test)]
pub(crate) mod tests;
