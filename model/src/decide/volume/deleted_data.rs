//! Keeps the first backups of new data from hiding those of data that was deleted, perhaps by mistake.

use super::restore_source::no_backup;
use crate::{
    BackupKey, BackupRecord, Event, RestoreSource, VolumeKey,
    decide::{Decision, check::CheckResult},
};

/// Most deletions that a record remembers.
const DELETIONS_MAX: usize = 4;

impl Decision<'_> {
    /// Notes the last backup of a volume that is about to be deleted, and that would begin empty again.
    pub(super) fn note_backup_before_deletion(&mut self, volume: &VolumeKey) {
        let key = BackupKey::of(volume);
        let Some(record) = self.state.backups.get(&key).filter(|_| !self.is_before(18)) else {
            return;
        };
        if let Some(last) = &record.newest
            && last.has(&volume.id)
            && !record.before_deletions.contains(&last.id)
            && volume.id.host_folder().is_none()
            && self.state.is_live_copy(volume)
            && self.is_declared(volume)
        {
            let mut record = Box::new(record.clone());
            let ids = &mut record.before_deletions.0;
            ids.push(last.id.clone());
            ids.drain(..ids.len().saturating_sub(DELETIONS_MAX));
            self.emit(Event::BackupStored { key, record: Some(record) });
        }
    }

    /// The records that know of deletions of these volumes. The new data may be on another host than the deleted data was.
    fn records_of_deletions(
        &self,
        key: &BackupKey,
        volumes: &[VolumeKey],
    ) -> Vec<(BackupKey, BackupRecord)> {
        let is_per_host = volumes.iter().any(|volume| self.state.is_per_host(volume));
        let all = self.state.backups_of(&key.tenant, Some(&key.deployment), Some(&key.cluster));
        all.filter(|(_, record)| !record.before_deletions.is_empty())
            .filter(|(at, _)| at.host == key.host || !is_per_host)
            .map(|(at, record)| (at.clone(), record.clone()))
            .collect()
    }

    /// Rejects the newest backup as the source of a restore, if the operator may mean one of deleted data.
    pub(super) fn check_hides_no_deleted_data(
        &self,
        key: &BackupKey,
        volumes: &[VolumeKey],
        newest: &RestoreSource,
    ) -> CheckResult {
        let deployment = newest.options.from.as_ref().unwrap_or(&key.deployment).clone();
        let key = BackupKey { deployment, ..key.clone() };
        let records = self.records_of_deletions(&key, volumes);
        let ids = records.into_iter().flat_map(|(_, record)| record.before_deletions.0);
        let ids: Vec<String> = ids.filter(|id| *id != newest.id).collect();
        if ids.is_empty() {
            return Ok(());
        }
        let site = format!("{}/{}", key.deployment, key.cluster);
        let message = format!(
            "the data of {site} was deleted after the backup {}, and the newest backup {} is of other data",
            ids.join(" and again after "),
            newest.id
        );
        let remedy = format!("choose one with --backup; `muster backup list {site}` shows all");
        no_backup("backup", message, &remedy)
    }

    /// Follows the restore of a backup, by which an operator has chosen the data.
    pub(super) fn forget_deletions(&mut self, key: &BackupKey, volumes: &[VolumeKey]) {
        for (key, mut record) in self.records_of_deletions(key, volumes) {
            record.before_deletions.0.clear();
            self.emit(Event::BackupStored { key, record: Some(Box::new(record)) });
        }
    }
}
