//! The history that data keeps of itself, and the doubts that follow from it after a restore.
//!
//! A backup does not know where jobs have gone since. So agents keep a mark beside each copy, and after a restore a host
//! gets no orders until it has reported its marks. A job that does not run waits while a host that could have newer data
//! has not reported, and while the newest known copy says that it is not the right one.
//!
//! A host whose machine or disk may be another one confirms its copies with the same report.

use super::{StoredVolume, VolumeId, VolumeKey, binding};
use crate::{
    Assignment, Contact, Digest, HostState, JobKey, Name, PlantedBug, ReplicaMode, Revision, Slot,
    State, Uid, Workload, replay, state::index::in_contact,
};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The note that an agent keeps beside a copy. A copy of an earlier release has the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct DataMark {
    /// The assignment of the last job that started on it, or the revision of its last import.
    pub revision: Revision,
    /// The uid of that job's deployment.
    pub owner: Option<Uid>,
    /// The revision at which a copy on another host last became the current one.
    pub superseded: Revision,
}

/// A copy on a host's disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FoundCopy {
    /// The copy.
    pub key: VolumeKey,
    /// Its mark.
    pub mark: DataMark,
    /// Whether it is a data folder without files.
    pub is_empty: bool,
}

/// A job that runs on a host.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RunningCopy {
    /// The job.
    pub key: JobKey,
    /// The assignment under which it runs.
    pub assignment: Assignment,
    /// Its image.
    pub image: Digest,
}

/// All data of a host, and the jobs that run on it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DataReport {
    /// Tenant.
    pub tenant: Name,
    /// Reporting host.
    pub host: Name,
    /// Its copies; `None` if it cannot list them, as on a Kubernetes cluster.
    pub copies: Option<Vec<FoundCopy>>,
    /// Its running jobs.
    pub running: Vec<RunningCopy>,
    /// Its orders whose revisions a restore has lost.
    pub newer: crate::Added<1663, Vec<crate::NewerJob>>,
}

/// The reason not to trust a copy. Variants are appended only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CopyConflict {
    /// Its host no longer has it.
    Missing,
    /// Its job has moved on to another copy.
    Superseded,
    /// A later deployment of the same name has used it.
    OtherOwner,
    /// Its host may have another disk, and has to report it.
    #[serde(serialize_with = "crate::added_variant::<16, _>")]
    Unconfirmed,
    /// Its host was asked for it, and could not list its volumes.
    #[serde(serialize_with = "crate::added_variant::<16, _>")]
    Unreadable,
    /// Its host has returned without it, or was deleted.
    #[serde(serialize_with = "crate::added_variant::<16, _>")]
    Lost,
}

impl CopyConflict {
    /// The end of a sentence about the copy.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Missing => "was deleted after the backup",
            Self::Superseded => "was left behind after the backup",
            Self::OtherOwner => "was used by another deployment of this name after the backup",
            Self::Unconfirmed => "has to be confirmed by its host",
            Self::Unreadable => "cannot be found, as when its disk is not mounted",
            Self::Lost => "is lost",
        }
    }

    /// Whether it concerns the host's disk, and not the history that a restore has lost.
    pub(crate) fn is_of_disk(self) -> bool {
        matches!(self, Self::Unconfirmed | Self::Unreadable | Self::Lost)
    }
}

/// The reason why a job might start on the wrong data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataConflict {
    /// The newest known copy. Its host is a placeholder if there is none.
    volume: VolumeKey,
    /// The hosts that have a copy.
    copies: Vec<Name>,
    cause: Cause,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Cause {
    Copy(CopyConflict),
    Unreported(Name),
    Forgotten(Name),
    Awaited,
}

impl DataConflict {
    fn new(state: &State, volume: VolumeKey, cause: Cause) -> Self {
        let all = state.copies_of(volume.clone());
        let is_stolen = |key: &VolumeKey| {
            !state.is_before(17)
                && state
                    .host(&key.tenant, &key.host)
                    .is_some_and(|row| row.state == HostState::Untrusted)
        };
        let present = all.filter(|(key, copy)| {
            !is_stolen(key)
                && !copy.deleting
                && !copy.is_lost()
                && *copy.doubt != Some(CopyConflict::Missing)
        });
        Self { copies: present.map(|(key, _)| key.host.clone()).take(8).collect(), volume, cause }
    }

