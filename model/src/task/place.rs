//! Chooses the host of a task.

use super::{TaskKey, TaskOwner, TaskPart, desired::TaskWork};
use crate::{
    Group, Hold, Name, Obstacle, Resources, State, VolumeId, VolumeKey, bound_hosts, data_doubt,
    expected_workload, is_placeable,
    job::feasible::{able, belongs, fits, gets_orders},
    limits::HOST_TASKS_MAX,
    replay,
};
use std::collections::BTreeSet;

/// The reason why a target cannot start.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WaitReason {
    pub(crate) text: String,
    /// Whether the text names a missing label.
    pub(crate) lacks_label: bool,
}

impl WaitReason {
    pub(crate) fn label(text: String) -> Self {
        Self { text, lacks_label: true }
    }
}

impl From<String> for WaitReason {
    fn from(text: String) -> Self {
        Self { text, lacks_label: false }
    }
}

impl From<Hold<'_>> for WaitReason {
    fn from(hold: Hold<'_>) -> Self {
        let lacks_label = matches!(hold, Hold::Database(_, Some(setup)) if setup.waits_for_label());
        Self { text: hold.to_string(), lacks_label }
    }
}

impl From<&str> for WaitReason {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

/// The only host that may have the task, if there is such a rule.
fn pinned(state: &State, key: &TaskKey, work: &TaskWork) -> Result<Option<Name>, String> {
    let job = &work.job;
    let own = if let TaskPart::Host(host) = &key.part { Some(host) } else { None };
    let mut hosts: BTreeSet<Name> = own.cloned().into_iter().collect();
    let task = state.frozen_spec(key).or_else(|| state.task(&key.tenant, key.owner.name()));
    if task.is_some_and(|task| task.volumes_from.is_some())
        && key.owner.kind() == Some(crate::ObjectKind::Task)
    {
        // A backup of a new, empty folder would look like a success.
        let names = work.workload.process.volumes.iter().filter_map(|volume| volume.name.0.clone());
        let volumes = names
            .map(|name| VolumeKey::of(job, VolumeId::Named(name), own.unwrap_or(&key.cluster)));
        let mut found: BTreeSet<Name> = match own {
            Some(_) => volumes
                .filter(|volume| state.volumes.get(volume).is_some_and(|copy| !copy.is_lost()))
                .map(|volume| volume.host)
                .collect(),
            None => volumes
                .filter_map(|volume| state.current_copy(volume).filter(|(_, copy)| !copy.is_lost()))
                .map(|(volume, _)| volume.host.clone())
                .collect(),
        };
        if found.is_empty() && !state.is_before(15) {
            // They may be those of a schedule that has not run yet.
            let schedule =
                TaskKey { owner: TaskOwner::Task(job.deployment.clone()), ..key.clone() };
            found.extend(state.tasks.get(&schedule).and_then(|row| row.holder()).cloned());
        }
        if found.is_empty() {
            return Err(format!("deployment {} has none of its volumes here", job.deployment));
        }
        hosts.extend(found);
    } else if own.is_none() {
        let (bound, mut copy) = (
            bound_hosts(state, job, &work.workload),
            state.jobs.get(job).and_then(|row| row.placements.last()),
        );
        if !state.is_before(15) {
            // The job's data may have left the host of its last copy.
            copy.take_if(|copy| {
                is_placeable(state, job) || !(bound.is_empty() || bound.contains(&copy.host))
            });
        }
        let group = Group::of(state, job, &work.workload).and_then(|group| group.host());
        let near = group.or(copy.map(|copy| &copy.host));
        hosts = near.map_or(bound, |host| [host.clone()].into());
    }
    match hosts.len() {
        0 | 1 => Ok(hosts.pop_first()),
        _ => Err("its volumes are on several hosts".to_owned()),
    }
}

/// Whether a host can run the work at all.
fn is_able(state: &State, work: &TaskWork, host: &Name) -> Result<(), Obstacle> {
    able(state, &work.job, &work.workload, host)?;
    let row = state.host(&work.job.tenant, host).ok_or(Obstacle::UnknownHost)?;
    if state.serves_agent_before(row, replay::v17::agent_level_for_task(work)) {
        return Err(Obstacle::AgentTooOld);
    }
    let is_deleted = |id| {
        state.volumes.get(&VolumeKey::of(&work.job, id, host)).is_some_and(|volume| volume.deleting)
    };
    if state.volumes_of_job(&work.job, &work.workload).into_iter().any(is_deleted) {
        return Err(Obstacle::VolumeDeleting);
    }
    // Tasks reserve nothing: a migration has to run beside the version that fills its host.
    fits(state, work.workload.reserved(), Resources::default(), row.capacity)
}

/// The restore for which the work has to wait, on every host or on this one.
fn restore_of<'a>(
    state: &'a State,
    key: &TaskKey,
    work: &TaskWork,
    host: Option<&Name>,
) -> Option<crate::RestoreSet<'a>> {
    match &key.owner {
        // Its roles and tables would be in the way of the dump.
        TaskOwner::Database(name) => state.dump_of_database(&key.tenant, &key.cluster, name),
        _ => state.restore_obstacle(&work.job, &work.workload, host),
    }
}

