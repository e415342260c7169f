//! Opens the client port and the peer port with their services.

use super::{Runtimes, ServeError};
use crate::{
    keys::node_identity::NodeIdentity,
    routes::{client_routes, peer_routes},
    service::NodeParts,
    web::Tunnels,
};
use api::{Incoming, Network, network::ByteStream};
use futures::{StreamExt, TryStreamExt, future::ready, stream};
use node_core::{
    clock::time,
    port::{Listener, Port, serve_apart, serve_port},
    raft_group::RaftGroup,
};
use node_registry::Artifacts;
use std::sync::Arc;
use tokio::{sync::mpsc, task::JoinHandle};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

/// Most tunnels that wait for their handshake, like connections in the kernel's queue.
const TUNNELS_QUEUED_MAX: usize = 256;

/// Both ports, and the token that closes the peer port.
pub(super) struct Ports {
    pub(super) client: JoinHandle<()>,
    pub(super) peer: JoinHandle<()>,
    pub(super) peer_stop: CancellationToken,
    pub(super) parts: NodeParts,
    /// The services of the client port, which the web port calls too.
    pub(super) routes: tonic::service::Routes,
    pub(super) tunnels: Tunnels,
}

pub(super) fn open_ports<F: Network>(
    images: &Artifacts,
    raft_group: &Arc<dyn RaftGroup>,
    node_identity: &NodeIdentity,
    (client, peer): (Listener<F::Io>, Listener<F::Io>),
    runtimes: &Runtimes,
) -> Result<Ports, ServeError> {
    let context = images.context();
    let config = &context.config;
    let parts = NodeParts::start(context.clone(), raft_group.clone());
    let client_port = Port {
        name: "client",
        tls: identity::client_port_config(&node_identity.certificate, time(&context.clock))?,
        wire: config.client_wire.for_agents(),
        connections_max: node_core::config::permits(config.server.client_connections_max),
        stop: context.stop.clone(),
    };
    let peer_stop = CancellationToken::new();
    let peer_port = Port {
        name: "peer",
        tls: identity::peer_port_config(&node_identity.certificate, time(&context.clock))?,
        wire: config.peer_wire,
        connections_max: config.server.peer_connections_max,
        stop: peer_stop.clone(),
    };
    let routes = client_routes(&parts, Some(images));
    let (incoming, tunnels) = with_tunnels(client.incoming);
    let client = serve_apart(context, incoming, routes.clone(), client_port, &runtimes.operators);
    let of_peers = peer_routes(&parts, images);
    let _on_raft_thread = runtimes.raft.enter();
    let peer = serve_port(context, peer.incoming, of_peers, peer_port);
    Ok(Ports { client, peer, peer_stop, parts, routes, tunnels })
}

/// Adds the tunnels of the web port to a listener's connections. The stream ends with the listener.
fn with_tunnels<Io: ByteStream + 'static>(
    direct: Incoming<Io>,
) -> (Incoming<Box<dyn ByteStream>>, Tunnels) {
    let (tunnels, tunnelled) = mpsc::channel(TUNNELS_QUEUED_MAX);
    let direct = direct.map_ok(|io| Box::new(io) as Box<dyn ByteStream>);
    let direct = direct.map(Some).chain(stream::iter([None]));
    let all = stream::select(direct, ReceiverStream::new(tunnelled).map(Ok).map(Some));
    (all.scan((), |(), next| ready(next)).boxed(), tunnels)
}
