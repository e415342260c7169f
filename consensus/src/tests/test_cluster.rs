//! A cluster in one process, with nodes that crash and an in-memory network that can be cut.

use crate::{
    CallTarget, Ledger, LedgerConfig, LedgerDependencies, Method, Peer, PeerService, Proposal,
    RaftLedger, StartError, Transport, TransportError,
};
use bytes::Bytes;
use futures::future::BoxFuture;
use model::{Caller, Clock, Command, Draft, NodeId, Outcome, RequestId, State, Timestamp};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use storage::{
    Disk,
    disk::simulated::{CrashLoss, SimulatedDisk, SimulatedDiskConfig},
    kv::simulated::{SimulatedKvConfig, SimulatedKvFactory},
    log::LogConfig,
};
use tokio::time::Instant;

/// A wall clock in virtual time.
pub(crate) struct TestClock(Instant);

impl TestClock {
    pub(crate) fn start() -> Arc<Self> {
        Arc::new(Self(Instant::now()))
    }
}

impl Clock for TestClock {
    fn now(&self) -> Timestamp {
        Timestamp(1_000_000 + self.0.elapsed().as_millis() as u64)
    }
}

/// The same clock with an offset.
struct OffsetClock(Arc<TestClock>, Arc<AtomicU64>);

impl Clock for OffsetClock {
    fn now(&self) -> Timestamp {
        self.0.now().plus_ms(self.1.load(Ordering::SeqCst))
    }
}

#[derive(Default)]
pub(crate) struct TestNetwork {
    services: Mutex<BTreeMap<NodeId, PeerService>>,
    cut: Mutex<BTreeSet<NodeId>>,
    /// Calls to these nodes are lost. Their own calls arrive.
    deaf: Mutex<BTreeSet<NodeId>>,
    /// These nodes receive log entries, but their answers are lost.
    mute: Mutex<BTreeSet<NodeId>>,
    /// These nodes refuse the requests that releases before 0.18 do not know.
    pub(crate) old: Mutex<BTreeSet<NodeId>>,
    /// These nodes are told that they were removed.
    barred: Mutex<BTreeSet<NodeId>>,
    /// The calls from and to this node wait until that time.
    pub(crate) stall: Mutex<Option<(NodeId, Instant)>>,
    /// Whether answers to proposals are lost after the proposals were carried out.
    pub(crate) lose_answers: AtomicBool,
    /// Number of calls by method.
    pub(crate) calls: Mutex<BTreeMap<Method, u64>>,
}

impl TestNetwork {
    pub(crate) fn isolate(&self, id: NodeId) {
        self.cut.lock().unwrap().insert(id);
    }

    pub(crate) fn heal(&self) {
        for kind in [&self.cut, &self.deaf, &self.mute] {
            kind.lock().unwrap().clear();
        }
    }

    pub(crate) fn deafen(&self, id: NodeId) {
        self.deaf.lock().unwrap().insert(id);
    }

    pub(crate) fn mute(&self, id: NodeId) {
        self.mute.lock().unwrap().insert(id);
    }

    pub(crate) fn bar(&self, id: NodeId) {
        self.barred.lock().unwrap().insert(id);
    }

    fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        let cut = self.cut.lock().unwrap();
        cut.contains(&from) || cut.contains(&to) || self.deaf.lock().unwrap().contains(&to)
    }
}

fn is_new_request(method: Method, body: &[u8]) -> bool {
    use crate::transport::messages::{ForwardRequest::*, decode};
    matches!(method, Method::Linearize | Method::Propose)
        && matches!(decode(body), Ok(FeatureLevelMax | Panics(_) | SendSnapshot { .. }))
}

struct TestTransport {
    me: NodeId,
    alive: Arc<AtomicBool>,
    net: Arc<TestNetwork>,
}

impl Transport for TestTransport {
    fn call(
        &self,
        to: &CallTarget,
        method: Method,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let (me, to, net, alive) = (self.me, to.id, self.net.clone(), self.alive.clone());
        Box::pin(async move {
            *net.calls.lock().unwrap().entry(method).or_default() += 1;
            let lost = || TransportError::Lost { to, reason: "cut".to_owned() };
            tokio::time::sleep(Duration::from_millis(1)).await;
            let stall = net.stall.lock().unwrap().filter(|(id, _)| [me, to].contains(id));
            if let Some((_, until)) = stall {
                tokio::time::sleep_until(until).await;
            }
            if !alive.load(Ordering::SeqCst) || net.is_cut(me, to) {
                tokio::time::sleep_until(deadline).await;
                return Err(lost());
            }
            let service = net.services.lock().unwrap().get(&to).cloned();
            let Some(service) = service else {
                let reason = "connection refused".to_owned();
                return Err(TransportError::Unreachable { to, reason });
            };
            if net.barred.lock().unwrap().contains(&me) {
                return Err(TransportError::Removed { to });
            }
            let is_old = |id| net.old.lock().unwrap().contains(&id);
            if is_old(to) && !is_old(me) && is_new_request(method, &body) {
                return Err(TransportError::Refused { to, reason: "cannot decode".to_owned() });
            }
            let answer = tokio::time::timeout_at(deadline, service.handle(method, body)).await;
            let answer = match answer {
                Err(_) => return Err(lost()),
                Ok(answer) => answer,
            };
            if net.is_cut(me, to)
                || (method == Method::Append && net.mute.lock().unwrap().contains(&to))
                || (method == Method::Propose && net.lose_answers.load(Ordering::SeqCst))
            {
                tokio::time::sleep_until(deadline).await;
                return Err(lost());
            }
            answer.map_err(|error| TransportError::Refused { to, reason: error.to_string() })
        })
    }
}

