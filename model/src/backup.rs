//! Backups of volumes: the policies that ask for them, the orders that hosts get, and their results.
//!
//! The backups themselves are in restic repositories, which only hosts open. The state keeps one record for each
//! deployment, cluster and host. A record outlives all three and the policy, because a restore starts from it.

mod commands;
mod coverage;
mod failure;
mod generations;
mod order;
mod policy;
mod shared_login;
mod update_copy;

pub use coverage::{HostPathChoices, Unprotected, UnsavedClaim};
pub use failure::{BackupCause, BackupFailure};
pub use order::{BackupOrder, BackupTarget};
pub use policy::{BackupDump, BackupMethod, BackupPolicy, DumpFiles, Retention};
pub use update_copy::{
    BeforeUpdate, CopyEvent, CopyEventKind, CopyState, ReturnCopies, UpdateCopies, UpdateCopy,
    UpdateTerms,
};

use crate::{Added, DataMark, Name, Revision, State, Timestamp, Version, VolumeId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The data of one deployment on one host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BackupKey {
    /// Tenant.
    pub tenant: Name,
    /// Name of the deployment, which need not exist.
    pub deployment: Name,
    /// Name of the cluster, which need not exist.
    pub cluster: Name,
    /// Name of the host, which need not exist.
    pub host: Name,
}

/// The way in which a backup was made. Variants are appended only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BackupMode {
    /// The jobs were paused during the local copy.
    #[default]
    Pause,
    /// The jobs kept running, so it may be inconsistent.
    Live,
    /// It has the output of a command.
    Dump,
}

/// A volume in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackedUpVolume {
    /// The volume.
    pub id: VolumeId,
    /// Size of its archive; 0 if a dump stands for it.
    pub size_bytes: u64,
    /// Its mark at the time.
    pub mark: DataMark,
}

/// A complete backup.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Backup {
    /// Its id in the repository, which the host chose.
    pub id: String,
    /// Identifies the copy of the data. Data that began empty again has another one.
    pub copy: String,
    /// Counts up within the copy, so that the order of backups depends on no clock. A restored backup has the highest number.
    pub number: u64,
    /// The instant of its data.
    pub time: Timestamp,
    /// The way in which it was made.
    pub mode: BackupMode,
    /// Size of its archives, or of the dump.
    pub size_bytes: u64,
    /// Bytes that it added to the repository.
    pub sent_bytes: u64,
    /// Time for which the jobs were paused.
    pub pause_ms: u64,
    /// Its volumes. A dump stands for those of its application.
    pub volumes: Vec<BackedUpVolume>,
    /// The package version of the deployment; empty if that did not exist.
    pub version: Version,
    /// The address of the cluster's repository.
    pub repository: String,
    /// Whether it has [`BackupPolicy::FOLDERS`].
    pub has_folders: Added<1717, bool>,
    /// The reason why it lacks files that its policy asks for beside the dump.
    pub omission: Added<1718, Option<BackupFailure>>,
}

/// The result of reading a backup back.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackupVerification {
    /// The request that it answers.
    pub request: Revision,
    /// The id of the backup; empty if none was found.
    pub id: String,
    /// `None` if it matches its digests.
    pub failure: Option<BackupFailure>,
}

/// All that a host knows about the backups of one order. It is safe to repeat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackupReport {
    /// Its newest complete backup.
    pub newest: Option<Backup>,
    /// The failure of its last attempt; `None` if that succeeded.
    pub failure: Option<BackupFailure>,
    /// The highest [`BackupOrder::run`] for which an attempt that began after the request has ended.
    pub ran: Revision,
    /// Its last verification.
    pub verification: Option<BackupVerification>,
    /// The damage that its own checks of the repository have found.
    pub damage: Added<1719, Option<BackupFailure>>,
    /// Its copies from before updates.
    pub update: Added<1751, UpdateCopies>,
    /// The package versions that have written the backups in its repository, the oldest first. `None` until the
    /// host has listed them.
    pub versions: Added<1732, Option<Vec<Version>>>,
}

/// The backups of one deployment on one host, as far as control knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackupRecord {
    /// The newest complete backup. While data is lost or being restored, only one of the same copy replaces it.
    pub newest: Option<Backup>,
    /// The secret from which the password of that backup derives.
    pub password: Option<Name>,
    /// The failure of the last attempt, and since when attempts fail for that reason.
    pub failure: Option<(BackupFailure, Timestamp)>,
    /// Revision of the last request for a backup.
    pub run: Revision,
    /// The last of those requests that the host has answered.
    pub ran: Revision,
    /// Revision of the last request for a verification.
    pub verify: Revision,
    /// The id of the backup to verify.
    pub verify_id: String,
    /// The last verification, and its time.
    pub verification: Option<(BackupVerification, Timestamp)>,
    /// A verification found a backup damaged, or the newest one missing. Later backups share its data, so this stays
    /// until the newest one passes a verification, or is in another repository.
    pub damage: Option<(BackupFailure, Timestamp)>,
    /// See [`BackupReport::damage`].
    pub repository_damage: Added<1720, Option<(BackupFailure, Timestamp)>>,
    /// See [`BackupReport::update`].
    pub update: Added<1752, UpdateCopies>,
    /// See [`BackupReport::versions`].
    pub versions: Added<1733, Option<Vec<Version>>>,
    /// The ids of the last backups of data that was deleted, until a backup is restored. Newer ones may be of empty volumes.
    pub before_deletions: Added<1882, Vec<String>>,
    /// Its rehearsals, which need no policy.
    pub rehearsals: Added<1806, crate::Rehearsals>,
}

