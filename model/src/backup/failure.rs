//! The causes for which backups and restores fail, with their remedies.

use serde::{Deserialize, Serialize};
use std::fmt;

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
    /// A copy before an update is over a limit that applies without a backup policy.
    #[serde(serialize_with = "crate::added_variant::<18, _>")]
    OverLimit,
    /// The host cannot read or fill a host folder that the policy saves.
    #[serde(serialize_with = "crate::added_variant::<18, _>")]
    HostFolder,
}

/// A failed attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BackupFailure {
    /// The cause.
    pub cause: BackupCause,
    /// One line for people.
    pub detail: String,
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
            Self::OverLimit => "the copy is over a limit",
            Self::HostFolder => "the host cannot use a saved host path",
        }
    }

    /// The way out.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Other => "read the agent's log on the host",
            Self::NoRestic => "install restic 0.14 or later on the host, and ssh for SFTP",
            Self::Secret => "set the secrets that the policy names with `muster secret set`",
            Self::NotAllowed => {
                "run `muster host allow host_paths=FOLDER --host HOST`, or `muster agent allow` on a locked host"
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
                "check its storage; if `muster backup run` does not mend it, use `restic check --read-data` or a new repository"
            }
            Self::NotFound => "`muster backup list` shows the backups in the repository",
            Self::NoSpace => "make room on the host's disk, and the host tries again",
            Self::PauseTooLong => {
                "list the deployment under live, and name a dump command for its database"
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
            Self::OverLimit => "set `beforeUpdate: required` in the deployment's strategy",
            Self::HostFolder => {
                "it has to be a folder that the host allows, and needs an agent of 0.18; otherwise list it under omittedHostPaths"
            }
        }
    }
}

impl fmt::Display for BackupFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.detail.is_empty() { "" } else { ": " };
        write!(f, "{}{separator}{}", self.cause.as_str(), self.detail)
    }
}
