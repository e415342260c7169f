//! Deletes the data folders of stateless jobs that are gone. All other data is a volume, which only control deletes.
//!
//! A job's data stays while the agent has a record of the job or the driver knows it. After that it
//! is kept for `leftovers.data_keep_ms` and then deleted, at most `removed_max` folders per scan.
//!
//! Time counts only while the current session has delivered orders. Without a link, or after losing
//! its state, the agent does not know which jobs are gone. The time is measured on `CLOCK_BOOTTIME`
//! and accumulated in a file, because the wall clock of an edge machine may jump by years.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use guard::layout::OWN_DATA;
use model::{JobKey, Name};
use serde::{Deserialize, Serialize};
use storage::{Disk, Fault};

use crate::config::DataGcConfig;
use crate::host::naming::DataFolder;
use crate::host_files::load_or_default;
use crate::volumes::layout::{FolderInfo, JobFolders, is_detached};

/// Maximum size of the file. Fits [`DataGcConfig::tracked_max`] entries with the longest keys.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The file is written this many times within `data_keep_ms`.
const SAVES: u64 = 24;

/// An entry of the file: an unused data folder.
#[derive(Serialize, Deserialize)]
struct UnusedData {
    #[serde(flatten)]
    folder: DataFolder,
    /// Time for which the folder has been unused, in ms.
    gone_ms: u64,
}

/// Tracks for how long data folders have been unused.
#[derive(Debug)]
pub(crate) struct DataGc {
    config: DataGcConfig,
    path: PathBuf,
    unused: BTreeMap<DataFolder, u64>,
    /// Time of the last count; `None` while time does not count.
    counted_at_boot_ms: Option<u64>,
    /// Counted time that is not in the file yet; `None` if the set of folders has changed.
    unsaved_ms: Option<u64>,
}

impl DataGc {
    /// Reads the file. An unreadable file only resets the counts, so data is kept longer.
    pub(crate) async fn open<D: Disk>(disk: &D, path: PathBuf, config: DataGcConfig) -> Self {
        let known: Vec<UnusedData> = load_or_default(disk, &path, FILE_BYTES_MAX).await;
        let unused = known.into_iter().map(|one| (one.folder, one.gone_ms)).collect();
        Self { config, path, unused, counted_at_boot_ms: None, unsaved_ms: Some(0) }
    }

    /// Stops counting until the session has delivered orders.
    pub(crate) fn pause(&mut self) {
        self.counted_at_boot_ms = None;
    }

    /// Marks data as used: control has an order for the job of this deployment.
    pub(crate) fn mark_used(&mut self, folder: &DataFolder) {
        let unowned = DataFolder { deployment: None, ..folder.clone() };
        for folder in [folder, &unowned] {
            if self.unused.remove(folder).is_some() {
                self.unsaved_ms = None;
            }
        }
    }

    /// Adds the time since the last count to each folder in `left`, and returns the folders to
    /// delete now.
    /// At most `step_ms_max` is added, because the machine may have been suspended.
    pub(crate) fn count(
        &mut self,
        left: &BTreeSet<DataFolder>,
        now_boot_ms: u64,
        step_ms_max: u64,
    ) -> Vec<DataFolder> {
        let since = self.counted_at_boot_ms.map_or(0, |at| now_boot_ms.saturating_sub(at));
        let step_ms = since.min(step_ms_max);
        self.counted_at_boot_ms = Some(now_boot_ms);
        self.unsaved_ms = self.unsaved_ms.map(|unsaved| unsaved.saturating_add(step_ms));
        let before = self.unused.len();
        self.unused.retain(|folder, _| left.contains(folder));
        let mut changed = self.unused.len() != before;
        for gone_ms in self.unused.values_mut() {
            *gone_ms = gone_ms.saturating_add(step_ms);
        }
        for folder in left {
            if self.unused.len() >= self.config.tracked_max {
                break;
            }
            let gone_ms = *self.unused.get(folder).unwrap_or(&0);
            changed |= self.unused.insert(folder.clone(), gone_ms).is_none();
        }
        if changed {
            self.unsaved_ms = None;
        }
        let over = |(_, gone_ms): &(&DataFolder, &u64)| **gone_ms >= self.config.data_keep_ms;
        let due = self.unused.iter().filter(over).take(self.config.removed_max);
        due.map(|(folder, _)| folder.clone()).collect()
    }