/// A command about the record of a [`BackupKey`]. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BackupCommand {
    /// An agent's report.
    Report(Box<BackupReport>),
    /// Request a backup now.
    Run,
    /// Request that the host reads a backup back.
    Verify {
        /// The backup; empty for the newest.
        id: String,
    },
    /// Remove a record that no policy keeps up to date. The repository stays as it is.
    Forget,
    /// Request a drill now, or the rehearsal of a planned version.
    Rehearse(
        #[serde(serialize_with = "crate::common::added::added_value::<18, _, _>")]
        Option<Box<crate::RehearsedVersion>>,
    ),
    /// An agent's result. One that answers no present order is ignored.
    Rehearsed(
        #[serde(serialize_with = "crate::common::added::added_value::<18, _, _>")]
        Box<crate::RehearsalResult>,
    ),
}

impl BackupKey {
    /// The backups that have this copy of a volume.
    pub fn of(volume: &crate::VolumeKey) -> Self {
        let crate::VolumeKey { tenant, deployment, cluster, host, .. } = volume.clone();
        Self { tenant, deployment, cluster, host }
    }

    /// The copy of one of its volumes.
    pub fn volume(&self, id: VolumeId) -> crate::VolumeKey {
        let Self { tenant, deployment, cluster, host } = self.clone();
        crate::VolumeKey { tenant, deployment, cluster, id, host }
    }
}

impl fmt::Display for BackupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} on {}", self.deployment, self.cluster, self.host)
    }
}

impl Backup {
    /// Most package versions that are remembered for the backups of one order.
    pub const VERSIONS_MAX: usize = 400;

    /// Adds a version to those that have written backups.
    pub fn add_version(versions: &mut Vec<Version>, version: &str) {
        if !version.is_empty() && !versions.iter().any(|own| own == version) {
            versions.push(version.to_owned());
            versions.drain(..versions.len().saturating_sub(Self::VERSIONS_MAX));
        }
    }

    /// Whether a text can be the id of a backup, which hosts use in tags and names of files.
    pub fn is_id(text: &str) -> bool {
        text.len() <= 128
            && text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text.bytes().all(|c| c.is_ascii_alphanumeric() || b"-_.".contains(&c))
    }

    /// Whether it has the data of a volume.
    pub fn has(&self, id: &VolumeId) -> bool {
        self.volumes.iter().any(|volume| volume.id.includes(id))
    }
}

impl fmt::Display for BackupRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "newest {}", self.newest.as_ref().map_or("none", |own| &own.id))?;
        for (failure, _) in self.failure.iter().chain(&self.damage).chain(&*self.repository_damage)
        {
            write!(f, "; {failure}")?;
        }
        for copy in &self.update.copies {
            write!(f, "; copy {} from before revision {}", copy.id, copy.before)?;
        }
        for (kind, (result, _)) in &self.rehearsals.results {
            write!(f, "; {kind:?} rehearsal {:?}", result.outcome)?;
        }
        if self.is_running() {
            f.write_str("; backup requested")?;
        }
        match &self.verification {
            _ if self.is_verifying() => write!(f, "; verification of {} requested", self.verify_id),
            Some((own, _)) if own.failure.is_none() => write!(f, "; {} verified", own.id),
            Some((own, _)) => write!(f, "; verification of {} failed", own.id),
            None => Ok(()),
        }
    }
}

impl BackupRecord {
    /// Whether a request for a backup is open.
    pub fn is_running(&self) -> bool {
        self.run > self.ran
    }

    /// Whether a request for a verification is open.
    pub fn is_verifying(&self) -> bool {
        self.verify > self.verification.as_ref().map_or(Revision(0), |(own, _)| own.request)
    }
}

impl State {
    /// The records of a tenant, of one of its deployments, or of that on one cluster, in key order.
    pub fn backups_of<'a>(
        &'a self,
        tenant: &'a Name,
        deployment: Option<&'a Name>,
        cluster: Option<&'a Name>,
    ) -> impl Iterator<Item = (&'a BackupKey, &'a BackupRecord)> {
        let start = |name: Option<&Name>| name.cloned().unwrap_or_else(Name::first);
        let cluster = deployment.and(cluster);
        let first = BackupKey {
            tenant: tenant.clone(),
            deployment: start(deployment),
            cluster: start(cluster),
            host: Name::first(),
        };
        self.backups.range(first..).take_while(move |(key, _)| {
            key.tenant == *tenant
                && deployment.is_none_or(|name| key.deployment == *name)
                && cluster.is_none_or(|name| key.cluster == *name)
        })
    }
}
