//! The copies of moves between simulated disks. They pass a control node, because simulated hosts have no peers.
//!
//! As on real hosts, the new host's copy survives a power cut. The orders, and the old host's record of what it has sent,
//! end with the agent.

use super::{
    VolumeDisk, sites,
    volumes::{DiskVolume, names},
};
use crate::{
    full_stack::net::{Endpoint, Net},
    oracle::{DataSet, Write},
};
use agent::moves::{CopiedBytes, MoveError, MoveWork, VolumeMover};
use api::v1::{MoveOrder, MoveStep};
use futures::future::BoxFuture;
use model::{Name, Revision, VolumeKey};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};
use storage::lock;
use tokio::time::Instant;

const VOLUME_BYTES: u64 = 1_000;

/// The contents of volumes, by their names.
type Writes = BTreeMap<String, Write>;

/// A copy beside the volumes of the new host.
#[derive(Default)]
struct StagedCopy {
    writes: Writes,
    /// The stop of the jobs during which it was completed.
    checked: Option<u64>,
}

/// The movers of all hosts, with their copies.
#[derive(Default)]
pub(super) struct Movers {
    /// That of each host's last agent.
    of_hosts: BTreeMap<String, SimulatedMover>,
    /// By machine and move.
    staged: BTreeMap<(usize, u64), StagedCopy>,
}

/// The mover of one incarnation of an agent. Clones share it.
#[derive(Clone)]
struct SimulatedMover {
    disk: VolumeDisk,
    net: Net,
    life: u64,
    /// The ordered moves, each with the volumes as they were before its last complete answer.
    open: Arc<Mutex<BTreeMap<u64, Option<Writes>>>>,
}

fn failure(message: &str) -> MoveError {
    MoveError { message: format!("simulated: {message}"), is_of_link: false }
}

impl VolumeDisk {
    /// The mover for a new agent of this machine.
    pub(in crate::full_stack) fn mover(
        &self,
        host: &Name,
        net: &Net,
        life: u64,
    ) -> Arc<dyn VolumeMover> {
        let mover =
            SimulatedMover { disk: self.clone(), net: net.clone(), life, open: Arc::default() };
        self.world.lock().movers.of_hosts.insert(host.to_string(), mover.clone());
        Arc::new(mover)
    }

    /// Checks a start against the other machines that move volumes. Their operator gives no host up, so nothing
    /// excuses a second writer.
    pub(super) fn judge_writers(&self, set: &DataSet, assignment: Revision) {
        let all: Vec<Self> =
            self.world.lock().movers.of_hosts.values().map(|own| own.disk.clone()).collect();
        for other in all.iter().filter(|other| other.machine != self.machine) {
            let [name, _] = names(set);
            let mark = other.contents().volumes.get(&name).map(|own| own.mark.revision);
            let running = other.running(set);
            if !running.is_empty() || mark.is_some_and(|mark| mark > assignment) {
                let detail = format!(
                    "{name} has two writers: e{} starts under {assignment}, and e{} has the mark {mark:?} and runs {running:?}",
                    self.machine, other.machine
                );
                self.world.recorder.fail("data", detail);
            }
        }
    }
}

impl SimulatedMover {
    fn stage<T>(&self, order: &MoveOrder, change: impl FnOnce(&mut StagedCopy) -> T) -> T {
        let mut shared = self.disk.world.lock();
        change(shared.movers.staged.entry((self.disk.machine, order.id)).or_default())
    }

    /// Leaves out the data folders, in which simulated jobs have no files.
    fn read(&self, order: &MoveOrder) -> Writes {
        let contents = self.disk.contents();
        let found = |name: &String| Some((name.clone(), contents.volumes.get(name)?.write));
        order.volumes.iter().map(|own| &own.name).filter_map(found).collect()
    }

    fn check_unused(&self, order: &MoveOrder) -> Result<(), MoveError> {
        let tenant = sites::tenant();
        let mut keys =
            order.volumes.iter().filter_map(|own| VolumeKey::parse(&tenant, &own.name, &tenant));
        let is_unused =
            keys.all(|key| self.disk.running(&(key.deployment, key.cluster)).is_empty());
        if is_unused { Ok(()) } else { Err(failure("a job uses the volumes")) }
    }

    fn reaches(&self, node: Endpoint) -> bool {
        let here = Endpoint::Edge(self.disk.machine);
        self.net.lives(here, self.life)
            && !self.net.is_cut(here, node)
            && !self.net.is_cut(node, here)
    }

