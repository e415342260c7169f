//! One control node in the test's process: real certificates, real TLS on loopback and an in-memory
//! ledger.

mod commands;

pub(crate) use commands::*;

use crate::{
    Config, Folders, NodeContext, Peers, RaftGroup, SingleNodeGroup, SystemClock,
    artifacts::Artifacts,
    keys::node_identity::issue,
    membership::join::time,
    membership::peers::wrap_as_peer,
    rpc::ports::{Port, client_routes, peer_routes, serve_port, with_copies, with_images},
    service::inspect::Inspect,
    sessions::Sessions,
    web::{Web, WebService},
};
use api::{Tcp, network::GrpcConfig};
use consensus::{Ledger, MemoryLedger, Proposal};
use identity::{Authority, CertificateBundle, Principal, RotatingCertificate, SystemEntropy};
use model::{
    Caller, Clock, Command, Deployment, Digest, Name, NodeId, Outcome, Reply, Role, Scope, State,
    TokenKind,
};
use std::{collections::BTreeMap, io, sync::Arc, time::Duration};
use storage::disk::real::RealDisk;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

/// A node for tests.
pub(crate) struct TestNode {
    pub(crate) context: NodeContext<MemoryLedger>,
    pub(crate) client_addr: String,
    pub(crate) peer_addr: String,
    pub(crate) web: Arc<dyn WebService>,
    _folder: tempfile::TempDir,
}

impl Drop for TestNode {
    fn drop(&mut self) {
        self.context.stop.cancel();
    }
}

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub(crate) fn operator(text: &str) -> Principal {
    Principal::Operator { name: name(text) }
}

pub(crate) fn agent(tenant: &str, host: &str) -> Principal {
    Principal::Agent { tenant: name(tenant), host: name(host) }
}

impl TestNode {
    /// Starts node 1 with both ports.
    pub(crate) async fn start() -> Self {
        Self::start_with(Config::default()).await
    }

    pub(crate) async fn start_with(config: Config) -> Self {
        Box::pin(Self::start_with_clock(config, Arc::new(SystemClock))).await
    }

    /// Starts a node whose commands and certificates have the time of `clock`.
    pub(crate) async fn start_with_clock(config: Config, clock: Arc<dyn Clock>) -> Self {
        let (now, life) = (clock.now(), config.certificates.clone());
        let authority =
            Authority::generate(name("c1"), now.0, &SystemEntropy::new(), life).unwrap();
        let mut state = State::default();
        state.globals.feature_level = model::FEATURE_LEVEL_MAX;
        Self::start_in(tempfile::tempdir().unwrap(), config, Arc::new(authority), state, clock)
            .await
    }