/// The move that must not have a writer beside its jobs.
fn move_of<'a>(state: &'a State, work: &'a TaskWork) -> Option<&'a crate::DataMove> {
    state.moves_of_volumes(&work.job, &work.workload).find(|own| own.step >= crate::MoveStep::Clear)
}

/// Fails if the volumes of a task are on a former member. Only those of jobs move.
fn check_not_left(state: &State, work: &TaskWork, host: &Name) -> Result<(), String> {
    let has_left = !state.is_before(18)
        && !state.jobs.contains(&work.job)
        && belongs(state, &work.job, host).is_err()
        && bound_hosts(state, &work.job, &work.workload).contains(host);
    if !has_left {
        return Ok(());
    }
    let way_out = format!("`muster drain {host} --without-data` lets it start empty");
    Err(format!("its data is on host {host}, which has left the cluster; {way_out}"))
}

/// Whether a host may keep a schedule. Being out of contact does not matter.
pub(crate) fn may_keep(state: &State, key: &TaskKey, work: &TaskWork, host: &Name) -> bool {
    let is_drained = state.host(&key.tenant, host).is_some_and(|row| *row.draining);
    let doubt = data_doubt(state, &work.job, &work.workload);
    is_able(state, work, host).is_ok()
        && restore_of(state, key, work, Some(host)).is_none()
        && move_of(state, work).is_none()
        && doubt.is_none_or(|doubt| work.schedule.is_some() && !doubt.is_certain())
        && pinned(state, key, work).is_ok_and(|pinned| pinned.is_none_or(|pinned| pinned == *host))
        && !(is_drained && choose(state, key, work).is_ok_and(|other| other != *host))
}

/// The host for a task, or why there is none.
pub(crate) fn choose(state: &State, key: &TaskKey, work: &TaskWork) -> Result<Name, WaitReason> {
    if let Some(set) = restore_of(state, key, work, None) {
        return Err(state.restore_text(&set).into());
    }
    if let Some(own) = move_of(state, work) {
        return Err(format!("its volumes are moving to host {}", own.to).into());
    }
    if let Some(doubt) = data_doubt(state, &work.job, &work.workload) {
        return Err(doubt.to_string().into());
    }
    let (tenant, pinned) = (&key.tenant, pinned(state, key, work)?);
    pinned.iter().try_for_each(|host| check_not_left(state, work, host))?;
    let members = state.cluster(tenant, &key.cluster).into_iter().flat_map(|row| &row.spec.members);
    let mut hosts: Vec<&Name> =
        pinned.as_ref().map_or_else(|| members.collect(), |host| vec![host]);
    hosts.sort_by_key(|host| {
        (work.near.as_ref() != Some(host), state.number_of_jobs_on(tenant, host))
    });
    // The data of a first migration binds its application to the host.
    let application = expected_workload(state, &work.job).filter(|_| pinned.is_none());
    let group = application.as_ref().and_then(|own| Group::of(state, &work.job, own));
    let can_take = |host: &Name| {
        let row = state.host(tenant, host).ok_or(Obstacle::UnknownHost.as_str())?;
        gets_orders(row).map_err(Obstacle::as_str)?;
        is_able(state, work, host).map_err(Obstacle::as_str)?;
        if restore_of(state, key, work, Some(host)).is_some() {
            return Err(Obstacle::Restoring.as_str());
        }
        if row.cordoned && pinned.is_none() && work.near.as_ref() != Some(host) {
            return Err(Obstacle::Cordoned.as_str());
        }
        if let Some(application) = &application {
            let room =
                || fits(state, application.reserved(), state.usage(tenant, host), row.capacity);
            able(state, &work.job, application, host)
                .and_then(|()| room())
                .map_err(Obstacle::as_str)?;
        }
        if let Some(group) = &group {
            if group.chosen_host().is_some_and(|chosen| chosen != host) {
                return Err(Obstacle::GroupElsewhere.as_str());
            }
            let room = group.fits_whole(host, state.usage(tenant, host));
            room.map_err(|misfit| misfit.obstacle.as_str())?;
        }
        if state.tasks_on(tenant, host).filter(|(other, _)| *other != key).count() >= HOST_TASKS_MAX
        {
            Err("too many tasks")
        } else {
            Ok(())
        }
    };
    let mut reasons = Vec::new();
    for host in hosts {
        match (state.task_label_obstacle(key, &work.workload, host), can_take(host)) {
            (Some(missing), _) if missing.host.is_none() => {
                return Err(WaitReason::label(missing.reason()));
            }
            (Some(missing), _) => reasons.push(WaitReason::label(missing.reason())),
            (None, Ok(())) => return Ok(host.clone()),
            (None, Err(reason)) => reasons.push(format!("{host}: {reason}").into()),
        }
    }
    reasons.sort_unstable();
    reasons.truncate(3);
    let texts: Vec<&str> = reasons.iter().map(|reason| reason.text.as_str()).collect();
    let text =
        if texts.is_empty() { "the cluster has no hosts".to_owned() } else { texts.join("; ") };
    Err(WaitReason { text, lacks_label: reasons.iter().any(|reason| reason.lacks_label) })
}
