//! Where the data of jobs lies below the agent's folder.
//!
//! ```text
//! data/TENANT/DEPLOYMENT/CLUSTER/+named/NAME                      a named volume
//! data/TENANT/DEPLOYMENT/CLUSTER/+named/NAME.marks                its mark
//! data/TENANT/DEPLOYMENT/CLUSTER/+named/NAME.shipped              the record of its shipped files
//! data/TENANT/DEPLOYMENT/CLUSTER/APPLICATION/SLOT.marks           the marks of the job's other volumes
//! data/TENANT/DEPLOYMENT/CLUSTER/APPLICATION/SLOT.json            the description of the job's folder
//! data/TENANT/DEPLOYMENT/CLUSTER/APPLICATION/SLOT@UID             the data folder of a program or module
//! data/TENANT/DEPLOYMENT/CLUSTER/APPLICATION/SLOT@UID/data        the data folder of a container
//! data/TENANT/DEPLOYMENT/CLUSTER/APPLICATION/SLOT@UID/volumes/A+B its unnamed volume at /A/B
//! data/TENANT/DEPLOYMENT/CLUSTER/+exchange.json                   the renames of an exchange in progress
//! data/TENANT/DEPLOYMENT/CLUSTER/+stand-ins/DIGEST                the copy of a host folder or claim during an exchange
//! data/+restored/TENANT.DEPLOYMENT.CLUSTER                        the revision of the last restore
//! data/+backups/SET                                               the local archives of a backup
//! data/+tmp                                                       imports and deletions in progress
//! ```
//!
//! UID is that of the deployment that used the folder last. A later deployment of the same name renames the folder.
//! Folders with a UID of `0-N` are detached: they belong to another control plane, and are neither used nor deleted.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use guard::files::{remove_tree, removed, write_json};
use guard::layout::{NAMED, OWN_DATA, UNNAMED, folder_of_path};
use model::{DriverKind, JobKey, Name, Revision, Uid, VolumeId, VolumeKey};
use serde::{Deserialize, Serialize};

use crate::driver::JobSpec;
use crate::host::naming::DataFolder;
use crate::host_files::{Unusable, load};

/// The extension of a file with marks.
pub(super) const MARKS: &str = "marks";

/// The folder with the stand-ins of host folders, in a [`cluster`] folder.
pub(super) const STAND_INS: &str = "+stand-ins";

pub(super) fn temporaries(root: &Path) -> PathBuf {
    root.join("data").join("+tmp")
}

/// The copies that are on their way to this host.
pub(crate) fn incoming(root: &Path) -> PathBuf {
    root.join("data").join("+moves")
}

pub(crate) fn backup_sets(root: &Path) -> PathBuf {
    root.join("data").join("+backups")
}

/// The folder of one deployment on one cluster, from the names of tenant, deployment and cluster.
pub(crate) fn cluster(root: &Path, names: [&Name; 3]) -> PathBuf {
    names.iter().fold(root.join("data"), |path, name| path.join(name.as_str()))
}

/// The [`cluster`] folder of a volume.
pub(crate) fn cluster_of(root: &Path, key: &VolumeKey) -> PathBuf {
    cluster(root, [&key.tenant, &key.deployment, &key.cluster])
}

/// The [`cluster`] folder of a job with this data folder.
pub(super) fn cluster_above(data_dir: &Path) -> &Path {
    data_dir.ancestors().nth(2).unwrap_or(data_dir)
}

/// The note of the last restore in a [`cluster`] folder. It lies outside, so that the folder goes with its volumes.
pub(super) fn last_restore(root: &Path, cluster: &Path) -> PathBuf {
    let data = root.join("data");
    let names = cluster.strip_prefix(&data).unwrap_or(cluster).to_string_lossy().replace('/', ".");
    data.join("+restored").join(names)
}

/// The folder of a volume, which may not exist. `None` for a data folder about which nothing is known. For a host folder or
/// claim it is the stand-in, so that work on volumes never reaches the host's files.
pub(crate) fn folder_of(root: &Path, key: &VolumeKey) -> Option<PathBuf> {
    let claim = key.id.claim().map(|_| key.id.to_string());
    if let Some(path) = key.id.host_folder().or(claim.as_deref()) {
        let name = artifact::Digest::of(path.as_bytes()).to_hex();
        return Some(cluster_of(root, key).join(STAND_INS).join(name));
    }
    let path = match &key.id {
        VolumeId::Named(name) => {
            return Some(cluster_of(root, key).join(NAMED).join(name.as_str()));
        }
        VolumeId::OfJob { path, .. } => path,
    };
    let job = JobFolders::of_volume(root, key)?;
    let folder = job.current().unwrap_or_else(|| job.path(None));
    if !path.is_empty() {
        return Some(folder.join(UNNAMED).join(folder_of_path(path)));
    }
    let info = job.info().or_else(|| folder.exists().then(|| FolderInfo::guessed(&folder)))?;
    Some(if info.container { folder.join(OWN_DATA) } else { folder })
}

