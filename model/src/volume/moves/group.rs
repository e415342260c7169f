//! Finds the jobs and volumes that move together, and a host for them.

use super::DataMove;
use crate::{
    DriverKind, Group, Host, JobKey, Misfit, Name, Obstacle, ReplicaMode, Resources, Revision,
    Slot, State, StoredVolume, VolumeId, VolumeKey, Workload, bound_hosts, expected_workload,
    is_placeable, job::feasible::is_open, sharing_jobs, volume::binding::current_copies,
};
use std::{collections::BTreeSet, sync::Arc};

/// Jobs that have to share a host, with their data on a drained one.
#[derive(Clone, Debug)]
pub struct MovedGroup {
    /// Its first job. Without one, it only names the deployment and the cluster.
    pub key: JobKey,
    /// In key order.
    pub jobs: Vec<(JobKey, Arc<Workload>)>,
    /// At least one, unless it has `folders`.
    pub volumes: Vec<VolumeId>,
    /// The host folders and claims that keep it from moving, until an operator gives them up.
    pub folders: Vec<VolumeKey>,
}

pub(super) fn is_binding_folder(state: &State, key: &VolumeKey, copy: &StoredVolume) -> bool {
    key.id.never_moves()
        && !copy.is_unbound()
        && !*copy.awaits_first_use
        && !state.is_given_up(key, copy)
}

/// The host folders that bind these jobs to a host.
fn folders_on(state: &State, jobs: &[(JobKey, Arc<Workload>)], host: &Name) -> Vec<VolumeKey> {
    let all = jobs.iter().flat_map(|(key, workload)| current_copies(state, key, workload));
    let binding = all.filter(|(at, copy)| at.host == *host && is_binding_folder(state, at, copy));
    binding.map(|(at, _)| at.clone()).collect()
}

/// The [`MovedGroup::key`] of a group without jobs.
pub(super) fn stack_key(tenant: &Name, deployment: &Name, cluster: &Name) -> JobKey {
    let (tenant, deployment, cluster) = (tenant.clone(), deployment.clone(), cluster.clone());
    JobKey { tenant, deployment, cluster, application: Name::first(), slot: Slot::Partition(0) }
}

impl MovedGroup {
    /// The group of a job, without the volumes that no job mounts; `None` unless it has to take data along from the
    /// host `from`.
    pub fn of(state: &State, key: &JobKey, from: &Name) -> Option<Self> {
        state.sends_data(&key.tenant, &key.cluster, from).then(|| Self::around(state, key, from))?
    }

    fn around(state: &State, key: &JobKey, from: &Name) -> Option<Self> {
        let workload =
            expected_workload(state, key).filter(|_| !matches!(key.slot, Slot::Host(_)))?;
        let (mut jobs, mut volumes) = (sharing_jobs(state, key, &workload), BTreeSet::new());
        jobs.push((key.clone(), workload));
        jobs.sort_by(|one, other| one.0.cmp(&other.0));
        let copies = |key: &JobKey| state.jobs.get(key).map_or(&[][..], |job| &job.placements[..]);
        let is_here = |key: &JobKey| {
            // A job that has failed over keeps its old copy until that host returns.
            let replaced =
                if state.is_before(18) { 0 } else { copies(key).len().saturating_sub(1) };
            copies(key)[replaced..].iter().any(|copy| copy.host == *from)
        };
        let is_elsewhere =
            |key: &JobKey| !is_here(key) && !copies(key).is_empty() && !is_placeable(state, key);
        if is_elsewhere(key) || state.is_before(18) && jobs.iter().any(|(key, _)| is_elsewhere(key))
        {
            return None;
        }
        // The members on this host go to the others.
        jobs.retain(|(key, _)| !is_elsewhere(key));
        for (key, workload) in &jobs {
            let current = current_copies(state, key, workload).into_iter();
            volumes.extend(current.filter(|(at, _)| at.host == *from).map(|(at, _)| at.id.clone()));
            // An agent reports a data folder only some time after its first file.
            let may_have_files = is_here(key)
                && state.host(&key.tenant, from).is_some_and(Host::can_move_data)
                && workload.serving.copies != ReplicaMode::Stateless
                && workload.driver != DriverKind::Helm;
            volumes.extend(may_have_files.then(|| VolumeId::of_job(key, "")));
        }
        volumes.retain(|id| !id.never_moves());
        let folders = folders_on(state, &jobs, from);
        (!volumes.is_empty() || !folders.is_empty()).then(|| Self {
            key: jobs[0].0.clone(),
            jobs,
            volumes: Vec::from_iter(volumes),
            folders,
        })
    }

    fn of_jobs(state: &State, mut keys: BTreeSet<&JobKey>, from: &Name) -> Vec<Self> {
        let mut all = Vec::new();
        while let Some(key) = keys.pop_first() {
            let Some(group) = Self::around(state, key, from) else { continue };
            for member in group.keys() {
                keys.remove(member);
            }
            all.push(group);
        }
        all
    }

    /// The group on a host that has the jobs of a move, or else its volumes.
    pub(super) fn of_move(state: &State, tenant: &Name, own: &DataMove, on: &Name) -> Option<Self> {
        let jobs = state.jobs_of_deployment_cluster(tenant, &own.deployment, &own.cluster);
        let mut all = Self::of_jobs(state, jobs.map(|(key, _)| key).collect(), on);
        Self::add_idle(&mut all, state, &stack_key(tenant, &own.deployment, &own.cluster), on);
        let with_jobs = all.iter().position(|group| group.keys().any(|key| own.jobs.contains(key)));
        let found = with_jobs.or_else(|| all.iter().position(|group| group.is_in(state, own)))?;
        Some(all.swap_remove(found))
    }

