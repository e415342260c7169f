//! Converts the orders and results of rehearsals.

use super::{
    field::{self, FieldContext, FieldResult},
    job::{key_from_proto, key_to_proto, workload_from_proto, workload_to_proto},
    task::{schedule_from_proto, schedule_to_proto},
};
use crate::{
    reason::bad_field,
    v1::{
        self,
        rehearsal_entry::{Kind, State},
    },
};
use model::{
    Name, RehearsalCheck, RehearsalKind, RehearsalOrder, RehearsalOutcome, RehearsalResult,
    RehearsedJob, RehearsedMigration, RehearsedVersion, Timestamp,
};
use std::collections::BTreeMap;

/// It keeps the command with a result below 1 MiB.
const RESULT_BYTES_MAX: usize = 512 << 10;

/// The number of a kind in a message.
pub fn kind_to_proto(kind: RehearsalKind) -> i32 {
    i32::from(match kind {
        RehearsalKind::Restore => Kind::Restore,
        RehearsalKind::Update => Kind::Update,
        RehearsalKind::Plan => Kind::Plan,
    })
}

/// Reads a kind.
///
/// # Errors
/// `FIELD` if it is unset or unknown.
pub fn kind_from_proto(number: i32) -> FieldResult<RehearsalKind> {
    let all = [RehearsalKind::Restore, RehearsalKind::Update, RehearsalKind::Plan];
    let found = all.into_iter().find(|kind| kind_to_proto(*kind) == number);
    found.map_or_else(|| field::unknown_word("kind", "restore, update, plan"), Ok)
}

pub(super) fn check_to_proto(check: &RehearsalCheck) -> v1::RehearsalCheck {
    let RehearsalCheck { application, command } = check;
    v1::RehearsalCheck { application: application.to_string(), command: command.clone() }
}

pub(super) fn check_from_proto(check: v1::RehearsalCheck) -> FieldResult<RehearsalCheck> {
    let named = Some(check.application).filter(|name| !name.is_empty());
    let application = field::name("application", &field::required("application", named)?)?;
    Ok(RehearsalCheck { application, command: check.command })
}

fn left_out_to_proto(left_out: &BTreeMap<Name, String>) -> BTreeMap<String, String> {
    left_out.iter().map(|(name, reason)| (name.to_string(), reason.clone())).collect()
}

fn version_to_proto(version: &RehearsedVersion) -> v1::RehearsedVersion {
    let migration = |migration: &RehearsedMigration| v1::RehearsedMigration {
        name: migration.name.to_string(),
        workload: Some(workload_to_proto(&migration.workload)),
        timeout_ms: migration.timeout_ms,
    };
    let job = |job: &RehearsedJob| v1::RehearsedJob {
        key: Some(key_to_proto(&job.key)),
        workload: Some(workload_to_proto(&job.workload)),
        migrations: job.migrations.iter().map(migration).collect(),
    };
    v1::RehearsedVersion {
        version: version.version.clone(),
        jobs: version.jobs.iter().map(job).collect(),
        left_out: left_out_to_proto(&version.left_out),
    }
}

fn version_from_proto(version: v1::RehearsedVersion) -> FieldResult<RehearsedVersion> {
    let migration = |migration: v1::RehearsedMigration| -> FieldResult<_> {
        Ok(RehearsedMigration {
            name: field::name("name", &migration.name)?,
            workload: workload_from_proto(migration.workload)?,
            timeout_ms: migration.timeout_ms,
        })
    };
    let job = |job: v1::RehearsedJob| -> FieldResult<_> {
        let migrations: FieldResult<_> = job.migrations.into_iter().map(migration).collect();
        Ok(RehearsedJob {
            key: key_from_proto("key", job.key)?,
            workload: workload_from_proto(job.workload)?,
            migrations: migrations.within("migrations")?,
        })
    };
    Ok(RehearsedVersion {
        version: version.version,
        jobs: version.jobs.into_iter().map(job).collect::<FieldResult<_>>().within("jobs")?,
        left_out: field::name_map("left_out", version.left_out, Ok)?,
    })
}

