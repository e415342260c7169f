//! One control node and the agents of a tenant in one process and in simulated time: real TLS and
//! gRPC over an in-memory network, an in-memory ledger and hosts without processes.

use crate::{
    routes::client_routes,
    service::{NodeParts, relay::PeerRelay},
};
use agent::{
    AgentDependencies, ControlNodePool,
    drivers::fake::{FakeHost, JobScript},
    images::FakeImages,
};
use api::{
    BoxFuture, Incoming, Network,
    network::{GrpcConfig, RpcChannel},
    v1::peer_relay_server::PeerRelayServer,
};
use consensus::{Ledger, Proposal};
use futures::StreamExt;
use identity::{CertificateBundle, Principal, SealingKeys, SystemEntropy};
use model::{
    Caller, Clock, ClusterSpec, Command, Contact, HostProfile, Job, JobAssignment, JobKey, NodeId,
    OnDisconnect, Phase, Reply, Resources, Timestamp, expected_jobs,
};
use node_core::{
    Config, NodeContext, Peers, SingleNodeGroup,
    clock::time,
    config::LeaseConfig,
    port::{Port, serve_apart, serve_port},
    testing::{deployment, digest, draft, host, image, name, spec, tenant},
};
use node_sessions::{Sessions, service::with_agents};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};
use storage::{
    Disk,
    disk::simulated::{SimulatedDisk, SimulatedDiskConfig},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf},
    sync::{mpsc, oneshot},
    task::{JoinHandle, JoinSet},
    time::{Instant, sleep},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;

pub(super) const TTL_MS: u64 = 4_000;
pub(super) const GRACE_MS: u64 = 1_000;
pub(super) const ADDR: &str = "node-1:7400";

/// An in-memory network that can be interrupted.
#[derive(Clone, Default)]
pub(super) struct MemoryNetwork {
    listeners: Arc<Mutex<BTreeMap<String, mpsc::Sender<io::Result<DuplexStream>>>>>,
    copy_tasks: Arc<Mutex<JoinSet<()>>>,
    down: Arc<AtomicBool>,
    /// Bytes per second of each direction of later connections; 0: no limit.
    rate: Arc<AtomicU32>,
}

impl MemoryNetwork {
    /// Closes all connections and rejects new ones until `mend`.
    pub(super) fn cut(&self) {
        self.down.store(true, Ordering::Relaxed);
        self.copy_tasks.lock().unwrap().abort_all();
    }

    pub(super) fn mend(&self) {
        self.down.store(false, Ordering::Relaxed);
    }

    pub(super) fn limit_rate(&self, bytes_per_second: u32) {
        self.rate.store(bytes_per_second, Ordering::Relaxed);
    }
}

async fn copy_slowly(mut from: ReadHalf<DuplexStream>, mut to: WriteHalf<DuplexStream>, rate: u32) {
    let mut packet = [0; 1_500];
    while let Ok(count @ 1..) = from.read(&mut packet).await {
        sleep(Duration::from_secs(count as u64) / rate).await;
        if to.write_all(&packet[..count]).await.is_err() {
            return;
        }
    }
}

impl Network for MemoryNetwork {
    type Io = DuplexStream;

    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<DuplexStream>> {
        let network = self.clone();
        Box::pin(async move {
            let listener = network.listeners.lock().unwrap().get(&addr).cloned();
            let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
            let listener = listener.filter(|_| !network.down.load(Ordering::Relaxed));
            let listener = listener.ok_or_else(refused)?;
            let (near, mut one) = tokio::io::duplex(1 << 16);
            let (mut other, far) = tokio::io::duplex(1 << 16);
            let rate = network.rate.load(Ordering::Relaxed);
            network.copy_tasks.lock().unwrap().spawn(async move {
                if rate == 0 {
                    return drop(tokio::io::copy_bidirectional(&mut one, &mut other).await);
                }
                let (one, other) = (tokio::io::split(one), tokio::io::split(other));
                let (there, back) =
                    (copy_slowly(one.0, other.1, rate), copy_slowly(other.0, one.1, rate));
                futures::future::select(Box::pin(there), Box::pin(back)).await;
            });
            listener.send(Ok(far)).await.map_err(|_| refused())?;
            Ok(near)
        })
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Incoming<DuplexStream>>> {
        let (sender, receiver) = mpsc::channel(16);
        self.listeners.lock().unwrap().insert(addr, sender);
        Box::pin(std::future::ready(Ok(ReceiverStream::new(receiver).boxed())))
    }
}

/// Wall-clock time from tokio's paused clock.
struct TestClock(Instant);

impl Clock for TestClock {
    fn now(&self) -> Timestamp {
        let ms = u64::try_from(self.0.elapsed().as_millis()).unwrap();
        Timestamp(1_700_000_000_000 + ms)
    }
}

/// The node, its network and its agents.
pub(super) struct SessionFixture {
    pub(super) sessions: Sessions,
    pub(super) context: NodeContext,
    pub(super) network: MemoryNetwork,
    /// Certificates by principal: a restarted agent keeps its key.
    bundles: Mutex<BTreeMap<String, CertificateBundle>>,
}

impl Drop for SessionFixture {
    fn drop(&mut self) {
        self.context.stop.cancel();
    }
}

impl SessionFixture {
    pub(super) async fn start() -> Self {
        Self::with_lease(LeaseConfig { ttl_ms: TTL_MS, renew_every_ms: 1_000, grace_ms: GRACE_MS })
            .await
    }

