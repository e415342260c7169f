//! A new placement breaks no hard constraint at its revision. The check does not use the function by which
//! the model decides.

use super::OracleResult;
use model::{
    Contact, HostState, JobKey, Key, Name, OnDisconnect, Placement, Row, RowChange, State, Workload,
};

/// Checks every job that got a host.
pub(super) fn suits(state: &State, changes: &[RowChange]) -> OracleResult {
    for change in changes {
        let (Key::Job(key), Some(Row::Job(job))) = (&change.key, &change.after) else { continue };
        let before = match &change.before {
            Some(Row::Job(before)) => &before.placements[..],
            _ => &[],
        };
        // A copy from before a restore runs already, also on a host that the backup has as cordoned.
        let is_new = |copy: &&Placement| {
            before.iter().all(|placement| placement.assignment != copy.assignment)
                && copy.assignment.0 > state.globals.restored_at.0.0
        };
        for Placement { host, .. } in job.placements.iter().filter(is_new) {
            one(state, key, host).map_err(|why| format!("{key} was given {host}: {why}"))?;
        }
    }
    Ok(())
}

fn one(state: &State, key: &JobKey, host: &Name) -> OracleResult {
    let (Some(job), Some(row)) = (state.jobs.get(key), state.host(&key.tenant, host)) else {
        return Err("the job or the host does not exist".to_owned());
    };
    let workload = &job.workload;
    let member = state
        .cluster(&key.tenant, &key.cluster)
        .is_some_and(|cluster| cluster.spec.members.contains(host));
    let zone = row.zone.as_ref().is_some_and(|zone| workload.zones.contains(zone));
    let returns =
        row.moves.iter().any(|own| own.is_return() && own.to == *host && own.jobs.contains(key));
    let rules = [
        (member || returns, "it is not in the cluster"),
        (matches!(row.contact, Contact::Connected { .. }), "it is out of contact"),
        (!row.cordoned || returns, "it is cordoned"),
        (row.meta.deletion.is_none() || returns, "it is being deleted"),
        (row.state != HostState::Untrusted, "it is not trusted"),
        (row.drivers.contains(&workload.driver), "it lacks the driver"),
        (workload.zones.is_empty() || zone, "it is in another zone"),
        (workload.on_disconnect != OnDisconnect::Stop || row.fenced, "it cannot contain it"),
        (job.active, "the job is not to run"),
        (!is_address_taken(state, key, workload), "another deployment has its address"),
    ];
    match rules.into_iter().find(|(holds, _)| !holds) {
        Some((_, why)) => Err(why.to_owned()),
        None => Ok(()),
    }
}

fn is_address_taken(state: &State, key: &JobKey, workload: &Workload) -> bool {
    let Some(address) = state.address_of(key, workload) else { return false };
    state.jobs_in(&key.tenant, &key.cluster).any(|(other, job)| {
        other.deployment != key.deployment
            && job.active
            && job.placements.iter().any(|copy| copy.scheduled.active)
            && state.address_of(other, &job.workload).as_ref() == Some(&address)
    })
}