/// Removes the empty folders between a removed one and the agent's `data`.
pub(crate) fn remove_empty_above(gone: &Path, root: &Path) {
    let top = root.join("data");
    let above =
        gone.ancestors().skip(1).take_while(|folder| folder.starts_with(&top) && **folder != top);
    for folder in above {
        if fs::remove_dir(folder).is_err() {
            break;
        }
    }
}

/// The description of a job's folder. It lies beside the folder, where the job cannot change it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FolderInfo {
    /// Whether the folder has a container's layout.
    pub(crate) container: bool,
    /// Whether the data folder is no volume, because only stateless jobs wrote to it.
    pub(crate) stateless: bool,
    /// The application's `files` in the data folder of a program or module.
    pub(crate) files: BTreeSet<String>,
}

impl FolderInfo {
    /// The description of a folder whose job was gone before the agent kept descriptions.
    pub(crate) fn guessed(folder: &Path) -> Self {
        let container = [OWN_DATA, UNNAMED].iter().all(|part| folder.join(part).is_dir())
            && fs::read_dir(folder).is_ok_and(|entries| entries.count() == 2);
        Self { container, ..Self::default() }
    }
}

/// The folders of one job, of whichever deployment of its name.
pub(crate) struct JobFolders {
    root: PathBuf,
    pub(super) key: JobKey,
}

impl JobFolders {
    pub(crate) fn new(root: &Path, key: JobKey) -> Self {
        Self { root: root.to_owned(), key }
    }

    pub(crate) fn of_volume(root: &Path, key: &VolumeKey) -> Option<Self> {
        let VolumeId::OfJob { application, slot, .. } = key.id.clone() else { return None };
        let VolumeKey { tenant, deployment, cluster, .. } = key.clone();
        let job = JobKey { tenant, deployment, cluster, application, slot };
        (key.id.host_folder().is_none() && key.id.claim().is_none()).then(|| Self::new(root, job))
    }

    fn path(&self, deployment: Option<Uid>) -> PathBuf {
        DataFolder { key: self.key.clone(), deployment }.path(&self.root)
    }

    /// The description's file.
    pub(crate) fn info_path(&self) -> PathBuf {
        self.path(None).with_extension("json")
    }

    pub(super) fn marks_path(&self) -> PathBuf {
        self.path(None).with_extension(MARKS)
    }

    /// Removes the files beside the job's folder.
    fn remove_notes(&self) -> io::Result<()> {
        removed(fs::remove_file(self.marks_path())).and(removed(fs::remove_file(self.info_path())))
    }

    pub(crate) fn info(&self) -> Option<FolderInfo> {
        load(&self.info_path()).ok()
    }

    pub(super) fn write_info(&self, info: &FolderInfo) -> io::Result<()> {
        if self.info().as_ref() == Some(info) {
            return Ok(());
        }
        let path = self.info_path();
        fs::create_dir_all(path.parent().unwrap_or(&self.root))?;
        write_json(&path, info)
    }

    /// Describes the folder unless a start has just done so.
    pub(super) fn add_info(&self, info: &FolderInfo) -> io::Result<()> {
        let (path, new) = (self.info_path(), self.info_path().with_extension("new"));
        write_json(&new, info)?;
        let added = fs::hard_link(&new, path);
        fs::remove_file(new).and(added)
    }

    /// The folders that are not detached, the oldest first.
    fn all(&self) -> Vec<PathBuf> {
        let unowned = self.path(None);
        let entries =
            fs::read_dir(unowned.parent().unwrap_or(&self.root)).into_iter().flatten().flatten();
        let named = entries.filter_map(|entry| DataFolder::parse_name(entry.file_name().to_str()?));
        let own =
            named.filter(|(slot, owner)| *slot == self.key.slot && !owner.is_some_and(is_detached));
        let owners: BTreeSet<Option<Uid>> = own.map(|(_, owner)| owner).collect();
        owners.into_iter().map(|owner| self.path(owner)).collect()
    }

    /// The folder that the job used last.
    pub(crate) fn current(&self) -> Option<PathBuf> {
        self.all().pop()
    }

    /// Detaches a folder. Its data stays on the disk.
    pub(crate) fn detach(&self, folder: &Path) -> io::Result<()> {
        let mut detached =
            (0..).map(|ordinal| self.path(Some(Uid { revision: Revision(0), ordinal })));
        fs::rename(
            folder,
            detached.find(|path| !path.exists()).ok_or(io::ErrorKind::AlreadyExists)?,
        )
    }

