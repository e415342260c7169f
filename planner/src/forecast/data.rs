//! The data that jobs lose sight of by a change.
//!
//! A job loses sight of its data when its host is given up and cannot send it, when the job no longer mounts a volume or
//! is removed, and when the volume is deleted. A job that an operator stops keeps its data.

use model::{
    JobKey, Key, Name, Placement, ReplicaMode, RowChange, Slot, State, VolumeId, VolumeKey,
    Workload, bound_hosts, expected_workload,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Items of one loss that are named.
const NAMED_MAX: usize = 100;

/// The reason why data is out of sight, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DataFate {
    /// It is deleted.
    Deleted,
    /// It stays on its host, and its owner starts elsewhere without it.
    LeftBehind,
    /// It stays on its host, and its owner waits for it.
    Awaited,
    /// Its job runs on, and no longer mounts it.
    Unmounted,
    /// Its job is removed.
    Unused,
}

/// The data of one job, or one volume that is deleted or that no job has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostData {
    /// The job.
    pub job: Option<JobKey>,
    /// The host that has the data.
    pub host: Name,
    /// The volumes. The data folder of a job may be among them before its agent has found files in it.
    pub volumes: Vec<VolumeKey>,
}

/// Data with the same fate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataLoss {
    /// The first items.
    pub first: Vec<LostData>,
    /// Number of all items.
    pub total: usize,
    /// Whether they are on more than one host.
    pub is_spread: bool,
}

/// Collects the losses between two states.
pub(super) struct Losses<'a> {
    before: &'a State,
    after: &'a State,
    found: BTreeMap<(DataFate, bool), DataLoss>,
    /// The copies whose fate follows from that of a job.
    of_jobs: BTreeSet<VolumeKey>,
}

impl<'a> Losses<'a> {
    pub(super) fn new(before: &'a State, after: &'a State) -> Self {
        Self { before, after, found: BTreeMap::new(), of_jobs: BTreeSet::new() }
    }

    /// Looks at all jobs that a deployment has on one cluster, before or after the change.
    pub(super) fn add_jobs(&mut self, keys: &BTreeSet<JobKey>) {
        let (before, after) = (self.before, self.after);
        let mounted = std::cell::LazyCell::new(|| {
            let of = |key: &JobKey| Some(after.declared_volumes(key, &*wanted(after, key)?));
            let unstarted = keys.first().map(|key| first_jobs(after, key)).unwrap_or_default();
            keys.iter().chain(&unstarted).filter_map(of).flatten().collect::<BTreeSet<VolumeId>>()
        });
        for key in keys {
            let copy = before.jobs.get(key).and_then(|job| job.placements.last());
            let Some((copy, old)) = copy.zip(wanted(before, key)) else { continue };
            let new = wanted(after, key);
            let moves = new.as_ref().is_some_and(|new| self.moves(key, &copy.host, [&old, new]));
            let mut volumes = self.data_of(key, copy, &old, moves);
            self.of_jobs.extend(volumes.iter().cloned());
            // `finish` lists deleted volumes one by one.
            volumes.retain(|volume| !self.is_deleted(volume));
            let fate = if let Some(new) = new.as_ref().filter(|_| moves) {
                let is_reached = after.host(&key.tenant, &copy.host).is_some_and(model::in_contact);
                if is_reached && after.stays_until_moved(key, &copy.host) {
                    continue;
                }
                // The rows of a deleted host stay, as losses.
                let waits = bound_hosts(after, key, new).contains(&copy.host);
                if waits { DataFate::Awaited } else { DataFate::LeftBehind }
            } else if let Some(new) = &new {
                let kept = after.volumes_of_job(key, new);
                volumes.retain(|volume| !kept.contains(&volume.id));
                DataFate::Unmounted
            } else {
                // A renamed application takes over a named volume, but no other host's copy of it.
                let is_shared = !matches!(key.slot, Slot::Host(_));
                volumes.retain(|volume| !(is_shared && mounted.contains(&volume.id)));
                DataFate::Unused
            };
            if !volumes.is_empty() {
                self.add(
                    fate,
                    LostData { job: Some(key.clone()), host: copy.host.clone(), volumes },
                );
            }
        }
    }

    /// Adds deleted volumes, and those that no job has: of schedules, of removed jobs, and earlier copies.
    pub(super) fn finish(mut self, changes: &[RowChange]) -> BTreeMap<(DataFate, bool), DataLoss> {
        let (before, after) = (self.before, self.after);
        let mut copies: BTreeSet<&VolumeKey> = BTreeSet::new();
        for change in changes {
            match &change.key {
                Key::Volume(key) => copies.extend(before.copies_of(key.clone()).map(|(at, _)| at)),
                Key::Host(tenant, host) => {
                    copies.extend(before.volumes_on(tenant, host).map(|(at, _)| at));
                }
                Key::Cluster(tenant, name) => {
                    let cluster = before.cluster(tenant, name);
                    for host in cluster.into_iter().flat_map(|row| &row.spec.members) {
                        copies.extend(before.volumes_on(tenant, host).map(|(at, _)| at));
                    }
                }
                _ => {}
            }
        }
        for key in copies {
            let is_current =
                |state: &State| state.current_copy(key.clone()).is_some_and(|(at, _)| at == key);
            let is_left = || {
                is_current(before)
                    && !key.id.is_replaced()
                    && before.volumes.get(key).is_some_and(|copy| !copy.is_lost())
                    && (!is_current(after)
                        || self.is_given_up((&key.tenant, &key.cluster), &key.host))
            };
            let fate = if self.is_deleted(key) {
                DataFate::Deleted
            } else if !self.of_jobs.contains(key) && is_left() {
                let is_kept = !after.is_before(18)
                    && is_current(after)
                    && !after.host(&key.tenant, &key.host).is_some_and(leaves_data);
                if is_kept { DataFate::Awaited } else { DataFate::LeftBehind }
            } else {
                continue;
            };
            self.add(
                fate,
                LostData { job: None, host: key.host.clone(), volumes: vec![key.clone()] },
            );
        }
        self.found
    }

