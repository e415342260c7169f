//! The names of the volumes that this host has had, kept outside the folder of the volumes.
//!
//! An agent starts jobs from its stored orders before control hears of it. Without this list it would create a volume
//! anew after its data folder was wiped or replaced, and nobody could tell afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use guard::files::{SPEC, STATE, removed, write_json};
use model::{ClaimFacts, DataMark, DriverKind, FoundCopy, JobKey, Name, Revision, VolumeKey};
use nix::libc::{EMFILE, ENFILE, ENOMEM};

use super::{Temporary, VolumeStore, users::uses};
use super::{
    layout::{self, FolderInfo, JobFolders},
    marks::volumes_of,
};
use crate::driver::JobSpec;
use crate::host::naming::{DataFolder, JOBS};
use crate::host_files::{Unusable, load, load_intact};

/// The names of volumes, by tenant.
type Register = BTreeMap<Name, BTreeSet<String>>;

/// The result of a look at the disk.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Scan {
    /// The volumes on it.
    pub found: BTreeSet<String>,
    /// The volumes that were on it, and that nobody has deleted.
    pub missing: Vec<String>,
    /// The first paths of each volume at which the site's version has stayed in place of a shipped one.
    pub changed_files: BTreeMap<String, Vec<String>>,
    /// The claims of its charts; `None` while Kubernetes does not answer.
    pub claims: Option<BTreeMap<String, ClaimFacts>>,
    /// The claims that are gone without a loss.
    pub released: BTreeSet<String>,
    /// The claims whose charts have to stay down. It counts only with `claims`.
    pub lost_claims: Vec<VolumeKey>,
}

pub(super) fn path(root: &Path) -> PathBuf {
    root.join("volumes.json")
}

/// Forgets all volumes, because they were set aside on purpose.
pub(super) fn clear(root: &Path) -> io::Result<()> {
    removed(fs::remove_file(super::claims::register::path(root)))?;
    removed(fs::remove_file(path(root)))
}

impl VolumeStore {
    /// The list, and whether its file has to be replaced.
    fn registered(&self) -> io::Result<(Register, bool)> {
        let read = || load(&path(&self.root));
        // A disk may fail only once.
        match read().or_else(|_| read()) {
            Ok(all) => Ok((all, false)),
            Err(Unusable::Missing) => Ok(Default::default()),
            // These say nothing about the file.
            Err(Unusable::Unreadable(error))
                if matches!(error.raw_os_error(), Some(EMFILE | ENFILE | ENOMEM)) =>
            {
                Err(error)
            }
            Err(_) => Ok((self.rebuilt()?, true)),
        }
    }

    /// Stands in for an unusable list, with the volumes of the jobs that have run here. So only a job that lacks its data
    /// waits. The folder of an ended task may outlast the deletion of its volume, so tasks do not count.
    fn rebuilt(&self) -> io::Result<Register> {
        let (mut all, jobs) = (Register::new(), self.root.join(JOBS));
        fs::create_dir_all(&jobs)?;
        for dir in fs::read_dir(jobs)? {
            let dir = dir?;
            if dir.file_type()?.is_dir()
                && dir.path().join(STATE).try_exists()?
                && let Some(spec) = load_intact::<JobSpec>(&dir.path().join(SPEC))?
                && !spec.is_task()
                && spec.driver != DriverKind::Helm
                && let Some(DataFolder { key, .. }) =
                    DataFolder::of_path(&self.root, &spec.data_dir)
            {
                let name = |id| VolumeKey::of(&key, id, &key.tenant).to_string();
                let names = volumes_of(&key, &spec).into_iter().map(name);
                all.entry(key.tenant.clone()).or_default().extend(names);
            }
        }
        Ok(all)
    }

    fn change_register(
        &self,
        tenant: &Name,
        change: impl FnOnce(&mut BTreeSet<String>),
    ) -> io::Result<()> {
        let _alone = storage::lock(&self.registering);
        let (mut all, is_rebuilt) = self.registered()?;
        let names = all.entry(tenant.clone()).or_default();
        let before = names.clone();
        change(names);
        if is_rebuilt || *names != before { write_json(&path(&self.root), &all) } else { Ok(()) }
    }

