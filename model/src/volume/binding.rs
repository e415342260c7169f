//! Finds the host to which a job's volumes bind it.
//!
//! The current copy of a volume binds its job until the data has moved, or until the job may go without it: `leave` has
//! the rule. Jobs that share a named volume or a group are bound together.

use super::{StoredVolume, VolumeId, VolumeKey};
use crate::{
    Host, HostState, Job, JobKey, Name, Obstacle, OnDisconnect, PlantedBug, Resources, Revision,
    Slot, State, Workload,
    deployment::workload::{copies, expected_workload},
    job::feasible::{able, belongs},
    state::index::is_replaceable,
};
use std::{collections::BTreeSet, sync::Arc};

/// The current copies of a job's volumes.
pub(crate) fn current_copies<'a>(
    state: &'a State,
    key: &JobKey,
    workload: &Workload,
) -> Vec<(&'a VolumeKey, &'a StoredVolume)> {
    if state.volumes.is_empty() || matches!(key.slot, Slot::Host(_)) {
        return Vec::new();
    }
    let current = |id: VolumeId| {
        let volume = VolumeKey::of(key, id, &Name::first());
        state.current_copy(volume.clone()).or_else(|| state.inherited_folder(&volume, workload))
    };
    let copies = state.volumes_of_job(key, workload).into_iter().filter_map(current);
    copies.filter(|copy| !is_outdated(state, key, *copy) && !copy.1.is_unbound()).collect()
}

/// Whether an agent found this copy after the job had moved on. The job's newer data may have no row, because the
/// agent there is of an earlier release.
fn is_outdated(state: &State, job: &JobKey, (key, copy): (&VolumeKey, &StoredVolume)) -> bool {
    copy.used == Revision(0)
        && state.jobs.get(job).and_then(Job::last_host).is_some_and(|host| *host != key.host)
}

/// Whether data on `host` keeps the job there.
pub(super) fn binds(state: &State, key: &JobKey, workload: &Workload, host: &Name) -> bool {
    if state.is_before(18) {
        return is_held_by(state, key, workload, host);
    }
    let Some(row) = state.host(&key.tenant, host) else {
        return !state.fails_over_without_data(key);
    };
    if *row.draining && !*row.sends_data {
        // An outdated agent gets no order to stop the job.
        return *row.is_outdated && row.is_connected();
    }
    let is_lost = row.state == HostState::Untrusted || has_failed(state, key, workload, row);
    !is_lost || !state.fails_over_without_data(key)
}

/// Whether this copy keeps the job on its host.
pub(super) fn copy_binds(
    state: &State,
    key: &JobKey,
    workload: &Workload,
    (at, copy): (&VolumeKey, &StoredVolume),
) -> bool {
    // A volume that is to begin empty has nothing to lose.
    if *copy.awaits_first_use && copy.loss.is_none() {
        return is_held_by(state, key, workload, &at.host);
    }
    // The row of a host folder or a claim is that of one job, so other jobs on the host do not matter.
    let is_in_use = || {
        !at.id.never_moves()
            && state.host(&at.tenant, &at.host).is_some_and(|row| may_write(state, key, row))
    };
    binds(state, key, workload, &at.host) && (!state.is_given_up(at, copy) || is_in_use())
}

/// Whether a job would stay on `host` if it did not need its data. Below level 18 that was the rule for all jobs.
pub(super) fn is_held_by(state: &State, key: &JobKey, workload: &Workload, host: &Name) -> bool {
    let Some(row) = state.host(&key.tenant, host) else { return false };
    !has_failed(state, key, workload, row)
        && (!*row.draining || row.drains_with_data() || *row.is_outdated && row.is_connected())
        && belongs(state, key, host).is_ok()
}

