//! One control node in the test's process: real certificates, real TLS on loopback and an in-memory ledger.

use crate::{
    routes::{client_routes, peer_routes},
    service::NodeParts,
    web::{Web, WebService},
};
use api::{Tcp, network::GrpcConfig};
use consensus::Ledger;
use identity::{CertificateBundle, Principal, RotatingCertificate};
use model::{Clock, Deployment, NodeId, State};
use node_core::{
    Config, Folders, NodeContext, SingleNodeGroup, SystemClock,
    clock::time,
    peers::wrap_as_peer,
    port::{Port, serve_port},
    testing::{TestContext, bundle, context, name, newest_state},
};
use node_registry::Artifacts;
use std::{io, sync::Arc};
use storage::disk::real::RealDisk;
use tonic::transport::Channel;

/// A node for tests.
pub(crate) struct TestNode {
    base: TestContext,
    pub(crate) client_addr: String,
    pub(crate) peer_addr: String,
    pub(crate) web: Arc<dyn WebService>,
    _folder: tempfile::TempDir,
}

impl std::ops::Deref for TestNode {
    type Target = TestContext;

    fn deref(&self) -> &TestContext {
        &self.base
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        self.context.stop.cancel();
    }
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
        let folder = tempfile::tempdir().unwrap();
        Self::start_in(context(config, newest_state(), clock, folder.path()), folder).await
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
        let mut next = context(config, state, self.context.clock.clone(), folder.path());
        next.authority = self.context.authority.clone();
        Self::start_in(next, folder).await
    }

    pub(crate) async fn start_in(context: NodeContext, folder: tempfile::TempDir) -> Self {
        let raft_group = Arc::new(SingleNodeGroup(context.ledger.clone()));
        let bundle = bundle(&context, Principal::Node { id: 1 });
        let parts = NodeParts::start(context.clone(), raft_group.clone());
        let disk = RealDisk::start(&Default::default()).unwrap();
        let images = Artifacts::open(context.clone(), raft_group.clone(), disk).await.unwrap();
        let routes = client_routes(&parts, Some(&images));
        let tls = identity::client_port_config(&bundle, time(&context.clock)).unwrap();
        let no_tunnels = tokio::sync::mpsc::channel(1).0;
        let web = Arc::new(Web::new(images.clone(), parts.clone(), routes.clone(), no_tunnels));
        let client_addr = open(&context, "client", tls, routes).await;
        let tls = identity::peer_port_config(&bundle, time(&context.clock)).unwrap();
        let routes = peer_routes(&parts, &images);
        let peer_addr = open(&context, "peer", tls, routes).await;
        Self { base: TestContext { context }, client_addr, peer_addr, web, _folder: folder }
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
                let connected = identity::connect_pinned(io, sha256, time, "").await;
                connected.map(|(stream, _)| stream).map_err(io::Error::other)
            };
            Box::pin(connect) as api::BoxFuture<'static, _>
        };
        let wire = GrpcConfig::default();
        api::network::channel(&Tcp::default(), &self.client_addr, wrap, wire).unwrap()
    }
}

async fn open(
    context: &NodeContext,
    port: &'static str,
    tls: Arc<identity::ServerConfig>,
    routes: tonic::service::Routes,
) -> String {
    let (addr, incoming) = Tcp::default().bind("127.0.0.1:0").await.unwrap();
    let stop = context.stop.clone();
    let wire = GrpcConfig::default();
    let port = Port { name: port, tls, wire, connections_max: 64, stop };
    serve_port(context, incoming, routes, port);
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
