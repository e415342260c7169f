//! The three nodes and the images for the tests.

use crate::{Artifacts, peer_service::with_copies, service::with_transfers};
use api::{BoxFuture, Tcp, network::GrpcConfig, v1::artifacts_client::ArtifactsClient};
use bytes::Bytes;
use consensus::{
    AnyLedger, Error, Ledger, LedgerStatus, Member, MemberChange, Method, Peer, Proposal,
    ServiceError, StopReason,
};
use identity::{CertificateBundle, Principal};
use model::{Caller, Clock, Command, NodeId, Role, Scope};
use node_core::{
    Config, NodeContext, Peers, RaftGroup, SingleNodeGroup, SystemClock,
    clock::time,
    config::ArtifactsConfig,
    peers::wrap_as_peer,
    port::{Port, serve_port},
    testing::{agent, bundle, context, name, packed},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use storage::disk::real::{RealDisk, RealDiskConfig};
use tokio::{
    sync::Mutex,
    task::JoinHandle,
    time::{Instant, sleep},
};
use tonic::{service::Routes, transport::Channel};

pub(super) type Client = ArtifactsClient<Channel>;

pub(super) struct ClusterNode {
    pub(super) context: NodeContext,
    pub(super) images: Artifacts,
    pub(super) client_addr: String,
    ports: Mutex<Vec<JoinHandle<()>>>,
    _folder: tempfile::TempDir,
}

pub(super) struct ThreeNodeCluster {
    pub(super) ledger: AnyLedger,
    pub(super) nodes: Vec<ClusterNode>,
    /// The certificates with which agents have joined.
    agents: BTreeMap<Principal, CertificateBundle>,
}

impl Drop for ThreeNodeCluster {
    fn drop(&mut self) {
        for node in &self.nodes {
            node.context.stop.cancel();
        }
    }
}

/// A group of three voters over one ledger.
struct Voters(SingleNodeGroup);

impl RaftGroup for Voters {
    fn members(&self) -> Vec<Member> {
        let voter = |id| Member { id: NodeId(id), peer: Peer::default(), voter: true };
        (1..=3).map(voter).collect()
    }

    fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        vec![(1..=3).map(NodeId).collect()]
    }

    fn is_removed(&self) -> bool {
        false
    }

    fn status(&self) -> LedgerStatus {
        self.0.status()
    }

    fn change(&self, change: MemberChange, at: Instant) -> BoxFuture<'_, Result<(), Error>> {
        self.0.change(change, at)
    }

    fn halt(&self, reason: StopReason) {
        self.0.halt(reason);
    }

    fn note_removed(&self) {}

    fn handle(&self, method: Method, body: Bytes) -> BoxFuture<'_, Result<Bytes, ServiceError>> {
        self.0.handle(method, body)
    }
}

/// Small chunks, so that a small image has several. No timer expires during a test.
pub(super) fn config() -> ArtifactsConfig {
    ArtifactsConfig { chunk_bytes_max: 600, chunk_bytes_min: 1, ..ArtifactsConfig::default() }
}

/// An image with several violations.
pub(super) fn bad_image() -> Vec<u8> {
    let folder = tempfile::tempdir().unwrap();
    let application = r#"{"schema_version":1,"name":"Bad Name","version":"one"}"#;
    std::fs::write(folder.path().join("application.json"), application).unwrap();
    std::fs::write(folder.path().join("stray.txt"), "stray").unwrap();
    std::fs::create_dir(folder.path().join("folder")).unwrap();
    std::fs::write(folder.path().join("folder/some.txt"), "some").unwrap();
    packed(folder.path())
}

/// Waits until `look` finds something, at most 30 s.
pub(super) async fn until<T, Fut: Future<Output = Option<T>>>(
    what: &str,
    look: impl Fn() -> Fut,
) -> T {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(Instant::now() < deadline, "{what}");
        sleep(Duration::from_millis(10)).await;
    }
}

impl ThreeNodeCluster {
    pub(super) async fn start(artifacts: ArtifactsConfig) -> Self {
        Box::pin(Self::begin(artifacts)).await
    }