    /// Whether a volume is certainly not on a mounted disk. A folder that cannot be read proves nothing.
    fn is_gone(&self, key: &VolumeKey) -> bool {
        let is_readable = JobFolders::of_volume(&self.root, key).is_none_or(|job| {
            let error = job.info_path().parent().and_then(|above| fs::read_dir(above).err());
            error.is_none_or(|error| error.kind() == io::ErrorKind::NotFound)
        });
        let folder = layout::folder_of(&self.root, key);
        is_readable
            && folder.is_none_or(|folder| matches!(folder.try_exists(), Ok(false)))
            && self.check_disk_of(key).is_ok()
    }

    /// Whether a scan has seen a volume, and nobody has deleted it since.
    pub(crate) fn has_had(&self, key: &VolumeKey) -> io::Result<bool> {
        let own = key.to_string().replace('+', "/");
        let names = self.registered()?.0.remove(&key.tenant).unwrap_or_default();
        Ok(names.iter().any(|name| name.replace('+', "/") == own))
    }

    /// Adds the volumes on the disk to the list, without waiting for a scan. Data folders count only once they have files.
    pub(crate) fn register_present(&self, tenant: &Name) {
        let is_declared = |name: &String| {
            VolumeKey::parse(tenant, name, tenant).is_some_and(|key| !key.id.is_data_folder())
        };
        let stored = self.change_register(tenant, |names| {
            names.extend(self.list(tenant, &BTreeMap::new()).into_iter().filter(is_declared));
        });
        if let Err(error) = stored {
            tracing::warn!(%error, "could not store the list of volumes");
        }
    }

    /// Removes a volume from the list.
    pub(super) fn unregister(&self, key: &VolumeKey) -> io::Result<()> {
        // The name of a folder does not tell `+` from `/`.
        let own = key.to_string().replace('+', "/");
        self.change_register(&key.tenant, |names| {
            names.retain(|name| name.replace('+', "/") != own)
        })
    }

    /// A volume of this job that has vanished, and that a start would create anew.
    pub(crate) fn missing_volume(&self, spec: &JobSpec) -> io::Result<Option<VolumeKey>> {
        let folder = DataFolder::of_path(&self.root, &spec.data_dir);
        let Some(DataFolder { key: job, .. }) = folder else { return Ok(None) };
        if spec.driver == DriverKind::Helm {
            return self.missing_claim(&job);
        }
        let names = self.registered()?.0.remove(&job.tenant).unwrap_or_default();
        let mut all =
            names.iter().filter_map(|name| VolumeKey::parse(&job.tenant, name, &job.tenant));
        Ok(all.find(|key| {
            (&key.deployment, &key.cluster) == (&job.deployment, &job.cluster)
                && self.is_gone(key)
                && uses(&job, spec, &key.id)
        }))
    }
}

/// The calls by which the agent keeps control's list of its volumes up to date. The simulation answers them without files.
/// `known` describes the folders of present jobs.
pub trait VolumeInventory: Send + Sync + 'static {
    /// Whether the other methods need a thread of their own.
    fn may_block(&self) -> bool;

    /// Finishes the work that an earlier agent left.
    fn remove_remains(&self);

    /// A tenant's volumes, and those that have vanished since earlier scans.
    fn scan(&self, tenant: &Name, known: &BTreeMap<JobKey, FolderInfo>) -> Scan;

    /// A tenant's volumes with their marks. Fails while one of their disks is not mounted.
    fn copies(
        &self,
        tenant: &Name,
        known: &BTreeMap<JobKey, FolderInfo>,
    ) -> io::Result<Vec<FoundCopy>>;

    /// Lets jobs create a vanished volume anew, because control knows of the loss.
    fn give_up(&self, key: &VolumeKey) -> io::Result<()>;

    /// Notes that the job of a volume has moved on to another copy.
    fn mark_superseded(&self, key: &VolumeKey, at: Revision) -> io::Result<()>;

    /// Deletes a volume that no job uses. Succeeds if it does not exist.
    fn delete(&self, key: &VolumeKey) -> io::Result<()>;
}

