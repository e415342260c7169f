//! The client port without a network, for calls within the process.
//!
//! It has the same services and access layer as the real port, but callers are named instead of
//! proved by a TLS handshake. The simulation connects its own network to it.

use crate::{routes::client_routes, service::NodeParts};
use api::{
    CallerConnection, Incoming,
    network::{GrpcConfig, RpcChannel, in_process_channel},
};
use futures::StreamExt as _;
use identity::Peer;
use node_core::{
    NodeContext, RaftGroup,
    access::{AccessLayer, ConnectionInfo},
};
use std::sync::Arc;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::Semaphore,
};
use tonic::{
    Status,
    body::Body,
    codegen::http::{Request, Response},
    service::Routes,
};
use tower::{Layer as _, ServiceExt as _, layer::layer_fn, util::BoxCloneSyncService};

/// The services of one node, including agent sessions. Clones share them.
#[derive(Clone)]
pub struct LocalPort {
    services: BoxCloneSyncService<Request<Body>, Response<Body>, !>,
    slots: Arc<Semaphore>,
}

impl LocalPort {
    /// Opens the port and starts the session tasks; both end with the node.
    pub fn open(context: &NodeContext, raft_group: &Arc<dyn RaftGroup>) -> Self {
        let parts = NodeParts::start(context.clone(), raft_group.clone());
        let routes = client_routes(&parts, None).prepare();
        let services = AccessLayer::new(context.clone()).layer(routes);
        let slots = node_core::config::permits(context.config.server.client_connections_max);
        Self {
            services: BoxCloneSyncService::new(services),
            slots: Arc::new(Semaphore::new(slots)),
        }
    }

    /// Opens a connection of `peer`, or of a caller without a certificate. It counts as a
    /// connection of the port until it and all its calls are dropped.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED when the port has reached its limit of connections.
    pub fn connect(&self, peer: Option<Peer>) -> Result<RpcChannel, Status> {
        let slot = self.slots.clone().try_acquire_owned();
        let slot =
            slot.map_err(|_full| node_core::grpc_status::of_ledger(&consensus::Error::Overloaded))?;
        let connection = ConnectionInfo {
            peer: peer.map(Arc::new),
            slot: Some(Arc::new(slot)),
            ..ConnectionInfo::default()
        };
        let named = move |mut request: Request<Body>| {
            request.extensions_mut().insert(connection.clone());
            request
        };
        Ok(in_process_channel(self.services.clone().map_request(named)))
    }

    /// Serves gRPC over connections of known callers until `incoming` ends. Connections over the
    /// limit are dropped.
    ///
    /// # Errors
    /// Those of the server.
    pub async fn serve<Io>(
        self,
        incoming: Incoming<(Io, Option<Peer>)>,
        wire: GrpcConfig,
    ) -> Result<(), tonic::transport::Error>
    where
        Io: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let Self { services, slots } = self;
        let connections = incoming.filter_map(move |arrived| {
            let slot = slots.clone().try_acquire_owned().ok();
            let connection = arrived.ok().zip(slot).map(|((io, peer), slot)| {
                let (peer, slot) = (peer.map(Arc::new), Some(Arc::new(slot)));
                Ok::<_, std::io::Error>(CallerConnection::new(
                    io,
                    ConnectionInfo { peer, slot, ..ConnectionInfo::default() },
                ))
            });
            std::future::ready(connection)
        });
        // The layer replaces the empty router with the services.
        let instead = layer_fn(move |_routes: Routes| services.clone());
        let server = api::network::server(wire).layer(instead).add_routes(Routes::default());
        server.serve_with_incoming(connections).await
    }
}
