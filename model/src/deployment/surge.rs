//! Extra copies that serve while the copies of a stateless application restart (`maxSurge`).
//!
//! They are ordinary jobs, in the slots after the last copy. They exist from the moment at which an update would restart
//! a running copy until all copies run again.

use super::{
    restart::is_due,
    workload::{expected_workload, stateless_copies},
};
use crate::{
    Deployment, DriverKind, Job, JobKey, Name, ReplicaMode, RestartPolicy, Slot, State, Workload,
    job::counts::{JobHealth, breakage, job_health},
    job::hold,
    state::index::DeploymentClusterKey,
};
use std::ops::Range;

impl Workload {
    /// Whether a further copy can run beside the others on one host. A program that may complete must not do its work twice.
    pub fn can_surge(&self) -> bool {
        self.serving.copies == ReplicaMode::Stateless
            && self.driver != DriverKind::Helm
            && self.serving.ports.values().all(Option::is_none)
            && self.process.network.iter().all(|network| network.addresses.is_empty())
            && self.process.address.is_empty()
            && *self.process.restart == RestartPolicy::Always
            // An extra copy would lack its lead or its sidecars.
            && self.process.sidecar_of.is_none()
    }
}

/// The slots of an application's extra copies.
pub(super) fn slots(row: &Deployment, application: &Name, workload: &Workload) -> Range<u32> {
    let most = *row.spec.strategy.max_surge;
    if most == 0 || !workload.can_surge() {
        return 0..0;
    }
    let copies = stateless_copies(row, application, workload);
    copies..copies + most.min(copies)
}

/// The extra copies that exist on a cluster and are to run.
pub(super) fn jobs<'a>(
    state: &'a State,
    (tenant, row): (&'a Name, &'a Deployment),
    (cluster, application): (&'a Name, &'a Name),
    workload: &Workload,
) -> impl Iterator<Item = &'a Job> + use<'a> {
    let key = |number| JobKey {
        tenant: tenant.clone(),
        deployment: row.meta.name.clone(),
        cluster: cluster.clone(),
        application: application.clone(),
        slot: Slot::Partition(number),
    };
    let all = slots(row, application, workload).filter_map(move |slot| state.jobs.get(&key(slot)));
    all.filter(|job| job.active)
}

fn in_slot(key: &JobKey, number: u32) -> JobKey {
    JobKey { slot: Slot::Partition(number), ..key.clone() }
}

fn is_up(state: &State, key: &JobKey, job: &Job) -> bool {
    matches!(job_health(state, &key.tenant, job), JobHealth::Running(_))
}

/// Whether the job of an extra slot should exist. It must not ask about room on hosts, which depends on its answer.
pub(super) fn is_wanted(
    state: &State,
    (row, key): (&Deployment, &JobKey),
    workload: &Workload,
) -> bool {
    let slots = slots(row, &key.application, workload);
    if !matches!(key.slot, Slot::Partition(number) if slots.contains(&number)) {
        return false;
    }
    // One that does not run replaces nobody, so it ends with the update that it was for.
    let serves = state.jobs.get(key).is_some_and(|job| is_up(state, key, job));
    (0..slots.start).map(|number| in_slot(key, number)).any(|key| {
        let Some((job, next)) = state.jobs.get(&key).zip(expected_workload(state, &key)) else {
            return false;
        };
        match job_health(state, &key.tenant, job) {
            JobHealth::Running(_) if state.runs_on_with(&key, &job.workload, &next) => {
                is_due(state, &key, job)
            }
            JobHealth::Running(_) => !hold::waits_for_others(state, &key, job, &next),
            JobHealth::Retired | JobHealth::Unknown { seen: false } => false,
            _ => serves,
        }
    })
}

/// Whether the restart of a running copy waits until the extra copies run.
pub(crate) fn holds_back(state: &State, key: &JobKey, job: &Job, next: &Workload) -> bool {
    let Some(row) = state.deployment(&key.tenant, &key.deployment) else { return false };
    let mut slots = slots(row, &key.application, next);
    let is_missing = |number| {
        let health =
            state.jobs.get(&in_slot(key, number)).map(|job| job_health(state, &key.tenant, job));
        !matches!(health, Some(JobHealth::Running(_) | JobHealth::Unknown { seen: false }))
    };
    matches!(key.slot, Slot::Partition(number) if number < slots.start)
        && is_up(state, key, job)
        && (!state.runs_on_with(key, &job.workload, next) || is_due(state, key, job))
        && slots.any(is_missing)
}

/// The trouble of an extra copy that keeps failing. An agent reports an update as failed only for a copy that it replaced.
pub(super) fn failure(
    state: &State,
    row: &Deployment,
    (tenant, name, cluster): &DeploymentClusterKey,
) -> Option<String> {
    if *row.spec.strategy.max_surge == 0 {
        return None;
    }
    state.workloads_of(tenant, name, row.workload_revision).find_map(
        |((.., application), workload)| {
            let extra = jobs(state, (tenant, row), (cluster, application), workload);
            let mut newest =
                extra.filter(|job| job.workload.spec_revision == row.workload_revision);
            Some(format!("app {application}: {}", newest.find_map(breakage)?))
        },
    )
}
