//! Moves of volumes, which take the jobs of a drained host to another one with their data.
//!
//! Both hosts have the same [`DataMove`] in their rows, and each [`MoveStep`] waits for one of them or for control. The
//! jobs keep their orders until the end, so the old host can start them again alone. It gives that right up in
//! [`MoveStep::Seal`], and only then may the new host put the data in place. One entry then makes its copies the current ones.

mod deletion;
mod group;
mod idle;
mod review;
mod text;
mod trial;

pub use self::group::MovedGroup;
pub(crate) use self::review::MoveChange;
pub use self::text::MoveStatus;
use crate::{
    Added, Component, Host, Job, JobKey, Name, Revision, State, Timestamp, VolumeId, VolumeKey,
    Workload, job::counts::breakage,
};
use serde::{Deserialize, Serialize};

/// After this many stops in vain, a move waits for another `muster drain`.
pub(crate) const INTERRUPTIONS_MAX: u32 = 5;

/// The steps of a move, in their order. A failure returns to the first. Variants are appended only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MoveStep {
    /// The new host gets the images and a copy, while the jobs run.
    Copy,
    /// Control waits until the jobs may stop.
    Ready,
    /// Control takes the tasks off the volumes.
    Clear,
    /// The old host stops the jobs.
    Stop,
    /// The new host copies and checks the last changes.
    Finish,
    /// The old host confirms that nothing has changed, and that it will not start the jobs again.
    Seal,
    /// The new host puts the copy in place.
    Place,
    /// The jobs start on the new host, and have to become healthy there.
    #[serde(serialize_with = "crate::added_variant::<18, _>")]
    Trial,
    /// The jobs are back from a host on which they did not become healthy, and stay until the next drain.
    #[serde(serialize_with = "crate::added_variant::<18, _>")]
    Returned,
}

/// The progress of the first copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CopyProgress {
    /// The bytes that the new host has.
    pub copied_bytes: u64,
    /// The size of the volumes.
    pub total_bytes: u64,
    /// Whether only images are missing.
    pub lacks_images: bool,
}

/// The move of some jobs that share a host, with their volumes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DataMove {
    /// The revision at which it began.
    pub id: Revision,
    /// The deployment.
    pub deployment: Name,
    /// The cluster.
    pub cluster: Name,
    /// The old host.
    pub from: Name,
    /// The new host.
    pub to: Name,
    /// The jobs, in key order. Volumes that no job mounts can move alone.
    pub jobs: Vec<JobKey>,
    /// Their volumes, with the data folders that may have files.
    pub volumes: Vec<VolumeId>,
    /// Its step.
    pub step: MoveStep,
    /// The revision at which that step began. Reports name it.
    pub stepped: Revision,
    /// The time at which that step began.
    pub since: Timestamp,
    /// The old host's name for its stop of the jobs. It has another one after they have run again.
    pub stop: u64,
    /// The progress of the first copy.
    pub progress: CopyProgress,
    /// The stops in vain.
    pub interruptions: u32,
    /// Why the last attempt has failed.
    pub failure: Option<String>,
    /// The jobs that were healthy when they stopped. Only they decide whether the move has worked.
    pub healthy: Added<1830, Vec<JobKey>>,
    /// If this is the way back of another move: why that one has not worked.
    pub return_reason: Added<1831, Option<String>>,
    /// The hosts that have failed their checks. The new host is among them while it does.
    pub unfit: Added<1832, Vec<Name>>,
}

/// A host's news about a step. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MoveProgress {
    /// The first copy goes on.
    Copying(CopyProgress),
    /// The step is done. After [`MoveStep::Stop`] it has the value for [`DataMove::stop`].
    Done(u64),
    /// The step has failed for this reason.
    Failed(String),
    /// The new host lacks a port, a path or a privilege for the jobs.
    Unfit(#[serde(serialize_with = "crate::common::added::added_value::<18, _, _>")] String),
}

/// A command about moves. Variants are appended only.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MoveCommand {
    /// Begin, advance or end one move of a cluster, if that is due.
    Advance {
        /// Tenant.
        tenant: Name,
        /// Cluster.
        cluster: Name,
    },
    /// An agent's report.
    Report {
        /// Tenant.
        tenant: Name,
        /// The reporting host.
        host: Name,
        /// [`DataMove::stepped`], which also tells the move.
        stepped: Revision,
        /// The news.
        progress: MoveProgress,
    },
}

impl Component {
    /// The kind of the component by which an agent says that it can move volumes.
    pub const MOVER: &str = "volume-mover";
}

