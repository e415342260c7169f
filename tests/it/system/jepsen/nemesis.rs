//! Injects faults one after the other, and ends each before the next.

use crate::system::faults::leader_id;
use nix::sys::signal::Signal;
use std::{collections::BTreeMap, fs, sync::Arc, time::Duration};
use storage::Rng;
use tests::{
    Cluster, DiskError, Faults, Process,
    power::{CrashImage, DiskReplay, PowerLoss, Recorder, Trace},
    until, until_some,
};
use tokio::runtime::Runtime;

/// Most deviation of clocks: well within the tolerance of certificates and request ids.
const CLOCK_OFF_MS: u64 = 240_000;

/// Delay of each sync before a power cut, so that a write which was acknowledged without a sync is lost for
/// certain. It is shorter than a leader's lease, so that the leader stays.
const SYNC_BEFORE_CUT: Duration = Duration::from_millis(100);

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    /// Kills a node and starts it again.
    Kill,
    /// Kills all nodes at once.
    KillAll,
    /// Stops a node for a while, by SIGSTOP.
    Stop,
    /// Stops the leader for a while.
    StopLeader,
    /// Cuts all links of a node.
    Isolate,
    /// Cuts all links of the leader. Clients still reach it.
    IsolateLeader,
    /// The leader receives messages, but cannot send any.
    MuteLeader,
    /// The leader sends messages, but cannot receive any.
    DeafLeader,
    /// Cuts the link between two nodes.
    Bridge,
    /// Isolates one node and kills another: of three nodes no majority is left.
    IsolateAndKill,
    /// Slows down all links to a node.
    Slow,
    /// Sets a node's clock wrong.
    Clock,
    /// Slows down a node's syncs.
    SlowSyncs,
    /// Fills a node's disk.
    FullDisk,
    /// Lets a node's syncs fail.
    BrokenSyncs,
    /// Cuts the power of a node, which loses its unsynced data, while the leader is isolated.
    PowerCut,
    /// Transfers the leadership.
    Transfer,
    /// Adds a node.
    Join,
    /// Removes a member. It is rejected when it comes back, and its machine joins again with a new id.
    Remove,
    /// Removes the leader.
    RemoveLeader,
}

impl FaultKind {
    /// All kinds.
    pub(crate) const ALL: &[Self] = &[
        Self::Kill,
        Self::KillAll,
        Self::Stop,
        Self::StopLeader,
        Self::Isolate,
        Self::IsolateLeader,
        Self::MuteLeader,
        Self::DeafLeader,
        Self::Bridge,
        Self::IsolateAndKill,
        Self::Slow,
        Self::Clock,
        Self::SlowSyncs,
        Self::FullDisk,
        Self::BrokenSyncs,
        Self::PowerCut,
        Self::Transfer,
        Self::Join,
        Self::Remove,
        Self::RemoveLeader,
    ];

    /// Whether it needs [`Faults`].
    fn needs_faults(self) -> bool {
        let processes = matches!(self, Self::Kill | Self::KillAll | Self::Stop | Self::StopLeader);
        !processes && !matches!(self, Self::Transfer | Self::Remove | Self::RemoveLeader)
    }
}

/// Injects faults into a cluster.
pub(super) struct Nemesis {
    cluster: Cluster,
    faults: Option<Arc<Faults>>,
    rng: Rng,
    kinds: Vec<FaultKind>,
    /// The kinds that come before all are shuffled again.
    deck: Vec<FaultKind>,
    /// Number of faults of each kind.
    made: BTreeMap<FaultKind, usize>,
}

impl Nemesis {
    /// Injects these kinds. Those that need `faults` are left out if there are none.
    pub(super) fn new(
        cluster: Cluster,
        faults: Option<Arc<Faults>>,
        rng: Rng,
        kinds: &[FaultKind],
    ) -> Self {
        let possible = |kind: &FaultKind| faults.is_some() || !kind.needs_faults();
        let kinds = kinds.iter().copied().filter(possible).collect();
        Self { cluster, faults, rng, kinds, deck: Vec::new(), made: BTreeMap::new() }
    }

    /// Number of nodes.
    pub(super) fn nodes(&self) -> usize {
        self.cluster.nodes.len()
    }

    /// Ends all faults.
    pub(super) fn end(self) -> Cluster {
        println!("{} faults: {:?}", self.made.values().sum::<usize>(), self.made);
        self.heal();
        if let Some(faults) = &self.faults {
            faults.mend_clocks();
        }
        self.cluster
    }

    fn heal(&self) {
        if let Some(faults) = &self.faults {
            faults.network().heal();
        }
    }