    /// Takes the time of one part of an answer, which has to come from the same agent as the others.
    async fn transfer(&self, sender: &Self, order: &MoveOrder) -> Result<(), MoveError> {
        self.disk.step().await;
        let mut nodes = self.net.ledgers().into_iter().map(|(id, _)| Endpoint::Node(id));
        let is_linked = nodes.any(|node| self.reaches(node) && sender.reaches(node));
        if !is_linked || !lock(&sender.open).contains_key(&order.id) {
            return Err(MoveError { is_of_link: true, ..failure("the old host does not answer") });
        }
        let is_full = self.disk.contents().full_until.is_some_and(|until| Instant::now() < until);
        if is_full {
            self.stage(order, |copy| copy.writes.clear());
            return Err(failure("the new host has no room"));
        }
        Ok(())
    }

    /// Reads one volume after the other, so the copy of running jobs mixes their writes.
    async fn receive(&self, order: &MoveOrder, progress: CopiedBytes) -> Result<(), MoveError> {
        self.stage(order, |copy| copy.checked = None);
        let sender = self.disk.world.lock().movers.of_hosts.get(&order.from).cloned();
        let sender = sender.ok_or_else(|| failure("the old host has no mover"))?;
        self.transfer(&sender, order).await?;
        let before = sender.read(order);
        *lock(&progress) = (0, VOLUME_BYTES * before.len() as u64);
        for name in before.keys() {
            let read = sender.read(order).remove_entry(name);
            self.transfer(&sender, order).await?;
            self.stage(order, |copy| copy.writes.extend(read));
            lock(&progress).0 += VOLUME_BYTES;
        }
        self.disk.note(format_args!("has copied {before:?} in {:?}", order.step()));
        lock(&sender.open).entry(order.id).and_modify(|sent| *sent = Some(before));
        self.disk.step().await;
        let checked = (order.step() == MoveStep::Finish).then_some(order.stop);
        self.stage(order, |copy| copy.checked = checked);
        Ok(())
    }

    /// The copy is used up, so a repetition changes nothing.
    fn exchange(&self, order: &MoveOrder) -> Result<(), MoveError> {
        if self.stage(order, |copy| copy.checked) != Some(order.stop) {
            return Err(failure("the copy is gone"));
        }
        self.check_unused(order)?;
        let writes = self.stage(order, |copy| std::mem::take(&mut copy.writes));
        self.disk.note(format_args!("places {writes:?} for move {}", order.id));
        let (new, mut contents) = (self.disk.new_volume(), self.disk.contents());
        for (name, write) in writes {
            contents.set_aside(&name, Some(Revision(order.stepped)));
            contents.register.insert(name.clone());
            contents.volumes.insert(name, DiskVolume { write, ..new });
        }
        Ok(())
    }
}

impl VolumeMover for SimulatedMover {
    fn follow(&self, orders: &[MoveOrder]) -> BoxFuture<'static, ()> {
        let mut open = lock(&self.open);
        let mut before = std::mem::take(&mut *open);
        open.extend(orders.iter().map(|own| (own.id, before.remove(&own.id).flatten())));
        drop(open);
        let own = self.clone();
        Box::pin(async move {
            let (open, mut shared) = (lock(&own.open), own.disk.world.lock());
            let staged = &mut shared.movers.staged;
            staged.retain(|(machine, id), _| *machine != own.disk.machine || open.contains_key(id));
        })
    }

    fn copy<'a>(&'a self, order: &'a MoveOrder, progress: CopiedBytes) -> MoveWork<'a> {
        Box::pin(self.receive(order, progress))
    }

    fn check_unchanged<'a>(&'a self, order: &'a MoveOrder) -> MoveWork<'a> {
        Box::pin(async move {
            self.disk.step().await;
            self.check_unused(order)?;
            let sent = lock(&self.open).get(&order.id).cloned().flatten();
            let is_same = sent == Some(self.read(order));
            if is_same { Ok(()) } else { Err(failure("the volumes have changed")) }
        })
    }

    fn place<'a>(&'a self, order: &'a MoveOrder) -> MoveWork<'a> {
        Box::pin(async move {
            self.disk.step().await;
            self.exchange(order)?;
            self.disk.step().await;
            Ok(())
        })
    }
}