    /// Writes the file, if enough time was counted since the last write.
    ///
    /// # Errors
    /// When the disk fails. The counts in memory stay correct.
    pub(crate) async fn save<D: Disk>(&mut self, disk: &D) -> Result<(), Fault> {
        if self.unsaved_ms.is_some_and(|unsaved| unsaved < self.config.data_keep_ms / SAVES) {
            return Ok(());
        }
        if self.unsaved_ms.is_some() && self.unused.is_empty() {
            return Ok(());
        }
        let unused = |(folder, gone_ms): (&DataFolder, &u64)| UnusedData {
            folder: folder.clone(),
            gone_ms: *gone_ms,
        };
        let unused: Vec<UnusedData> = self.unused.iter().map(unused).collect();
        let text = serde_json::to_vec(&unused).unwrap_or_default();
        disk.replace_file(&self.path, text.into()).await?;
        self.unsaved_ms = Some(0);
        Ok(())
    }
}

/// The folders below `root` whose data folder is no volume. Skips unreadable and detached ones.
pub(crate) async fn stateless_folders<D: Disk>(disk: D, root: PathBuf) -> BTreeSet<DataFolder> {
    let mut folders = BTreeSet::new();
    for (tenant, dir) in names(&disk, &root.join("data")).await {
        for (deployment, dir) in names(&disk, &dir).await {
            for (cluster, dir) in names(&disk, &dir).await {
                for (application, dir) in names(&disk, &dir).await {
                    for text in disk.list(&dir).await.unwrap_or_default() {
                        let Some((slot, owner)) = DataFolder::parse_name(&text) else { continue };
                        let (tenant, deployment) = (tenant.clone(), deployment.clone());
                        let (cluster, application) = (cluster.clone(), application.clone());
                        let key = JobKey { tenant, deployment, cluster, application, slot };
                        let folder = DataFolder { key, deployment: owner };
                        if !owner.is_some_and(is_detached)
                            && is_stateless(&disk, &root, &folder).await
                        {
                            folders.insert(folder);
                        }
                    }
                }
            }
        }
    }
    folders
}

async fn is_stateless<D: Disk>(disk: &D, root: &Path, folder: &DataFolder) -> bool {
    let path = JobFolders::new(root, folder.key.clone()).info_path();
    let info: FolderInfo = load_or_default(disk, &path, FILE_BYTES_MAX).await;
    // A container's folder stays for its volumes after its data folder is gone.
    info.stateless
        && (!info.container
            || disk.exists(&folder.path(root).join(OWN_DATA)).await.unwrap_or(false))
}

async fn names<D: Disk>(disk: &D, dir: &Path) -> Vec<(Name, PathBuf)> {
    let listed = disk.list(dir).await.unwrap_or_default();
    let named = |text: String| Some((Name::new(&text).ok()?, dir.join(text)));
    listed.into_iter().filter_map(named).collect()
}

#[cfg(test)]
mod tests {
    use model::{Revision, Slot, Uid};
    use storage::disk::real::{RealDisk, RealDiskConfig};

    use super::*;

    const HOUR_MS: u64 = 60 * 60 * 1_000;

    fn folder(number: u32) -> DataFolder {
        let name = |text: &str| Name::new(text).unwrap();
        let key = JobKey {
            tenant: name("acme"),
            deployment: name("shop"),
            cluster: name("north"),
            application: name("web"),
            slot: Slot::Partition(number),
        };
        DataFolder { key, deployment: Some(Uid { revision: Revision(41), ordinal: 0 }) }
    }

    async fn open(root: &Path, config: DataGcConfig) -> (RealDisk, DataGc) {
        let disk = RealDisk::start(&RealDiskConfig::new()).unwrap();
        let data_gc = DataGc::open(&disk, root.join("leftovers.json"), config).await;
        (disk, data_gc)
    }

    #[tokio::test]
    async fn data_expires_after_its_time_in_contact_despite_restarts() {
        let root = tempfile::tempdir().unwrap();
        let left = BTreeSet::from([folder(1)]);
        let mut now = 0;
        let mut hours_counted = 0;
        // Each hour the agent restarts after 10 h without contact.
        loop {
            let (disk, mut data_gc) = open(root.path(), DataGcConfig::default()).await;
            data_gc.count(&left, now, HOUR_MS);
            data_gc.pause();
            now += 10 * HOUR_MS;
            data_gc.count(&left, now, HOUR_MS);
            now += HOUR_MS;
            let due = data_gc.count(&left, now, HOUR_MS);
            data_gc.save(&disk).await.unwrap();
            hours_counted += 1;
            if !due.is_empty() {
                assert_eq!(due, [folder(1)]);
                break;
            }
            assert!(hours_counted < 100, "never due");
        }
        assert_eq!(hours_counted, 24);
    }

