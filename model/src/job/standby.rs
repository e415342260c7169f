//! Keeps the copy of an application that an update removes from its group, until the new version has proved healthy.
//!
//! Such a copy is on standby. Its order is inactive, but its host may run it until it reports it as stopped: while the new
//! version downloads, and again after a fallback. Because the placement stays, the job starts on no other host, and a
//! rollback finds it in place. It gives its resources and ports to the new version, whose orders can therefore reach the
//! host before anything stops.

use crate::{
    Job, JobKey, Placement, Slot, State, Workload, expected_workload,
    job::feasible::belongs,
    job::update::{is_room_coming, stays},
};
use std::sync::Arc;

/// One job of each application that the cluster should run, as near to `key` as possible.
pub(super) fn neighbours(state: &State, key: &JobKey) -> Vec<(JobKey, Arc<Workload>)> {
    let JobKey { tenant, deployment, cluster, .. } = key;
    let at = (tenant.clone(), deployment.clone(), cluster.clone());
    let rows = state.deployment(tenant, deployment).zip(state.deployment_clusters.get(&at));
    let Some((row, part)) = rows else { return Vec::new() };
    let all = state.workloads_of(tenant, deployment, row.revision_on(part));
    all.filter_map(|((.., application), _)| {
        [key.slot.clone(), Slot::Partition(0)].into_iter().find_map(|slot| {
            let job = JobKey { application: application.clone(), slot, ..key.clone() };
            expected_workload(state, &job).map(|workload| (job, workload))
        })
    })
    .collect()
}

/// Whether the copy of a retired job belongs on standby: its application is gone, and its group stays on this host.
pub(crate) fn is_due(state: &State, key: &JobKey, copy: &Placement) -> bool {
    let own = &copy.scheduled.workload.process;
    let Some(host) = own.group.as_ref().and_then(|_| state.host(&key.tenant, &copy.host)) else {
        return false;
    };
    if state.is_before(16)
        || host.agent.feature_level < 16
        || belongs(state, key, &copy.host).is_err()
    {
        return false;
    }
    let all = neighbours(state, key);
    let is_here_or_coming = |member: &JobKey| {
        let copies = state.jobs.get(member).map_or(&[][..], |job| &job.placements);
        let mut kept = copies.iter().filter(|other| other.scheduled.active || *other.standby);
        copies.is_empty() && !*host.draining || kept.any(|other| other.host == copy.host)
    };
    // A fallback would not end an application outside the group, which may have taken over the data.
    let is_taken_over = all.iter().any(|(other, workload)| {
        other.application == key.application
            || workload.process.group != own.group && workload.process.shares_data(own, true)
    });
    let mut members = all.iter().filter(|(_, workload)| workload.process.group == own.group);
    !is_taken_over && members.any(|(member, _)| is_here_or_coming(member))
}

/// Whether a job has a copy on standby that its host must not run again.
pub(crate) fn must_end(state: &State, key: &JobKey, job: &Job) -> bool {
    let mut copies = job.placements.iter().filter(|copy| *copy.standby);
    copies.any(|copy| {
        job.active
            || expected_workload(state, key).is_none() && !is_due(state, key, copy)
            // Its successors wait for the restore, so they would never prove healthy.
            || !state.is_before(18) && state.must_stop_for_restore(key, copy)
    })
}

/// Whether a rollback has yet to take the resources or ports of this job's copy on standby from other jobs.
pub(crate) fn awaits_room(state: &State, key: &JobKey, job: &Job, workload: &Workload) -> bool {
    let mut copies = job.placements.iter().filter(|copy| *copy.standby);
    copies.any(|copy| {
        // Its successor has to get the order to stop first, or both would run.
        let is_successor = |(other, row): (&JobKey, &Job)| {
            other.deployment == key.deployment
                && row.active
                && expected_workload(state, other).is_none()
        };
        state.jobs_on(&key.tenant, &copy.host).any(is_successor)
            || !stays(state, key, copy, workload) && is_room_coming(state, key, &copy.host)
    })
}