    async fn begin(artifacts: ArtifactsConfig) -> Self {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        let config = Config { artifacts, ..Config::default() };
        let mut state = model::State::default();
        state.globals.feature_level = model::FEATURE_LEVEL_MAX;
        let first = context(config.clone(), state, clock.clone(), "/node".as_ref());
        let NodeContext { ledger, authority, .. } = first.clone();
        let mut addresses = BTreeMap::new();
        let mut listeners = Vec::new();
        for id in 1..=3 {
            let (addr, incoming) = Tcp::default().bind("127.0.0.1:0").await.unwrap();
            addresses.insert(NodeId(id), addr.to_string());
            listeners.push((id, incoming));
        }
        let mut nodes = Vec::new();
        for (id, incoming) in listeners {
            let folder = tempfile::tempdir().unwrap();
            let bundle = bundle(&first, Principal::Node { id });
            let tls = identity::client_config(&authority.trust(), Some(&bundle), time(&clock));
            let known = addresses.clone();
            let resolve = move |id| known.get(&id).cloned();
            let wire = GrpcConfig::default();
            let context = NodeContext {
                ledger: ledger.clone(),
                node_id: NodeId(id),
                peers: Peers::new(Tcp::default(), tls.unwrap(), wire, resolve),
                authority: authority.clone(),
                ..context(config.clone(), Default::default(), clock.clone(), folder.path())
            };
            nodes.push(ClusterNode::start(context, (&bundle, incoming), folder).await);
        }
        let mut three = Self { ledger, nodes, agents: BTreeMap::new() };
        super::seed(&three).await;
        let bind = Command::bind_role(name("root"), Scope::Cluster, Role::Admin);
        three.decide(bind).await;
        three.join("acme", "h1").await;
        three.join("other", "h9").await;
        three
    }

    async fn join(&mut self, tenant: &str, host: &str) {
        let context = &self.nodes[0].context;
        let bundle = bundle(context, agent(tenant, host));
        let (id, secret_hash) = (name(host), "ab".repeat(32));
        self.decide(Command::CreateToken {
            id: id.clone(),
            kind: model::TokenKind::Agent { tenant: name(tenant), rules: Default::default() },
            secret_hash: secret_hash.clone(),
            expires_at: context.clock.now().plus_ms(60_000),
            uses: 1,
        })
        .await;
        let key = model::Digest(identity::key_sha256(bundle.cert_pem()).unwrap());
        let join =
            Command::UseToken { id, secret_hash, host: Some(name(host)), key, machine: 0.into() };
        self.decide_as(Caller::System, join).await;
        self.agents.insert(agent(tenant, host), bundle);
    }

    pub(super) fn client(&self, id: usize, principal: Principal) -> Client {
        Client::new(self.channel(id, principal))
    }

    pub(super) fn channel(&self, id: usize, principal: Principal) -> Channel {
        let node = &self.nodes[id - 1];
        let context = &node.context;
        let joined = self.agents.get(&principal).cloned();
        let bundle = joined.unwrap_or_else(|| bundle(context, principal));
        let trust = context.authority.trust();
        let tls = identity::client_config(&trust, Some(&bundle), time(&context.clock)).unwrap();
        let wrap = move |io| wrap_as_peer(io, tls.clone(), None);
        let wire = GrpcConfig::default();
        let addr = &node.client_addr;
        api::network::channel(&Tcp::default(), addr, wrap, wire).unwrap()
    }

    /// Stops a node and closes its ports.
    pub(super) async fn kill(&self, id: usize) {
        let node = &self.nodes[id - 1];
        node.context.stop.cancel();
        for port in node.ports.lock().await.drain(..) {
            port.abort();
            let _ended = port.await;
        }
    }

    /// Proposes as an operator and expects success.
    pub(super) async fn decide(&self, command: Command) {
        self.decide_as(Caller::Operator(name("root")), command).await;
    }

    async fn decide_as(&self, caller: Caller, command: Command) {
        let deadline = Instant::now() + Duration::from_secs(5);
        let proposal = Proposal { command, caller, request_id: None, deadline };
        self.ledger.propose(proposal).await.unwrap().result.unwrap();
    }
}

impl ClusterNode {
    async fn start(
        context: NodeContext,
        (bundle, peer): (&CertificateBundle, api::Incoming<tokio::net::TcpStream>),
        folder: tempfile::TempDir,
    ) -> Self {
        let raft_group: Arc<dyn RaftGroup> =
            Arc::new(Voters(SingleNodeGroup(context.ledger.clone())));
        let disk = RealDisk::start(&RealDiskConfig::default()).unwrap();
        let images = Artifacts::open(context.clone(), raft_group, disk).await.unwrap();
        let (addr, client) = Tcp::default().bind("127.0.0.1:0").await.unwrap();
        let port = |name, tls| {
            let (wire, stop) = (GrpcConfig::default(), context.stop.clone());
            Port { name, tls, wire, connections_max: 64, stop }
        };
        let tls = identity::client_port_config(bundle, time(&context.clock)).unwrap();
        let routes = with_transfers(Routes::default(), &images);
        let client = serve_port(&context, client, routes, port("client", tls));
        let tls = identity::peer_port_config(bundle, time(&context.clock)).unwrap();
        let routes = with_copies(Routes::default(), &images);
        let peer = serve_port(&context, peer, routes, port("peer", tls));
        let ports = Mutex::new(vec![client, peer]);
        Self { context, images, client_addr: addr.to_string(), ports, _folder: folder }
    }
}
