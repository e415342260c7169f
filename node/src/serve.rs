//! Starts, runs and stops one control node.
//!
//! [`serve`] runs a node on a real machine: it locks the data folder, gets an identity if there is
//! none, listens, and runs until it is stopped or its ledger ends. [`Node`] is the same over any
//! [`Environment`], so it can restart in the same process.

mod addresses;
mod capacity;
mod error;
mod folder;
mod parts;
mod ports;
mod prepare;
mod threads;

pub use error::ServeError;
pub use prepare::prepare;
pub use threads::Runtimes;

use crate::{
    keys::{
        node_identity::{LogStage, NodeIdentity, private_folder},
        renewal::Renewal,
    },
    membership::{
        bootstrap::{bootstrap, save_client_file},
        join::{Joiner, NodeJoinOptions},
        self_registration::SelfRegistration,
    },
    recovery::restore::{RestoreSource, restore},
    web,
    web::{PortParts, Web, WebService},
};
use actors::Actors;
use addresses::{own_addresses, write_addresses};
use api::Network;
use capacity::{limit_connections, memory_bytes};
use consensus::{Peer, RaftLedger, StartError, StopReason};
use folder::check_folder;
use futures::future::{BoxFuture, OptionFuture};
use identity::{CertificateBundle, Entropy, RotatingCertificate, SystemEntropy};
use model::Clock;
use node_core::{
    Config, Folders, NodeContext, SystemClock, peers,
    port::{Listener, listen},
    raft_group::{LedgerRaftGroup, RaftGroup},
};
use node_registry::Artifacts;
use parts::{check_certificate, client_tls, node_context, start_ledger, store_of};
use ports::open_ports;
use std::{sync::Arc, time::Duration};
use storage::{Disk, disk::real::RealDisk, kv::KvFactory};
use threads::{Threads, spawning_on};
use tokio::{task::JoinHandle, time::timeout};
use tokio_util::sync::CancellationToken;

/// How a node starts.
#[derive(Clone, Debug)]
pub enum StartMode {
    /// The data folder already holds the node.
    Existing,
    /// The node is the first of a new cluster.
    Bootstrap,
    /// The node joins an existing cluster.
    Join(NodeJoinOptions),
    /// The node restarts a cluster from a backup, when no other node is left.
    Restore(RestoreSource),
}

/// Runs a control node on this machine until `until` resolves.
///
/// The future is boxed so that the server is compiled in this crate, and not again in each caller.
///
/// # Errors
/// See [`ServeError`], also if the ledger stopped by itself.
pub fn serve(
    config: Config,
    mode: StartMode,
    until: BoxFuture<'static, ()>,
) -> BoxFuture<'static, Result<(), ServeError>> {
    Box::pin(run(config, mode, until))
}

