//! Keeps a host that is being deleted until its data has left it.
//!
//! A move can end on an obstacle, and the other hosts can leave the cluster meanwhile. The request therefore records
//! that the data was to move. Only `force` or a drain without data then lets the host go with it.

use super::MovedGroup;
use crate::{
    Host, Name, State, StoredVolume, VolumeKey, job::feasible::belongs, limits::WAITING_ON_MAX,
};

impl Host {
    /// Whether it is being deleted, and stays until its data has moved.
    pub fn stays_for_its_data(&self) -> bool {
        let deletion = self.meta.deletion.as_ref();
        !self.declared_lost
            && deletion.is_some_and(|deletion| *deletion.moves_data && !deletion.force)
    }
}

impl State {
    /// Whether a cluster whose jobs or data a host has could give them another one.
    pub(crate) fn has_successor(&self, tenant: &Name, host: &Name) -> bool {
        let of_volumes = self.volumes_on(tenant, host).map(|(key, _)| &key.cluster);
        let mut clusters = self.cluster_of(tenant, host).into_iter().chain(of_volumes);
        clusters.any(|cluster| {
            let key = super::group::stack_key(tenant, &Name::first(), cluster);
            let members = self.cluster(tenant, cluster).map(|row| &row.spec.members);
            let mut members = members.into_iter().flatten();
            members.any(|other| other != host && belongs(self, &key, other).is_ok())
        })
    }

    /// The volumes that hold up the deletion of a host.
    pub(crate) fn unmoved_volumes(&self, tenant: &Name, host: &Name) -> Vec<String> {
        if !self.host(tenant, host).is_some_and(Host::stays_for_its_data) {
            return Vec::new();
        }
        let groups = MovedGroup::all_on(self, tenant, host);
        let is_needed = |key: &VolumeKey, copy: &StoredVolume| {
            groups.iter().any(|group| group.has(key) || group.folders.contains(key))
                && !copy.is_lost()
                && !*copy.awaits_first_use
                && !self.is_given_up(key, copy)
        };
        let all = self.volumes_on(tenant, host).filter(|(key, copy)| is_needed(key, copy));
        all.map(|(key, _)| format!("volumes/{key}")).take(WAITING_ON_MAX).collect()
    }

    /// Has the host of a changed copy checked, and those that may stay only for another copy of the volume.
    pub(crate) fn mark_hosts_of(&mut self, key: &VolumeKey) {
        let others = self.hosts_that_stay_for(self.copies_of(key.clone()));
        self.dirty.hosts.extend(others);
        self.dirty.hosts.insert((key.tenant.clone(), key.host.clone()));
    }

    /// The hosts of these copies whose deletion has to be checked again, because it may have waited for them.
    pub(crate) fn hosts_that_stay_for<'a>(
        &self,
        copies: impl Iterator<Item = (&'a VolumeKey, &'a StoredVolume)>,
    ) -> Vec<(Name, Name)> {
        let stays = |key: &&VolumeKey| {
            self.host(&key.tenant, &key.host).is_some_and(Host::stays_for_its_data)
        };
        let keys = copies.map(|(key, _)| key).filter(stays);
        keys.map(|key| (key.tenant.clone(), key.host.clone())).collect()
    }
}
