//! No volume is emptied or left behind without a command that says so.
//!
//! The check keeps its own record of where each job last had its data, and does not use the functions by which the
//! model binds jobs to hosts.

use super::OracleResult;
use crate::model_only::disks::mounted;
use model::{
    ApplyResult, Command, Contact, HostState, JobKey, Key, Name, OnDisconnect, Placement, Row,
    State, TaskCommand, TaskState, VolumeCommand, VolumeKey,
};
use std::collections::BTreeMap;

/// The host with the newest data of each volume. The keys have the tenant in place of a host.
pub(super) type DataHosts = BTreeMap<VolumeKey, Name>;

fn anywhere(key: &VolumeKey) -> VolumeKey {
    VolumeKey { host: key.tenant.clone(), ..key.clone() }
}

/// Checks an entry.
pub(super) fn kept(
    data: &mut DataHosts,
    state: &State,
    command: &Command,
    applied: &ApplyResult,
) -> OracleResult {
    recorded_on_request(command, applied)?;
    if let (Command::Volume(command), Ok(_)) = (command, &applied.outcome.result)
        && let VolumeCommand::Imported(key) = &**command
        && applied.changes.iter().any(|change| change.key == Key::Volume(key.clone()))
    {
        data.insert(anywhere(key), key.host.clone());
    }
    if let Command::Volume(command) = command
        && matches!(
            **command,
            VolumeCommand::ReportData(_)
                | VolumeCommand::Choose(_)
                | VolumeCommand::AcceptLoss(_)
                | VolumeCommand::Restore(_)
                | VolumeCommand::Move(_)
        )
    {
        // The oracle `data` compares their results with the disks.
        for change in applied.changes.iter() {
            let Key::Volume(key) = &change.key else { continue };
            data.remove(&anywhere(key));
            data.extend(
                state
                    .current_copy(key.clone())
                    .map(|(current, _)| (anywhere(key), current.host.clone())),
            );
        }
        return Ok(());
    }
    for change in applied.changes.iter() {
        let Key::Volume(key) = &change.key else { continue };
        if let (Command::AssignJobs { .. }, Some(Row::Volume(copy))) = (command, &change.after)
            && copy.used == applied.outcome.revision
            && state.users_of_volume(key).next().is_none()
        {
            // The job waits for its migrations on this copy.
            data.insert(anywhere(key), key.host.clone());
        }
        let is_deleting =
            |row: &Option<Row>| matches!(row, Some(Row::Volume(copy)) if copy.deleting);
        let is_gone = change.after.is_none();
        let was_lost = matches!(&change.before, Some(Row::Volume(copy)) if copy.is_lost());
        if is_gone
            && !was_lost
            && !may_vanish(state, command, key, change.before.as_ref())
            && !is_deleting(&change.before)
            && state.host(&key.tenant, &key.host).is_some()
        {
            return Err(format!("volume {key} on {} is gone, and nobody deleted it", key.host));
        }
        if is_deleting(&change.after)
            && !is_deleting(&change.before)
            && !deletes(command, state, key)
            && !was_recorded(applied, key)
        {
            return Err(format!("volume {key} on {} is deleted by {command:?}", key.host));
        }
        // A migration uses the volumes of its application before any job has an order.
        if !is_gone && !is_deleting(&change.after) && starts_task_on(command, &key.host) {
            data.insert(anywhere(key), key.host.clone());
        }
        if (is_gone || is_deleting(&change.after)) && data.get(&anywhere(key)) == Some(&key.host) {
            data.remove(&anywhere(key));
        }
    }
    new_orders_stay(data, state, applied)
}

/// Checks the new orders of an entry.
fn new_orders_stay(data: &mut DataHosts, state: &State, applied: &ApplyResult) -> OracleResult {
    for change in applied.changes.iter() {
        let (Key::Job(job), Some(Row::Job(row))) = (&change.key, &change.after) else { continue };
        let Some(copy) = row.placements.iter().rfind(|copy| copy.scheduled.active) else {
            continue;
        };
        let before = match &change.before {
            Some(Row::Job(before)) => {
                before.placements.iter().find(|placement| placement.assignment == copy.assignment)
            }
            _ => None,
        };
        if before.is_none_or(|before| before.scheduled.workload != copy.scheduled.workload) {
            stays_with_data(data, state, job, copy)?;
        }
    }
    Ok(())
}

/// Whether a command is a host's claim of a task's run.
fn starts_task_on(command: &Command, on: &Name) -> bool {
    let Command::Task(command) = command else { return false };
    let TaskCommand::Report { host, report, .. } = &**command else { return false };
    host == on && report.progress.state == TaskState::Running
}

/// Whether a command asks for the deletion of a volume, or continues such a request.
fn deletes(command: &Command, state: &State, key: &VolumeKey) -> bool {
    let Command::Volume(command) = command else {
        return state.tenants.get(&key.tenant).is_none_or(|tenant| tenant.meta.deletion.is_some());
    };
    match &**command {
        VolumeCommand::Delete(named) => named == key,
        VolumeCommand::DeleteWithDeployment { tenant, deployment, .. } => {
            (tenant, deployment) == (&key.tenant, &key.deployment)
        }
        VolumeCommand::ReportClaims { .. } => {
            is_deleted_with_owner(state, &key.tenant, &key.deployment)
        }
        _ => false,
    }
}