pub(crate) struct TestMachine {
    pub(crate) disk: SimulatedDisk,
    pub(crate) home: SimulatedKvFactory,
    ledger: Option<RaftLedger>,
    alive: Arc<AtomicBool>,
    /// Offset of its clock, in ms.
    pub(crate) clock_off_ms: Arc<AtomicU64>,
}

pub(crate) struct TestCluster {
    pub(crate) net: Arc<TestNetwork>,
    pub(crate) config: LedgerConfig,
    pub(crate) machines: BTreeMap<NodeId, TestMachine>,
    clock: Arc<TestClock>,
}

pub(crate) const DIR: &str = "/ledger";

pub(crate) fn log_config() -> LogConfig {
    LogConfig { segment_bytes: 64 << 10, ..LogConfig::new() }
}

pub(crate) fn config() -> LedgerConfig {
    LedgerConfig { hash_check_entries: 8, journal_rows_max: 1_000, ..LedgerConfig::default() }
}

pub(crate) fn peer(id: NodeId) -> Peer {
    Peer { peer_addr: format!("peer-{id}:1"), client_addr: format!("client-{id}:1") }
}

pub(crate) fn soon() -> Instant {
    Instant::now() + Duration::from_secs(10)
}

impl TestCluster {
    /// Starts a cluster with the voters 1 to `nodes`.
    pub(crate) async fn start(nodes: u64, config: LedgerConfig) -> Self {
        let net = Arc::new(TestNetwork::default());
        let machines = BTreeMap::new();
        let mut cluster = Self { net, config, machines, clock: TestClock::start() };
        for id in (1..=nodes).map(NodeId) {
            cluster.add_machine(id).await;
            Box::pin(cluster.boot(id)).await;
            if id == NodeId(1) {
                cluster.ledger(id).bootstrap(peer(id)).await.unwrap();
            } else {
                cluster.ledger(NodeId(1)).add_node(id, peer(id), soon()).await.unwrap();
            }
        }
        cluster.wait_for_leader().await;
        cluster
    }

    pub(crate) async fn add_machine(&mut self, id: NodeId) {
        let sync_us = (100, 2_000);
        let disk = SimulatedDiskConfig { seed: id.0, sync_us, ..SimulatedDiskConfig::default() };
        let kv = SimulatedKvConfig { seed: id.0, sync_us, ..SimulatedKvConfig::default() };
        let machine = TestMachine {
            disk: SimulatedDisk::new(disk),
            home: SimulatedKvFactory::new(kv),
            ledger: None,
            alive: Arc::default(),
            clock_off_ms: Arc::default(),
        };
        RaftLedger::make_log(&machine.disk, Path::new(DIR), &log_config()).await.unwrap();
        self.machines.insert(id, machine);
    }

    /// Removes the log files of a machine.
    pub(crate) async fn remove_log(&self, id: NodeId) {
        let (disk, dir) = (&self.machines[&id].disk, Path::new(DIR).join("log"));
        for name in disk.list(&dir).await.unwrap() {
            disk.remove(&dir.join(name)).await.unwrap();
        }
        disk.sync_dir(&dir).await.unwrap();
    }

    /// A text file beside the snapshots of a machine.
    pub(crate) async fn note(&self, id: NodeId, name: &str) -> Option<String> {
        let path = Path::new(DIR).join("snapshots").join(name);
        let text = self.machines[&id].disk.read_file(&path, 1 << 20).await.ok()?;
        Some(String::from_utf8_lossy(&text).into_owned())
    }

    pub(crate) async fn boot(&mut self, id: NodeId) {
        self.try_boot(id).await.unwrap();
    }

    pub(crate) async fn try_boot(&mut self, id: NodeId) -> Result<(), StartError> {
        let alive = Arc::new(AtomicBool::new(true));
        let net = self.net.clone();
        let wire = TestTransport { me: id, alive: alive.clone(), net: net.clone() };
        let machine = self.machines.get_mut(&id).unwrap();
        let dependencies = LedgerDependencies {
            node_id: id,
            config: self.config.clone(),
            log_config: log_config(),
            disk: machine.disk.clone(),
            snapshot_disk: machine.disk.clone(),
            dir: PathBuf::from(DIR),
            kv_home: machine.home.clone(),
            transport: Arc::new(wire),
            clock: Arc::new(OffsetClock(self.clock.clone(), machine.clock_off_ms.clone())),
        };
        let (ledger, _) = RaftLedger::start(dependencies).await?;
        net.services.lock().unwrap().insert(id, ledger.peer_service());
        machine.ledger = Some(ledger);
        machine.alive = alive;
        Ok(())
    }

