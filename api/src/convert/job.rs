//! Conversions of jobs, their keys and placements.

use super::{
    field::{self, FieldContext, FieldResult},
    host::{driver_from_proto, driver_to_proto, resources_from_proto, resources_to_proto},
    package::{env_from_proto, env_to_proto, policy_from_proto, policy_to_proto},
    process,
    serving::{self, ServingFields},
};
use crate::{resource, v1};
use model::{
    CurrentState, Download, ExecRecord, HeldUpdate, Job, JobError, JobKey, JobProblem, Key, Name,
    Phase, Placement, ReportNumber, Revision, ScheduledState, Slot, Workload,
};
use std::sync::Arc;

/// The message of a job.
pub fn to_proto(key: &JobKey, job: &Job) -> v1::Job {
    let Job {
        uid,
        revision,
        created_at,
        active,
        workload,
        placements,
        trouble,
        due_at,
        progress_since,
        data_on,
        last_exec,
        held,
        progress_deadline_ms: _,
        failures: _,
        ran_until: _,
    } = job;
    let mut message = v1::Job {
        resource: resource::format(&Key::Job(key.clone())).unwrap_or_default(),
        key: Some(key_to_proto(key)),
        uid: uid.to_string(),
        revision: revision.0,
        created_at: Some(field::time(*created_at)),
        active: *active,
        workload: Some(workload_to_proto(workload)),
        placements: placements.iter().map(|placement| placement_to_proto(key, placement)).collect(),
        trouble: trouble.as_deref().map(trouble_to_proto),
        due_at: due_at.map(field::time),
        progress_since: Some(field::time(*progress_since)),
        data_on: data_on.as_ref().map(Name::to_string),
        last_exec: last_exec.as_deref().map(exec_to_proto),
        phase: 0,
        held: held.as_deref().map(|HeldUpdate { spec_revision, text }| v1::HeldUpdate {
            spec_revision: spec_revision.0,
            text: text.clone(),
        }),
        volumes_left_on: Vec::new(),
        last_failure: last_failure(job),
        reserved: Some(resources_to_proto(workload.reserved())),
    };
    message.set_phase(phase_of(&message));
    message
}

/// The last failure of the program that a job has now.
pub fn last_failure(job: &Job) -> Option<v1::JobFailure> {
    let failures = job.failures.as_deref().filter(|failures| !failures.reason.is_empty())?;
    let streak = failures.streak();
    Some(v1::JobFailure {
        reason: failures.reason.clone(),
        text: crate::job_reason::without_retry_note(&failures.text).to_owned(),
        time: Some(field::time(failures.at)),
        count: streak.count,
        since: (streak.count > 0).then(|| field::time(streak.first_at)),
        recurring_until: streak.until().map(field::time),
    })
}

fn trouble_to_proto(trouble: &JobProblem) -> v1::Trouble {
    let JobProblem { reason, text, since, attempt, next_retry_at } = trouble.clone();
    let (since, next_retry_at) = (Some(field::time(since)), next_retry_at.map(field::time));
    v1::Trouble { reason, text, since, attempt, next_retry_at }
}

fn exec_to_proto(record: &ExecRecord) -> v1::ExecRecord {
    let ExecRecord { at, by, host, command: _ } = record.clone();
    let command = record.program();
    v1::ExecRecord { at: Some(field::time(at)), by, host: host.to_string(), command }
}

/// The phase of a job, derived from its newest placement.
pub fn phase_of(job: &v1::Job) -> v1::JobPhase {
    let Some(placement) = job.placements.last() else { return v1::JobPhase::Pending };
    if placement.host_lost {
        return v1::JobPhase::Unknown;
    }
    let Some(current) = &placement.current else { return v1::JobPhase::Scheduled };
    let runs_earlier_spec = placement.scheduled.as_ref().is_some_and(|ordered| {
        let spec_revision = ordered.workload.as_ref().map(|workload| workload.spec_revision);
        current.order == ordered.revision && Some(current.spec_revision) < spec_revision
    });
    match current.phase() {
        v1::Phase::Unspecified => v1::JobPhase::Scheduled,
        v1::Phase::Accepted => v1::JobPhase::Accepted,
        v1::Phase::Downloading => v1::JobPhase::Downloading,
        v1::Phase::Starting => v1::JobPhase::Starting,
        v1::Phase::Running if current.completed => v1::JobPhase::Completed,
        v1::Phase::Running => v1::JobPhase::Running,
        v1::Phase::Stopping => v1::JobPhase::Stopping,
        v1::Phase::Stopped => v1::JobPhase::Stopped,
        v1::Phase::Failing => v1::JobPhase::Failing,
        v1::Phase::Failed if runs_earlier_spec => v1::JobPhase::RolledBack,
        v1::Phase::Failed => v1::JobPhase::Failed,
    }
}