    #[tokio::test]
    async fn returning_job_keeps_its_data_and_suspended_time_hardly_counts() {
        let root = tempfile::tempdir().unwrap();
        let (_disk, mut data_gc) = open(root.path(), DataGcConfig::default()).await;
        let left = BTreeSet::from([folder(1), folder(2)]);
        data_gc.count(&left, 0, 2 * HOUR_MS);
        assert!(data_gc.count(&left, 500 * HOUR_MS, 2 * HOUR_MS).is_empty(), "it was suspended");
        let mut now = 500 * HOUR_MS;
        for _ in 0..21 {
            now += HOUR_MS;
            assert!(data_gc.count(&left, now, 2 * HOUR_MS).is_empty());
        }
        data_gc.mark_used(&folder(1));
        now += HOUR_MS;
        assert_eq!(data_gc.count(&left, now, 2 * HOUR_MS), [folder(2)], "1 begins anew");
    }

    #[tokio::test]
    async fn recreated_deployment_does_not_reset_the_age_of_old_data() {
        let root = tempfile::tempdir().unwrap();
        let (_disk, mut data_gc) = open(root.path(), DataGcConfig::default()).await;
        let left = BTreeSet::from([folder(1)]);
        data_gc.count(&left, 0, HOUR_MS);
        data_gc.count(&left, HOUR_MS, HOUR_MS);
        let uid = Uid { revision: Revision(99), ordinal: 0 };
        data_gc.mark_used(&DataFolder { deployment: Some(uid), ..folder(1) });
        assert_eq!(data_gc.unused[&folder(1)], HOUR_MS, "another one is wanted");
    }

    #[tokio::test]
    async fn file_without_owners_is_read() {
        let root = tempfile::tempdir().unwrap();
        let unowned = DataFolder { deployment: None, ..folder(1) };
        let key = serde_json::to_value(&unowned.key).unwrap();
        let text = serde_json::json!([{ "key": key, "gone_ms": 7 }]).to_string();
        std::fs::write(root.path().join("leftovers.json"), text).unwrap();
        let (_disk, data_gc) = open(root.path(), DataGcConfig::default()).await;
        assert_eq!(data_gc.unused, BTreeMap::from([(unowned, 7)]));
    }

    #[tokio::test]
    async fn deletions_and_tracked_folders_are_limited() {
        let root = tempfile::tempdir().unwrap();
        let config = DataGcConfig { data_keep_ms: 0, removed_max: 2, tracked_max: 3 };
        let (_disk, mut data_gc) = open(root.path(), config).await;
        let left: BTreeSet<DataFolder> = (0..5).map(folder).collect();
        assert_eq!(data_gc.count(&left, 0, HOUR_MS), [folder(0), folder(1)]);
        assert_eq!(data_gc.unused.len(), 3);
        let left: BTreeSet<DataFolder> = (2..5).map(folder).collect();
        assert_eq!(data_gc.count(&left, 1, HOUR_MS), [folder(2), folder(3)]);
        assert_eq!(data_gc.unused.len(), 3);
    }

    #[tokio::test]
    async fn only_folders_of_stateless_jobs_are_candidates() {
        let root = tempfile::tempdir().unwrap();
        let disk = RealDisk::start(&RealDiskConfig::new()).unwrap();
        let detached =
            DataFolder { deployment: Some(Uid { revision: Revision(0), ordinal: 0 }), ..folder(0) };
        // The third has no description, as folders of earlier releases.
        let made = [
            (folder(0), Some(true)),
            (folder(1), Some(false)),
            (folder(2), None),
            (detached, None),
        ];
        for (folder, stateless) in made {
            std::fs::create_dir_all(folder.path(root.path())).unwrap();
            if let Some(stateless) = stateless {
                let info =
                    serde_json::to_vec(&FolderInfo { stateless, ..FolderInfo::default() }).unwrap();
                std::fs::write(JobFolders::new(root.path(), folder.key).info_path(), info).unwrap();
            }
        }
        std::fs::create_dir_all(root.path().join("data/acme/shop/north/web/lost+found")).unwrap();
        assert_eq!(
            stateless_folders(disk, root.path().to_owned()).await,
            BTreeSet::from([folder(0)])
        );
    }
}