    /// The groups that have to leave a host, with those that wait for a start.
    pub fn all_on(state: &State, tenant: &Name, from: &Name) -> Vec<Self> {
        let is_sending = |cluster: &Name| state.sends_data(tenant, cluster, from);
        let sent = state.volumes_on(tenant, from).filter(|(key, _)| is_sending(&key.cluster));
        let owners: BTreeSet<_> = sent.map(|(key, _)| (&key.deployment, &key.cluster)).collect();
        let waiting = owners
            .iter()
            .flat_map(|(name, cluster)| state.jobs_of_deployment_cluster(tenant, name, cluster))
            .filter(|(key, _)| is_placeable(state, key));
        let running = state.jobs_on(tenant, from).filter(|(key, _)| is_sending(&key.cluster));
        let keys = running.chain(waiting).map(|(key, _)| key).collect();
        let mut all = Self::of_jobs(state, keys, from);
        for (name, cluster) in &owners {
            Self::add_idle(&mut all, state, &stack_key(tenant, name, cluster), from);
        }
        all
    }

    /// The keys of its jobs.
    pub fn keys(&self) -> impl Iterator<Item = &JobKey> {
        self.jobs.iter().map(|(key, _)| key)
    }

    /// Whether this volume moves with it.
    pub fn has(&self, volume: &VolumeKey) -> bool {
        (&self.key.deployment, &self.key.cluster) == (&volume.deployment, &volume.cluster)
            && self.volumes.contains(&volume.id)
    }

    /// Whether a move has one of its jobs or volumes.
    pub(super) fn is_in(&self, state: &State, own: &DataMove) -> bool {
        self.keys().any(|key| own.jobs.contains(key))
            || !state.is_before(18) && own.sources(&self.key.tenant).any(|key| self.has(&key))
    }

    /// Why its volumes cannot go to a host, whatever its jobs need.
    fn data_obstacle(&self, state: &State, (from, to): (&Name, &Name)) -> Option<Obstacle> {
        let copy = |id: &VolumeId, host: &Name| {
            state.volumes.get(&VolumeKey::of(&self.key, id.clone(), host))
        };
        let is_split = if let Some((key, workload)) = self.jobs.first() {
            bound_hosts(state, key, workload).iter().any(|host| host != from && host != to)
        } else {
            let homes = self.homes(state, from);
            !homes.is_empty() && !homes.contains(to)
        };
        let mut copies =
            self.volumes.iter().flat_map(|id| [copy(id, from), copy(id, to)]).flatten();
        let of_copy = |copy: &StoredVolume| {
            let restoring = copy.restore.is_some().then_some(Obstacle::Restoring);
            restoring.or(copy.deleting.then_some(Obstacle::VolumeDeleting))
        };
        is_split.then_some(Obstacle::DataElsewhere).or_else(|| copies.find_map(of_copy))
    }

    /// Why a host cannot take it. The moves to that host that began `before` have their resources already.
    pub(super) fn misfit(
        &self,
        state: &State,
        (from, to): (&Name, &Name),
        before: Revision,
    ) -> Option<Misfit> {
        let key = &self.key;
        let earlier =
            state.moves_of(&key.tenant, to).filter(|own| own.to == *to && own.id < before);
        let jobs = earlier.flat_map(|own| &own.jobs).filter_map(|key| state.jobs.get(key));
        let add = |sum: Resources, job: &crate::Job| sum.plus(job.workload.reserved());
        let usage = jobs.fold(state.usage(&key.tenant, to), add);
        let is_old = state.host(&key.tenant, to).is_some_and(|row| !row.can_move_data());
        let whole = match self.jobs.first() {
            Some((_, workload)) => Group::around(state, key, workload).fits_whole(to, usage).err(),
            None => self.could_start(state, to).err().map(Misfit::from),
        };
        let of_data = || self.data_obstacle(state, (from, to)).filter(|_| !state.is_before(18));
        whole
            .or_else(|| of_data().map(Misfit::from))
            .or_else(|| is_open(state, key, to, state.takes_back(key, to)).err().map(Misfit::from))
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
        self.target_except(state, from, &[])
    }

    pub(super) fn target_except<'a>(
        &self,
        state: &'a State,
        from: &Name,
        unfit: &[Name],
    ) -> Result<&'a Name, Option<(&'a Name, Misfit)>> {
        let JobKey { tenant, cluster, .. } = &self.key;
        let members = state.cluster(tenant, cluster).into_iter().flat_map(|row| &row.spec.members);
        let mut hosts: Vec<&Name> =
            members.filter(|host| *host != from && !unfit.contains(host)).collect();
        let homes = self.homes(state, from);
        hosts.sort_by_cached_key(|host| {
            let moves = state.moves_of(tenant, host).count() as u64;
            (!homes.contains(*host), state.number_of_jobs_on(tenant, host) + moves)
        });
        let mut first = None;
        for host in hosts {
            match self.misfit(state, (from, host), Revision(u64::MAX)) {
                None => return Ok(host),
                Some(misfit) => first = first.or(Some((host, misfit))),
            }
        }
        Err(first)
    }
}