/// Whether an operator or the job's policy asks for another host than this lost one.
fn has_failed(state: &State, key: &JobKey, workload: &Workload, row: &Host) -> bool {
    let is_given_up = match workload.on_disconnect {
        OnDisconnect::KeepRunning => row.declared_lost,
        OnDisconnect::Stop => !row.is_connected(),
        OnDisconnect::Replace => is_replaceable(Some(row)),
    };
    // A host that waits for a new machine has the rows of volumes that are to begin there.
    is_given_up && !may_write(state, key, row) && row.replaced.is_none()
}

/// Whether a job that may share the volumes can still run on a lost host.
fn may_write(state: &State, key: &JobKey, row: &Host) -> bool {
    let jobs = state.jobs_on(&key.tenant, &row.meta.name);
    let own = jobs.filter(|(other, _)| other.deployment == key.deployment);
    let mut placed = own.flat_map(|(_, job)| &job.placements);
    placed.any(|copy| copy.host == row.meta.name && row.may_still_run(copy))
}

/// The names of a workload's named volumes.
fn names(workload: &Workload) -> impl Iterator<Item = &Name> {
    workload.process.volumes.iter().filter_map(|volume| volume.name.as_ref())
}

/// The other jobs that have to run on the same host, because named volumes or groups link them to this one. An
/// application that is alone with its sidecars is linked to them partition by partition.
pub fn sharing_jobs(
    state: &State,
    key: &JobKey,
    workload: &Workload,
) -> Vec<(JobKey, Arc<Workload>)> {
    let mut shared: BTreeSet<&Name> = names(workload).collect();
    let mut groups: BTreeSet<&Name> = workload.process.group.iter().collect();
    if shared.is_empty() && groups.is_empty() || matches!(key.slot, Slot::Host(_)) {
        return Vec::new();
    }
    let Some(row) = state.deployment(&key.tenant, &key.deployment) else { return Vec::new() };
    // A job whose update waits may have a spec that no cluster runs any more.
    let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
    let part = state.deployment_clusters.get(&at).filter(|_| !groups.is_empty());
    let revision = part.map_or(workload.spec_revision, |part| row.revision_on(part));
    // An application stays in its earlier group until its job is updated.
    let earlier_group = |application: &Name| {
        let job =
            JobKey { application: application.clone(), slot: Slot::Partition(0), ..key.clone() };
        state.jobs.get(&job)?.workload.process.group.as_ref()
    };
    let all = state.workloads_of(&key.tenant, &key.deployment, revision);
    let mut others: Vec<_> = all
        .map(|((.., application), other)| (application, other, earlier_group(application)))
        .collect();
    let mut linked = Vec::new();
    while let Some(position) = others.iter().position(|(_, other, earlier)| {
        names(other).any(|name| shared.contains(name))
            || other.process.group.iter().chain(*earlier).any(|group| groups.contains(group))
    }) {
        let (application, other, earlier) = others.swap_remove(position);
        let is_member = |group: &Name| groups.contains(group);
        let is_leaving = earlier.is_some_and(is_member) && other.process.group.as_ref() != earlier;
        if !is_leaving {
            groups.extend(other.process.group.iter());
        }
        shared.extend(names(other));
        linked.push((application, other));
    }
    let is_spread = shared.is_empty()
        && workload.process.sidecar_of.as_ref().is_some_and(|lead| {
            linked.iter().all(|(application, other)| other.process.lead(application) == lead)
        });
    let mut jobs = Vec::new();
    for (application, other) in linked {
        let slots = match key.slot {
            Slot::Partition(own) if is_spread => own..own + 1,
            _ => 0..copies(state, (&key.tenant, row), (&key.cluster, application), other) as u32,
        };
        for slot in slots.map(Slot::Partition) {
            let job = JobKey { application: application.clone(), slot, ..key.clone() };
            if let Some(expected) = expected_workload(state, &job).filter(|_| job != *key) {
                jobs.push((job, expected));
            }
        }
    }
    jobs
}

