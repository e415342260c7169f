//! Data that a job had, and no longer has.
//!
//! A loss is noted on the copy that jobs would use now, and stays until the volume is filled or an operator accepts it.
//! A job that may go without its data starts nevertheless. A job whose own host lacks the data waits.

use super::{StoredVolume, VolumeId, VolumeKey};
use crate::{CopyConflict, Name, Phase, Placement, ReplicaMode, Revision, Slot, State, Timestamp};
use serde::{Deserialize, Serialize};

/// The note on a copy that lacks its job's data.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DataLoss {
    /// When control learned of it.
    pub since: Timestamp,
    /// The host that had the data.
    pub host: Name,
    /// The cause.
    pub cause: LossCause,
}

/// The reason why a copy lacks its job's data. Variants are appended only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LossCause {
    /// The host returned without the volume.
    Missing,
    /// The job moved to another host.
    Moved,
    /// The host was deleted.
    HostDeleted,
    /// After a restore of the control plane, the replaced machine was the host until its successor returned.
    Displaced,
    /// The volume is external, and has never had data here.
    #[serde(serialize_with = "crate::added_variant::<18, _>")]
    External,
    /// The volume takes the place of an unnamed one, which has the data.
    #[serde(serialize_with = "crate::added_variant::<18, _>")]
    Renamed,
    /// Another volume was mounted in its place, and has the newer data. Its jobs wait, although the copy may exist.
    #[serde(serialize_with = "crate::added_variant::<18, _>")]
    Outdated,
}

impl std::fmt::Display for DataLoss {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let host = &self.host;
        match self.cause {
            LossCause::Missing => write!(f, "its data is missing on host {host}"),
            LossCause::Moved => write!(f, "its data stayed on host {host}"),
            LossCause::HostDeleted => write!(f, "its data was on the deleted host {host}"),
            LossCause::External => f.write_str("it is external, and has no data yet"),
            LossCause::Renamed => write!(f, "its data is in an earlier volume on host {host}"),
            LossCause::Outdated => {
                write!(
                    f,
                    "the volume that was last mounted in its place has the data, on host {host}"
                )
            }
            LossCause::Displaced => write!(
                f,
                "after the restore of the control plane, its job ran on the replaced machine of host {host}"
            ),
        }
    }
}

impl StoredVolume {
    /// Whether the copy is known not to exist.
    pub fn is_lost(&self) -> bool {
        *self.doubt == Some(CopyConflict::Lost)
    }

    /// Its loss, unless the copy is the right one and lacks only the writes of a displaced machine.
    pub(crate) fn lack(&self) -> Option<&DataLoss> {
        self.loss.as_deref().filter(|loss| loss.cause != LossCause::Displaced)
    }

    /// Notes a loss, unless the copy lacks older data already.
    pub(crate) fn add_loss(&mut self, loss: DataLoss) {
        if self.lack().is_none() {
            self.loss.0 = Some(Box::new(loss));
        }
    }
}

impl State {
    /// The copies of a tenant with an open loss, in key order.
    pub fn losses<'a>(
        &'a self,
        tenant: &'a Name,
    ) -> impl Iterator<Item = (&'a VolumeKey, &'a StoredVolume)> {
        let keys = self.index.losses.range(VolumeKey::first(tenant, None)..);
        let own = keys.take_while(move |key| key.tenant == *tenant);
        own.filter(|key| self.open_loss(key).is_some())
            .filter_map(|key| Some((key, self.volumes.get(key)?)))
    }

    /// The loss of a copy, unless it is being deleted or a newer one has taken its place.
    pub fn open_loss(&self, key: &VolumeKey) -> Option<&DataLoss> {
        // The job of a deleted host has gone with it, and returns only with a host of that name.
        let has_job = || self.host(&key.tenant, &key.host).is_some() || !self.is_per_host(key);
        self.volumes.get(key)?.loss.as_deref().filter(|_| self.is_live_copy(key) && has_job())
    }

    /// Whether a job would use this copy.
    pub(crate) fn is_live_copy(&self, key: &VolumeKey) -> bool {
        self.volumes.get(key).is_some_and(|copy| !copy.deleting)
            && (self.is_current_copy(key) || self.is_per_host(key))
    }

    /// Whether each host has data of its own under this name.
    pub(crate) fn is_per_host(&self, key: &VolumeKey) -> bool {
        let name = match &key.id {
            VolumeId::OfJob { slot, .. } => return matches!(slot, Slot::Host(_)),
            VolumeId::Named(name) => name,
        };
        self.deployment(&key.tenant, &key.deployment).is_some_and(|row| {
            let revision = row.final_revision_on(&key.cluster);
            let mut all = self.workloads_of(&key.tenant, &key.deployment, revision);
            all.any(|(_, workload)| {
                workload.serving.copies == ReplicaMode::EveryHost
                    && workload.process.volumes.iter().any(|own| own.name.as_ref() == Some(name))
            })
        })
    }

    /// Whether the row was made for a job that has not started yet, so that its host may never have had the copy.
    pub(crate) fn is_unwritten(&self, key: &VolumeKey, copy: &StoredVolume) -> bool {
        let is_early = |placement: &Placement| {
            placement.host != key.host
                || placement.assignment.0 >= copy.used.0
                    && placement.current.as_ref().is_none_or(|now| now.phase < Phase::Starting)
        };
        let is_first = |placement: &Placement| placement.assignment.0 == copy.used.0;
        let users = || self.users_of_volume(key).filter_map(|job| self.jobs.get(job));
        if *copy.awaits_first_use {
            return true;
        }
        users().any(|job| job.placements.iter().any(is_first))
            && users().all(|job| {
                job.data_on.as_ref() != Some(&key.host) && job.placements.iter().all(is_early)
            })
    }

    /// Whether a host with volumes has lost orders that it once had, as with a wiped folder or an older image of its disk.
    /// `newest` is the revision of the orders that its agent has.
    pub fn has_forgotten_orders(&self, tenant: &Name, host: &Name, newest: Revision) -> bool {
        let is_forgotten = |placement: &Placement| {
            placement.host == *host
                && placement.current.is_some()
                && placement.assignment.0 > newest.0
        };
        let mut placements = self.jobs_on(tenant, host).flat_map(|(_, job)| &job.placements);
        let mut copies = self.volumes_on(tenant, host);
        // An outdated agent could not answer, and so would never get its upgrade.
        !self.host(tenant, host).is_some_and(crate::Host::has_outdated_agent)
            && copies.any(|(key, copy)| {
                copy.doubt.is_none()
                    && copy.restore.is_none()
                    && !self.is_unwritten(key, copy)
                    && key.id.host_folder().is_none()
            })
            && (newest == Revision(0) || placements.any(is_forgotten))
    }
}
