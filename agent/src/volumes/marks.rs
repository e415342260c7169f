//! The marks beside volumes, from which a restored control plane learns which copy is the newest.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::PathBuf;

use guard::files::{removed, write_json};
use guard::layout::{folder_of_path, unnamed_volumes};
use model::{DataMark, DriverKind, FoundCopy, JobKey, Name, Revision, Slot, VolumeId, VolumeKey};

use super::layout::{self, FolderInfo, JobFolders, MARKS};
use super::{VolumeStore, inventory};
use crate::driver::JobSpec;
use crate::host::naming::DataFolder;
use crate::host_files::{load, load_intact};

/// The marks in one file, by the folder of an unnamed volume. Other volumes have the empty name.
type Marks = BTreeMap<String, DataMark>;

impl VolumeStore {
    /// The file with a volume's mark, and the mark's name in it.
    fn place_of_mark(&self, key: &VolumeKey) -> Option<(PathBuf, String)> {
        Some(match &key.id {
            VolumeId::Named(_) => {
                (layout::folder_of(&self.root, key)?.with_extension(MARKS), String::new())
            }
            VolumeId::OfJob { path, .. } => {
                (JobFolders::of_volume(&self.root, key)?.marks_path(), folder_of_path(path))
            }
        })
    }

    /// The mark of a volume. One that cannot be read counts as none.
    pub(crate) fn mark(&self, key: &VolumeKey) -> Option<DataMark> {
        let (file, name) = self.place_of_mark(key)?;
        load::<Marks>(&file).ok()?.remove(&name)
    }

    /// Changes or removes the mark of a volume, durably.
    pub(super) fn change_mark(
        &self,
        key: &VolumeKey,
        change: impl FnOnce(Option<DataMark>) -> Option<DataMark>,
    ) -> io::Result<()> {
        let Some((file, name)) = self.place_of_mark(key) else { return Ok(()) };
        let _alone = storage::lock(&self.marking);
        let mut marks: Marks = load_intact(&file)?.unwrap_or_default();
        let before = marks.remove(&name);
        let after = change(before);
        marks.extend(after.map(|mark| (name, mark)));
        if after == before {
            Ok(())
        } else if marks.is_empty() {
            removed(fs::remove_file(file))
        } else {
            fs::create_dir_all(file.parent().unwrap_or(&self.root))?;
            write_json(&file, &marks)
        }
    }

    /// Marks the volumes of a job that is about to start.
    pub(crate) fn mark_start(&self, spec: &JobSpec) -> io::Result<()> {
        let Some(DataFolder { key: job, deployment }) =
            DataFolder::of_path(&self.root, &spec.data_dir)
        else {
            return Ok(());
        };
        // A task may read an old copy of another owner's volume, which does not make it a newer one.
        if spec.is_task() && spec.app != spec.deployment {
            return Ok(());
        }
        volumes_of(&job, spec).into_iter().try_for_each(|id| {
            self.change_mark(&VolumeKey::of(&job, id, &job.tenant), |before| {
                let before = before.unwrap_or_default();
                let revision = before.revision.max(Revision(spec.assignment));
                Some(DataMark { revision, owner: deployment.or(before.owner), ..before })
            })
        })
    }

    /// A tenant's volumes with their marks, and the marked data folders without files.
    pub(crate) fn copies(
        &self,
        tenant: &Name,
        known: &BTreeMap<JobKey, FolderInfo>,
    ) -> Vec<FoundCopy> {
        let _no_exchange = storage::lock(&self.exchanging);
        let listed = self.list(tenant, known);
        let listed: BTreeSet<VolumeKey> =
            listed.iter().filter_map(|name| VolumeKey::parse(tenant, name, tenant)).collect();
        let jobs = inventory::clusters(&self.root, tenant)
            .into_iter()
            .flat_map(|cluster| cluster.jobs().into_keys());
        let folders = jobs.map(|job| VolumeKey::of(&job, VolumeId::of_job(&job, ""), tenant));
        let empty = folders
            .filter(|key| !listed.contains(key))
            .filter_map(|key| Some(FoundCopy { mark: self.mark(&key)?, key, is_empty: true }));
        let found = |key: &VolumeKey| FoundCopy {
            key: key.clone(),
            mark: self.mark(key).unwrap_or_default(),
            is_empty: false,
        };
        listed.iter().map(found).chain(empty).collect()
    }
}

/// The volumes that the start of a job creates.
pub(super) fn volumes_of(job: &JobKey, spec: &JobSpec) -> Vec<VolumeId> {
    let names = spec.process.volumes.iter().filter_map(|volume| volume.name.0.clone());
    let mut ids: Vec<VolumeId> = names.map(VolumeId::Named).collect();
    if !matches!(job.slot, Slot::Run(_)) {
        let unnamed = (spec.driver == DriverKind::Container).then(|| unnamed_volumes(spec));
        // The start reports an image that cannot be read.
        let paths = unnamed.into_iter().flatten().flatten();
        ids.extend(paths.map(|path| VolumeId::of_job(job, &path)));
        ids.extend((!spec.stateless).then(|| VolumeId::of_job(job, "")));
    }
    ids
}