    /// Cuts the power of a machine. `loss` selects the fate of unsynced writes.
    pub(crate) async fn crash(&mut self, id: NodeId, loss: CrashLoss) {
        self.crash_apart(id, loss, loss).await;
    }

    /// The same, with a separate `CrashLoss` for the store.
    pub(crate) async fn crash_apart(&mut self, id: NodeId, loss: CrashLoss, of_store: CrashLoss) {
        self.net.services.lock().unwrap().remove(&id);
        let machine = self.machines.get_mut(&id).unwrap();
        machine.alive.store(false, Ordering::SeqCst);
        machine.disk = machine.disk.crash(loss);
        machine.home.crash(of_store);
        if let Some(ledger) = machine.ledger.take() {
            ledger.kill().await;
        }
    }

    /// Triggers snapshots until the node has purged the start of its log.
    pub(crate) async fn purge(&self, id: NodeId) {
        let until = soon();
        while self.ledger(id).status().purged_index.is_none() {
            assert!(Instant::now() < until, "nothing was purged");
            self.ledger(id).snapshot().await.unwrap();
            tokio::time::sleep(STEP).await;
        }
    }

    pub(crate) fn ledger(&self, id: NodeId) -> RaftLedger {
        self.machines[&id].ledger.clone().unwrap()
    }

    /// The correct time.
    pub(crate) fn now(&self) -> Timestamp {
        self.clock.now()
    }

    pub(crate) fn running(&self) -> Vec<NodeId> {
        let running =
            |(id, machine): (&NodeId, &TestMachine)| machine.ledger.is_some().then_some(*id);
        self.machines.iter().filter_map(running).collect()
    }

    /// Waits until a running, connected node leads and serves reads. Returns it.
    pub(crate) async fn wait_for_leader(&self) -> NodeId {
        let until = soon();
        loop {
            let cut = self.net.cut.lock().unwrap().clone();
            for id in self.running().into_iter().filter(|id| !cut.contains(id)) {
                let ledger = self.ledger(id);
                let leads = ledger.leadership().borrow().is_leader;
                if leads && ledger.linearize(Instant::now() + STEP * 20).await.is_ok() {
                    return id;
                }
            }
            assert!(Instant::now() < until, "no leader in time");
            tokio::time::sleep(STEP).await;
        }
    }

    /// Waits until all running nodes have the same revision, and checks that their states are
    /// equal.
    pub(crate) async fn converge(&self) -> State {
        let leader = self.wait_for_leader().await;
        let revision = self.ledger(leader).linearize(soon()).await.unwrap();
        let mut states = Vec::new();
        for id in self.running() {
            let ledger = self.ledger(id);
            ledger.wait_for(revision, soon()).await.unwrap();
            states.push(ledger.read(State::clone));
        }
        let newest = states.iter().map(|state| state.globals.revision).max().unwrap();
        for id in self.running() {
            self.ledger(id).wait_for(newest, soon()).await.unwrap();
        }
        let hashes: BTreeSet<u128> =
            self.running().iter().map(|id| self.ledger(*id).read(State::hash)).collect();
        assert_eq!(hashes.len(), 1, "replicas differ");
        self.ledger(leader).read(State::clone)
    }
}

/// Waits for a condition.
pub(crate) async fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let until = Instant::now() + Duration::from_secs(30);
    while !holds() {
        assert!(Instant::now() < until, "not in time: {what}");
        tokio::time::sleep(STEP).await;
    }
}

const STEP: Duration = Duration::from_millis(10);

pub(crate) fn tenant(name: &str) -> Command {
    let name = model::Name::new(name).unwrap();
    let (labels, annotations) = Default::default();
    let draft = Draft { name, labels, annotations, if_revision: None };
    Command::ApplyTenant { draft, display_name: "a tenant".to_owned() }
}

pub(crate) fn proposal(command: Command) -> Proposal {
    Proposal { command, caller: Caller::System, request_id: None, deadline: soon() }
}

pub(crate) fn with_id(command: Command, at: Timestamp, unique: u128) -> Proposal {
    let request_id = Some(RequestId::new(at, unique));
    Proposal { command, caller: Caller::System, request_id, deadline: soon() }
}

pub(crate) async fn apply_tenant<L: Ledger>(ledger: &L, name: &str) -> Outcome {
    let outcome = ledger.propose(proposal(tenant(name))).await.unwrap();
    assert!(outcome.result.is_ok(), "{outcome:?}");
    outcome
}

pub(crate) fn has_tenant(state: &State, name: &str) -> bool {
    state.tenants.contains(&model::Name::new(name).unwrap())
}
