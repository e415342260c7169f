//! Backups of volumes: the policies that ask for them, the orders that hosts get, and their results.
//!
//! The backups themselves are in restic repositories, which only hosts open. The state keeps one record for each
//! deployment, cluster and host. A record outlives all three and the policy, because a restore starts from it.

mod coverage;
mod order;
mod policy;

pub use coverage::Unprotected;
pub use order::{BackupOrder, BackupTarget};
pub use policy::{BackupDump, BackupMethod, BackupPolicy, Retention};

use crate::{DataMark, Name, Revision, State, Timestamp, Version, VolumeId};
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
    /// It is the output of a command.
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
}

/// The reason why work on a backup failed. Variants are appended only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum BackupCause {
    /// None of the others.
    Other,
    /// The host has no usable restic, or no `ssh` for SFTP.
    NoRestic,
    /// The password or the login is missing.
    Secret,
    /// The host does not offer the folder of the repository.
    NotAllowed,
    /// The server does not answer.
    Unreachable,
    /// The server's certificate or host key is not trusted.
    Untrusted,
    /// The server refused the login, or a write.
    Denied,
    /// The password does not open the repository.
    WrongPassword,
    /// The address has no repository.
    NoRepository,
    /// The repository has no room.
    RepositoryFull,
    /// Another program has locked the repository.
    Locked,
    /// The backup is incomplete or does not match its digests.
    Damaged,
    /// The repository does not have the backup.
    NotFound,
    /// The host's disk has no room for the local copy.
    NoSpace,
    /// The local copy takes longer than a pause may last.
    PauseTooLong,
    /// The guard of a job is of an earlier release.
    CannotPause,
    /// A job started, stopped or went on during the local copy.
    Interrupted,
    /// The job of the dump or load command does not run.
    NotRunning,
    /// The dump or load command failed.
    Command,
    /// A job uses a volume that a restore replaces.
    InUse,
    /// A volume that a restore fills has files.
    NotEmpty,
    /// The host has no volume of the deployment.
    NoVolumes,
    /// The host lacks one of the volumes.
    VolumeMissing,
    /// The host's disk has failed to read or write.
    Disk,
    /// The backup is complete, but older ones could not be removed.
    Retention,
}

/// A failed attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackupFailure {
    /// The cause.
    pub cause: BackupCause,
    /// One line for people.
    pub detail: String,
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
    /// Whether a text can be the id of a backup, which hosts use in tags and names of files.
    pub fn is_id(text: &str) -> bool {
        text.len() <= 128
            && text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text.bytes().all(|c| c.is_ascii_alphanumeric() || b"-_.".contains(&c))
    }

    /// Whether it has the data of a volume.
    pub fn has(&self, id: &VolumeId) -> bool {
        self.volumes.iter().any(|volume| volume.id == *id)
    }
}

impl BackupCause {
    /// The reason in a few words.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Other => "an unexpected error occurred",
            Self::NoRestic => "the host cannot run restic",
            Self::Secret => "the password or the login is missing",
            Self::NotAllowed => "the host does not allow the repository's folder",
            Self::Unreachable => "the repository is unreachable",
            Self::Untrusted => "the repository's server is not trusted",
            Self::Denied => "the repository's server denies access",
            Self::WrongPassword => "the password does not open the repository",
            Self::NoRepository => "the repository does not exist",
            Self::RepositoryFull => "the repository is full",
            Self::Locked => "the repository is locked",
            Self::Damaged => "a backup is damaged",
            Self::NotFound => "the repository does not have the backup",
            Self::NoSpace => "the host's disk has no room for the local copy",
            Self::PauseTooLong => "the volumes are too large for the pause",
            Self::CannotPause => "a job cannot be paused",
            Self::Interrupted => "the local copy was interrupted",
            Self::NotRunning => "the job of the dump does not run",
            Self::Command => "the dump or load command failed",
            Self::InUse => "a job uses the volume",
            Self::NotEmpty => "the volume has files",
            Self::NoVolumes => "the host has no volume of the deployment",
            Self::VolumeMissing => "the host lacks a volume",
            Self::Disk => "the host's disk reports an error",
            Self::Retention => "old backups cannot be removed",
        }
    }

    /// The way out.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Other => "read the agent's log on the host",
            Self::NoRestic => "install restic 0.14 or later on the host, and ssh for SFTP",
            Self::Secret => "set the secrets that the policy names with `muster secret set`",
            Self::NotAllowed => {
                "run `muster agent allow host_paths=FOLDER` on the host, and restart its agent"
            }
            Self::Unreachable => "check the repository's address, and the site's link to it",
            Self::Untrusted => {
                "put its certificate authority into ca.crt of the login secret, or its host key into known_hosts"
            }
            Self::Denied => "check the login secret, and its rights on the server",
            Self::WrongPassword => {
                "set the password with which the repository was created, or choose another repository"
            }
            Self::NoRepository => {
                "check the repository's address, and that its bucket or folder exists"
            }
            Self::RepositoryFull => "add space to the repository, or shorten the retention",
            Self::Locked => "wait for the other restic to end, or run `restic unlock`",
            Self::Damaged => {
                "find the damage with `restic check --read-data`, and repair it or use a new repository"
            }
            Self::NotFound => "`muster backup list` shows the backups in the repository",
            Self::NoSpace => "make room on the host's disk, and the host tries again",
            Self::PauseTooLong => {
                "name a dump command in the policy, or list the deployment under live"
            }
            Self::CannotPause => "restart the deployment once with `muster restart`",
            Self::Interrupted => "the host tries again; check whether the job keeps restarting",
            Self::NotRunning => {
                "start the deployment, and check the dump's application in the policy"
            }
            Self::Command => "try the command with `muster exec`, and correct it in the policy",
            Self::InUse => "wait for the job to stop",
            Self::NotEmpty => "use `muster volume restore`, which keeps the data that it replaces",
            Self::NoVolumes => "start the deployment once",
            Self::VolumeMissing => "`muster get volumes` shows its state",
            Self::Disk => "check the disk of the host",
            Self::Retention => "if the server is append-only, set `retention: none`",
        }
    }
}

impl fmt::Display for BackupFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.detail.is_empty() { "" } else { ": " };
        write!(f, "{}{separator}{}", self.cause.as_str(), self.detail)
    }
}

impl fmt::Display for BackupRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "newest {}", self.newest.as_ref().map_or("none", |own| &own.id))?;
        for (failure, _) in self.failure.iter().chain(&self.damage) {
            write!(f, "; {failure}")?;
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
