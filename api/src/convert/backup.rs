//! Converts the backup orders of hosts, and their results.

mod failure;
mod policy;
mod update_copy;

pub use failure::{failure_from_proto, failure_to_proto};
pub(super) use policy::{policy_from_proto, policy_to_proto};
pub use update_copy::copy_to_backup;
pub(super) use update_copy::{choice_from_proto, choice_to_proto};

use self::policy::is_live;
use super::{
    field::{self, FieldContext, FieldResult},
    task::{schedule_from_proto, schedule_to_proto},
};
use crate::{reason::bad_field, v1};
use model::{
    BackedUpVolume, Backup, BackupDump, BackupMethod, BackupMode, BackupOrder, BackupPolicy,
    BackupReport, BackupVerification, DataMark, DumpFiles, Name, Rejection, Retention, Revision,
    Timestamp, VolumeId, VolumeKey,
};

fn retention_to_proto(retention: Option<Retention>) -> String {
    retention.map_or_else(|| "none".to_owned(), |own| own.to_string())
}

fn retention_from_proto(text: &str) -> FieldResult<Option<Retention>> {
    match text {
        "" => Ok(Some(Retention::DEFAULT)),
        "none" => Ok(None),
        _ => Retention::parse(text).map(Some).ok_or_else(|| {
            bad_field(
                "retention",
                "retention is not a list of last, hourly, daily, weekly or monthly with numbers up to 1,000",
                "write for example \"last=3, daily=7\", or none to remove no backup",
            )
        }),
    }
}

fn dump_to_proto(method: &BackupMethod) -> Option<v1::BackupDump> {
    let BackupMethod::Dump(BackupDump { application, dump, load, files, pod }) = method.clone()
    else {
        return None;
    };
    let without_files = *files == DumpFiles::Omitted;
    Some(v1::BackupDump {
        application: application.to_string(),
        dump,
        load,
        without_files,
        pod: pod.0,
    })
}

fn dump_from_proto(spec: v1::BackupDump) -> FieldResult<BackupMethod> {
    let named = Some(spec.application).filter(|name| !name.is_empty());
    let application = field::name("application", &field::required("application", named)?)?;
    let files = if spec.without_files { DumpFiles::Omitted } else { DumpFiles::Paused }.into();
    let (dump, load, pod) = (spec.dump, spec.load, spec.pod.into());
    Ok(BackupMethod::Dump(BackupDump { application, dump, load, files, pod }))
}

fn mode_to_proto(mode: BackupMode) -> i32 {
    i32::from(match mode {
        BackupMode::Pause => v1::BackupMode::Pause,
        BackupMode::Live => v1::BackupMode::Live,
        BackupMode::Dump => v1::BackupMode::Dump,
    })
}

fn mode_from_proto(number: i32) -> FieldResult<BackupMode> {
    match v1::BackupMode::try_from(number) {
        Ok(v1::BackupMode::Pause) => Ok(BackupMode::Pause),
        Ok(v1::BackupMode::Live) => Ok(BackupMode::Live),
        Ok(v1::BackupMode::Dump) => Ok(BackupMode::Dump),
        Ok(v1::BackupMode::Unspecified) | Err(_) => {
            field::unknown_word("mode", "pause, live, dump")
        }
    }
}

fn volume_from_proto(name: &str) -> FieldResult<VolumeId> {
    let any = field::name("volumes", "a")?;
    let key = VolumeKey::parse(&any, &format!("a/a/{name}"), &any);
    field::required("volumes", key.map(|key| key.id))
}

/// The message of an order.
pub fn order_to_proto(order: &BackupOrder) -> v1::BackupOrder {
    v1::BackupOrder {
        deployment: order.deployment.to_string(),
        cluster: order.cluster.to_string(),
        mode: mode_to_proto(order.method.mode()),
        dump: dump_to_proto(&order.method),
        volumes: order.volumes.iter().map(VolumeId::to_string).collect(),
        schedule: Some(schedule_to_proto(&order.schedule)),
        repository: order.repository.clone(),
        password: order.password.to_string(),
        credentials: order.credentials.as_ref().map(Name::to_string),
        login_keys: order.login_keys.clone(),
        since_ms: order.since.0,
        hold: order.hold,
        retention: retention_to_proto(order.retention),
        bytes_per_second: order.bytes_per_second,
        version: order.version.clone(),
        run: order.run.0,
        verify: order.verify.0,
        verify_id: order.verify_id.clone(),
        format: *order.format,
        has_backups: *order.has_backups,
        retired: order.retired.0.clone(),
        host_folders: order.host_folders.iter().map(VolumeId::to_string).collect(),
        live: is_live(&order.method),
        update: order.update.0.map(update_copy::terms_to_proto),
    }
}