    /// Whether the copy is lost.
    pub fn is_loss(&self) -> bool {
        matches!(self.cause, Cause::Copy(CopyConflict::Lost) | Cause::Awaited)
    }

    /// Whether the newest known copy is known not to be the right one.
    pub(crate) fn is_certain(&self) -> bool {
        matches!(self.cause, Cause::Copy(_) | Cause::Awaited)
    }
}

impl fmt::Display for DataConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let volume = &self.volume;
        match &self.cause {
            Cause::Copy(CopyConflict::Lost) => {
                return write!(
                    f,
                    "its volume {volume} on host {} is lost; restore or import it, or start \
                     without the data by `muster volume accept-loss {volume}`",
                    volume.host
                );
            }
            Cause::Awaited => return crate::Hold::Volume(volume.to_string()).fmt(f),
            Cause::Forgotten(host) => {
                return write!(
                    f,
                    "host {host} joined after the restored backup, and may have its volume {volume}; \
                     let it connect by `muster host approve {host}`, or delete the host"
                );
            }
            Cause::Copy(doubt) => {
                write!(f, "its volume {volume} on host {} {}", volume.host, doubt.as_str())?;
            }
            Cause::Unreported(host) => {
                write!(
                    f,
                    "host {host} has not reported since the restore, and may have newer data"
                )?;
            }
        }
        let hosts: Vec<&str> = self.copies.iter().map(Name::as_str).collect();
        let known = if hosts.is_empty() { "none".to_owned() } else { hosts.join(", ") };
        write!(f, "; known copies: {known}; `muster volume use {volume} --host HOST` chooses one")
    }
}

impl State {
    /// Whether a host has to report its data before it gets orders.
    pub fn owes_data(&self, tenant: &Name, host: &Name) -> bool {
        let is_open =
            |(_, copy): (_, &StoredVolume)| *copy.doubt == Some(CopyConflict::Unconfirmed);
        self.is_unreported(tenant, host)
            || self.volumes_on(tenant, host).any(is_open)
                && self.host(tenant, host).is_some_and(|row| row.state != HostState::Untrusted)
    }

    /// Whether a host has not reported its data since the last restore. An agent of an earlier release cannot, and owes
    /// only its connect: it may have been upgraded since the backup.
    pub(crate) fn is_unreported(&self, tenant: &Name, host: &Name) -> bool {
        let restored_at = *self.globals.restored_at;
        restored_at > Revision(0)
            && !PlantedBug::StartBeforeReports.is_planted()
            && self.host(tenant, host).is_some_and(|row| {
                *row.reported_for < restored_at
                    && row.contact != Contact::Never
                    && row.state != HostState::Untrusted
            })
    }

    /// The copies on a host whose jobs have moved on, each with the revision of that move.
    pub fn superseded_volumes(&self, tenant: &Name, host: &Name) -> Vec<(&VolumeKey, Revision)> {
        let superseded = self.volumes_on(tenant, host).filter_map(|(key, copy)| {
            let (_, current) = self.current_copy(key.clone())?;
            (!copy.deleting && current.used > copy.used).then_some((key, current.used))
        });
        superseded.collect()
    }
}

/// Why a job has to wait for its data. After a restore there is no doubt about a volume that another job is using.
pub fn data_doubt(state: &State, key: &JobKey, workload: &Workload) -> Option<DataConflict> {
    let is_in_use = |volume: &VolumeKey| {
        let mut users = state.users_of_volume(volume).filter_map(|job| state.jobs.get(job));
        !state.is_unreported(&volume.tenant, &volume.host)
            && users.any(|job| {
                job.placements
                    .iter()
                    .any(|placement| placement.host == volume.host && placement.scheduled.active)
            })
    };
    if state.is_before(16) {
        return replay::v15::data_doubt(state, key, workload, is_in_use);
    }
    doubt_of_disk(state, key, workload)
        .or_else(|| doubt_since_restore(state, key, workload, is_in_use))
}

/// Like [`data_doubt`], whether or not the data is in use.
pub(crate) fn doubt_about(
    state: &State,
    key: &JobKey,
    workload: &Workload,
) -> Option<DataConflict> {
    doubt_of_disk(state, key, workload)
        .or_else(|| doubt_since_restore(state, key, workload, |_| false))
}