    /// Injects one fault, ends it, and waits for a while.
    ///
    /// # Panics
    /// A node ended without a reason.
    pub(super) fn strike(&mut self, runtime: &Runtime) {
        let trouble = self.next();
        let pause = Duration::from_millis(self.rng.between(300, 2_500));
        println!("{trouble:?}, {pause:?}");
        // After a power cut the next fault repairs the links.
        self.heal();
        *self.made.entry(trouble).or_default() += 1;
        match trouble {
            FaultKind::Kill | FaultKind::KillAll | FaultKind::Stop | FaultKind::StopLeader => {
                self.process(trouble, runtime, pause);
            }
            FaultKind::Clock
            | FaultKind::SlowSyncs
            | FaultKind::FullDisk
            | FaultKind::BrokenSyncs => {
                self.machine(trouble, runtime, pause);
            }
            FaultKind::PowerCut => self.power_cut(runtime, pause),
            // If no node can take over, the command fails and nothing else happens.
            FaultKind::Transfer => drop(self.cluster.cli(&["control", "transfer-leader"])),
            FaultKind::Join => self.join(),
            FaultKind::Remove | FaultKind::RemoveLeader => self.remove(trouble, runtime, pause),
            FaultKind::Isolate
            | FaultKind::IsolateLeader
            | FaultKind::MuteLeader
            | FaultKind::DeafLeader
            | FaultKind::Bridge
            | FaultKind::IsolateAndKill
            | FaultKind::Slow => self.network(trouble, runtime, pause),
        }
        wait(runtime, Duration::from_millis(self.rng.between(300, 1_500)));
        for index in 0..self.cluster.nodes.len() {
            let running =
                self.cluster.nodes[index].process.as_mut().is_some_and(Process::is_running);
            let log = || self.cluster.node_log(index);
            assert!(running, "node {} ended by itself after {trouble:?}: {}", index + 1, log());
        }
    }

    /// Draws each kind once in random order, then all again.
    fn next(&mut self) -> FaultKind {
        if self.deck.is_empty() {
            self.deck.clone_from(&self.kinds);
        }
        let chosen = self.rng.below(self.deck.len() as u64) as usize;
        self.deck.swap_remove(chosen)
    }

    fn any(&mut self) -> usize {
        self.rng.below(self.cluster.nodes.len() as u64) as usize
    }

    fn others(&self, node: usize) -> Vec<usize> {
        (0..self.cluster.nodes.len()).filter(|other| *other != node).collect()
    }

    fn process(&mut self, trouble: FaultKind, runtime: &Runtime, pause: Duration) {
        match trouble {
            FaultKind::Kill => {
                let node = self.any();
                self.cluster.kill_node(node);
                wait(runtime, pause);
                self.cluster.restart_node(node);
            }
            FaultKind::KillAll => {
                let all = 0..self.cluster.nodes.len();
                all.clone().for_each(|node| self.cluster.kill_node(node));
                all.for_each(|node| self.cluster.restart_node(node));
            }
            _ => {
                let leads = trouble == FaultKind::StopLeader;
                let node = if leads { self.cluster.leader() } else { self.any() };
                let process = self.cluster.nodes[node].process.as_ref().unwrap();
                process.signal(Signal::SIGSTOP);
                wait(runtime, pause);
                process.signal(Signal::SIGCONT);
            }
        }
    }

    fn network(&mut self, trouble: FaultKind, runtime: &Runtime, pause: Duration) {
        let faults = self.faults.clone().unwrap();
        let network = faults.network();
        let leads = matches!(
            trouble,
            FaultKind::IsolateLeader | FaultKind::MuteLeader | FaultKind::DeafLeader
        );
        let node = if leads { self.cluster.leader() } else { self.any() };
        let others = self.others(node);
        let other = others[self.rng.below(others.len() as u64) as usize];
        match trouble {
            FaultKind::MuteLeader => others.iter().for_each(|other| network.hold(node, *other)),
            FaultKind::DeafLeader => others.iter().for_each(|other| network.hold(*other, node)),
            FaultKind::Bridge => network.part(&[node], &[other]),
            FaultKind::Slow => {
                let delay = Duration::from_millis(self.rng.between(5, 80));
                for other in &others {
                    network.delay(node, *other, delay);
                    network.delay(*other, node, delay);
                }
            }
            _ => network.part(&[node], &others),
        }
        if trouble == FaultKind::IsolateAndKill {
            self.cluster.kill_node(other);
        }
        wait(runtime, pause);
        if trouble == FaultKind::IsolateAndKill {
            self.cluster.restart_node(other);
        }
        network.heal();
    }