/// The message of a job's key.
pub fn key_to_proto(key: &JobKey) -> v1::JobKey {
    v1::JobKey {
        tenant: key.tenant.to_string(),
        deployment: key.deployment.to_string(),
        cluster: key.cluster.to_string(),
        application: key.application.to_string(),
        slot: Some(match &key.slot {
            Slot::Partition(number) => v1::job_key::Slot::Partition(*number),
            Slot::Host(host) => v1::job_key::Slot::Host(host.to_string()),
            Slot::Run(number) => v1::job_key::Slot::Run(*number),
        }),
    }
}

/// The job's key in `field` of a message.
///
/// # Errors
/// `FIELD` when it is missing or malformed.
pub fn key_from_proto(field: &str, key: Option<v1::JobKey>) -> FieldResult<JobKey> {
    let key = field::required(field, key)?;
    read_key(key).within(field)
}

fn read_key(key: v1::JobKey) -> FieldResult<JobKey> {
    Ok(JobKey {
        tenant: field::name("tenant", &key.tenant)?,
        deployment: field::name("deployment", &key.deployment)?,
        cluster: field::name("cluster", &key.cluster)?,
        application: field::name("application", &key.application)?,
        slot: match field::required("slot", key.slot)? {
            v1::job_key::Slot::Partition(number) => Slot::Partition(number),
            v1::job_key::Slot::Host(host) => Slot::Host(field::name("host", &host)?),
            v1::job_key::Slot::Run(number) => Slot::Run(number),
        },
    })
}

/// The message of a workload.
pub fn workload_to_proto(workload: &Workload) -> v1::Workload {
    let serving = serving::to_proto(&workload.serving);
    v1::Workload {
        spec_revision: workload.spec_revision.0,
        version: workload.version.clone(),
        driver: driver_to_proto(workload.driver).into(),
        num_partitions: workload.num_partitions,
        image: workload.image.to_string(),
        limits: Some(resources_to_proto(workload.limits)),
        on_disconnect: policy_to_proto(workload.on_disconnect).into(),
        stop_grace_ms: workload.stop_grace_ms,
        env: env_to_proto(&workload.env),
        zones: workload.zones.iter().map(Name::to_string).collect(),
        ports: serving.ports,
        startup_probe: serving.startup_probe,
        readiness_probe: serving.readiness_probe,
        liveness_probe: serving.liveness_probe,
        idle_probe: serving.idle_probe,
        max_defer_ms: serving.max_defer_ms,
        stateless: serving.stateless,
        every_host: serving.every_host,
        process: process::to_proto(&workload.process),
    }
}

/// The workload in a field `workload`.
///
/// # Errors
/// `FIELD` when it is missing or malformed.
pub fn workload_from_proto(workload: Option<v1::Workload>) -> FieldResult<Arc<Workload>> {
    let workload = field::required("workload", workload)?;
    read_workload(workload).within("workload").map(Arc::new)
}

fn read_workload(workload: v1::Workload) -> FieldResult<Workload> {
    Ok(Workload {
        spec_revision: Revision(workload.spec_revision),
        version: field::version("version", workload.version)?,
        driver: driver_from_proto("driver", workload.driver)?,
        num_partitions: workload.num_partitions,
        image: field::digest("image", &workload.image)?,
        limits: resources_from_proto("limits", workload.limits)?,
        on_disconnect: policy_from_proto("on_disconnect", workload.on_disconnect)?,
        stop_grace_ms: workload.stop_grace_ms,
        env: env_from_proto(workload.env)?,
        zones: field::names("zones", &workload.zones)?,
        serving: serving::from_proto(ServingFields {
            ports: workload.ports,
            startup_probe: workload.startup_probe,
            readiness_probe: workload.readiness_probe,
            liveness_probe: workload.liveness_probe,
            idle_probe: workload.idle_probe,
            max_defer_ms: workload.max_defer_ms,
            stateless: workload.stateless,
            every_host: workload.every_host,
        })?
        .into(),
        process: process::from_proto(workload.process).within("process")?.into(),
    })
}

fn placement_to_proto(key: &JobKey, placement: &Placement) -> v1::Placement {
    let Placement {
        assignment,
        host,
        scheduled,
        current,
        previous: _,
        unconfirmed: _,
        restarted: _,
        standby: _,
        first_partitions: _,
    } = placement;
    v1::Placement {
        assignment: assignment.0,
        host: host.to_string(),
        scheduled: Some(scheduled_to_proto(scheduled)),
        current: current.as_ref().map(|current| current_to_proto(key, current)),
        host_lost: false,
        endpoints: Default::default(),
    }
}