    pub(super) async fn with_lease(lease: LeaseConfig) -> Self {
        Self::with_config(Config { lease, ..Config::default() }).await
    }

    pub(super) async fn with_config(config: Config) -> Self {
        let clock: Arc<dyn Clock> = Arc::new(TestClock(Instant::now()));
        let context = node_core::testing::context(
            config,
            node_core::testing::newest_state(),
            clock,
            "/node".as_ref(),
        );
        let fixture = Self::over(context, BTreeMap::new()).await;
        fixture.add_node(NodeId(1), "node-1:7401", ADDR).await;
        fixture
    }

    /// This node after a restore of its present state.
    pub(super) async fn restored(self) -> Self {
        let (mut state, _) = self.context.fork();
        state.globals.restored_at = state.globals.revision.into();
        let ledger =
            consensus::MemoryLedger::with_state(NodeId(1), self.context.clock.clone(), state);
        let (ledger, stop) = (consensus::AnyLedger::Memory(ledger), Default::default());
        let bundles = self.bundles.lock().unwrap().clone();
        Self::over(NodeContext { ledger, stop, ..self.context.clone() }, bundles).await
    }

    async fn over(context: NodeContext, bundles: BTreeMap<String, CertificateBundle>) -> Self {
        let network = MemoryNetwork::default();
        let raft_group = Arc::new(SingleNodeGroup(context.ledger.clone()));
        let parts = NodeParts::start(context.clone(), raft_group);
        let (routes, sessions) = (client_routes(&parts, None), parts.sessions);
        let fixture = Self { context, network, sessions, bundles: Mutex::new(bundles) };
        let bundle = fixture.bundle(Principal::Node { id: 1 });
        let port = Port {
            name: "client",
            tls: identity::client_port_config(&bundle, time(&fixture.context.clock)).unwrap(),
            wire: GrpcConfig::default(),
            connections_max: 64,
            stop: fixture.context.stop.clone(),
        };
        let incoming = fixture.network.listen(ADDR.to_owned()).await.unwrap();
        serve_port(&fixture.context, incoming, routes, port);
        fixture
    }

    pub(super) fn bundle(&self, principal: Principal) -> CertificateBundle {
        let issued = || node_core::testing::bundle(&self.context, principal.clone());
        let mut bundles = self.bundles.lock().unwrap();
        bundles.entry(principal.to_string()).or_insert_with(issued).clone()
    }

    /// The connection settings of `principal` for the node.
    pub(super) fn servers(&self, principal: Principal) -> ControlNodePool {
        self.servers_over(self.network.clone(), principal)
    }

    /// A channel that neither a cut nor the rate of `network` affects. Its calls end when it is dropped.
    pub(super) fn local_channel(&self, principal: Principal) -> RpcChannel {
        let listeners = self.network.listeners.clone();
        let local = MemoryNetwork { listeners, ..MemoryNetwork::default() };
        let pool = self.servers_over(local, principal);
        pool.calls(ADDR).unwrap()
    }

    /// Starts node 2 over the same ledger, and returns a channel of `principal` to it.
    pub(super) async fn other_node(&self, principal: Principal) -> RpcChannel {
        let (clock, stop) = (time(&self.context.clock), &self.context.stop);
        let port = |name, tls| {
            let wire = GrpcConfig::default();
            Port { name, tls, wire, connections_max: 64, stop: stop.clone() }
        };
        let own = self.bundle(Principal::Node { id: 1 });
        let tls = identity::peer_port_config(&own, clock.clone()).unwrap();
        let relay = PeerRelayServer::new(PeerRelay(self.sessions.clone()));
        let incoming = self.network.listen("node-1:7401".to_owned()).await.unwrap();
        serve_port(&self.context, incoming, Routes::new(relay), port("peer", tls));

        let other = self.bundle(Principal::Node { id: 2 });
        let tls = identity::client_config(other.trust(), Some(&other), clock.clone()).unwrap();
        let first = |_| Some("node-1:7401".to_owned());
        let peers = Peers::new(self.network.clone(), tls, GrpcConfig::default(), first);
        let context = NodeContext { node_id: NodeId(2), peers, ..self.context.clone() };
        let routes = with_agents(Routes::default(), &Sessions::start(context.clone()));
        let tls = identity::client_port_config(&other, clock).unwrap();
        let incoming = self.network.listen("node-2:7400".to_owned()).await.unwrap();
        serve_port(&context, incoming, routes, port("client", tls));
        self.servers(principal).calls("node-2:7400").unwrap()
    }