impl VolumeInventory for VolumeStore {
    fn may_block(&self) -> bool {
        true
    }

    /// Finishes the deletions of earlier agents, and removes their incomplete imports.
    fn remove_remains(&self) {
        if !self.settle_all() {
            // The exchange still needs its folders.
            return;
        }
        let all = fs::read_dir(layout::temporaries(&self.root)).into_iter().flatten().flatten();
        let own = Self::own_prefix();
        for entry in all.filter(|entry| !entry.file_name().to_string_lossy().starts_with(&own)) {
            drop(Temporary(entry.path()));
        }
    }

    fn scan(&self, tenant: &Name, known: &BTreeMap<JobKey, FolderInfo>) -> Scan {
        let mut scan = Scan::default();
        let stored = self.change_register(tenant, |names| {
            scan.found = self.list(tenant, known);
            let absent: Vec<String> = names.difference(&scan.found).cloned().collect();
            names.extend(scan.found.iter().cloned());
            for name in absent {
                let Some(key) = VolumeKey::parse(tenant, &name, tenant) else { continue };
                // A start or an exchange may be renaming the folder.
                let lock = self.start_lock(&layout::cluster_of(&self.root, &key));
                let Ok(_no_starts) = lock.try_write() else { continue };
                let folder = || layout::folder_of(&self.root, &key);
                if self.is_gone(&key) {
                    scan.missing.push(name);
                } else if key.id.is_data_folder() && folder().is_some_and(|own| own.exists()) {
                    // Its job has emptied it.
                    names.remove(&name);
                }
            }
        });
        if let Err(error) = stored {
            tracing::warn!(%error, "could not store the list of volumes");
            scan.found = self.list(tenant, known);
        }
        if let Err(error) = self.scan_claims(tenant, &mut scan) {
            tracing::warn!(%error, "could not store the list of claims");
        }
        let changed = scan.found.iter().filter_map(|name| {
            let key = VolumeKey::parse(tenant, name, tenant)?;
            let is_named = matches!(key.id, model::VolumeId::Named(_));
            let folder = is_named.then(|| layout::folder_of(&self.root, &key))??;
            let mut paths = guard::layout::changed_files(&folder);
            paths.truncate(model::limits::CHANGED_FILES_MAX);
            (!paths.is_empty()).then(|| (name.clone(), paths))
        });
        scan.changed_files = changed.collect();
        scan
    }

    fn copies(
        &self,
        tenant: &Name,
        known: &BTreeMap<JobKey, FolderInfo>,
    ) -> io::Result<Vec<FoundCopy>> {
        self.check_disks()?;
        let found = |key| FoundCopy { key, mark: DataMark::default(), is_empty: false };
        let mut all = Self::copies(self, tenant, known);
        all.extend(self.existing_claims(tenant)?.into_iter().map(found));
        Ok(all)
    }

    fn give_up(&self, key: &VolumeKey) -> io::Result<()> {
        if key.id.claim().is_some() {
            return self.give_up_claim(key);
        } else if !self.is_gone(key) {
            return Ok(());
        }
        // The mark would make an empty folder pass for the lost data.
        self.change_mark(key, |_| None)?;
        self.remove_notes(key)?;
        self.unregister(key)
    }

    fn mark_superseded(&self, key: &VolumeKey, at: Revision) -> io::Result<()> {
        self.change_mark(key, |before| {
            before.map(|mark| DataMark { superseded: mark.superseded.max(at), ..mark })
        })
    }

    fn delete(&self, key: &VolumeKey) -> io::Result<()> {
        Self::delete(self, key).map_err(io::Error::other)
    }
}
