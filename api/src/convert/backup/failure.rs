//! Converts the failures of backups.

use crate::v1::{self, backup_failure::Cause};
use model::{BackupCause, BackupFailure};

const CAUSES: [(BackupCause, Cause); 27] = [
    (BackupCause::Other, Cause::Other),
    (BackupCause::NoRestic, Cause::NoRestic),
    (BackupCause::Secret, Cause::Secret),
    (BackupCause::NotAllowed, Cause::NotAllowed),
    (BackupCause::Unreachable, Cause::Unreachable),
    (BackupCause::Untrusted, Cause::Untrusted),
    (BackupCause::Denied, Cause::Denied),
    (BackupCause::WrongPassword, Cause::WrongPassword),
    (BackupCause::NoRepository, Cause::NoRepository),
    (BackupCause::RepositoryFull, Cause::RepositoryFull),
    (BackupCause::Locked, Cause::Locked),
    (BackupCause::Damaged, Cause::Damaged),
    (BackupCause::NotFound, Cause::NotFound),
    (BackupCause::NoSpace, Cause::NoSpace),
    (BackupCause::PauseTooLong, Cause::PauseTooLong),
    (BackupCause::CannotPause, Cause::CannotPause),
    (BackupCause::Interrupted, Cause::Interrupted),
    (BackupCause::NotRunning, Cause::NotRunning),
    (BackupCause::Command, Cause::Command),
    (BackupCause::InUse, Cause::InUse),
    (BackupCause::NotEmpty, Cause::NotEmpty),
    (BackupCause::NoVolumes, Cause::NoVolumes),
    (BackupCause::VolumeMissing, Cause::VolumeMissing),
    (BackupCause::Disk, Cause::Disk),
    (BackupCause::Retention, Cause::Retention),
    (BackupCause::OverLimit, Cause::OverLimit),
    (BackupCause::HostFolder, Cause::HostFolder),
];

/// The message of a failure.
pub fn failure_to_proto(failure: &BackupFailure) -> v1::BackupFailure {
    let found = CAUSES.iter().find(|(own, _)| *own == failure.cause);
    v1::BackupFailure {
        cause: found.map_or(Cause::Other, |(_, cause)| *cause).into(),
        detail: failure.detail.clone(),
        text: failure.to_string(),
        remedy: failure.cause.remedy().to_owned(),
    }
}

/// Reads a failure. Its detail may quote a job or a server, so it is cut to one short line.
pub fn failure_from_proto(failure: &v1::BackupFailure) -> BackupFailure {
    let found = CAUSES.iter().find(|(_, own)| *own == failure.cause());
    let plain = failure.detail.chars().map(|c| if c.is_control() { ' ' } else { c });
    let detail: String = plain.take(model::limits::TEXT_MAX_BYTES / 4).collect();
    BackupFailure {
        cause: found.map_or(BackupCause::Other, |(cause, _)| *cause),
        detail: detail.trim().to_owned(),
    }
}
