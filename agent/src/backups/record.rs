//! The closing record, without which a set in a repository is no backup.

use std::collections::BTreeMap;

use model::{
    Added, BackedUpVolume, Backup, BackupFailure, BackupMode, BackupPolicy, DataMark, Name,
    Timestamp, Version, VolumeId, VolumeKey,
};
use serde::{Deserialize, Serialize};

use super::{Archive, StoredSet};

/// The description of a complete backup. Repositories have it as JSON, and the journal by the order of its fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClosingRecord {
    /// See [`BackupPolicy::format`]. Agents neither restore nor remove a backup of a format that they do not know.
    pub format: u32,
    /// The deployment.
    pub deployment: Name,
    /// The cluster.
    pub cluster: Name,
    /// The host that made it.
    pub host: Name,
    /// The SHA-256 of that host's key.
    pub host_key: String,
    /// Identifies the copy of the data. Volumes that were created again, imported or restored are another copy.
    pub copy: String,
    /// The copies whose place this one has taken, the latest first.
    pub earlier_copies: Vec<String>,
    /// Rises within a copy, whatever the clock says.
    pub number: u64,
    /// The instant of its data.
    pub time: Timestamp,
    /// The way in which it was made.
    pub mode: BackupMode,
    /// The version of the deployment's package.
    pub version: Version,
    /// Time for which the jobs were paused.
    pub pause_ms: u64,
    /// Its archives, by their file names.
    pub files: BTreeMap<String, Archive>,
    /// The application into which a restore loads its dump.
    pub dump_application: Option<Name>,
    /// The volumes that this dump stands for, also if the backup has their files.
    pub dumped_volumes: Vec<String>,
    /// The same two for a dump that a restore loads only on request, because the files are of one instant.
    #[serde(default)]
    pub spare_dump: Added<1742, Option<(Name, Vec<String>)>>,
    /// See [`Backup::omission`].
    #[serde(default)]
    pub omission: Added<1743, Option<BackupFailure>>,
}

impl ClosingRecord {
    /// The record of a set, if it is a complete backup of this deployment.
    pub(super) fn of(set: &StoredSet, deployment: &Name) -> Option<Self> {
        let record: Self = serde_json::from_str(set.record.as_ref()?).ok()?;
        let is_usable = (BackupPolicy::TAR..=BackupPolicy::FOLDERS).contains(&record.format)
            && !record.files.is_empty();
        (is_usable && record.deployment == *deployment).then_some(record)
    }

    /// The record with only the archives that a restore needs.
    pub(super) fn for_restore(mut self, uses_dump: bool) -> Self {
        if let Some((application, volumes)) = self.spare_dump.0.take().filter(|_| uses_dump) {
            (self.dump_application, self.dumped_volumes) = (Some(application), volumes);
        }
        self.files.retain(|_, archive| match &archive.volume {
            Some(volume) => !self.dumped_volumes.contains(volume),
            None => self.dump_application.is_some(),
        });
        self
    }

    /// The tag of a deployment's sets.
    pub(super) fn tag(deployment: &Name) -> String {
        format!("deployment={deployment}")
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.files.values().fold(0, |sum, archive| sum.saturating_add(archive.bytes))
    }

    /// The volume of a name in this record; `None` if it is of another deployment.
    pub(super) fn volume_id(&self, name: &str) -> Option<VolumeId> {
        let key = VolumeKey::parse(&self.host, name, &self.host)?;
        (key.deployment == self.deployment && key.cluster == self.cluster).then_some(key.id)
    }

    /// Whether it has more than twice as much data as each of these later backups, in a volume or in its dump.
    pub(super) fn outweighs(&self, later: &[&Self]) -> bool {
        self.files.values().any(|own| {
            let own_bytes = if own.is_empty { 0 } else { own.bytes };
            later.iter().all(|other| other.bytes_of(own).is_some_and(|bytes| bytes < own_bytes / 2))
        })
    }

    /// The size of the same data as in `archive`; `None` if only one of the two is a dump.
    fn bytes_of(&self, archive: &Archive) -> Option<u64> {
        match (self.files.values().find(|own| own.volume == archive.volume), &archive.volume) {
            (Some(own), _) => Some(if own.is_empty { 0 } else { own.bytes }),
            (None, Some(volume)) => (!self.dumped_volumes.contains(volume)).then_some(0),
            (None, None) => None,
        }
    }

    /// The backup as control knows it.
    pub(super) fn backup(&self, id: &str, repository: &str, sent_bytes: u64) -> Backup {
        let archived = self
            .files
            .values()
            .filter_map(|archive| Some((archive.volume.as_ref()?, archive.bytes, archive.mark)));
        let has_no_files = |name: &&String| {
            self.files.values().all(|archive| archive.volume.as_ref() != Some(*name))
        };
        let dumped = self
            .dumped_volumes
            .iter()
            .filter(has_no_files)
            .map(|name| (name, 0, DataMark::default()));
        let volumes = archived.chain(dumped).filter_map(|(name, size_bytes, mark)| {
            Some(BackedUpVolume { id: self.volume_id(name)?, size_bytes, mark })
        });
        Backup {
            id: id.to_owned(),
            copy: self.copy.clone(),
            number: self.number,
            time: self.time,
            mode: self.mode,
            size_bytes: self.size_bytes(),
            sent_bytes,
            pause_ms: self.pause_ms,
            volumes: volumes.collect(),
            version: self.version.clone(),
            repository: repository.to_owned(),
            has_folders: (self.format == BackupPolicy::FOLDERS).into(),
            omission: self.omission.0.clone().into(),
        }
    }
}
