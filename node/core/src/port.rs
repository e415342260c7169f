//! Serves gRPC on a port.
//!
//! The number of connections is limited, and the TLS handshake identifies the caller before HTTP begins.

mod handshakes;

use crate::{Config, NodeContext, access::AccessLayer};
use api::{
    BoxFuture, Incoming,
    network::{ByteStream, GrpcConfig},
};
use futures::{StreamExt, TryStreamExt};
use handshakes::{Connection, accept};
use identity::{Principal, ServerConfig};
use std::{io, sync::Arc};
use tokio::{
    runtime::Handle,
    sync::{Semaphore, mpsc},
    task::JoinHandle,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::service::Routes;

/// An open port.
pub struct Listener<Io> {
    /// Address of the port, `host:port`.
    pub addr: String,
    /// Its connections.
    pub incoming: Incoming<Io>,
}

/// The settings of a port.
pub struct Port {
    pub name: &'static str,
    pub tls: Arc<ServerConfig>,
    pub wire: GrpcConfig,
    pub connections_max: usize,
    /// Closes the port: it accepts no new connections, and existing ones end with their calls.
    pub stop: CancellationToken,
}

/// Serves `routes` on a port until it is stopped.
///
/// After [`Config::connection_age`] a connection takes no new calls. The client is notified and
/// reconnects with its current certificate. Running calls continue without a limit. So an agent's
/// session may outlive the certificate it began with: the certificate was checked at the start, and
/// from then on the state decides whether the host may renew its lease. Other streams end when
/// their caller's certificate expires.
pub fn serve_port<Io: ByteStream + 'static>(
    context: &NodeContext,
    incoming: Incoming<Io>,
    routes: Routes,
    port: Port,
) -> JoinHandle<()> {
    tokio::spawn(serve(context, accept(incoming, &port, context), routes, &port))
}

/// Like [`serve_port`], but only agents are served on the current runtime. Handshakes and all other callers get
/// `operators`, so that they do not wait behind sessions and downloads.
pub fn serve_apart(
    context: &NodeContext,
    incoming: Incoming<Box<dyn ByteStream>>,
    routes: Routes,
    port: Port,
    operators: &Handle,
) -> JoinHandle<()> {
    // It has room for all connections, because a full queue would hold up the operators too.
    let (to_agents, mut of_agents) =
        mpsc::channel(port.connections_max.clamp(1, Semaphore::MAX_PERMITS));
    let connections = accept(incoming, &port, context);
    let of_others = connections.filter_map(move |connection| {
        let to_agents = to_agents.clone();
        async move {
            if !connection.as_ref().is_ok_and(is_of_agent) {
                return Some(connection);
            }
            // It fails when the port has been stopped.
            drop(to_agents.send(connection).await);
            None
        }
    });
    let of_agents = futures::stream::poll_fn(move |task| of_agents.poll_recv(task));
    // Otherwise each message of an agent would wake both threads.
    let of_agents = of_agents.map_ok(|mut connection: Connection<Box<dyn ByteStream>>| {
        api::network::poll_on_this_runtime(&mut **connection.io_mut().get_mut().0);
        connection
    });
    let others = operators.spawn(serve(context, of_others.boxed(), routes.clone(), &port));
    let agents = serve(context, of_agents.boxed(), routes, &port);
    let others = AbortOnDropHandle::new(others);
    tokio::spawn(async move {
        // The end of the other server also ends the stream of this one.
        agents.await;
        drop(others.await);
    })
}

fn is_of_agent<Io>(connection: &Connection<Io>) -> bool {
    let peer = connection.caller().peer.as_deref();
    peer.is_some_and(|peer| matches!(peer.principal, Principal::Agent { .. }))
}

fn serve<Io: ByteStream + 'static>(
    context: &NodeContext,
    connections: Incoming<Connection<Io>>,
    routes: Routes,
    port: &Port,
) -> BoxFuture<'static, ()> {
    // `max_connection_age_grace` is not set: with it tonic does not notify the client and
    // interrupts running calls.
    let server =
        api::network::server(port.wire).max_connection_age(context.config.connection_age());
    let server = server.layer(AccessLayer::new(context.clone())).add_routes(routes);
    let (name, ended) = (port.name, port.stop.clone().cancelled_owned());
    Box::pin(async move {
        let served = server.serve_with_incoming_shutdown(connections, ended).await;
        if let Err(error) = served {
            tracing::error!(port = name, %error, "the listener failed");
        }
    })
}

/// Opens both ports of a configuration over TCP.
///
/// # Errors
/// If the node cannot listen on an address.
pub async fn listen(
    tcp: api::Tcp,
    config: &Config,
) -> io::Result<(Listener<tokio::net::TcpStream>, Listener<tokio::net::TcpStream>)> {
    let (client, client_incoming) = tcp.patient().bind(&config.node.client_addr).await?;
    let (peer, peer_incoming) = tcp.bind(&config.node.peer_addr).await?;
    Ok((
        Listener { addr: client.to_string(), incoming: client_incoming },
        Listener { addr: peer.to_string(), incoming: peer_incoming },
    ))
}