async fn run(
    config: Config,
    mode: StartMode,
    until: BoxFuture<'static, ()>,
) -> Result<(), ServeError> {
    let open_files_max = api::network::raise_open_files_limit();
    let mut config = limit_connections(config, open_files_max, memory_bytes("/".as_ref()));
    config.raft.apply_thread = true;
    let folders = Folders::new(&config.node.data);
    let disk = RealDisk::start(&Default::default())?;
    let bulk_disk = RealDisk::start(&Default::default())?;
    check_folder(&disk, &folders, &mode).await?;
    disk.create_dir(folders.data()).await?;
    private_folder(folders.data())?;
    let _lock = disk.lock(&folders.lock()).await?;
    crate::git::remove_leftovers(&folders).await;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let entropy: Arc<dyn Entropy> = Arc::new(SystemEntropy::new());
    let tcp = api::Tcp::default();
    match &mode {
        StartMode::Existing => {}
        StartMode::Bootstrap => bootstrap(&disk, &config, (clock.now(), &*entropy)).await?,
        StartMode::Join(join_options) => {
            let (clock, entropy) = (clock.clone(), &*entropy);
            let joiner = Joiner { network: &tcp, disk: &disk, config: &config, clock, entropy };
            joiner.join(join_options).await?;
        }
        StartMode::Restore(source) => {
            restore(&disk, &config, (&*clock, &*entropy), source).await?;
        }
    }
    let (_threads, runtimes) =
        Threads::start().map_err(|error| ServeError::Stopped { reason: error.to_string() })?;
    let listening = spawning_on(&runtimes.operators, listen(tcp, &config)).await;
    let (client, peer) = listening.map_err(|source| ServeError::Listen {
        client: config.node.client_addr.clone(),
        peer: config.node.peer_addr.clone(),
        source,
    })?;
    let kv_home = store_of(&folders);
    let addresses = (client.addr.clone(), peer.addr.clone());
    let named = config.node.clone();
    let (network, Runtimes { raft, operators, .. }) = (tcp, runtimes.clone());
    let audit_disk = bulk_disk.clone();
    let env =
        Environment { network, disk: disk.clone(), bulk_disk, kv_home, clock, entropy, runtimes };
    let mut node = Box::pin(Node::start(config, env, client, peer)).await?;
    let audit = node_core::audit::start(&node.context, audit_disk);
    {
        let _on_raft_thread = raft.enter();
        let stalls = node.context.background("stalls");
        stalls.start(&node.ledger, RaftLedger::hold_elections_after_stalls);
    }
    // At once: a script that has reached the client port expects the web port too.
    let (web_addr, mut web_port) =
        spawning_on(&operators, Box::pin(node.open_web(tcp))).await.unzip();
    if matches!(mode, StartMode::Bootstrap | StartMode::Restore(_)) {
        node.registered().await;
    }
    write_addresses(&disk, &folders, (&addresses, web_addr.as_deref(), &named)).await?;
    node.start_machine_tasks();
    tracing::info!(client = addresses.0, peer = addresses.1, web = web_addr, "serving");
    let ended = tokio::select! {
        biased;
        reason = node.ended(web_port.as_mut()) => Some(reason),
        () = until => None,
    };
    let limit = Duration::from_millis(node.context.config.server.stop_ms);
    node.stop().await;
    if let Some(port) = web_port {
        end(port, limit, "web").await;
    }
    end(audit.stop(), limit, "audit").await;
    result_of(ended)
}

/// The result of a node that has stopped by itself for this reason, if it has.
fn result_of(ended: Option<StopReason>) -> Result<(), ServeError> {
    match ended {
        None => Ok(()),
        Some(reason @ (StopReason::FeatureLevelUnknown { .. } | StopReason::OlderNodes { .. })) => {
            Err(StartError::FeatureLevel(reason).into())
        }
        Some(StopReason::Removed { node }) => Err(ServeError::Removed { node }),
        Some(StopReason::Copied { node, addr }) => Err(ServeError::Copied { node, addr }),
        Some(reason) => Err(ServeError::Stopped { reason: reason.to_string() }),
    }
}

/// The interfaces to the machine that a node uses.
pub struct Environment<F: Network, H: KvFactory> {
    /// The network.
    pub network: F,
    /// Files: the Raft log and small files.
    pub disk: RealDisk,
    /// Files: images and snapshots. It is the same file system with a separate queue, so that no
    /// vote waits behind an upload.
    pub bulk_disk: RealDisk,
    /// The store of the materialised state.
    pub kv_home: H,
    /// Wall-clock time.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub entropy: Arc<dyn Entropy>,
    /// The runtimes beside the current one.
    pub runtimes: Runtimes,
}

/// A running control node.
pub struct Node {
    context: NodeContext,
    ledger: RaftLedger,
    actors: Actors,
    client_port: JoinHandle<()>,
    peer_port: JoinHandle<()>,
    peer_stop: CancellationToken,
    self_registration: JoinHandle<()>,
    artifacts: Artifacts,
    images: JoinHandle<()>,
    follower: crate::git::Follower,
    /// Answers requests of the web port, which presents this certificate.
    web: (Arc<dyn WebService>, RotatingCertificate),
}