    /// Detaches all folders but the current one. Earlier releases gave each deployment a folder of its own.
    pub(super) fn detach_superseded(&self) -> io::Result<()> {
        self.all().iter().rev().skip(1).try_for_each(|folder| self.detach(folder))
    }

    /// Gives the job's data to the deployment of a specification, and describes the folder. Returns the `files` that
    /// the workload before wrote into it.
    pub(crate) fn adopt(&self, spec: &JobSpec) -> io::Result<BTreeSet<String>> {
        let mut all = self.all();
        if !all.contains(&spec.data_dir)
            && let Some(current) = all.pop()
        {
            fs::rename(current, &spec.data_dir)?;
        }
        all.iter()
            .filter(|other| **other != spec.data_dir)
            .try_for_each(|other| self.detach(other))?;
        let before = match load(&self.info_path()) {
            Ok(info) => Some(info),
            Err(Unusable::Missing) => None,
            // The folder may have become a volume, whose data must outlast a stateless job.
            Err(Unusable::Damaged) => Some(FolderInfo::guessed(&spec.data_dir)),
            Err(Unusable::Unreadable(error)) => return Err(error),
        };
        if spec.is_task() && before.is_some() {
            // The folder is described by the application that a migration runs beside.
            return Ok(BTreeSet::new());
        }
        let is_volume = |info: &FolderInfo| super::inventory::is_data_volume(&spec.data_dir, info);
        let container = spec.driver == DriverKind::Container;
        // The whole folder becomes the data folder of a program, with the volumes of the container before it.
        let was_container =
            before.clone().unwrap_or_else(|| FolderInfo::guessed(&spec.data_dir)).container;
        let has_volumes =
            fs::read_dir(spec.data_dir.join(UNNAMED)).is_ok_and(|mut all| all.next().is_some());
        let inherits_volumes = was_container && !container && has_volumes;
        self.write_info(&FolderInfo {
            container,
            stateless: spec.stateless
                && !inherits_volumes
                && !before.as_ref().is_some_and(is_volume),
            files: spec.process.files.keys().filter(|_| !container).cloned().collect(),
        })?;
        Ok(before.unwrap_or_default().files)
    }

    /// Deletes the data folder of a stateless job that is gone. Volumes beside it stay.
    pub(crate) fn remove_stateless(&self, folder: &Path) -> io::Result<()> {
        if self.info().is_some_and(|info| info.stateless) {
            // The unnamed volumes of a task end with its attempt.
            if !matches!(self.key.slot, model::Slot::Run(_))
                && folder.join(UNNAMED).is_dir()
                && self.info().is_some_and(|info| info.container)
            {
                remove_tree(&folder.join(OWN_DATA))?
            } else {
                remove_tree(folder)?
            }
            self.remove_if_empty();
        }
        Ok(())
    }

    /// Removes the job's folder and its description, unless the folder has data.
    pub(super) fn remove_if_empty(&self) {
        for folder in self.all() {
            for part in [folder.join(OWN_DATA), folder.join(UNNAMED), folder] {
                // Fails unless it is empty.
                drop(fs::remove_dir(part));
            }
        }
        if self.all().is_empty() && self.remove_notes().is_ok() {
            remove_empty_above(&self.path(None), &self.root);
        }
    }
}

/// Revision 0 belongs to the empty state, so no deployment has it.
pub(crate) fn is_detached(owner: Uid) -> bool {
    owner.revision == Revision(0)
}

/// Detaches all data below `root`, because another control plane may reuse the names of its deployments. An interrupted
/// call can be repeated.
pub(crate) fn detach_all(root: &Path) -> io::Result<()> {
    crate::host::mounts::check_folder(root, &root.join("data"))?;
    super::register::clear(root)?;
    for (tenant, _) in super::inventory::named_folders(&root.join("data")) {
        for cluster in super::inventory::clusters(root, &tenant) {
            let named = cluster.folder.join(NAMED);
            let mut detached =
                (0..).map(|number| cluster.folder.join(format!("{NAMED}@0-{number}")));
            if let Some(free) = detached.find(|path| !path.exists()).filter(|_| named.exists()) {
                fs::rename(named, free)?;
            }
            for (key, _) in cluster.jobs() {
                let job = JobFolders::new(root, key);
                job.all().iter().try_for_each(|folder| job.detach(folder))?;
                job.remove_notes()?;
            }
        }
    }
    Ok(nix::unistd::syncfs(fs::File::open(root)?)?)
}
