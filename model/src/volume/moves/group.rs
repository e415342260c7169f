//! Finds the jobs and volumes that move together, and a host for them.

use crate::{
    DriverKind, Group, Host, JobKey, Misfit, Name, Obstacle, ReplicaMode, Resources, Revision,
    Slot, State, VolumeId, VolumeKey, Workload, expected_workload, is_placeable,
    job::feasible::is_open, sharing_jobs, volume::binding::current_copies,
};
use std::{collections::BTreeSet, sync::Arc};

/// Jobs that have to share a host, with their data on a drained one.
#[derive(Clone, Debug)]
pub struct MovedGroup {
    /// At least one, in key order.
    pub jobs: Vec<(JobKey, Arc<Workload>)>,
    /// At least one, unless it has `folders`.
    pub volumes: Vec<VolumeId>,
    /// The host folders that keep it from moving, until an operator gives them up.
    pub folders: Vec<VolumeKey>,
}

/// The host folders that bind these jobs to a host.
fn folders_on(state: &State, jobs: &[(JobKey, Arc<Workload>)], host: &Name) -> Vec<VolumeKey> {
    let all = jobs.iter().flat_map(|(key, workload)| current_copies(state, key, workload));
    let binding = all.filter(|(at, copy)| {
        at.host == *host
            && at.id.host_folder().is_some()
            && !*copy.awaits_first_use
            && !state.is_given_up(at, copy)
    });
    binding.map(|(at, _)| at.clone()).collect()
}

impl MovedGroup {
    /// The group of a job; `None` unless it has to take data along from the host `from`.
    pub fn of(state: &State, key: &JobKey, from: &Name) -> Option<Self> {
        if !state.sends_data(&key.tenant, &key.cluster, from) || matches!(key.slot, Slot::Host(_)) {
            return None;
        }
        let workload = expected_workload(state, key)?;
        let (mut jobs, mut volumes) = (sharing_jobs(state, key, &workload), BTreeSet::new());
        jobs.push((key.clone(), workload));
        jobs.sort_by(|one, other| one.0.cmp(&other.0));
        for (key, workload) in &jobs {
            let copies = state.jobs.get(key).map_or(&[][..], |job| &job.placements[..]);
            // A job that has failed over keeps its old copy until that host returns.
            let replaced = if state.is_before(18) { 0 } else { copies.len().saturating_sub(1) };
            let is_here = copies[replaced..].iter().any(|copy| copy.host == *from);
            if !is_here && !copies.is_empty() && !is_placeable(state, key) {
                return None;
            }
            let current = current_copies(state, key, workload).into_iter();
            volumes.extend(current.filter(|(at, _)| at.host == *from).map(|(at, _)| at.id.clone()));
            // An agent reports a data folder only some time after its first file.
            let may_have_files = is_here
                && state.host(&key.tenant, from).is_some_and(Host::can_move_data)
                && workload.serving.copies != ReplicaMode::Stateless
                && workload.driver != DriverKind::Helm;
            volumes.extend(may_have_files.then(|| VolumeId::of_job(key, "")));
        }
        volumes.retain(|id| id.host_folder().is_none());
        let folders = folders_on(state, &jobs, from);
        (!volumes.is_empty() || !folders.is_empty()).then(|| Self {
            jobs,
            volumes: Vec::from_iter(volumes),
            folders,
        })
    }

    /// The groups that have to leave a host, with those that wait for a start.
    pub fn all_on(state: &State, tenant: &Name, from: &Name) -> Vec<Self> {
        let mut all = Vec::<Self>::new();
        let is_sending = |cluster: &Name| state.sends_data(tenant, cluster, from);
        let sent = state.volumes_on(tenant, from).filter(|(key, _)| is_sending(&key.cluster));
        let owners: BTreeSet<_> = sent.map(|(key, _)| (&key.deployment, &key.cluster)).collect();
        let waiting = owners
            .into_iter()
            .flat_map(|(name, cluster)| state.jobs_of_deployment_cluster(tenant, name, cluster))
            .filter(|(key, _)| is_placeable(state, key));
        let running = state.jobs_on(tenant, from).filter(|(key, _)| is_sending(&key.cluster));
        let mut keys: BTreeSet<&JobKey> = running.chain(waiting).map(|(key, _)| key).collect();
        while let Some(key) = keys.pop_first() {
            let Some(group) = Self::of(state, key, from) else { continue };
            for member in group.keys() {
                keys.remove(member);
            }
            all.push(group);
        }
        all
    }

    /// The keys of its jobs.
    pub fn keys(&self) -> impl Iterator<Item = &JobKey> {
        self.jobs.iter().map(|(key, _)| key)
    }

    /// Whether one of its jobs mounts this volume.
    pub fn has(&self, volume: &VolumeKey) -> bool {
        self.jobs[0].0.deployment == volume.deployment && self.volumes.contains(&volume.id)
    }

    /// Why a host cannot take it. The moves to that host that began `before` have their resources already.
    pub(super) fn misfit(&self, state: &State, to: &Name, before: Revision) -> Option<Misfit> {
        let (key, workload) = &self.jobs[0];
        let earlier =
            state.moves_of(&key.tenant, to).filter(|own| own.to == *to && own.id < before);
        let jobs = earlier.flat_map(|own| &own.jobs).filter_map(|key| state.jobs.get(key));
        let add = |sum: Resources, job: &crate::Job| sum.plus(job.workload.reserved());
        let usage = jobs.fold(state.usage(&key.tenant, to), add);
        let is_old = state.host(&key.tenant, to).is_some_and(|row| !row.can_move_data());
        let whole = Group::around(state, key, workload).fits_whole(to, usage).err();
        whole
            .or_else(|| is_open(state, key, to, false).err().map(Misfit::from))
            .or_else(|| is_old.then(|| Obstacle::AgentTooOld.into()))
    }

    /// The host that it would move to now.
    ///
    /// # Errors
    /// Another member of the cluster with its obstacle, if there is one.
    pub fn target<'a>(
        &self,
        state: &'a State,
        from: &Name,
    ) -> Result<&'a Name, Option<(&'a Name, Misfit)>> {
        let JobKey { tenant, cluster, .. } = &self.jobs[0].0;
        let members = state.cluster(tenant, cluster).into_iter().flat_map(|row| &row.spec.members);
        let mut hosts: Vec<&Name> = members.filter(|host| *host != from).collect();
        hosts.sort_by_cached_key(|host| {
            state.number_of_jobs_on(tenant, host) + state.moves_of(tenant, host).count() as u64
        });
        let mut first = None;
        for host in hosts {
            match self.misfit(state, host, Revision(u64::MAX)) {
                None => return Ok(host),
                Some(misfit) => first = first.or(Some((host, misfit))),
            }
        }
        Err(first)
    }
}