/// The hosts to which volumes bind the job. With more than one, no host can take it.
pub fn bound_hosts(state: &State, key: &JobKey, workload: &Workload) -> BTreeSet<Name> {
    if PlantedBug::LeaveVolumeBehind.is_planted() {
        return BTreeSet::new();
    }
    let others = sharing_jobs(state, key, workload);
    let mut hosts = BTreeSet::new();
    for (owner, its_workload) in
        others.iter().map(|(key, own)| (key, &**own)).chain([(key, workload)])
    {
        // Each application consents only to the loss of its own data.
        let asked = if state.is_before(18) { key } else { owner };
        let copies = current_copies(state, owner, its_workload).into_iter();
        let binding = copies.filter(|copy| copy_binds(state, asked, workload, *copy));
        hosts.extend(binding.map(|(at, _)| at.host.clone()));
    }
    hosts
}

/// The hosts with a copy of one of the job's volumes, the one that was used last first.
pub fn hosts_with_copies(state: &State, key: &JobKey, workload: &Workload) -> Vec<Name> {
    if state.volumes.is_empty() || PlantedBug::LeaveVolumeBehind.is_planted() {
        return Vec::new();
    }
    let of = |id| state.copies_of(VolumeKey::of(key, id, &Name::first()));
    let mut all: Vec<_> = state.volumes_of_job(key, workload).into_iter().flat_map(of).collect();
    all.retain(|copy| !is_outdated(state, key, *copy));
    all.sort_by_key(|(_, copy)| std::cmp::Reverse(copy.used));
    all.into_iter().map(|(copy, _)| copy.host.clone()).collect()
}

/// Whether the job's volumes let it run on `host`.
pub(crate) fn allows(
    state: &State,
    key: &JobKey,
    workload: &Workload,
    host: &Name,
) -> Result<(), Obstacle> {
    if bound_hosts(state, key, workload).iter().any(|bound| bound != host) {
        return Err(Obstacle::DataElsewhere);
    }
    is_usable(state, key, workload, host)
}

/// Whether the job may use its own volumes on `host` now.
pub(crate) fn is_usable(
    state: &State,
    key: &JobKey,
    workload: &Workload,
    host: &Name,
) -> Result<(), Obstacle> {
    let is_here = |job: &Job| {
        job.placements.iter().any(|placement| placement.host == *host && placement.scheduled.active)
    };
    // A copy on standby still serves, and a rollback must not stop it for the rest of a download.
    let is_on_standby = |job: &Job| {
        !state.is_before(18)
            && job.placements.iter().any(|copy| copy.host == *host && *copy.standby)
    };
    if state.restore_obstacle(key, workload, Some(host)).is_some()
        && !state.jobs.get(key).is_some_and(|job| is_here(job) || is_on_standby(job))
    {
        return Err(Obstacle::Restoring);
    }
    if crate::data_doubt(state, key, workload).is_some()
        && !state.jobs.get(key).is_some_and(is_here)
    {
        return Err(Obstacle::DataInDoubt);
    }
    let is_deleted = |id: VolumeId| {
        state.volumes.get(&VolumeKey::of(key, id, host)).is_some_and(|copy| copy.deleting)
    };
    if !state.volumes.is_empty() && state.volumes_of_job(key, workload).into_iter().any(is_deleted)
    {
        Err(Obstacle::VolumeDeleting)
    } else {
        Ok(())
    }
}

/// The resources of the jobs that will follow this one to `host`. The first user of a volume chooses for all.
pub(crate) fn followers(
    state: &State,
    key: &JobKey,
    workload: &Workload,
    host: &Name,
) -> Result<Resources, Obstacle> {
    let (mut sum, others) = (Resources::default(), sharing_jobs(state, key, workload));
    if others.is_empty() || !bound_hosts(state, key, workload).is_empty() {
        return Ok(sum);
    }
    for (other, its_workload) in others {
        able(state, &other, &its_workload, host)?;
        let job = state.jobs.get(&other);
        if !job.is_some_and(|job| job.placements.iter().any(|copy| copy.host == *host)) {
            sum = sum.plus(its_workload.reserved());
        }
    }
    Ok(sum)
}