impl Node {
    /// Starts a node whose sessions run on the current runtime. The data folder must already contain an identity.
    ///
    /// # Errors
    /// See [`ServeError`].
    pub async fn start<F: Network, H: KvFactory>(
        config: Config,
        env: Environment<F, H>,
        client: Listener<F::Io>,
        peer: Listener<F::Io>,
    ) -> Result<Self, ServeError> {
        let folders = Folders::new(&config.node.data);
        let life = config.certificates.clone();
        let mut node_identity = NodeIdentity::load(&env.disk, &folders, life).await?;
        check_certificate(&node_identity, &folders)?;
        let time_sources = (env.clock.clone(), env.entropy.clone());
        let renewal = Renewal::new(&config, env.disk.clone(), &node_identity, time_sources);
        // A node that was down until its certificate expired needs a new one to connect to others.
        renewal.renew_due().await;
        let listening = (client.addr.clone(), peer.addr.clone());
        let own = own_addresses(&config, &env, (&node_identity, &renewal), listening).await?;
        if node_identity.node.log == LogStage::New {
            // The log must be durable before Raft starts, so before any vote.
            RaftLedger::make_log(&env.disk, folders.data(), &config.log).await?;
            node_identity.node.log =
                if node_identity.node.bootstrap { LogStage::Made } else { LogStage::Used };
            node_identity.node.save(&env.disk, &folders).await?;
        }
        let ledger = start_ledger(&config, &env, &node_identity, &folders).await?;
        if node_identity.node.bootstrap {
            begin_cluster(&ledger, &env.disk, (&mut node_identity, &folders), &own.peer).await?;
        }
        if CertificateBundle::exists(&folders.admin()) {
            let cluster_id = &node_identity.node.cluster_id;
            let (admin, addr) = (folders.admin(), &own.peer.client_addr);
            if let Err(fault) = save_client_file(&env.disk, &admin, cluster_id, addr).await {
                // The file is optional: operators can also name a server.
                tracing::warn!(
                    %fault,
                    "could not write the control plane's address beside the first operator's identity"
                );
            }
        }
        let clock = env.clock.clone();
        let actors = Actors::start(ledger.clone(), clock, config.actors.clone());
        let actors = spawning_on(&env.runtimes.actors, Box::pin(actors)).await;
        let actors = actors.map_err(|error| ServeError::Actors(error.to_string()))?;
        let statuses = actors.statuses().clone();
        let context = node_context(config, &env, &node_identity, (ledger.clone(), statuses))?;
        let raft_group: Arc<dyn RaftGroup> = Arc::new(LedgerRaftGroup::new(ledger.clone()));
        let images =
            Artifacts::open(context.clone(), raft_group.clone(), env.bulk_disk.clone()).await?;
        let ports =
            open_ports::<F>(&images, &raft_group, &node_identity, (client, peer), &env.runtimes)?;
        let web = Arc::new(Web::new(images.clone(), ports.parts, ports.routes, ports.tunnels));
        let certificate = node_identity.certificate.clone();
        let (images, artifacts) = (images.start(), images);
        let tls = client_tls(&node_identity, &env.clock)?;
        let dial = peers::dialer(&env.network, tls, context.config.peer_wire);
        let node = node_identity.node;
        let self_registration =
            SelfRegistration { context: context.clone(), raft_group, node, own, dial };
        let self_registration = context
            .background("registration")
            .start(&Arc::new(self_registration), SelfRegistration::run);
        context.background("certificates").start(&Arc::new(renewal), Renewal::run);
        Ok(Self {
            context,
            ledger,
            actors,
            client_port: ports.client,
            peer_port: ports.peer,
            peer_stop: ports.peer_stop,
            self_registration,
            artifacts,
            images,
            follower: web.follower.clone(),
            web: (web, certificate),
        })
    }

    /// The context that all services share.
    pub fn context(&self) -> &NodeContext {
        &self.context
    }