/// Reads an order.
///
/// # Errors
/// A field is missing or invalid.
pub fn order_from_proto(order: v1::BackupOrder) -> Result<BackupOrder, Rejection> {
    let ids = |names: &[String]| {
        names.iter().map(|name| volume_from_proto(name)).collect::<FieldResult<Vec<_>>>()
    };
    Ok(BackupOrder {
        deployment: field::name("deployment", &order.deployment)?,
        cluster: field::name("cluster", &order.cluster)?,
        method: match mode_from_proto(order.mode)? {
            BackupMode::Pause => BackupMethod::Pause,
            BackupMode::Live => BackupMethod::Live,
            BackupMode::Dump => match dump_from_proto(field::required("dump", order.dump)?)? {
                BackupMethod::Dump(dump) if order.live => {
                    BackupMethod::Dump(BackupDump { files: DumpFiles::Live.into(), ..dump })
                }
                method => method,
            },
        },
        volumes: ids(&order.volumes)?,
        host_folders: ids(&order.host_folders)?.into(),
        schedule: schedule_from_proto(field::required("schedule", order.schedule)?)?,
        repository: order.repository,
        password: field::name("password", &order.password)?,
        credentials: field::optional_name("credentials", order.credentials.as_deref())?,
        login_keys: order.login_keys,
        since: Timestamp(order.since_ms),
        hold: order.hold,
        retention: retention_from_proto(&order.retention)?,
        bytes_per_second: order.bytes_per_second,
        version: order.version,
        run: Revision(order.run),
        verify: Revision(order.verify),
        verify_id: order.verify_id,
        format: order.format.into(),
        has_backups: order.has_backups.into(),
        retired: order.retired.into(),
        update: order.update.map(update_copy::terms_from_proto).transpose()?.into(),
    })
}

/// The message of a backup that this host made.
pub fn to_proto(backup: &Backup, host: &str) -> v1::VolumeBackup {
    let Backup {
        id,
        copy,
        time,
        mode,
        size_bytes,
        sent_bytes,
        pause_ms,
        volumes,
        number,
        version,
        repository,
        has_folders,
        omission,
    } = backup.clone();
    let volume = |BackedUpVolume { id, size_bytes, mark }| v1::BackedUpVolume {
        name: id.to_string(),
        size_bytes,
        revision: mark.revision.0,
        owner_uid: mark.owner.map(|uid| uid.to_string()).unwrap_or_default(),
        superseded: mark.superseded.0,
    };
    v1::VolumeBackup {
        id,
        copy,
        time: Some(field::time(time)),
        mode: mode_to_proto(mode),
        size_bytes,
        sent_bytes,
        pause_ms,
        volumes: volumes.into_iter().map(volume).collect(),
        number,
        version,
        repository,
        host: host.to_owned(),
        format: if *has_folders { BackupPolicy::FOLDERS } else { BackupPolicy::TAR },
        omission: omission.as_ref().map(failure_to_proto),
        before_update: None,
    }
}

/// Reads a backup.
///
/// # Errors
/// A field is missing or invalid.
pub fn from_proto(backup: v1::VolumeBackup) -> Result<Backup, Rejection> {
    let volume = |own: &v1::BackedUpVolume| {
        let mark = DataMark {
            revision: Revision(own.revision),
            owner: field::uid("owner_uid", &own.owner_uid).ok(),
            superseded: Revision(own.superseded),
        };
        Ok(BackedUpVolume { id: volume_from_proto(&own.name)?, size_bytes: own.size_bytes, mark })
    };
    Ok(Backup {
        id: backup.id,
        copy: backup.copy,
        time: field::required("time", field::read_optional_time("time", backup.time)?)?,
        mode: mode_from_proto(backup.mode)?,
        size_bytes: backup.size_bytes,
        sent_bytes: backup.sent_bytes,
        pause_ms: backup.pause_ms,
        volumes: backup.volumes.iter().map(volume).collect::<FieldResult<_>>()?,
        number: backup.number,
        version: backup.version,
        repository: backup.repository,
        has_folders: (backup.format == BackupPolicy::FOLDERS).into(),
        omission: backup.omission.as_ref().map(failure_from_proto).into(),
    })
}

/// The message of a verification.
pub fn verification_to_proto(
    own: &BackupVerification,
    time: Option<Timestamp>,
) -> v1::BackupVerification {
    v1::BackupVerification {
        request: own.request.0,
        id: own.id.clone(),
        failure: own.failure.as_ref().map(failure_to_proto),
        time: time.map(field::time),
    }
}

/// The message of the report about a deployment on a cluster.
pub fn report_to_proto(
    deployment: &Name,
    cluster: &Name,
    report: &BackupReport,
) -> v1::BackupReport {
    v1::BackupReport {
        deployment: deployment.to_string(),
        cluster: cluster.to_string(),
        newest: report.newest.as_ref().map(|backup| to_proto(backup, "")),
        failure: report.failure.as_ref().map(failure_to_proto),
        ran: report.ran.0,
        damage: report.damage.as_ref().map(failure_to_proto),
        verification: report.verification.as_ref().map(|own| verification_to_proto(own, None)),
        update_copies: report.update.copies.iter().map(update_copy::copy_to_proto).collect(),
        versions: report.versions.0.clone().map(|versions| v1::BackupVersions { versions }),
        copy_event: report.update.event.as_ref().map(update_copy::event_to_proto),
    }
}

/// Reads a report, with its deployment and cluster.
///
/// # Errors
/// A field is missing or invalid.
pub fn report_from_proto(
    report: v1::BackupReport,
) -> Result<(Name, Name, BackupReport), Rejection> {
    let read = BackupReport {
        update: update_copy::copies_from_proto(&report)?.into(),
        newest: report.newest.map(from_proto).transpose().within("newest")?,
        failure: report.failure.as_ref().map(failure_from_proto),
        ran: Revision(report.ran),
        versions: report.versions.map(|own| own.versions).into(),
        damage: report.damage.as_ref().map(failure_from_proto).into(),
        verification: report.verification.map(|own| BackupVerification {
            request: Revision(own.request),
            id: own.id,
            failure: own.failure.as_ref().map(failure_from_proto),
        }),
    };
    Ok((
        field::name("deployment", &report.deployment)?,
        field::name("cluster", &report.cluster)?,
        read,
    ))
}
