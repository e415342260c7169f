//! Volumes that must not begin empty: external ones, and those that take the place of an unnamed volume with data.
//!
//! In place of its first copy, such a volume gets a row that counts as lost. Its jobs wait as after any other loss, until
//! an import or a restore fills it, or an operator accepts that it is empty. They wait in the same way for a volume that
//! is mounted again after a rename, because its data is outdated.

use super::{StoredVolume, VolumeId, VolumeKey};
use crate::{Hold, JobKey, LossCause, Name, Revision, Slot, State, Workload};

/// The data with which a new volume has to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpectedData<'a> {
    /// It comes from outside of muster.
    External,
    /// This unnamed volume had the same path, and is no longer mounted.
    Earlier(&'a VolumeKey),
}

/// A volume at one path of an application. Unnamed ones have the first slot.
pub(crate) struct Mount {
    pub(crate) application: Name,
    pub(crate) path: String,
    pub(crate) id: VolumeId,
    is_external: bool,
}

impl VolumeId {
    /// The same volume of another replica.
    pub(crate) fn in_slot(&self, slot: &Slot) -> Self {
        let mut id = self.clone();
        if let Self::OfJob { slot: own, .. } = &mut id {
            own.clone_from(slot);
        }
        id
    }
}

impl Mount {
    /// Whether it mounts this volume in any replica.
    pub(crate) fn is(&self, id: &VolumeId) -> bool {
        self.id == id.in_slot(&Slot::Partition(0))
    }
}

impl StoredVolume {
    /// Whether the row only stands for data that has yet to arrive.
    pub fn is_awaited(&self) -> bool {
        let is_first = |cause| matches!(cause, LossCause::External | LossCause::Renamed);
        self.doubt.is_some() && self.loss.as_ref().is_some_and(|loss| is_first(loss.cause))
    }

    /// Whether the volume that was mounted in its place has newer data.
    pub fn is_outdated(&self) -> bool {
        self.loss.as_ref().is_some_and(|loss| loss.cause == LossCause::Outdated)
    }
}

impl State {
    /// The volumes of one spec of a deployment.
    pub(crate) fn mounts(&self, tenant: &Name, deployment: &Name, spec: Revision) -> Vec<Mount> {
        let mut all = Vec::new();
        for ((.., application), workload) in self.workloads_of(tenant, deployment, spec) {
            let job = JobKey {
                tenant: tenant.clone(),
                deployment: deployment.clone(),
                cluster: Name::first(),
                application: application.clone(),
                slot: Slot::Partition(0),
            };
            let mut add = |path: &String, id, is_external| {
                let (application, path) = (application.clone(), path.clone());
                all.push(Mount { application, path, id, is_external });
            };
            for id in self.declared_volumes(&job, workload) {
                if let VolumeId::OfJob { path, .. } = &id {
                    add(path, id.clone(), false);
                }
            }
            for volume in workload.process.volumes.iter() {
                if let Some(name) = &*volume.name {
                    add(&volume.path, VolumeId::Named(name.clone()), *volume.external);
                }
            }
        }
        all
    }

    /// The data that a volume must have before a job starts on it, under the spec of its cluster.
    pub fn expected_data(&self, key: &VolumeKey) -> Option<ExpectedData<'_>> {
        let VolumeKey { tenant, deployment, cluster, .. } = key;
        let at = (tenant.clone(), deployment.clone(), cluster.clone());
        let spec =
            self.deployment(tenant, deployment)?.revision_on(self.deployment_clusters.get(&at)?);
        let mounts = self.mounts(tenant, deployment, spec);
        let own = || mounts.iter().filter(|mount| mount.is(&key.id));
        if own().any(|mount| mount.is_external) {
            return Some(ExpectedData::External);
        }
        let earlier = self.volumes_in(tenant, deployment, cluster).find(|(other, copy)| {
            let VolumeId::OfJob { slot, path, .. } = &other.id else { return false };
            own().any(|mount| mount.path == *path)
                && key.id.in_slot(slot) == key.id
                && !mounts.iter().any(|mount| mount.is(&other.id))
                && self.is_live_copy(other)
                && !copy.is_lost()
                && (other.host == key.host || !self.is_per_host(other))
        });
        earlier.map(|(other, _)| ExpectedData::Earlier(other))
    }

    /// The rows of a volume that matter to a job on the host of `key`.
    fn copies_for(&self, key: &VolumeKey) -> impl Iterator<Item = &StoredVolume> {
        let all = self.copies_of(key.clone()).filter(|(_, copy)| !copy.deleting);
        all.filter(move |(at, _)| at.host == key.host || !self.is_per_host(key))
            .map(|(_, copy)| copy)
    }

    /// Whether a volume has data, has lost it, or is waiting for it.
    pub(crate) fn is_known(&self, key: &VolumeKey) -> bool {
        // A restore makes its rows before it has any data.
        self.copies_for(key).any(|copy| copy.used > Revision(0) || copy.shown_restore().is_none())
    }

    /// Whether a deployment has a volume whose data has yet to arrive.
    pub(crate) fn awaits_data(&self, tenant: &Name, deployment: &Name) -> bool {
        let all = self.index.losses.range(VolumeKey::first(tenant, Some(deployment))..);
        let mut own = all.take_while(|key| key.tenant == *tenant && key.deployment == *deployment);
        own.any(|key| {
            self.volumes.get(key).is_some_and(|copy| copy.is_awaited() || copy.is_outdated())
        })
    }

    /// The first volume of a workload whose data has yet to arrive.
    pub(crate) fn volume_hold(&self, job: &JobKey, workload: &Workload) -> Option<Hold<'_>> {
        if self.index.losses.is_empty() {
            return None;
        }
        let host = if let Slot::Host(host) = &job.slot { host.clone() } else { Name::first() };
        let all = self.declared_volumes(job, workload).into_iter();
        all.map(|id| VolumeKey::of(job, id, &host)).find_map(|key| {
            if self.copies_for(&key).any(StoredVolume::is_outdated) {
                return Some(Hold::OutdatedVolume(key.to_string()));
            }
            let is_awaited = self.copies_for(&key).any(StoredVolume::is_awaited);
            (is_awaited && self.expected_data(&key).is_some())
                .then(|| Hold::Volume(key.to_string()))
        })
    }
}
