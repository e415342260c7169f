//! A control machine: disk, store and clock, and the node that runs on them. Each start of the node is a new
//! incarnation (`life`).
//!
//! A running node consists of the real ledger, actors, sessions and services. A crash first fences the
//! incarnation off the network, the disk and the store, so that its remaining tasks have no effect. Then they
//! are aborted.

use super::{
    byte_transport::{ByteTransport, listen},
    clock::WallClock,
    members::{Membership, settle},
    message_transport::MessageTransport,
    net::{Endpoint, Net, ReachableNode},
    observe::{Observers, WatchPosition},
    recorder::Recorder,
    settings::{self, EnvironmentBug, FullSettings},
    watcher,
};
use actors::Actors;
use consensus::{
    FirstNode, GrpcTransport, Ledger as _, LedgerDependencies, RaftLedger, RecoverError,
    StartError, StopReason, Transport,
};
use identity::{Authority, Entropy};
use model::{Clock as _, NodeId, State};
use node::{Folders, LedgerRaftGroup, LocalPort, NodeContext, Peers, RaftGroup};
use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use storage::{
    Fault,
    disk::simulated::{CrashLoss, SimulatedDisk, SimulatedDiskConfig},
    kv::simulated::{SimulatedKv, SimulatedKvConfig, SimulatedKvFactory},
};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

/// The folder of a node's files.
pub(super) const FOLDER: &str = "/node";

/// A node that takes longer to stop is killed.
const STOP: Duration = Duration::from_secs(20);

/// Everything that all nodes share.
#[derive(Clone)]
pub(super) struct SimContext {
    pub(super) net: Net,
    pub(super) recorder: Recorder,
    pub(super) observers: Observers,
    pub(super) authority: Arc<Authority>,
    pub(super) entropy: Arc<dyn Entropy>,
    pub(super) config: Arc<node::Config>,
    pub(super) wire: settings::TransportKind,
    pub(super) membership: Membership,
    pub(super) fault_points: super::points::FaultPoints,
    /// Nodes evaluate alerts only in a run that has one.
    pub(super) receiver: Option<Arc<super::alerts::Receiver>>,
    /// Set in a run with backups.
    pub(super) backups: Option<super::backups::BackupWorld>,
}

/// A control machine, with or without a running node.
pub(super) struct ControlMachine {
    pub(super) id: NodeId,
    pub(super) clock: Arc<WallClock>,
    /// The highest feature level of the installed release.
    pub(super) knows: u32,
    /// The machine was lost with its disk.
    pub(super) is_lost: bool,
    /// The disk was damaged since the last start.
    pub(super) is_damaged: bool,
    disk: SimulatedDisk,
    home: SimulatedKvFactory,
    disk_config: SimulatedDiskConfig,
    running: Option<RunningNode>,
    /// The position of its ledger watcher. It survives restarts.
    watched: WatchPosition,
    /// The events that its API client received. They survive restarts.
    pub(super) seen: watcher::ClientView,
    /// An older state of the disk, for [`EnvironmentBug::OldDisks`].
    old_disk: Option<SimulatedDisk>,
}

struct RunningNode {
    ledger: RaftLedger,
    kv: SimulatedKv,
    actors: Actors,
    stop: CancellationToken,
    /// Observers, clients and ports.
    tasks: Vec<JoinHandle<()>>,
}

impl ControlMachine {
    /// A machine with an empty log.
    pub(super) async fn new(
        id: NodeId,
        settings: &FullSettings,
        common: &SimContext,
        offset_ms: i64,
    ) -> Result<Self, Fault> {
        let machine = Self::empty(id, settings, common, offset_ms);
        RaftLedger::make_log(&machine.disk, Path::new(FOLDER), &common.config.log).await?;
        Ok(machine)
    }

    /// A machine with the first node of a control plane that is restored from `state`.
    pub(super) async fn restored(
        state: State,
        settings: &FullSettings,
        common: &SimContext,
    ) -> Result<Self, RecoverError> {
        let machine = Self::empty(NodeId(0), settings, common, 0);
        let (disk, log_config) = (machine.disk.clone(), common.config.log.clone());
        let first = FirstNode { disk, dir: Path::new(FOLDER), log_config, clock: &*machine.clock };
        let (id, _) = consensus::restore(first, state).await?;
        Ok(Self { id, ..machine })
    }

