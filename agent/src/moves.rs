//! Carries out this host's steps in the moves of volumes. `model::MoveStep` has their order.
//!
//! A stop of the jobs lives only in memory, so it ends with the agent, and after a time limit. A seal is on the disk, and
//! ends only with orders that no longer have it. `disk` does the work behind [`VolumeMover`].

mod disk;
mod steps;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use api::v1::{self, MoveStep, agent_message::Message};
use futures::future::BoxFuture;
use model::{Digest, JobKey, Name, PlantedBug};
use serde::{Deserialize, Serialize};
use storage::codec::Versioned;
use storage::{Disk, Fault};
use tokio::task::JoinSet;
use tokio::time::Instant;

pub(crate) use self::disk::DiskMoves;
use self::steps::{OpenMove, Setback};
use crate::control::{OutboundQueues, message};
use crate::driver::Driver;
use crate::host_files::{read_checked, write_checked};

const SEALS_FILE: &str = "moves";

/// The reason why a piece of work has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveError {
    /// For the operator.
    pub message: String,
    /// Whether the other host did not answer, which tends to pass.
    pub is_of_link: bool,
}

/// The bytes of the volumes that a copy has passed, and all their bytes.
pub type CopiedBytes = Arc<Mutex<(u64, u64)>>;

/// The copies from before updates that go with the volumes of a move.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MovedCopies {
    /// Their entries in the journal of backups.
    pub(crate) description: Vec<u8>,
    pub(crate) folders: Vec<CopyFolder>,
}

/// The files that one copy has of one volume.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CopyFolder {
    /// The id of the copy.
    pub(crate) copy: String,
    pub(crate) volume: String,
    /// Its place on this host.
    #[serde(skip)]
    pub(crate) path: PathBuf,
}

/// The future of a piece of work. Dropping it ends the work.
pub type MoveWork<'a> = BoxFuture<'a, Result<(), MoveError>>;

/// The I/O of moves. The simulation has its own implementation.
pub trait VolumeMover: Send + Sync + 'static {
    /// Answers the new hosts of exactly these moves from now on. The future removes the copies of all others.
    fn follow(&self, orders: &[v1::MoveOrder]) -> BoxFuture<'static, ()>;

    /// On the new host: makes a durable copy that equals the volumes as the old host has just read them.
    fn copy<'a>(&'a self, order: &'a v1::MoveOrder, progress: CopiedBytes) -> MoveWork<'a>;

    /// The number of files and folders in the last copy of a move.
    fn entries(&self, _id: u64) -> u64 {
        0
    }

    /// On the old host: names the copies from before updates that [`Self::copy`] takes along.
    fn offer(&self, _id: u64, _copies: MovedCopies) {}

    /// On the new host: those copies, after the last [`Self::copy`]. The caller may take their folders.
    fn arrived<'a>(&'a self, _order: &'a v1::MoveOrder) -> BoxFuture<'a, Option<MovedCopies>> {
        Box::pin(std::future::ready(None))
    }

    /// On the old host: fails if the volumes have a user, or have changed since the last copy.
    fn check_unchanged<'a>(&'a self, order: &'a v1::MoveOrder) -> MoveWork<'a>;

    /// On the new host: puts the last copy in place of the volumes. It may be repeated.
    fn place<'a>(&'a self, order: &'a v1::MoveOrder) -> MoveWork<'a>;
}

/// The promise not to start some jobs, because another host may have their data.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Seal {
    /// See [`v1::MoveOrder::stop`].
    stop: u64,
    to: String,
    jobs: Vec<JobKey>,
}

/// Format of the file, after its checksum. Append versions, never change one.
#[derive(Serialize, Deserialize)]
enum Stored {
    V1(Vec<Seal>),
}

impl Versioned for Stored {
    type Latest = Vec<Seal>;

    fn upgrade(self) -> Vec<Seal> {
        let Self::V1(seals) = self;
        seals
    }
}

/// The facts of this host that the steps depend on.
pub(crate) struct HostView<'a> {
    /// Whether a job has no process, and none is about to start.
    pub(crate) is_down: &'a (dyn Fn(&JobKey) -> bool + Sync),
    /// The failed health check of a running job.
    pub(crate) ailment: &'a (dyn Fn(&JobKey) -> Option<String> + Sync),
    pub(crate) driver: &'a Arc<dyn Driver>,
    pub(crate) images: &'a std::collections::BTreeSet<Digest>,
    /// Why the last download of an image without a job has failed.
    pub(crate) download_failure: Option<&'a str>,
    /// Whether the orders in force would survive a reboot.
    pub(crate) has_saved_orders: bool,
}

/// The result of work in the background, with the step that it belongs to.
struct MoveResult(u64, Result<(), Setback>);

/// Carries out the orders for moves.
pub(crate) struct MoveRunner<D: Disk> {
    mover: Arc<dyn VolumeMover>,
    host: Name,
    disk: D,
    path: PathBuf,
    seals: Vec<Seal>,
    /// `None` until this process has had orders.
    open: Option<Vec<OpenMove>>,
    /// The number of the last stop. It begins with a value that no earlier run of the agent had.
    stops: u64,
    tasks: JoinSet<Option<MoveResult>>,
}

