//! Deletes the data of jobs that are gone.
//!
//! A job's data stays while the agent has a record of the job or the driver knows it. After that it
//! is kept for `leftovers.data_keep_ms` and then deleted, at most `removed_max` folders per scan.
//! The agent cannot tell whether a deployment was deleted or a job was moved away, so this delay
//! protects the data: a job that returns in time finds it again.
//!
//! Data belongs to one deployment ([`DataFolder`]). A new deployment of the same name starts empty,
//! while the old data waits out its delay.
//!
//! Time counts only while the current session has delivered orders. Without a link, or after losing
//! its state, the agent does not know which jobs are gone. The time is measured on `CLOCK_BOOTTIME`
//! and accumulated in a file, because the wall clock of an edge machine may jump by years.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use model::{JobKey, Name, Revision, Uid};
use serde::{Deserialize, Serialize};
use storage::{Disk, Fault};

use crate::config::DataGcConfig;
use crate::host::naming::DataFolder;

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
        let text = disk.read_file(&path, FILE_BYTES_MAX).await.unwrap_or_default();
        let known: Vec<UnusedData> = serde_json::from_slice(&text).unwrap_or_default();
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

/// All data folders below `root`, including those of tenants that this machine belonged to before.
/// Skips unreadable folders and folders that do not belong to a job.
pub(crate) async fn data_folders<D: Disk>(disk: D, root: PathBuf) -> BTreeSet<DataFolder> {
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
                        folders.insert(DataFolder { key, deployment: owner });
                    }
                }
            }
        }
    }
    folders
}

/// Detaches all data below `root` from its deployments, because another control plane may reuse
/// their names and uids. The data then counts as unused. An interrupted call can be repeated.
///
/// # Errors
/// When the disk fails.
pub(crate) async fn detach_from_deployments<D: Disk>(disk: &D, root: &Path) -> Result<(), Fault> {
    for folder in data_folders(disk.clone(), root.to_owned()).await {
        // Revision 0 belongs to the empty state, so no deployment has it.
        let revision = Revision(0);
        if folder.deployment.is_some_and(|owner| owner.revision == revision) {
            continue;
        }
        let detached = |ordinal| {
            let deployment = Some(Uid { revision, ordinal });
            DataFolder { deployment, ..folder.clone() }.path(root)
        };
        let mut ordinal = 0;
        while disk.exists(&detached(ordinal)).await? {
            ordinal += 1;
        }
        let (from, to) = (folder.path(root), detached(ordinal));
        // `Disk::rename` works on files only.
        std::fs::rename(&from, &to).map_err(|source| Fault::Io {
            attempted: "rename",
            path: from,
            source: Arc::new(source),
        })?;
        disk.sync_dir(to.parent().unwrap_or(root)).await?;
    }
    Ok(())
}

async fn names<D: Disk>(disk: &D, dir: &Path) -> Vec<(Name, PathBuf)> {
    let listed = disk.list(dir).await.unwrap_or_default();
    let named = |text: String| Some((Name::new(&text).ok()?, dir.join(text)));
    listed.into_iter().filter_map(named).collect()
}

#[cfg(test)]
mod tests {
    use model::Slot;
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
    async fn data_folders_are_parsed_into_keys_and_owners() {
        let root = tempfile::tempdir().unwrap();
        let disk = RealDisk::start(&RealDiskConfig::new()).unwrap();
        let mut made = BTreeSet::new();
        for slot in [Slot::Partition(4), Slot::Run(2), Slot::Host(Name::new("till-1").unwrap())] {
            let DataFolder { key, deployment } = folder(0);
            let key = JobKey { slot, ..key };
            for deployment in [deployment, None] {
                let folder = DataFolder { key: key.clone(), deployment };
                std::fs::create_dir_all(folder.path(root.path())).unwrap();
                made.insert(folder);
            }
        }
        let other = root.path().join("data/acme/shop/north/web/lost+found");
        std::fs::create_dir_all(other).unwrap();
        let mut folder = folder(0);
        folder.key.tenant = Name::new("before").unwrap();
        std::fs::create_dir_all(folder.path(root.path())).unwrap();
        made.insert(folder);
        assert_eq!(data_folders(disk, root.path().to_owned()).await, made);
    }

    #[tokio::test]
    async fn detaching_keeps_all_data_and_can_be_repeated() {
        let root = tempfile::tempdir().unwrap();
        let disk = RealDisk::start(&RealDiskConfig::new()).unwrap();
        let nobodys = |ordinal| {
            let uid = Uid { revision: Revision(0), ordinal };
            DataFolder { deployment: Some(uid), ..folder(1) }
        };
        let unowned = DataFolder { deployment: None, ..folder(1) };
        // The first was detached earlier. Of the others, the one without an owner comes first.
        let made = [nobodys(0), unowned, folder(1)];
        for (number, folder) in made.iter().enumerate() {
            std::fs::create_dir_all(folder.path(root.path())).unwrap();
            std::fs::write(folder.path(root.path()).join("data"), [number as u8]).unwrap();
        }
        for _again in 0..2 {
            detach_from_deployments(&disk, root.path()).await.unwrap();
            let left = data_folders(disk.clone(), root.path().to_owned()).await;
            assert_eq!(left, BTreeSet::from([0, 1, 2].map(nobodys)));
            for (number, folder) in left.iter().enumerate() {
                let data = std::fs::read(folder.path(root.path()).join("data")).unwrap();
                assert_eq!(data, [number as u8]);
            }
        }
    }
}
