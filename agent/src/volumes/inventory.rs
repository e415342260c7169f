//! Lists the volumes on the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use guard::layout::{NAMED, OWN_DATA, PARTIAL, UNNAMED};
use model::{JobKey, Name, VolumeId, VolumeKey};

use super::layout::{self, FolderInfo, JobFolders, is_detached};
use crate::host::naming::DataFolder;

/// A data folder with more subfolders than this counts as a volume, although they may all be empty.
const FOLDERS_SEARCHED_MAX: usize = 256;

/// The folder of one deployment on one cluster.
pub(super) struct ClusterFolder {
    tenant: Name,
    deployment: Name,
    cluster: Name,
    pub(super) folder: PathBuf,
}

fn entries(folder: &Path) -> impl Iterator<Item = (String, PathBuf)> + use<> {
    let all = fs::read_dir(folder).into_iter().flatten().flatten();
    all.filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path())))
}

/// The entries of a folder that have valid names of resources.
pub(super) fn named_folders(folder: &Path) -> impl Iterator<Item = (Name, PathBuf)> + use<> {
    entries(folder).filter_map(|(name, path)| Some((Name::new(&name).ok()?, path)))
}

pub(super) fn clusters(root: &Path, tenant: &Name) -> Vec<ClusterFolder> {
    let mut all = Vec::new();
    for (deployment, folder) in named_folders(&root.join("data").join(tenant.as_str())) {
        for (cluster, folder) in named_folders(&folder) {
            all.push(ClusterFolder {
                tenant: tenant.clone(),
                deployment: deployment.clone(),
                cluster,
                folder,
            });
        }
    }
    all
}

impl ClusterFolder {
    /// The jobs with a folder, each with its current one.
    pub(super) fn jobs(&self) -> BTreeMap<JobKey, PathBuf> {
        let mut all = BTreeMap::new();
        for (application, folder) in named_folders(&self.folder) {
            let named = entries(&folder)
                .filter_map(|(name, path)| Some((DataFolder::parse_name(&name)?, path)));
            // In order of their owners, so that the newest one stays.
            let named: BTreeMap<_, _> =
                named.filter(|((_, owner), _)| !owner.is_some_and(is_detached)).collect();
            for ((slot, _), path) in named {
                let (tenant, deployment) = (self.tenant.clone(), self.deployment.clone());
                let (cluster, application) = (self.cluster.clone(), application.clone());
                all.insert(JobKey { tenant, deployment, cluster, application, slot }, path);
            }
        }
        all
    }
}

/// The names of a tenant's volumes. Folders that cannot be read are left out.
pub(super) fn list(
    root: &Path,
    tenant: &Name,
    known: &BTreeMap<JobKey, FolderInfo>,
) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for cluster in clusters(root, tenant) {
        let mut ids: Vec<_> = named_folders(&cluster.folder.join(NAMED))
            .map(|(name, _)| VolumeId::Named(name))
            .collect();
        for (key, folder) in
            cluster.jobs().into_iter().filter(|(key, _)| !matches!(key.slot, model::Slot::Run(_)))
        {
            let job = JobFolders::new(root, key.clone());
            let info = job.info().or_else(|| {
                // If this fails, the next scan tries again.
                known.get(&key).inspect(|info| drop(job.add_info(info))).cloned()
            });
            let info = info.unwrap_or_else(|| FolderInfo::guessed(&folder));
            if is_data_volume(&folder, &info) {
                ids.push(VolumeId::of_job(&key, ""));
            }
            let unnamed =
                info.container.then(|| entries(&folder.join(UNNAMED))).into_iter().flatten();
            let unnamed = unnamed.filter(|(name, _)| !name.ends_with(PARTIAL));
            ids.extend(unnamed.map(|(name, _)| VolumeId::of_job(&key, &path_of_folder(&name))));
        }
        names.extend(
            ids.iter().map(|id| format!("{}/{}/{id}", cluster.deployment, cluster.cluster)),
        );
    }
    names
}

/// A path whose volume has a folder of this name. `+` stands for `/`, unless the path would then be invalid.
fn path_of_folder(name: &str) -> String {
    if name.split('+').any(|part| matches!(part, "" | "." | "..")) {
        format!("/{name}")
    } else {
        format!("/{}", name.replace('+', "/"))
    }
}

/// Whether the data folder in a job's folder counts as a volume.
pub(super) fn is_data_volume(folder: &Path, info: &FolderInfo) -> bool {
    let data = if info.container { folder.join(OWN_DATA) } else { folder.to_owned() };
    !info.stateless && has_other_files(&data, &info.files)
}

/// Whether a volume has files of its job.
pub(crate) fn has_files(root: &Path, key: &VolumeKey) -> bool {
    let info = JobFolders::of_volume(root, key)
        .filter(|_| key.id.is_data_folder())
        .and_then(|job| job.info());
    let own = info.unwrap_or_default().files;
    layout::folder_of(root, key).is_some_and(|folder| has_other_files(&folder, &own))
}

/// Whether anything but folders and the files at these paths lies below a folder.
pub(crate) fn has_other_files(top: &Path, own: &BTreeSet<String>) -> bool {
    let mut folders = vec![top.to_owned()];
    for _ in 0..FOLDERS_SEARCHED_MAX {
        let Some(folder) = folders.pop() else { return false };
        let entries = match fs::read_dir(folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            Err(_) => return true,
        };
        for entry in entries.flatten() {
            let path = entry.path();
            let is_own = path
                .strip_prefix(top)
                .ok()
                .and_then(Path::to_str)
                .is_some_and(|path| own.contains(path));
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => folders.push(path),
                _ if is_own => {}
                _ => return true,
            }
        }
    }
    true
}
