//! Conversions of tasks and migrations, their status, and the orders and reports of agents.

use super::{
    deployment::{targets_from_proto, targets_to_proto},
    field::{self, FieldContext, FieldResult},
    host::{resources_from_proto, resources_to_proto},
    job::{key_from_proto, key_to_proto, workload_from_proto, workload_to_proto},
    package::{env_from_proto, env_to_proto},
    process,
};
use crate::{
    reason::bad_field,
    resource,
    schedule::{CronSchedule, SITE_ZONE, line},
    v1,
};
use model::{
    ConcurrencyPolicy, Key, Migration, Name, Revision, Schedule, State, Task, TaskKey, TaskOrder,
    TaskOwner, TaskProgress, TaskReport, TaskRules, TaskState, TaskTarget, Timestamp,
    limits::TASK_TIMEOUT_MS,
};

/// How late a scheduled run may start, unless the task says otherwise.
const CATCH_UP_MS: u64 = 300_000;

const STATES: [TaskState; 11] = {
    use TaskState::*;
    [
        Waiting, Queued, Pending, Running, Scheduled, Succeeded, Failed, Unknown, Cancelled,
        Expired, Skipped,
    ]
};

/// The number of a state in messages.
pub fn state_to_proto(state: TaskState) -> i32 {
    state as i32 + 1
}

/// The tenant and the owner that a resource name stands for.
///
/// # Errors
/// `FIELD` if it names no task, database or deployment.
pub fn owner(text: &str) -> FieldResult<(Name, TaskOwner)> {
    let found = match resource::parse("resource", text)? {
        Key::Deployment(tenant, name) => Some((tenant, TaskOwner::Deployment(name))),
        Key::Object(tenant, kind, name) => TaskOwner::of(kind, &name).map(|owner| (tenant, owner)),
        _ => None,
    };
    found.ok_or_else(|| {
        bad_field(
            "resource",
            "it names no task, database or deployment",
            "write tenants/TENANT/tasks/NAME",
        )
    })
}

fn rules(timeout_ms: u64, retries: u32, idempotent: bool) -> TaskRules {
    TaskRules {
        timeout_ms: if timeout_ms == 0 { TASK_TIMEOUT_MS } else { timeout_ms },
        retries,
        idempotent,
    }
}

/// A schedule as it is stored, which is its form in orders too.
pub(super) fn schedule_to_proto(schedule: &Schedule) -> v1::Schedule {
    let Schedule { cron, time_zone, overlap, catch_up_ms, suspended, site_time } = schedule.clone();
    let time_zone = if *site_time { SITE_ZONE.to_owned() } else { time_zone };
    let (overlap, either_day) = (overlap as i32 + 1, line::is_either_day(&cron));
    v1::Schedule { cron, time_zone, overlap, catch_up_ms, suspended, either_day }
}

pub(super) fn schedule_from_proto(schedule: v1::Schedule) -> FieldResult<Schedule> {
    let overlap = match v1::Overlap::try_from(schedule.overlap) {
        Ok(v1::Overlap::Unspecified | v1::Overlap::Skip) => ConcurrencyPolicy::Skip,
        Ok(v1::Overlap::Replace) => ConcurrencyPolicy::Replace,
        Ok(v1::Overlap::Allow) => ConcurrencyPolicy::Allow,
        Err(_) => return field::unknown_word("overlap", "skip, replace, allow"),
    };
    let v1::Schedule { cron, time_zone, catch_up_ms, suspended, .. } = schedule;
    let catch_up_ms = if catch_up_ms == 0 { CATCH_UP_MS } else { catch_up_ms };
    let site_time = time_zone.eq_ignore_ascii_case(SITE_ZONE);
    let time_zone = if site_time { String::new() } else { time_zone };
    Ok(Schedule { cron, time_zone, overlap, catch_up_ms, suspended, site_time: site_time.into() })
}

pub(super) fn to_proto(task: &Task) -> v1::TaskSpec {
    let TaskRules { timeout_ms, retries, idempotent } = task.rules;
    v1::TaskSpec {
        image: task.image.to_string(),
        targets: task.targets.as_ref().map(targets_to_proto),
        hosts: task.hosts.iter().map(Name::to_string).collect(),
        every_host: task.every_host,
        include_new: task.include_new,
        env: env_to_proto(&task.env),
        limits: task.limits.map(resources_to_proto),
        process: process::to_proto(&task.process),
        volumes_from: task.volumes_from.as_ref().map(Name::to_string).unwrap_or_default(),
        timeout_ms,
        retries,
        idempotent,
        parallel: task.parallel,
        max_failures: task.max_failures,
        deadline_ms: task.deadline_ms,
        schedule: task.schedule.as_ref().map(|schedule| v1::Schedule {
            cron: line::to_written(&schedule.cron),
            ..schedule_to_proto(schedule)
        }),
        temporary: task.temporary,
        stdin: *task.has_input,
    }
}