    fn empty(id: NodeId, settings: &FullSettings, common: &SimContext, offset_ms: i64) -> Self {
        let seed = settings.seed.wrapping_mul(31).wrapping_add(id.0);
        let lies = settings.plant == Some(EnvironmentBug::LyingDisks);
        let ignored_syncs_per_million = if lies { 500_000 } else { 0 };
        let disk_config = SimulatedDiskConfig { ignored_syncs_per_million, ..settings::disk(seed) };
        let sync_us = disk_config.sync_us;
        let kv = SimulatedKvConfig {
            seed: seed ^ 0x6b76,
            sync_us,
            sync_errors_per_million: 0,
            wrecks_per_million: if settings.faults.disks { 100_000 } else { 0 },
        };
        Self {
            id,
            clock: WallClock::new(common.recorder.began, offset_ms),
            knows: settings.knows_at_first(),
            is_lost: false,
            is_damaged: false,
            disk: SimulatedDisk::new(disk_config.clone()),
            home: SimulatedKvFactory::new(kv),
            disk_config,
            running: None,
            watched: WatchPosition::default(),
            seen: watcher::ClientView::default(),
            old_disk: None,
        }
    }

    pub(super) fn ledger(&self) -> Option<&RaftLedger> {
        self.running.as_ref().map(|running| &running.ledger)
    }

    pub(super) fn ledger_and_store(&self) -> Option<(&RaftLedger, &SimulatedKv)> {
        self.running.as_ref().map(|running| (&running.ledger, &running.kv))
    }

    pub(super) fn is_up(&self) -> bool {
        self.running.is_some()
    }

    /// Why the node stopped by itself; `None` while it runs.
    pub(super) async fn ended(&self) -> Option<String> {
        let running = self.running.as_ref()?;
        if self.disk.is_off() {
            return Some("it has no power".to_owned());
        }
        let stopped = running.ledger.stopped();
        tokio::select! {
            biased;
            reason = stopped => Some(reason.to_string()),
            () = std::future::ready(()) => None,
        }
    }