    /// Another node with the settings and the authority of this one, as after a restart or a restore.
    pub(crate) async fn successor(&self, state: State, has_files: bool) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let to = artifact::blobs_folder(&Folders::new(folder.path()).blobs());
        std::fs::create_dir_all(&to).unwrap();
        let files =
            std::fs::read_dir(artifact::blobs_folder(&self.context.folders.blobs())).unwrap();
        for file in files.map(Result::unwrap).filter(|_| has_files) {
            std::fs::copy(file.path(), to.join(file.file_name())).unwrap();
        }
        let config = Config::clone(&self.context.config);
        Self::start_in(
            folder,
            config,
            self.context.authority.clone(),
            state,
            self.context.clock.clone(),
        )
        .await
    }

    async fn start_in(
        folder: tempfile::TempDir,
        config: Config,
        authority: Arc<Authority>,
        state: State,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let entropy = Arc::new(SystemEntropy::new());
        let cluster = name("c1");
        let ledger = MemoryLedger::with_state(NodeId(1), clock.clone(), state);
        let context = NodeContext {
            ledger: ledger.clone(),
            clock: clock.clone(),
            entropy,
            node_id: NodeId(1),
            cluster_id: cluster,
            folders: Arc::new(Folders::new(folder.path())),
            last_seen: crate::LastSeen::simulated(config.last_seen, clock.clone()),
            config: Arc::new(config),
            peers: Peers::none(),
            authority,
            actor_statuses: actors::ActorStatuses::default(),
            usage: Default::default(),
            audit: Default::default(),
            stop: CancellationToken::new(),
            started_at: clock.now(),
            web: Default::default(),
            backups: Default::default(),
            sign_on: Default::default(),
            turns: Default::default(),
        };
        let raft_group: Arc<dyn RaftGroup> = Arc::new(SingleNodeGroup(ledger));
        let bundle = bundle(&context, Principal::Node { id: 1 });
        let sessions = Sessions::start(context.clone());
        let inspect = Inspect {
            context: context.clone(),
            raft_group: raft_group.clone(),
            sessions: Arc::new(|| 0),
            parts: BTreeMap::new(),
        };
        let disk = RealDisk::start(&context.config.disk).unwrap();
        let images = Artifacts::open(context.clone(), raft_group.clone(), disk).await.unwrap();
        let routes = with_images(
            client_routes(
                &context,
                &raft_group,
                inspect.clone(),
                &sessions,
                Some(Arc::new(images.clone())),
            ),
            &images,
        );
        let tls = identity::client_port_config(&bundle, time(&clock)).unwrap();
        let web =
            Arc::new(Web::new(images.clone(), raft_group.clone(), Arc::new(|| 0), routes.clone()));
        let client_addr = open(&context, "client", tls, routes).await;
        let tls = identity::peer_port_config(&bundle, time(&clock)).unwrap();
        let routes = with_copies(peer_routes(&context, &raft_group, inspect, &sessions), &images);
        let peer_addr = open(&context, "peer", tls, routes).await;
        Self { context, client_addr, peer_addr, web, _folder: folder }
    }

    /// A channel to the client port as `principal`.
    pub(crate) fn client(&self, principal: Option<Principal>) -> Channel {
        self.channel(&self.client_addr, principal)
    }

    /// A channel to the client port with this certificate, or none.
    pub(crate) fn client_as(&self, bundle: Option<&CertificateBundle>) -> Channel {
        self.dial(&self.client_addr, bundle.map(RotatingCertificate::from))
    }

    /// A channel to the client port with this certificate.
    pub(crate) fn client_with(&self, certificate: impl Into<RotatingCertificate>) -> Channel {
        self.dial(&self.client_addr, Some(certificate.into()))
    }

    /// Creates a key and a certificate for `principal`.
    pub(crate) fn bundle(&self, principal: Principal) -> CertificateBundle {
        bundle(&self.context, principal)
    }

    /// A channel to the peer port as `principal`.
    pub(crate) fn peer(&self, principal: Option<Principal>) -> Channel {
        self.channel(&self.peer_addr, principal)
    }

    fn channel(&self, addr: &str, principal: Option<Principal>) -> Channel {
        let certificate =
            principal.map(|principal| RotatingCertificate::new(self.bundle(principal)));
        self.dial(addr, certificate)
    }

    fn dial(&self, addr: &str, certificate: Option<RotatingCertificate>) -> Channel {
        let trust = self.context.authority.trust();
        let tls = identity::client_config(&trust, certificate, time(&self.context.clock));
        let tls = tls.unwrap();
        let wrap = move |io| wrap_as_peer(io, tls.clone(), Some(NodeId(1)));
        api::network::channel(&Tcp::default(), addr, wrap, GrpcConfig::default()).unwrap()
    }

    /// A channel of a caller that knows only the hash of the authority.
    pub(crate) fn pinned(&self) -> Channel {
        let (sha256, clock) = (self.context.authority.sha256(), self.context.clock.clone());
        let wrap = move |io: tokio::net::TcpStream| {
            let time = time(&clock);
            let connect = async move {
                let connected = identity::connect_pinned(io, sha256, time).await;
                connected.map(|(stream, _)| stream).map_err(io::Error::other)
            };
            Box::pin(connect) as api::BoxFuture<'static, _>
        };
        let wire = GrpcConfig::default();
        api::network::channel(&Tcp::default(), &self.client_addr, wrap, wire).unwrap()
    }

    /// Proposes as `caller` and expects success.
    pub(crate) async fn decide_as(&self, caller: Caller, command: Command) -> Reply {
        let deadline = Instant::now() + Duration::from_secs(5);
        let proposal = Proposal { command: command.clone(), caller, request_id: None, deadline };
        let Outcome { result, .. } = self.context.ledger.propose(proposal).await.unwrap();
        result.unwrap_or_else(|rejection| panic!("{command:?}: {rejection:?}"))
    }

    /// Proposes as an operator, or as a control node if only those may, and expects success.
    pub(crate) async fn decide(&self, command: Command) -> Reply {
        let caller = match &command {
            Command::RegisterImage { .. } => Caller::Node(NodeId(1)),
            _ => Caller::Operator(name("root")),
        };
        self.decide_as(caller, command).await
    }

    /// Registers a machine as the host that its certificate names.
    pub(crate) async fn join(&self, papers: &CertificateBundle) {
        let Principal::Agent { tenant, host } = papers.identity().principal.clone() else { return };
        let (id, secret_hash) = (name(&format!("machine-of-{tenant}")), "0".repeat(64));
        let (kind, uses) = (TokenKind::Agent { rules: Default::default(), tenant }, 1);
        let expires_at = self.context.clock.now().plus_ms(60_000);
        let (token, hash) = (id.clone(), secret_hash.clone());
        self.decide(Command::CreateToken { id, kind, secret_hash, expires_at, uses }).await;
        let key = Digest(identity::key_sha256(papers.cert_pem()).unwrap());
        let join = Command::UseToken {
            id: token,
            secret_hash: hash,
            host: Some(host),
            key,
            machine: Default::default(),
        };
        self.decide_as(Caller::System, join).await;
    }

    pub(crate) async fn bind(&self, operator: &str, scope: Scope, role: Role) {
        let operator = name(operator);
        self.decide(Command::bind_role(operator, scope, role)).await;
    }
}

fn bundle(context: &NodeContext<MemoryLedger>, principal: Principal) -> CertificateBundle {
    let at = (context.clock.now(), &*context.entropy);
    issue(&context.authority, principal, Vec::new(), at).unwrap()
}

async fn open(
    context: &NodeContext<MemoryLedger>,
    port: &'static str,
    tls: Arc<identity::ServerConfig>,
    routes: tonic::service::Routes,
) -> String {
    let (addr, incoming) = Tcp::default().bind("127.0.0.1:0").await.unwrap();
    let stop = context.stop.clone();
    let wire = GrpcConfig::default();
    let port = Port { name: port, tls, wire, connections_max: 64, stop };
    serve_port::<_, Tcp>(context, incoming, routes, port);
    addr.to_string()
}

/// The deployment in the state.
pub(crate) fn deployment_of(node: &TestNode, tenant: &str, deployment: &str) -> Deployment {
    let found = node
        .context
        .ledger
        .read(|state| state.deployment(&name(tenant), &name(deployment)).cloned());
    found.unwrap()
}