/// The message of an order.
pub fn order_to_proto(order: &RehearsalOrder) -> v1::RehearsalOrder {
    v1::RehearsalOrder {
        deployment: order.deployment.to_string(),
        cluster: order.cluster.to_string(),
        kind: kind_to_proto(order.kind),
        id: order.id,
        schedule: order.due.as_ref().map(|(schedule, _)| schedule_to_proto(schedule)),
        since_ms: order.due.as_ref().map_or(0, |(_, since)| since.0),
        subject: Some(version_to_proto(&order.subject)),
        earlier: Some(version_to_proto(&order.earlier)),
        check: order.check.as_ref().map(check_to_proto),
        deadline_ms: order.deadline_ms,
    }
}

/// Reads an order.
///
/// # Errors
/// `FIELD` at the first field that is missing or malformed.
pub fn order_from_proto(order: v1::RehearsalOrder) -> FieldResult<RehearsalOrder> {
    let version = |at: &str, version: Option<v1::RehearsedVersion>| {
        version_from_proto(field::required(at, version)?).within(at)
    };
    let schedule = order.schedule.map(schedule_from_proto).transpose()?;
    Ok(RehearsalOrder {
        deployment: field::name("deployment", &order.deployment)?,
        cluster: field::name("cluster", &order.cluster)?,
        kind: kind_from_proto(order.kind)?,
        id: order.id,
        due: schedule.map(|schedule| (schedule, Timestamp(order.since_ms))),
        subject: version("subject", order.subject)?,
        earlier: version("earlier", order.earlier)?,
        check: order.check.map(check_from_proto).transpose().within("check")?,
        deadline_ms: order.deadline_ms,
    })
}

/// The message of a result, with its output.
pub fn result_to_proto(result: &RehearsalResult) -> v1::RehearsalResult {
    v1::RehearsalResult {
        kind: kind_to_proto(result.kind),
        id: result.id,
        outcome: i32::from(match result.outcome {
            RehearsalOutcome::Passed => State::Passed,
            RehearsalOutcome::Failed => State::Failed,
            RehearsalOutcome::Inconclusive => State::Inconclusive,
        }),
        message: result.message.clone(),
        version: result.version.clone(),
        backup: result.backup.clone(),
        restore_ms: result.restore_ms,
        checked: result.checked.clone(),
        left_out: left_out_to_proto(&result.left_out),
        output: result.output.clone(),
    }
}

/// The message of a report.
pub fn report_to_proto(
    deployment: &Name,
    cluster: &Name,
    result: &RehearsalResult,
) -> v1::RehearsalReport {
    let result = Some(result_to_proto(result));
    v1::RehearsalReport { deployment: deployment.to_string(), cluster: cluster.to_string(), result }
}

/// Reads the deployment, the cluster and the result of a report. An unknown verdict is inconclusive.
///
/// # Errors
/// `FIELD` at the first field that is missing, malformed or too large.
pub fn report_from_proto(
    report: v1::RehearsalReport,
) -> FieldResult<(Name, Name, RehearsalResult)> {
    let result = field::required("result", report.result)?;
    if prost::Message::encoded_len(&result) > RESULT_BYTES_MAX {
        return Err(bad_field("result", "the result is too long", "send at most 512 KiB"));
    }
    let result = RehearsalResult {
        kind: kind_from_proto(result.kind)?,
        id: result.id,
        outcome: match State::try_from(result.outcome) {
            Ok(State::Passed) => RehearsalOutcome::Passed,
            Ok(State::Failed) => RehearsalOutcome::Failed,
            _ => RehearsalOutcome::Inconclusive,
        },
        message: result.message,
        version: result.version,
        backup: result.backup,
        restore_ms: result.restore_ms,
        checked: result.checked,
        left_out: field::name_map("left_out", result.left_out, Ok)?,
        output: result.output,
    };
    let deployment = field::name("deployment", &report.deployment)?;
    Ok((deployment, field::name("cluster", &report.cluster)?, result))
}