    /// Opens a second client port, which serves agents on `sessions` and all others here.
    pub(super) async fn open_apart(&self, addr: &str, sessions: &tokio::runtime::Handle) {
        let (context, own) = (&self.context, self.bundle(Principal::Node { id: 1 }));
        let tls = identity::client_port_config(&own, time(&context.clock)).unwrap();
        let (wire, stop) = (GrpcConfig::default(), context.stop.clone());
        let port = Port { name: "client", tls, wire, connections_max: 1_200, stop };
        let incoming = self.network.listen(addr.to_owned()).await.unwrap();
        let (here, _entered) = (tokio::runtime::Handle::current(), sessions.enter());
        let incoming = Box::pin(futures::TryStreamExt::map_ok(incoming, |io| Box::new(io) as _));
        serve_apart(context, incoming, Routes::default(), port, &here);
    }

    fn servers_over(&self, network: MemoryNetwork, principal: Principal) -> ControlNodePool {
        let wire = (time(&self.context.clock), GrpcConfig::default());
        let known = (vec![ADDR.to_owned()], 8);
        ControlNodePool::new(network, &self.bundle(principal), wire, known).unwrap()
    }

    pub(super) fn channel(&self, principal: Principal) -> RpcChannel {
        self.servers(principal).calls(ADDR).unwrap()
    }

    pub(super) async fn decide(&self, caller: Caller, command: Command) -> Reply {
        let deadline = Instant::now() + Duration::from_secs(5);
        let proposal = Proposal { command: command.clone(), caller, request_id: None, deadline };
        let outcome = self.context.ledger.propose(proposal).await.unwrap();
        outcome.result.unwrap_or_else(|rejection| panic!("{command:?}: {rejection:?}"))
    }

    pub(super) async fn asks(&self, command: Command) {
        self.decide(Caller::Operator(name("ann")), command).await;
    }

    pub(super) async fn as_node(&self, command: Command) -> Reply {
        self.decide(Caller::Node(NodeId(1)), command).await
    }

    pub(super) async fn add_node(&self, id: NodeId, peer_addr: &str, client_addr: &str) {
        let (peer_addr, client_addr) = (peer_addr.to_owned(), client_addr.to_owned());
        let feature_level_max = model::FEATURE_LEVEL_MAX;
        self.as_node(Command::ApplyNode { id, peer_addr, client_addr, feature_level_max }).await;
    }

    /// Records a session of `edge` at a node, without an agent.
    pub(super) async fn connect_at(&self, node: NodeId) {
        let (tenant, host, profile) = (name("acme"), name("edge"), Box::new(profile()));
        let agent_key =
            self.context.ledger.read(|state| state.host(&tenant, &host)?.agent_key).unwrap();
        self.as_node(Command::ConnectHost { tenant, host, node, agent_key, profile }).await;
    }

    /// Creates a host of `acme`, and lets the machine with its certificate join.
    pub(super) async fn join(&self, name: &str) {
        self.asks(host("acme", name)).await;
        let papers = self.bundle(node_core::testing::agent("acme", name));
        node_core::testing::TestContext { context: self.context.clone() }.join(&papers).await;
    }

    /// Creates tenant `acme`, host `edge` as the only member of cluster `north`, and package `shop`
    /// with one job of this policy.
    pub(super) async fn acme(&self, policy: OnDisconnect) {
        self.asks(tenant("acme")).await;
        self.join("edge").await;
        let members = BTreeSet::from([name("edge")]);
        let cluster = ClusterSpec::of(members);
        let (of, draft_of) = (name("acme"), draft("north"));
        self.asks(Command::ApplyCluster { tenant: of, draft: draft_of, spec: cluster }).await;
        self.as_node(image("acme", digest(1))).await;
        let mut application = node_core::testing::application(digest(1));
        application.on_disconnect = policy;
        application.stop_grace_ms = 500;
        self.asks(Command::ApplyPackage {
            catalog: Default::default(),
            tenant: name("acme"),
            draft: draft("shop"),
            version: "1".to_owned(),
            applications: vec![application],
        })
        .await;
    }

    /// Deploys `shop` on `north` and assigns its job to `edge`.
    pub(super) async fn deploy(&self) -> JobKey {
        self.asks(deployment("acme", "shop", spec("shop", "north"))).await;
        let ledger = &self.context.ledger;
        let keys = ledger.read(|state| expected_jobs(state, &name("acme"), &name("shop")));
        self.as_node(Command::SyncJobs { keys: keys.clone() }).await;
        let [key] = keys.as_slice() else { panic!("one job, not {keys:?}") };
        self.assign(key).await;
        key.clone()
    }