impl Host {
    /// Whether its agent can send and receive volumes.
    pub fn can_move_data(&self) -> bool {
        self.facts.components.iter().any(|component| component.kind == Component::MOVER)
    }

    /// Whether it is drained, and its jobs leave only together with their data.
    pub fn drains_with_data(&self) -> bool {
        *self.draining && *self.sends_data && self.can_move_data()
    }
}

impl DataMove {
    /// The host that carries out its step; `None` if that is control.
    pub fn actor(&self) -> Option<&Name> {
        match self.step {
            MoveStep::Copy | MoveStep::Finish | MoveStep::Place | MoveStep::Trial => Some(&self.to),
            MoveStep::Stop | MoveStep::Seal => Some(&self.from),
            MoveStep::Ready | MoveStep::Clear | MoveStep::Returned => None,
        }
    }

    /// Whether it takes the jobs back to the host that they were to leave.
    pub fn is_return(&self) -> bool {
        self.return_reason.is_some()
    }

    /// The host that the jobs were to leave.
    pub fn origin(&self) -> &Name {
        if self.is_return() { &self.to } else { &self.from }
    }

    /// Whether the jobs stay where they were until a person acts.
    pub(crate) fn has_failed(&self) -> bool {
        self.step == MoveStep::Returned
            || self.interruptions >= INTERRUPTIONS_MAX
            || self.unfit.contains(&self.to)
    }

    /// The copies of its volumes on the old host.
    pub fn sources<'a>(&'a self, tenant: &'a Name) -> impl Iterator<Item = VolumeKey> + 'a {
        self.volumes.iter().map(move |id| VolumeKey {
            tenant: tenant.clone(),
            deployment: self.deployment.clone(),
            cluster: self.cluster.clone(),
            id: id.clone(),
            host: self.from.clone(),
        })
    }
}

impl State {
    /// The moves from and to a host that have data to hand over. Those whose new host has left their cluster are over.
    pub fn moves_of<'a>(
        &'a self,
        tenant: &'a Name,
        host: &Name,
    ) -> impl Iterator<Item = &'a DataMove> + use<'a> {
        let all = self.host(tenant, host).into_iter().flat_map(|row| row.moves.iter());
        all.map(|own| &**own).filter(move |own| {
            let is_member = |host| self.cluster_of(tenant, host) == Some(&own.cluster);
            own.step < MoveStep::Trial
                && (is_member(&own.to) || own.is_return())
                && (!self.is_before(18) || is_member(&own.from))
        })
    }

    /// The moves for which a host gets an order.
    pub fn ordered_moves<'a>(
        &'a self,
        tenant: &'a Name,
        host: &'a Name,
    ) -> impl Iterator<Item = &'a DataMove> {
        let all = self.host(tenant, host).into_iter().flat_map(|row| row.moves.iter());
        let on_trial = all.filter(move |own| own.step == MoveStep::Trial && own.to == *host);
        self.moves_of(tenant, host).chain(on_trial.map(|own| &**own))
    }

    /// The workloads that a host checks before the jobs of a move stop. A job that is broken already has nothing to lose.
    pub fn workloads_to_check(&self, tenant: &Name, own: &DataMove, host: &Name) -> Vec<Workload> {
        if self.is_before(18) || own.step != MoveStep::Copy || own.to != *host || own.is_return() {
            return Vec::new();
        }
        let addresses =
            |host| self.host(tenant, host).map_or(&[][..], |row| &row.agent.addresses[..]);
        // Two agents on one machine would take the port of the running job for another program's.
        let shares_ports = addresses(&own.from).iter().any(|own| addresses(host).contains(own));
        let jobs = own.jobs.iter().filter_map(|key| self.jobs.get(key)).filter(|job| {
            breakage(job).is_none() && job.placements.iter().all(|copy| copy.host != *host)
        });
        let to_check = |job: &Job| {
            let mut workload = Workload::clone(&job.workload);
            workload.env.clear();
            workload.process.files.clear();
            workload.process.file_options.0.clear();
            workload.serving.ports.retain(|_, _| !shares_ports);
            workload
        };
        jobs.map(to_check).collect()
    }

    /// The moves of the volumes that a job or task mounts.
    pub fn moves_of_volumes<'a>(
        &'a self,
        job: &'a JobKey,
        workload: &Workload,
    ) -> impl Iterator<Item = &'a DataMove> + use<'a> {
        let copies = super::binding::current_copies(self, job, workload).into_iter();
        copies.flat_map(move |(key, _)| {
            self.moves_of(&job.tenant, &key.host).filter(move |own| {
                (&own.from, &own.deployment) == (&key.host, &key.deployment)
                    && own.volumes.contains(&key.id)
            })
        })
    }
}