pub(super) fn from_proto(task: v1::TaskSpec) -> FieldResult<Task> {
    let stored = |written: v1::Schedule| {
        let cron = line::to_stored(&written.cron, written.either_day);
        schedule_from_proto(v1::Schedule { cron, ..written })
    };
    let schedule = task.schedule.map(stored).transpose()?;
    schedule.as_ref().map(CronSchedule::of).transpose()?;
    Ok(Task {
        image: field::digest("image", &task.image)?,
        targets: task.targets.map(|targets| targets_from_proto(Some(targets))).transpose()?,
        hosts: field::name_set("hosts", &task.hosts)?,
        every_host: task.every_host,
        include_new: task.include_new,
        env: env_from_proto(task.env)?,
        limits: task
            .limits
            .map(|limits| resources_from_proto("limits", Some(limits)))
            .transpose()?,
        process: Box::new(process::from_proto(task.process).within("process")?),
        volumes_from: field::optional_name(
            "volumes_from",
            Some(&*task.volumes_from).filter(|name| !name.is_empty()),
        )?,
        rules: rules(task.timeout_ms, task.retries, task.idempotent),
        parallel: task.parallel,
        max_failures: task.max_failures,
        deadline_ms: task.deadline_ms,
        schedule,
        temporary: task.temporary,
        has_input: task.stdin.into(),
    })
}

pub(super) fn migration_to_proto(migration: &Migration) -> v1::Migration {
    let TaskRules { timeout_ms, retries, idempotent } = migration.rules;
    let (name, env) = (migration.name.to_string(), env_to_proto(&migration.env));
    let (command, args) = (migration.command.clone(), migration.args.clone());
    v1::Migration { name, command, args, env, timeout_ms, retries, idempotent }
}

pub(super) fn migration_from_proto(migration: v1::Migration) -> FieldResult<Migration> {
    let v1::Migration { name, command, args, env, timeout_ms, retries, idempotent } = migration;
    let (name, env) = (field::name("name", &name)?, env_from_proto(env)?);
    Ok(Migration {
        name,
        image: None,
        command,
        args,
        env,
        rules: rules(timeout_ms, retries, idempotent),
    })
}

fn next_run(schedule: &Schedule, now: Timestamp) -> Option<Timestamp> {
    if schedule.suspended { None } else { CronSchedule::of(schedule).ok()?.after(now) }
}

/// The status of the task or database at `key`; `None` for other kinds.
pub fn status(state: &State, key: &Key, now: Timestamp) -> Option<v1::TaskStatus> {
    let Key::Object(tenant, kind, name) = key else { return None };
    let owner = TaskOwner::of(*kind, name)?;
    let (row, status) = (state.task_owner(tenant, &owner)?, state.task_status(tenant, &owner));
    let schedule =
        if let model::ObjectSpec::Task(task) = &row.spec { task.schedule.as_ref() } else { None };
    let (counts, mut text) = (&status.counts, status.text.clone());
    let next = match schedule {
        Some(schedule) if *schedule.site_time => {
            if counts.without_zone() > 0 {
                text += &format!("; {} in UTC, without a site's time zone", counts.without_zone());
            }
            let in_zone = |zone: &String| Schedule { time_zone: zone.clone(), ..schedule.clone() };
            counts.zones.keys().filter_map(|zone| next_run(&in_zone(zone), now)).min()
        }
        _ => schedule.and_then(|schedule| next_run(schedule, now)),
    };
    let number = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
    Some(v1::TaskStatus {
        state: state_to_proto(status.state),
        targets: number(counts.total()),
        counts: counts
            .states
            .iter()
            .map(|(state, n)| (state.as_str().to_owned(), number(*n)))
            .collect(),
        finished: counts.total() > 0 && counts.is_finished(),
        by: row.control.by.clone(),
        next_run_at: next.map(field::time),
        dropping: row.control.dropping,
        inherited_root: state.task_inherits_root(tenant, row),
        text,
    })
}

/// A target with its runs, without their output.
pub fn target_to_proto(
    state: &State,
    key: &TaskKey,
    row: &TaskTarget,
    now: Timestamp,
) -> v1::TaskTarget {
    let is_task = matches!(key.owner, TaskOwner::Task(_));
    let is_scheduled = is_task
        && state.task(&key.tenant, key.owner.name()).is_some_and(|task| task.schedule.is_some());
    let text = |host: &Option<Name>| host.as_ref().map(Name::to_string).unwrap_or_default();
    let runs = state.task_runs_of(key).rev().map(|(number, run)| v1::TaskRun {
        number,
        scheduled_at: is_scheduled.then(|| field::time(Timestamp(number))),
        host: text(&run.host),
        by: run.by.clone(),
        progress: Some(progress_to_proto(&run.progress, String::new())),
    });
    let schedule = row.order.as_ref().and_then(|order| order.schedule.as_ref());
    let zone = schedule.map(|schedule| match schedule.time_zone.as_str() {
        "" => "UTC",
        zone => zone,
    });
    v1::TaskTarget {
        name: key.target(),
        cluster: key.cluster.to_string(),
        host: text(&row.host),
        state: state_to_proto(row.state),
        reason: row.reason.clone(),
        runs: runs.collect(),
        time_zone: zone.unwrap_or_default().to_owned(),
        next_run_at: schedule.and_then(|schedule| next_run(schedule, now)).map(field::time),
    }
}

