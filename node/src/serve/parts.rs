//! The parts of a node that follow from its settings, environment and identity.

use super::{Environment, ServeError, threads::spawning_on};
use crate::keys::node_identity::NodeIdentity;
use api::Network;
use consensus::{GrpcTransport, Ledger, LedgerDependencies, RaftLedger};
use model::{Clock, NodeId};
use node_core::{Config, Folders, NodeContext, Peers, clock::time};
use std::sync::Arc;
use storage::kv::{
    KvFactory,
    sled::{SledConfig, SledKvFactory},
};
use tokio_util::sync::CancellationToken;

pub(super) async fn start_ledger<F: Network, H: KvFactory>(
    config: &Config,
    env: &Environment<F, H>,
    node_identity: &NodeIdentity,
    folders: &Folders,
) -> Result<RaftLedger, ServeError> {
    let tls = client_tls(node_identity, &env.clock)?;
    let wire = (config.peer_wire, config.channel_age());
    let transport = GrpcTransport::new(env.network.clone(), tls, wire);
    let dependencies = LedgerDependencies {
        node_id: node_identity.node.node_id,
        config: config.raft.clone(),
        log_config: config.log.clone(),
        disk: env.disk.clone(),
        snapshot_disk: env.bulk_disk.clone(),
        dir: folders.data().to_owned(),
        kv_home: env.kv_home.clone(),
        transport: Arc::new(transport),
        clock: env.clock.clone(),
    };
    let (ledger, _kv) =
        spawning_on(&env.runtimes.raft, Box::pin(RaftLedger::start(dependencies))).await?;
    Ok(ledger)
}

pub(super) fn store_of(folders: &Folders) -> SledKvFactory {
    SledKvFactory::new(SledConfig::new(folders.kv()))
}

pub(super) fn client_tls(
    node_identity: &NodeIdentity,
    clock: &Arc<dyn Clock>,
) -> Result<Arc<identity::ClientConfig>, identity::TlsError> {
    let certificate = &node_identity.certificate;
    identity::client_config(certificate.current().trust(), Some(certificate), time(clock))
}

pub(super) fn node_context<F: Network, H: KvFactory>(
    config: Config,
    env: &Environment<F, H>,
    node_identity: &NodeIdentity,
    (ledger, actor_statuses): (RaftLedger, actors::ActorStatuses),
) -> Result<NodeContext, ServeError> {
    let state = ledger.clone();
    let resolve = move |id: NodeId| {
        state.read(|state| state.nodes.get(&id).map(|node| node.peer_addr.clone()))
    };
    let tls = client_tls(node_identity, &env.clock)?;
    let peers = Peers::new(env.network.clone(), tls, config.peer_wire, resolve);
    let peers = peers.replaced_after(config.channel_age());
    let last_seen = node_core::LastSeen::new(
        env.bulk_disk.clone(),
        Folders::new(&config.node.data).last_seen(),
        node_identity.authority.cluster().clone(),
        config.last_seen,
        env.clock.clone(),
    );
    Ok(NodeContext {
        ledger: consensus::AnyLedger::Raft(ledger),
        clock: env.clock.clone(),
        entropy: env.entropy.clone(),
        node_id: node_identity.node.node_id,
        cluster_id: node_identity.authority.cluster().clone(),
        folders: Arc::new(Folders::new(&config.node.data)),
        last_seen,
        peers,
        authority: node_identity.authority.clone(),
        actor_statuses,
        health: Default::default(),
        narrowed: Default::default(),
        receipts: Default::default(),
        usage: Default::default(),
        audit: Default::default(),
        stop: CancellationToken::new(),
        started_at: env.clock.now(),
        web: Default::default(),
        backups: Default::default(),
        vitals: Default::default(),
        turns: Default::default(),
        config: Arc::new(config),
    })
}

pub(super) fn check_certificate(
    node_identity: &NodeIdentity,
    folders: &Folders,
) -> Result<(), ServeError> {
    let bundle = node_identity.certificate.current();
    let identity = bundle.identity();
    let own = identity::Principal::Node { id: node_identity.node.node_id.0 };
    let same = identity.principal == own
        && identity.cluster.as_str() == node_identity.node.cluster_id
        && node_identity.authority.sha256() == bundle.trust().sha256();
    if same { Ok(()) } else { Err(ServeError::OtherIdentity { path: folders.identity() }) }
}