/// Whether a tenant is being deleted, or a deployment with its volumes.
pub(super) fn is_deleted_with_owner(state: &State, tenant: &Name, deployment: &Name) -> bool {
    let mut conditions =
        state.deployment(tenant, deployment).into_iter().flat_map(|row| row.conditions.iter());
    conditions.any(|condition| condition.kind == "DeletesVolumes")
        || state.tenants.get(tenant).is_none_or(|row| row.meta.deletion.is_some())
}

/// Whether a claim goes with its Kubernetes, or has vanished while no release needed its data.
fn may_vanish(state: &State, command: &Command, key: &VolumeKey, before: Option<&Row>) -> bool {
    let Some(Row::Volume(copy)) = before else { return false };
    let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
    let is_needed = |facts: model::ClaimFacts| {
        facts.has_data()
            && !facts.is_unused
            && state.deployment_clusters.contains(&at)
            && state.current_copy(key.clone()).is_none_or(|(_, other)| other.used < copy.used)
            && copy.used > model::Revision(0)
    };
    copy.claim.is_some_and(|facts| match command {
        Command::Infrastructure(command) => {
            matches!(**command, model::InfrastructureCommand::Report { .. })
        }
        Command::Volume(command) => {
            matches!(**command, VolumeCommand::ReportMissing { .. }) && !is_needed(facts)
        }
        _ => false,
    })
}

/// Checks that only a request for it leaves the deletion of a deployment's volumes to steps.
fn recorded_on_request(command: &Command, applied: &ApplyResult) -> OracleResult {
    for event in &applied.events {
        let model::Event::Work(event) = event else { continue };
        let model::WorkEvent::Added { tenant: of, work } = &**event else { continue };
        let model::Work::Deployment(name, model::DeploymentWork::Volumes) = work else { continue };
        let is_asked = matches!(command, Command::Volume(own) if matches!(
            &**own,
            VolumeCommand::DeleteWithDeployment { tenant, deployment, .. }
                if (tenant, deployment) == (of, name)
        ));
        if !is_asked {
            return Err(format!("the volumes of {name} are to be deleted by {command:?}"));
        }
    }
    Ok(())
}

/// Whether an earlier request has left the deletion of a volume to the steps of this entry.
fn was_recorded(applied: &ApplyResult, key: &VolumeKey) -> bool {
    let work = model::Work::Deployment(key.deployment.clone(), model::DeploymentWork::Volumes);
    applied.changes.iter().any(|change| match &change.before {
        Some(Row::Tenant(row)) if row.meta.name == key.tenant => row
            .pending
            .as_deref()
            .is_some_and(|pending| pending.has(&work) || pending.has(&model::Work::Deletion)),
        _ => false,
    })
}

/// Checks a new order against the hosts that have the job's data.
fn stays_with_data(
    data: &mut DataHosts,
    state: &State,
    job: &JobKey,
    copy: &Placement,
) -> OracleResult {
    let workload = &copy.scheduled.workload;
    for id in mounted(job, workload) {
        let key = VolumeKey::of(job, id, &copy.host);
        let row = state
            .volumes
            .get(&key)
            .ok_or_else(|| format!("{job} uses {key}, which is not listed"))?;
        let Some(old) =
            data.insert(anywhere(&key), copy.host.clone()).filter(|old| *old != copy.host)
        else {
            continue;
        };
        let left = VolumeKey { host: old.clone(), ..key.clone() };
        if !may_leave(state, job, &left, workload.on_disconnect) {
            return Err(format!("{job} goes to {}, and leaves its data on {old}", copy.host));
        }
        if row.left_on.as_ref() != Some(&old) {
            return Err(format!(
                "{job} left its data on {old}, and its volume says {:?}",
                row.left_on
            ));
        }
    }
    Ok(())
}

/// Whether a job has the consent to go without a copy.
fn may_leave(state: &State, job: &JobKey, left: &VolumeKey, policy: OnDisconnect) -> bool {
    let copy = state.volumes.get(left);
    let needs_none = state.is_before(18)
        || state.fails_over_without_data(job)
        || copy.is_none_or(|copy| *copy.awaits_first_use);
    copy.is_some_and(|copy| copy.given_up_in.is_some())
        || state.host(&job.tenant, &left.host).is_some_and(|row| *row.draining && !*row.sends_data)
        || needs_none && is_given_up(state, job, &left.host, policy)
}

/// Whether an operator, or the job's policy, asks for another host.
pub(super) fn is_given_up(state: &State, job: &JobKey, host: &Name, policy: OnDisconnect) -> bool {
    let Some(row) = state.host(&job.tenant, host) else { return true };
    let is_member = state
        .cluster(&job.tenant, &job.cluster)
        .is_some_and(|cluster| cluster.spec.members.contains(host));
    let is_lost = !matches!(row.contact, Contact::Connected { .. });
    !is_member
        || *row.draining && !*row.sends_data
        || row.declared_lost
        || row.meta.deletion.is_some()
        || row.state == HostState::Untrusted
        || is_lost && policy != OnDisconnect::KeepRunning
}