    /// Starts the node.
    pub(super) async fn start(&mut self, common: &SimContext) -> Result<(), StartError> {
        let here = Endpoint::Node(self.id);
        let life = common.net.fence(here);
        common.net.logs.look(self.id, &self.disk).await;
        let transport = self.transport(common, life);
        let (disk, begun) = self.disk_of(common, life);
        let dependencies = LedgerDependencies {
            node_id: self.id,
            config: consensus::LedgerConfig {
                feature_level_max: self.knows,
                ..common.config.raft.clone()
            },
            log_config: common.config.log.clone(),
            disk: disk.clone(),
            snapshot_disk: disk,
            dir: PathBuf::from(FOLDER),
            kv_home: self.home.clone(),
            transport,
            clock: self.clock.clone(),
        };
        let started = RaftLedger::start(dependencies).await;
        if let Err(StartError::FeatureLevel(reason)) = &started {
            self.learn_feature_level(common, reason);
        }
        let (ledger, kv) = started?;
        let actors =
            Actors::start(ledger.clone(), self.clock.clone(), common.config.actors.clone());
        let actors = actors.await.map_err(|error| StartError::Raft(error.to_string()))?;
        let stop = CancellationToken::new();
        let shared = self.shared(common, &ledger, (&actors, &stop));
        let members: Arc<dyn RaftGroup> = Arc::new(LedgerRaftGroup::new(ledger.clone()));
        let port = LocalPort::open(&shared, &members);
        if let Some(receiver) = &common.receiver {
            node::start_alerts(&shared, receiver.clone());
        }
        let peers = ledger.peer_service();
        let mut tasks = common.observers.observe(&ledger, &self.watched);
        tasks.push(tokio::spawn(settle(ledger.clone(), self.knows)));
        let (seen, recorder) = (self.seen.clone(), common.recorder.clone());
        tasks.push(tokio::spawn(watcher::watches(self.id, port.clone(), seen, recorder)));
        let listening = match common.wire {
            settings::TransportKind::Messages => None,
            settings::TransportKind::Bytes => Some(listen(common, (&port, &peers), &mut tasks)),
        };
        let disk = self.disk.clone();
        let node = ReachableNode { life, peers, port, ledger: ledger.clone(), disk, listening };
        common.net.open(self.id, node);
        common.recorder.count(|figures| figures.starts += 1);
        let revision = ledger.read(|state| state.globals.revision);
        common.recorder.line(format_args!("{here} is up, life {life}, revision {revision}"));
        self.running = Some(RunningNode { ledger, kv, actors, stop, tasks });
        self.is_damaged = false;
        begun.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Installs the newer release when the current one is too old for the cluster's rules, and checks that
    /// the node rejected them rightly.
    fn learn_feature_level(&mut self, common: &SimContext, reason: &StopReason) {
        let StopReason::FeatureLevelUnknown { level, known } = reason else { return };
        let id = self.id;
        if level <= known || *known != self.knows {
            common.recorder.fail(
                "rules",
                format!("n{id} knows feature level {}, and does not start: {reason}", self.knows),
            );
        }
        common.recorder.line(format_args!("n{id} is too old for feature level {level}"));
        self.knows = *level;
    }

    /// The disk with its fault points, and the flag to set when the node has started.
    fn disk_of(&self, common: &SimContext, life: u64) -> (SimulatedDisk, Arc<AtomicBool>) {
        let (place, world) = (Endpoint::Node(self.id), (&common.net, &common.recorder));
        let (points, begun) = common.fault_points.of((place, life), world, &self.disk);
        (self.disk.clone().with_failpoints(points), begun)
    }

    fn transport(&self, common: &SimContext, life: u64) -> Arc<dyn Transport> {
        let (me, net) = (self.id, common.net.clone());
        match common.wire {
            settings::TransportKind::Messages => Arc::new(MessageTransport { me, life, net }),
            settings::TransportKind::Bytes => {
                let lines = ByteTransport { net, here: Endpoint::Node(me), life, peer: None };
                Arc::new(GrpcTransport::insecure(lines, common.config.peer_wire))
            }
        }
    }

    fn shared(
        &self,
        common: &SimContext,
        ledger: &RaftLedger,
        (actors, stop): (&Actors, &CancellationToken),
    ) -> NodeContext {
        NodeContext {
            ledger: consensus::AnyLedger::Raft(ledger.clone()),
            clock: self.clock.clone(),
            entropy: common.entropy.clone(),
            node_id: self.id,
            cluster_id: common.authority.cluster().clone(),
            folders: Arc::new(Folders::new(FOLDER)),
            last_seen: node::LastSeen::new(
                self.disk.clone(),
                Folders::new(FOLDER).last_seen(),
                common.authority.cluster().clone(),
                common.config.last_seen,
                self.clock.clone(),
            ),
            config: common.config.clone(),
            peers: Peers::none(),
            authority: common.authority.clone(),
            actor_statuses: actors.statuses().clone(),
            health: Default::default(),
            narrowed: Default::default(),
            receipts: Default::default(),
            usage: Default::default(),
            audit: Default::default(),
            stop: stop.clone(),
            started_at: self.clock.now(),
            web: Default::default(),
            backups: Default::default(),
            vitals: Default::default(),
            turns: Default::default(),
        }
    }

    /// Crashes the node. `loss` decides which unsynced data the disk keeps.
    pub(super) fn crash(&mut self, common: &SimContext, loss: CrashLoss) {
        let here = Endpoint::Node(self.id);
        common.net.fence(here);
        common.recorder.line(format_args!("{here} crashes, loses {loss:?}"));
        self.disk = self.disk.crash(loss);
        self.home.crash(loss);
        if let Some(running) = self.running.take() {
            running.tasks.iter().for_each(JoinHandle::abort);
            running.stop.cancel();
            // Either may wait forever for a task that was aborted.
            let (ledger, actors) = (running.ledger, running.actors);
            tokio::spawn(async move { ledger.kill().await });
            tokio::spawn(async move { actors.stop().await });
        }
    }

    /// Stops the node as an operator does: it transfers its leadership first.
    pub(super) async fn stop(&mut self, common: &SimContext) {
        let here = Endpoint::Node(self.id);
        common.recorder.line(format_args!("{here} stops"));
        if let Some(running) = self.running.take() {
            running.tasks.iter().for_each(JoinHandle::abort);
            running.stop.cancel();
            let (ledger, actors) = (running.ledger.clone(), running.actors);
            let stopping = tokio::spawn(async move {
                actors.stop().await;
                ledger.shutdown().await;
            });
            // The machine may lose its power at a fault point meanwhile: then the node never finishes. A
            // paused node cannot stop and is killed at once.
            let patience = if common.net.is_held(here, here) { Duration::ZERO } else { STOP };
            let until = Instant::now() + patience;
            while !stopping.is_finished() && !self.disk.is_off() && Instant::now() < until {
                sleep(Duration::from_millis(1)).await;
            }
            if !stopping.is_finished() {
                tokio::spawn(async move { running.ledger.kill().await });
            }
        }
        common.net.fence(here);
        self.disk = self.disk.crash(CrashLoss::Nothing);
        self.home.crash(CrashLoss::Nothing);
    }

    /// Flips a bit in a row of the store. `false` if the store has no rows of the state.
    pub(super) fn damage_store(&self, place: u64) -> bool {
        self.home.flip_bit(place)
    }

    /// Damages the store so that it does not open. The node then rebuilds it from snapshot and log.
    pub(super) fn wreck(&self) {
        self.home.wreck();
    }

    pub(super) fn disk(&self) -> &SimulatedDisk {
        &self.disk
    }

    /// The disk's normal settings.
    pub(super) fn disk_config(&self) -> SimulatedDiskConfig {
        self.disk_config.clone()
    }

    /// Ends all disk faults.
    pub(super) fn calm(&self) {
        self.disk.configure(self.disk_config());
    }

    /// Remembers the disk, for [`EnvironmentBug::OldDisks`].
    pub(super) fn remember_disk(&mut self) {
        self.old_disk = Some(self.disk.fork_durable());
    }

    /// Replaces the disk by the remembered one, while the node is down.
    pub(super) fn take_old_disk(&mut self) {
        if let Some(old) = self.old_disk.take() {
            self.disk = old;
            self.home.wreck();
        }
    }
}