impl<D: Disk> MoveRunner<D> {
    /// Reads the seals.
    pub(crate) async fn open(
        mover: Arc<dyn VolumeMover>,
        (host, run): (Name, u64),
        disk: D,
        data: &Path,
    ) -> Result<Self, Fault> {
        let path = data.join(SEALS_FILE);
        let mut seals = read_checked::<Stored, D>(&disk, &path).await?;
        if PlantedBug::ForgetSeal.is_planted() {
            seals.clear();
        }
        Ok(Self { mover, host, disk, path, seals, open: None, stops: run, tasks: JoinSet::new() })
    }

    /// Takes all moves of the host.
    pub(crate) fn order(&mut self, orders: Vec<v1::MoveOrder>) {
        if self.open.as_ref().is_some_and(|open| open.iter().map(|own| &own.order).eq(&orders)) {
            return;
        }
        let with_data = orders.iter().filter(|order| order.step() != MoveStep::Trial);
        let removal = self.mover.follow(&Vec::from_iter(with_data.cloned()));
        self.tasks.spawn(async move {
            removal.await;
            None
        });
        let mut before = self.open.take().unwrap_or_default();
        let follow = |order: v1::MoveOrder| {
            let known = before.extract_if(.., |own| own.order.id == order.id).next();
            self.stops = self.stops.wrapping_add(1);
            let is_sender = order.from == self.host.as_str();
            let stop_max = steps::stop_max(&*self.mover, &order);
            OpenMove::follow(known, order, is_sender, (self.stops, stop_max))
        };
        self.open = Some(orders.into_iter().map(follow).collect());
    }

    /// The orders with data to copy; `None` until this process has had orders.
    pub(crate) fn orders(&self) -> Option<Vec<&v1::MoveOrder>> {
        let all = self.open.as_ref()?.iter().map(|open| &open.order);
        Some(all.filter(|order| order.step() != MoveStep::Trial).collect())
    }

    /// The jobs that have to stay down, each with the reason.
    pub(crate) fn suspended(&self) -> BTreeMap<JobKey, String> {
        let stopped = self.open.iter().flatten().filter(|own| own.is_stopped());
        let stopped = stopped.map(|own| (&own.jobs, &own.order.to));
        let all = stopped.chain(self.seals.iter().map(|seal| (&seal.jobs, &seal.to)));
        all.flat_map(|(jobs, to)| {
            jobs.iter().map(move |job| (job.clone(), format!("its data is moving to host {to}")))
        })
        .collect()
    }

    /// Begins all due work. Returns when there is more.
    pub(crate) async fn advance(&mut self, view: &HostView<'_>) -> Option<Instant> {
        let mut open = self.open.take()?;
        let is_ordered = |seal: &Seal| {
            open.iter().any(|own| {
                own.order.stop == seal.stop
                    && matches!(own.order.step(), MoveStep::Seal | MoveStep::Place)
            })
        };
        if view.has_saved_orders && !self.seals.iter().all(is_ordered) {
            self.seals.retain(is_ordered);
            if let Err(error) = self.save().await {
                tracing::warn!(%error, "could not save the end of a move");
            }
        }
        // One first copy at a time, so that each check of the free space sees the earlier ones.
        let mut may_copy = !open.iter().any(OpenMove::is_copying);
        for own in &mut open {
            let is_sealed = self.seals.iter().any(|seal| seal.stop == own.order.stop);
            own.advance(view, is_sealed);
            if own.is_ready_to_seal() && !is_sealed {
                self.seal(own).await;
            }
            if let Some(work) = own.next_work((&self.mover, view.driver), &mut may_copy) {
                let stepped = own.order.stepped;
                own.begin(self.tasks.spawn(async move { Some(MoveResult(stepped, work.await)) }));
            }
        }
        self.open.insert(open).iter().filter_map(OpenMove::wake_at).min()
    }

    async fn seal(&mut self, own: &mut OpenMove) {
        let (stop, to, jobs) = (own.order.stop, own.order.to.clone(), own.jobs.clone());
        self.seals.push(Seal { stop, to, jobs });
        if let Err(error) = self.save().await {
            self.seals.pop();
            own.give_up(format!("{} cannot write to its disk: {error}", self.host));
        }
    }

    async fn save(&self) -> Result<(), Fault> {
        write_checked(&self.disk, &self.path, &Stored::V1(self.seals.clone())).await
    }

    /// Waits for work in the background, if there is any.
    pub(crate) async fn finished(&mut self) -> Option<()> {
        if let Ok(Some(MoveResult(stepped, result))) = self.tasks.join_next().await?
            && let Some(own) =
                self.open.iter_mut().flatten().find(|own| own.order.stepped == stepped)
        {
            own.take(result);
        }
        Some(())
    }

    /// Starts anew with the reports, because a session began or ended.
    pub(crate) fn reset(&mut self) {
        self.open.iter_mut().flatten().for_each(OpenMove::reset);
    }

    /// Sends the reports that control lacks, as far as the queue has room.
    pub(crate) fn report(&mut self, out: &OutboundQueues) {
        for own in self.open.iter_mut().flatten() {
            let Ok(place) = out.urgent.try_reserve() else { return };
            if let Some(report) = own.take_report() {
                place.send(message(Message::MoveReport(report)));
            }
        }
    }
}