/// The copy that the job's host lacks, or may lack.
fn doubt_of_disk(state: &State, key: &JobKey, workload: &Workload) -> Option<DataConflict> {
    if state.volumes.is_empty() || state.is_before(16) {
        return None;
    }
    let conflict = |volume: &VolumeKey, copy: &StoredVolume| {
        let is_open = !copy.deleting && copy.restore.is_none();
        let doubt = copy.doubt.filter(|doubt| doubt.is_of_disk() && is_open)?;
        let cause = if copy.is_awaited() { Cause::Awaited } else { Cause::Copy(doubt) };
        Some(DataConflict::new(state, volume.clone(), cause))
    };
    if let Slot::Host(host) = &key.slot {
        return state.volumes_of_job(key, workload).into_iter().find_map(|id| {
            let volume = VolumeKey::of(key, id, host);
            conflict(&volume, state.volumes.get(&volume)?)
        });
    }
    binding::current_copies(state, key, workload).into_iter().find_map(|(volume, copy)| {
        conflict(volume, copy).filter(|_| binding::copy_binds(state, key, workload, (volume, copy)))
    })
}

/// The cluster of a forgotten host is unknown, so any volume that would begin empty may be there.
fn doubt_of_forgotten_host(state: &State, key: &JobKey, id: &VolumeId) -> Option<DataConflict> {
    if state.is_before(18) {
        return None;
    }
    let row = state.forgotten_hosts(&key.tenant).into_iter().find(|row| row.has_unknown_past())?;
    let volume = VolumeKey::of(key, id.clone(), &row.meta.name);
    Some(DataConflict::new(state, volume, Cause::Forgotten(row.meta.name.clone())))
}

fn doubt_since_restore(
    state: &State,
    key: &JobKey,
    workload: &Workload,
    is_trusted: impl Fn(&VolumeKey) -> bool,
) -> Option<DataConflict> {
    let restored_at = *state.globals.restored_at;
    if restored_at == Revision(0) || matches!(key.slot, Slot::Host(_)) {
        return None;
    }
    let copies = binding::current_copies(state, key, workload);
    // A host that is given up holds back no job of which control knows no data.
    let rule = if copies.is_empty() { binding::is_held_by } else { binding::binds };
    let is_given_up = |host: &Name| {
        copies.iter().any(|(at, copy)| at.host == *host && state.is_given_up(at, copy))
    };
    let binds = |host: &Name| rule(state, key, workload, host) && !is_given_up(host);
    for (volume, copy) in &copies {
        if let Some(doubt) = copy
            .doubt
            .filter(|_| binds(&volume.host) && !is_trusted(volume) && copy.restore.is_none())
        {
            return Some(DataConflict::new(state, (*volume).clone(), Cause::Copy(doubt)));
        }
    }
    let is_settled = |(volume, copy): &(&VolumeKey, &StoredVolume)| {
        copy.used > restored_at || is_trusted(volume)
    };
    let declared = state.declared_volumes(key, workload);
    // The choice of a shared volume says nothing about the job's other data. A task's own volumes end with its run.
    let is_unknown = |id: &&VolumeId| {
        !matches!(id, VolumeId::OfJob { slot: Slot::Run(_), .. })
            && copies.iter().all(|(volume, _)| volume.id != **id)
    };
    let (open, unknown) =
        (copies.iter().find(|copy| !is_settled(copy)), declared.iter().find(is_unknown));
    if copies.iter().any(is_settled) && (state.is_before(16) || open.is_none() && unknown.is_none())
    {
        return None;
    }
    if let Some(doubt) = unknown.and_then(|id| doubt_of_forgotten_host(state, key, id)) {
        return Some(doubt);
    }
    let has_data = !copies.is_empty() || !declared.is_empty();
    // Most data folders stay empty, so their jobs wait only for hosts that are about to report.
    let matters = |host: &Name| {
        has_data
            || workload.serving.copies != ReplicaMode::Stateless
                && state.host(&key.tenant, host).is_some_and(in_contact)
    };
    let mut members = state.cluster(&key.tenant, &key.cluster)?.spec.members.iter();
    let host = members
        .find(|host| state.is_unreported(&key.tenant, host) && matters(host) && binds(host))?;
    let volume = match (open, unknown.filter(|_| !copies.is_empty())) {
        (Some((volume, _)), _) => (*volume).clone(),
        (None, Some(id)) => VolumeKey::of(key, id.clone(), host),
        _ => VolumeKey::of(key, state.volumes_of_job(key, workload).swap_remove(0), host),
    };
    Some(DataConflict::new(state, volume, Cause::Unreported(host.clone())))
}