    async fn assign(&self, key: &JobKey) {
        let seen = self.job(key).unwrap().revision;
        let items = vec![JobAssignment { key: key.clone(), host: name("edge"), seen }];
        let reply = self.as_node(Command::AssignJobs { items }).await;
        let Reply::Items(results) = reply else { panic!("{reply:?}") };
        assert_eq!(results, [Ok(())]);
    }

    pub(super) async fn undeploy(&self, key: &JobKey) {
        let (of, named) = (name("acme"), name("shop"));
        self.asks(Command::DeleteDeployment { tenant: of, deployment: named, force: false }).await;
        self.as_node(Command::SyncJobs { keys: vec![key.clone()] }).await;
    }

    pub(super) fn job(&self, key: &JobKey) -> Option<Job> {
        self.context.ledger.read(|state| state.jobs.get(key).cloned())
    }

    pub(super) fn phase(&self, key: &JobKey) -> Option<Phase> {
        let job = self.job(key)?;
        Some(job.placements.first()?.current.as_ref()?.phase)
    }

    pub(super) fn restarts(&self, key: &JobKey) -> Option<u32> {
        let job = self.job(key)?;
        Some(job.placements.first()?.current.as_ref()?.restarts)
    }

    pub(super) fn contact(&self) -> Contact {
        let (tenant, edge) = (name("acme"), name("edge"));
        self.context.ledger.read(|state| state.host(&tenant, &edge).unwrap().contact)
    }

    pub(super) fn is_connected(&self) -> bool {
        matches!(self.contact(), Contact::Connected { .. })
    }

    /// Starts an agent for `edge` on `machine`.
    pub(super) async fn agent(&self, machine: &TestMachine) -> RunningAgent {
        self.agent_with(machine, Default::default()).await
    }

    /// The same, with these settings for forwarded ports.
    pub(super) async fn agent_with(
        &self,
        machine: &TestMachine,
        forward: agent::config::ForwardConfig,
    ) -> RunningAgent {
        let data = PathBuf::from("/agent");
        machine.disk.create_dir(&data).await.unwrap();
        let parts = AgentDependencies {
            mover: None,
            peers: None,
            backups: None,
            volumes: None,
            disk: machine.disk.clone(),
            driver: Arc::new(machine.host.driver()),
            images: Arc::new(machine.images.clone()),
            control_nodes: Arc::new(self.servers(node_core::testing::agent("acme", "edge"))),
            profile: Arc::new(profile),
            clock: self.context.clock.clone(),
            tenant: name("acme"),
            host: name("edge"),
            secrets: (
                Arc::new(SealingKeys::of(b"machine").key(&[])),
                Arc::new(SystemEntropy::new()),
            ),
            run_id: 1,
        };
        let (stop, stopped) = oneshot::channel::<()>();
        let until = async move { drop(stopped.await) };
        let task = tokio::spawn(async move {
            let config = agent::AgentConfig { forward, ..agent::AgentConfig::new(data) };
            Box::pin(agent::run(config, parts, until)).await.unwrap();
        });
        RunningAgent { stop, task }
    }
}

pub(super) fn profile() -> HostProfile {
    HostProfile {
        capacity: Resources { cpu_millis: 4_000, memory_bytes: 1 << 30 },
        fenced: true,
        ..node_core::testing::profile()
    }
}

/// The state of a machine that survives its agent: processes and disk.
pub(super) struct TestMachine {
    pub(super) host: FakeHost,
    pub(super) disk: SimulatedDisk,
    images: FakeImages,
}

impl TestMachine {
    pub(super) fn new() -> Self {
        let host = FakeHost::new();
        let output = b"hello\nworld\n".to_vec();
        host.script("web", JobScript { stop_ms: 100, output, ..JobScript::default() });
        let disk = SimulatedDisk::new(SimulatedDiskConfig::default());
        Self { host, disk, images: FakeImages::default() }
    }

    pub(super) fn runs(&self) -> bool {
        !self.host.running().is_empty()
    }
}

/// A running agent.
pub(super) struct RunningAgent {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl RunningAgent {
    pub(super) async fn stop(self) {
        self.stop.send(()).unwrap();
        self.task.await.unwrap();
    }
}

/// Waits in simulated time until `so` is true and returns the waiting time.
pub(super) async fn until(what: &str, limit_ms: u64, mut so: impl FnMut() -> bool) -> Duration {
    let begun = Instant::now();
    while !so() {
        assert!(begun.elapsed() < Duration::from_millis(limit_ms), "not within time: {what}");
        sleep(Duration::from_millis(20)).await;
    }
    begun.elapsed()
}