    fn add(&mut self, fate: DataFate, item: LostData) {
        let loss = self.found.entry((fate, item.job.is_some())).or_default();
        loss.total += 1;
        loss.is_spread |= loss.first.first().is_some_and(|first| first.host != item.host);
        if loss.first.len() < NAMED_MAX {
            loss.first.push(item);
        }
    }

    /// The volumes that a job has on its host. An agent reports a data folder only some time after its first file, and
    /// an outdated agent may report nothing.
    fn data_of(
        &self,
        key: &JobKey,
        copy: &Placement,
        old: &Workload,
        moves: bool,
    ) -> Vec<VolumeKey> {
        let state = self.before;
        let is_unreported =
            state.host(&key.tenant, &copy.host).is_none_or(model::Host::has_outdated_agent);
        let has_data = |volume: &VolumeKey| match state.volumes.get(volume) {
            Some(row) => !row.deleting,
            None if volume.id.is_data_folder() => {
                (moves || is_unreported) && old.serving.copies != ReplicaMode::Stateless
            }
            None => is_unreported,
        };
        let all = state.volumes_of_job(key, old).into_iter();
        all.map(|id| VolumeKey::of(key, id, &copy.host)).filter(has_data).collect()
    }

    fn is_deleted(&self, key: &VolumeKey) -> bool {
        let is_own = |copy: &&model::StoredVolume| copy.claim.is_none_or(|facts| !facts.is_foreign);
        self.before.volumes.get(key).filter(is_own).is_some_and(|copy| !copy.deleting)
            && self.after.volumes.get(key).is_some_and(|copy| copy.deleting)
    }

    /// Whether the change sends a job away from `host`, now or when another one has room.
    fn moves(&self, key: &JobKey, host: &Name, [old, new]: [&Workload; 2]) -> bool {
        let is_released = || {
            let consents = |state: &State| state.fails_over_without_data(key);
            (old.on_disconnect != new.on_disconnect
                || consents(self.before) != consents(self.after))
                && bound_hosts(self.before, key, old).contains(host)
                && !bound_hosts(self.after, key, new).contains(host)
        };
        !matches!(key.slot, Slot::Host(_))
            && (self.is_given_up((&key.tenant, &key.cluster), host) || is_released())
    }

    /// Whether the change adds a reason why the jobs of a cluster cannot stay with the data on a host.
    fn is_given_up(&self, (tenant, cluster): (&Name, &Name), host: &Name) -> bool {
        let reasons = |state: &State| {
            let row = state.host(tenant, host);
            [
                state.cluster_of(tenant, host) != Some(cluster),
                state.cluster(tenant, cluster).is_none_or(|row| row.meta.deletion.is_some()),
                row.is_none_or(|row| row.meta.deletion.is_some()),
                row.is_some_and(leaves_data),
                row.is_some_and(|row| row.declared_lost),
            ]
        };
        reasons(self.before).into_iter().zip(reasons(self.after)).any(|(was, is)| is && !was)
    }
}

fn leaves_data(host: &model::Host) -> bool {
    *host.draining && !*host.sends_data
}

/// The workload of a job, or the one with which a stopped job would start again.
fn wanted(state: &State, key: &JobKey) -> Option<Arc<Workload>> {
    expected_workload(state, key).or_else(|| {
        let row = state.deployment(&key.tenant, &key.deployment)?;
        let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
        let part = state.deployment_clusters.get(&at).filter(|part| {
            part.targeted && row.meta.deletion.is_none() && row.spec.is_stopped_on(&key.cluster)
        })?;
        let mut all = state.workloads_of(&key.tenant, &key.deployment, row.revision_on(part));
        let found = all.find(|((.., application), _)| *application == key.application);
        found.map(|(_, workload)| workload.clone())
    })
}

/// The first job of each application beside `key`. A stopped cluster gets no job of a new application until it starts.
fn first_jobs(state: &State, key: &JobKey) -> Vec<JobKey> {
    let Some(row) = state.deployment(&key.tenant, &key.deployment) else { return Vec::new() };
    let all = state.workloads_of(&key.tenant, &key.deployment, row.workload_revision);
    let job = |application: &Name| JobKey {
        application: application.clone(),
        slot: Slot::Partition(0),
        ..key.clone()
    };
    all.map(|((.., application), _)| job(application)).collect()
}