    /// Starts the tasks that a simulated node lacks. They end when the node stops.
    fn start_machine_tasks(&self) {
        let context = &self.context;
        let releases = context.background("releases").while_leader(&context.ledger);
        releases.start(context, crate::service::releases::automatic::certify_when_due);
        crate::recovery::automatic::start(context);
        crate::recovery::repository::schedule::start(&self.artifacts);
        crate::vitals::start(context, self.web.1.clone());
        crate::changes::offered_passwords::start(context);
        crate::service::enrol::expiry::start(context);
        crate::alerts::start(context, crate::alerts::send::network_sender(context));
        context.background("git").start(&self.follower, crate::git::Follower::run);
        context
            .background("memory")
            .start(&context.ledger, node_core::memory::release_after_changes);
    }

    /// Opens the web port. Without it the node serves everything else, so a failure is only logged.
    async fn open_web(&self, tcp: api::Tcp) -> Option<(String, JoinHandle<()>)> {
        let config = &self.context.config;
        let addr = config.web.listen_addr(&config.node)?;
        let parts = PortParts {
            service: self.web.0.clone(),
            certificate: self.web.1.clone(),
            clock: self.context.clock.clone(),
            stop: self.context.stop.clone(),
            stop_ms: config.server.stop_ms,
            upkeep: self.context.background("web"),
            vitals: self.context.vitals.clone(),
        };
        match web::open(tcp.patient(), (&config.web, config.accept), &addr, parts).await {
            Ok((listening, port)) => {
                let _first = self.context.web.set(config.web.advertised(&config.node, listening));
                Some((listening.to_string(), port))
            }
            Err(error) => {
                tracing::warn!(%addr, %error, "the node runs without its web port");
                None
            }
        }
    }

    /// Resolves when the node is registered in the group and in the state.
    pub async fn registered(&mut self) {
        tokio::select! {
            biased;
            _ = &mut self.self_registration => {}
            _ = self.ledger.stopped() => {}
        }
    }

    /// Resolves when the ledger or a port has ended by itself. The caller must then stop the node.
    async fn ended(&mut self, web_port: Option<&mut JoinHandle<()>>) -> StopReason {
        tokio::select! {
            biased;
            reason = self.ledger.stopped() => reason,
            _ = &mut self.client_port => StopReason::TaskEnded("client port"),
            _ = &mut self.peer_port => StopReason::TaskEnded("peer port"),
            Some(_) = OptionFuture::from(web_port) => StopReason::TaskEnded("web port"),
        }
    }

    /// Transfers leadership, ends calls and sessions, and stops. Leadership is transferred first,
    /// so that pending writes go to the next leader and other nodes need not wait.
    pub async fn stop(self) {
        let limit = Duration::from_millis(self.context.config.server.stop_ms);
        self.ledger.hand_over().await;
        self.context.stop.cancel();
        end(self.client_port, limit, "client").await;
        self.actors.stop().await;
        self.ledger.shutdown().await;
        self.peer_stop.cancel();
        end(self.peer_port, limit, "peer").await;
        end(self.images, limit, "images").await;
    }
}

/// Waits for a task to end, at most `limit`.
async fn end(mut port: JoinHandle<()>, limit: Duration, name: &str) {
    // A handle panics if it is awaited again after its end.
    if !port.is_finished() && timeout(limit, &mut port).await.is_err() {
        tracing::warn!(port = name, "closed connections that did not end in time");
        port.abort();
    }
}

/// Initializes the Raft group of the first node, only once. With an empty log this would create
/// another cluster with the same name.
async fn begin_cluster<D: Disk>(
    ledger: &RaftLedger,
    disk: &D,
    (node_identity, folders): (&mut NodeIdentity, &Folders),
    own_addrs: &Peer,
) -> Result<(), ServeError> {
    if node_identity.node.log == LogStage::Used {
        return Ok(());
    }
    let begun = ledger.bootstrap(own_addrs.clone()).await;
    begun.map_err(|error| ServeError::Stopped { reason: error.to_string() })?;
    node_identity.node.log = LogStage::Used;
    Ok(node_identity.node.save(disk, folders).await?)
}

#[cfg(test)]
mod tests;
