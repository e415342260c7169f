//! Decides whether an update may replace a job's copy. The copy runs on until the new workload has a place.

use crate::{
    Group, Job, JobKey, Name, Obstacle, OnDisconnect, Placement, Resources, State, Workload,
    deployment::surge,
    deployment::workload::{expected_workload, has_stopped},
    feasible,
    job::feasible::{able, fits},
    job::{hold::waits_for_others, ports},
    named_secrets,
    volume::binding,
};

/// Whether a copy's host can run another workload in its place. The copy's own resources and ports count as free.
pub(crate) fn fits_in_place(
    state: &State,
    key: &JobKey,
    copy: &Placement,
    workload: &Workload,
) -> Result<(), Obstacle> {
    able(state, key, workload, &copy.host)?;
    binding::allows(state, key, workload, &copy.host)?;
    if let Some(group) = Group::of(state, key, workload) {
        group.allows_update(&copy.host, usage_without(state, key, copy))?;
    }
    if state.address_rival(key, workload).is_some() {
        return Err(Obstacle::AddressTaken);
    }
    let ports = (&*copy.scheduled.ports, false);
    if ports::choose(state, (key, &copy.host), workload, ports).is_none() {
        return Err(Obstacle::PortTaken);
    }
    let before = &copy.scheduled.workload;
    let needs_room = reserves_more(workload, before) && !is_recounted(state, key, before, workload);
    match state.host(&key.tenant, &copy.host).filter(|_| needs_room) {
        Some(host) => {
            fits(state, workload.reserved(), usage_without(state, key, copy), host.capacity)
        }
        None => Ok(()),
    }
}

/// Whether an update only counts a job's resources in another way. That displaces no job, but keeps further ones away.
fn is_recounted(state: &State, key: &JobKey, before: &Workload, next: &Workload) -> bool {
    let (more, limits) = (next.reserved().minus(before.reserved()), before.limits);
    match (before.process.reservations.is_empty(), next.process.reservations.is_empty()) {
        (true, true) => false,
        // Its first reservation of something that it has used without a limit.
        (true, false) => {
            (more.cpu_millis == 0 || limits.cpu_millis == 0)
                && (more.memory_bytes == 0 || limits.memory_bytes == 0)
        }
        // As in a rollback to a version whose limits count.
        (false, true) => next.limits.minus(limits) == Resources::default(),
        (false, false) => {
            let is_taken_back = next.spec_revision < before.spec_revision && next.limits == limits;
            is_taken_back || state.runs_on_with(key, before, next)
        }
    }
}

/// Whether a workload reserves more CPU or more memory than another.
fn reserves_more(one: &Workload, other: &Workload) -> bool {
    one.reserved().minus(other.reserved()) != Resources::default()
}

/// Whether a copy keeps its assignment under a new workload. A copy that becomes a `stop` job does not, nor one
/// whose `stopAfter` gets shorter: an unreachable host would not learn of the change.
pub(crate) fn stays(state: &State, key: &JobKey, copy: &Placement, workload: &Workload) -> bool {
    let stop = |workload: &Workload| workload.on_disconnect == OnDisconnect::Stop;
    (stop(&copy.scheduled.workload) || !stop(workload))
        && workload.process.stop_after_ms >= copy.scheduled.workload.process.stop_after_ms
        && (stop(workload) || !*copy.unconfirmed)
        && fits_in_place(state, key, copy, workload).is_ok()
}

fn usage_without(state: &State, key: &JobKey, copy: &Placement) -> Resources {
    state.usage(&key.tenant, &copy.host).minus(copy.scheduled.workload.reserved())
}

/// The newest copy of an active job, if the new workload would end it.
fn displaced<'a>(
    state: &State,
    key: &JobKey,
    job: &'a Job,
    workload: &Workload,
) -> Option<&'a Placement> {
    if state.is_before(10) {
        return None;
    }
    let newest = job.placements.iter().rfind(|copy| copy.scheduled.active);
    let leaves = |copy: &&Placement| !stays(state, key, copy, workload);
    newest.filter(leaves)
}