pub(crate) fn scheduled_to_proto(scheduled: &ScheduledState) -> v1::Scheduled {
    v1::Scheduled {
        active: scheduled.active,
        workload: Some(workload_to_proto(&scheduled.workload)),
        revision: scheduled.revision.0,
        ports: serving::numbers_to_proto(&scheduled.ports),
        ending: super::chart::ending_to_proto(*scheduled.ending),
    }
}

pub(crate) fn scheduled_from_proto(
    scheduled: Option<v1::Scheduled>,
) -> FieldResult<ScheduledState> {
    let scheduled = field::required("scheduled", scheduled)?;
    Ok(ScheduledState {
        active: scheduled.active,
        workload: workload_from_proto(scheduled.workload).within("scheduled")?,
        revision: Revision(scheduled.revision),
        ports: serving::numbers_from_proto(scheduled.ports)?.into(),
        ending: super::chart::ending_from_proto(scheduled.ending).into(),
    })
}

fn current_to_proto(key: &JobKey, current: &CurrentState) -> v1::Current {
    let CurrentState {
        phase,
        spec_revision,
        image,
        order,
        number,
        since,
        restarts,
        stable,
        data_left_behind,
        error,
        still_ready,
        ready_on_other_ports,
        completed,
        download,
    } = current;
    let ReportNumber { session, item } = *number;
    v1::Current {
        phase: phase_to_proto(*phase).into(),
        spec_revision: spec_revision.0,
        image: image.to_string(),
        order: order.0,
        number: Some(v1::ReportNumber { session, item }),
        since: Some(field::time(*since)),
        restarts: *restarts,
        settled: *stable,
        data_left_behind: *data_left_behind,
        still_ready: **still_ready || **ready_on_other_ports,
        completed: **completed,
        download: download.as_deref().map(download_to_proto),
        error: error.as_deref().map(error_to_proto),
        next_retry_at: model::retry::next_retry_at(key, current).map(field::time),
    }
}

pub(crate) fn download_to_proto(download: &Download) -> v1::Download {
    let Download { received_bytes, total_bytes, bytes_per_second } = *download;
    v1::Download { received_bytes, total_bytes, bytes_per_second, text: download.to_string() }
}

pub(crate) fn download_from_proto(download: &v1::Download) -> Download {
    let v1::Download { received_bytes, total_bytes, bytes_per_second, .. } = *download;
    Download { received_bytes, total_bytes, bytes_per_second }
}

pub(crate) fn error_to_proto(error: &JobError) -> v1::JobError {
    v1::JobError {
        reason: error.reason.clone(),
        text: error.text.clone(),
        retryable: error.retryable,
        attempt: error.attempt,
    }
}

pub(crate) fn error_from_proto(error: v1::JobError) -> JobError {
    JobError {
        reason: error.reason,
        text: error.text,
        retryable: error.retryable,
        attempt: error.attempt,
    }
}

pub(crate) fn phase_to_proto(phase: Phase) -> v1::Phase {
    match phase {
        Phase::Accepted => v1::Phase::Accepted,
        Phase::Downloading => v1::Phase::Downloading,
        Phase::Starting => v1::Phase::Starting,
        Phase::Running => v1::Phase::Running,
        Phase::Stopping => v1::Phase::Stopping,
        Phase::Stopped => v1::Phase::Stopped,
        Phase::Failing => v1::Phase::Failing,
        Phase::Failed => v1::Phase::Failed,
    }
}

pub(crate) fn phase_from_proto(phase: i32) -> FieldResult<Phase> {
    match v1::Phase::try_from(phase) {
        Ok(v1::Phase::Accepted) => Ok(Phase::Accepted),
        Ok(v1::Phase::Downloading) => Ok(Phase::Downloading),
        Ok(v1::Phase::Starting) => Ok(Phase::Starting),
        Ok(v1::Phase::Running) => Ok(Phase::Running),
        Ok(v1::Phase::Stopping) => Ok(Phase::Stopping),
        Ok(v1::Phase::Stopped) => Ok(Phase::Stopped),
        Ok(v1::Phase::Failing) => Ok(Phase::Failing),
        Ok(v1::Phase::Failed) => Ok(Phase::Failed),
        Ok(v1::Phase::Unspecified) | Err(_) => {
            field::unknown_word("phase", "the phases of a job, such as RUNNING")
        }
    }
}