    fn machine(&mut self, trouble: FaultKind, runtime: &Runtime, pause: Duration) {
        let (faults, node) = (self.faults.clone().unwrap(), self.any());
        match trouble {
            FaultKind::Clock => {
                let off = self.rng.between(1_000, CLOCK_OFF_MS) as i64;
                let forward = self.rng.below(2) == 0;
                faults.set_clock(node, if forward { off } else { -off });
                return wait(runtime, pause);
            }
            FaultKind::SlowSyncs => {
                faults.slow_syncs(node, Duration::from_millis(self.rng.between(20, 1_200)));
                wait(runtime, pause);
                return faults.mend_disks();
            }
            FaultKind::FullDisk => faults.fail_writes(node, DiskError::Full),
            _ => faults.fail_syncs(node, DiskError::Broken),
        }
        // The node must not go on: its next log entry ends it.
        until("a node whose disk fails ends", 30, || {
            !self.cluster.nodes[node].process.as_mut().is_some_and(Process::is_running)
        });
        faults.mend_disks();
        self.cluster.nodes[node].process = None;
        self.cluster.restart_node(node);
    }

    /// One of three nodes is stopped, so that each write needs the leader and one other node. That one loses
    /// its power, and the leader its links: the others have only what is on the disk of the node without
    /// power.
    ///
    /// The leader stays isolated until the next fault. If it had acknowledged writes that are lost now, it
    /// might stop as soon as it hears from the others. The history is checked before that.
    fn power_cut(&mut self, runtime: &Runtime, pause: Duration) {
        let (faults, leader) = (self.faults.clone().unwrap(), self.cluster.leader());
        let others = self.others(leader);
        let chosen = self.rng.below(others.len() as u64) as usize;
        let (node, down) = (others[chosen], others[(chosen + 1) % others.len()]);
        let folder = self.cluster.nodes[node].folder.clone();
        // Only one node and only for this time, because recording writes everything twice.
        let recorder = Recorder::build().unwrap();
        self.cluster.stop_node(node);
        let disk = DiskReplay::holding(&folder);
        self.cluster.restart_node_with(node, recorder.env_below(&folder));
        let before = until_some("it serves", 30, || self.cluster.state(node));
        until("writes reach it", 30, || self.cluster.state(node).is_some_and(|now| now != before));
        self.cluster.kill_node(down);
        faults.slow_syncs(node, SYNC_BEFORE_CUT);
        wait(runtime, pause);

        let pid = self.cluster.nodes[node].process.as_ref().unwrap().pid();
        self.cluster.kill_node(node);
        faults.network().part(&[leader], &others);
        faults.mend_disks();
        let image = without_power(disk, &Trace::read(&recorder.trace(pid)));
        fs::remove_dir_all(&folder).unwrap();
        image.write(&folder);
        self.cluster.restart_node(down);
        self.cluster.restart_node(node);
        let cut_off = self.cluster.node_id(leader);
        until("another node leads", 60, || {
            leader_id(&self.cluster, &others).is_some_and(|id| id != cut_off)
        });
        wait(runtime, pause);
    }

    fn join(&mut self) {
        if self.cluster.nodes.len() < self.faults.as_ref().unwrap().nodes() {
            self.cluster.grow(&[]);
        }
    }

    fn remove(&mut self, trouble: FaultKind, runtime: &Runtime, pause: Duration) {
        let leads = trouble == FaultKind::RemoveLeader;
        let node = if leads { self.cluster.leader() } else { self.any() };
        let id = self.cluster.node_id(node).to_string();
        // After other faults this may be too early: a majority must have answered first.
        until("a member is removed", 60, || {
            self.cluster.cli(&["control", "remove", &id]).code == 0
        });
        self.is_refused(node);
        wait(runtime, pause);
        self.cluster.spawn_node(node);
        self.is_refused(node);
        // No node joins with a clock that is far ahead while many request ids are remembered.
        self.faults.as_ref().unwrap().set_clock(node, 0);
        self.cluster.renew_node(node);
    }

    /// Checks that a removed node stops and says why.
    fn is_refused(&mut self, node: usize) {
        let code = self.cluster.ended(node);
        let log = self.cluster.node_log(node);
        assert!(code == 4 && log.contains("NODE_REMOVED"), "it ended with {code}: {log}");
    }
}

/// The synced content of a disk after a power cut at the end of a trace.
fn without_power<'t>(mut disk: DiskReplay<'t>, trace: &'t Trace) -> CrashImage {
    trace.events().for_each(|event| disk.follow(&event));
    disk.image(PowerLoss::Unsynced, &mut Rng::new(0))
}

fn wait(runtime: &Runtime, pause: Duration) {
    runtime.block_on(async { tokio::time::sleep(pause).await });
}