/// Why the job has to keep its present workload; `None` if the new one has a place.
pub fn update_obstacle(
    state: &State,
    key: &JobKey,
    job: &Job,
    workload: &Workload,
) -> Option<String> {
    let copy = displaced(state, key, job, workload)?;
    let (host, before) = (&copy.host, &copy.scheduled.workload);
    let usage = usage_without(state, key, copy);
    let obstacle = feasible(state, key, workload, host, usage).err()?;
    let group = Group::of(state, key, workload);
    if let Some(text) = group.and_then(|group| group.held_update(host, usage)) {
        return Some(text);
    }
    let obstacle = obstacle.describe(state, key, workload, host);
    // Agents of earlier releases report no volumes, so declared ones count without a row.
    let had = state.declared_volumes(key, before);
    let has_data = state.declared_volumes(key, workload).iter().any(|id| had.contains(id))
        || binding::bound_hosts(state, key, workload).contains(host);
    if has_data {
        return Some(format!(
            "the update does not fit on host {host}, which has its data: {obstacle}"
        ));
    }
    let members = state.cluster(&key.tenant, &key.cluster).map(|row| &row.spec.members);
    let can_take = |other: &Name| {
        other != host
            && feasible(state, key, workload, other, state.usage(&key.tenant, other)).is_ok()
    };
    if !members.into_iter().flatten().any(can_take) {
        return Some(format!(
            "the update fits neither on host {host} ({obstacle}) nor on another host"
        ));
    }
    // On its own host the agent checks this before it stops the copy.
    let is_missing = |secret: &(&Name, &str)| {
        !named_secrets(before.env.values()).any(|had| had == *secret)
            && !state
                .secret(&key.tenant, secret.0)
                .is_some_and(|row| row.values.contains_key(secret.1))
    };
    let (name, value) = named_secrets(workload.env.values()).find(is_missing)?;
    Some(format!("the update needs the value {value} of secret {name}, which is not set"))
}

/// Whether an update has nothing to do now.
pub(crate) fn waits(state: &State, key: &JobKey, job: &Job, workload: &Workload) -> bool {
    is_blocked(state, key, job, workload) || surge::holds_back(state, key, job, workload)
}

/// Whether an update is held for a reason that still applies, the update of another copy
/// is held, other jobs of the deployment are about to make room, or a newly required deployment does not run yet.
fn is_blocked(state: &State, key: &JobKey, job: &Job, workload: &Workload) -> bool {
    if waits_for_others(state, key, job, workload) {
        return true;
    }
    match job.held.as_deref().filter(|held| held.spec_revision == workload.spec_revision) {
        Some(held) => {
            update_obstacle(state, key, job, workload).is_some_and(|now| now == held.text)
        }
        None => displaced(state, key, job, workload).is_some_and(|copy| {
            state.held_job(key, workload.spec_revision).is_some()
                || is_room_coming(state, key, &copy.host)
        }),
    }
}

/// Whether another job of the deployment is leaving the host, or will give up resources or ports there.
pub(super) fn is_room_coming(state: &State, key: &JobKey, host: &Name) -> bool {
    let jobs = state.jobs_on(&key.tenant, host);
    let mut others = jobs.filter(|(other, _)| other.deployment == key.deployment && *other != key);
    others.any(|(other, job)| {
        let Some(copy) = job.placements.iter().find(|copy| copy.host == *host) else {
            return false;
        };
        let before = &copy.scheduled.workload;
        match expected_workload(state, other).filter(|_| copy.scheduled.active) {
            None => !has_stopped(copy) && !*copy.standby,
            Some(next) => {
                let frees =
                    reserves_more(before, &next) || next.serving.ports != before.serving.ports;
                frees && stays(state, other, copy, &next)
            }
        }
    })
}