fn progress_to_proto(progress: &TaskProgress, output: String) -> v1::TaskProgress {
    v1::TaskProgress {
        state: state_to_proto(progress.state),
        attempt: progress.attempt,
        slot: progress.slot,
        exit_code: progress.exit_code,
        message: progress.message.clone(),
        started_at: progress.started_at.map(field::time),
        finished_at: progress.finished_at.map(field::time),
        output,
        output_cut: progress.output_cut,
        download: progress.download.as_deref().map(super::job::download_to_proto),
    }
}

/// The message of a report.
pub fn report_to_proto(report: &TaskReport) -> v1::TaskReport {
    let TaskReport { uid, assignment, run, claim, progress } = report;
    let progress = Some(progress_to_proto(progress, progress.output.clone()));
    v1::TaskReport {
        uid: uid.to_string(),
        assignment: assignment.0,
        run: *run,
        claim: *claim,
        progress,
    }
}

/// Reads a report.
///
/// # Errors
/// `FIELD` at the first field that is missing, malformed or too large.
pub fn report_from_proto(report: v1::TaskReport) -> FieldResult<TaskReport> {
    let progress = field::required("progress", report.progress)?;
    let v1::TaskProgress { attempt, slot, exit_code, message, output, output_cut, .. } = progress;
    if output.len() + message.len() > 2 * model::limits::TASK_OUTPUT_MAX_BYTES {
        return Err(bad_field("output", "the output is too long", "send its last 64 KiB"));
    }
    let state = STATES.into_iter().find(|state| state_to_proto(*state) == progress.state);
    let progress = TaskProgress {
        state: field::required("state", state)?,
        started_at: field::read_optional_time("started_at", progress.started_at)?,
        finished_at: field::read_optional_time("finished_at", progress.finished_at)?,
        download: progress
            .download
            .as_ref()
            .map(super::job::download_from_proto)
            .map(Box::new)
            .into(),
        attempt,
        slot,
        exit_code,
        message,
        output,
        output_cut,
    };
    let (uid, assignment) = (field::uid("uid", &report.uid)?, Revision(report.assignment));
    Ok(TaskReport { uid, assignment, run: report.run, claim: report.claim, progress })
}

/// The message of an order.
pub fn order_to_proto(order: &TaskOrder) -> v1::TaskOrder {
    let TaskRules { timeout_ms, retries, idempotent } = order.rules;
    v1::TaskOrder {
        uid: order.uid.to_string(),
        assignment: order.assignment.0,
        run: order.run,
        job: Some(key_to_proto(&order.job)),
        deployment_uid: order.deployment.map(|uid| uid.to_string()).unwrap_or_default(),
        workload: Some(workload_to_proto(&order.workload)),
        timeout_ms,
        retries,
        idempotent,
        schedule: order.schedule.as_ref().map(schedule_to_proto),
        claim: order.claim,
        cancel: order.cancel,
        release: order.release,
        servers: order.servers.iter().map(|(host, port)| format!("{host}:{port}")).collect(),
        has_input: *order.has_input,
    }
}

/// Reads an order.
///
/// # Errors
/// `FIELD` at the first field that is missing or malformed.
pub fn order_from_proto(order: v1::TaskOrder) -> FieldResult<TaskOrder> {
    let deployment = Some(&order.deployment_uid).filter(|text| !text.is_empty());
    let server = |text: &String| {
        let (host, port) = text.rsplit_once(':')?;
        Some((host.to_owned(), port.parse().ok()?))
    };
    Ok(TaskOrder {
        uid: field::uid("uid", &order.uid)?,
        assignment: Revision(order.assignment),
        run: order.run,
        deployment: deployment.map(|text| field::uid("deployment_uid", text)).transpose()?,
        job: key_from_proto("job", order.job)?,
        workload: workload_from_proto(order.workload)?,
        rules: rules(order.timeout_ms, order.retries, order.idempotent),
        schedule: order.schedule.map(schedule_from_proto).transpose()?,
        claim: order.claim,
        cancel: order.cancel,
        release: order.release,
        servers: order.servers.iter().filter_map(server).collect::<Vec<_>>().into(),
        has_input: order.has_input.into(),
    })
}
