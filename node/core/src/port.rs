//! Serves gRPC on a port.
//!
//! The number of connections is limited, and the TLS handshake identifies the caller before HTTP begins.

use crate::{
    Config, NodeContext,
    access::{AccessLayer, ConnectionInfo},
};
use api::{
    BoxFuture, Incoming,
    network::{ByteStream, CallerConnection, GrpcConfig},
};
use futures::StreamExt;
use identity::{Principal, ServerConfig, ServerStream};
use std::{
    io,
    sync::{Arc, Mutex},
    time::Duration,
};
use storage::lock;
use tokio::{
    runtime::Handle,
    sync::{Semaphore, mpsc},
    task::JoinHandle,
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::service::Routes;

/// Shortest time between two messages about connections that were not accepted.
const LOG_EVERY: Duration = Duration::from_secs(10);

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
    tokio::spawn(serve(context, accept(context, incoming, &port), routes, &port))
}

/// Like [`serve_port`], but only agents are served on the current runtime. Handshakes and all other callers get
/// `operators`, so that they do not wait behind sessions and downloads.
pub fn serve_apart<Io: ByteStream + 'static>(
    context: &NodeContext,
    incoming: Incoming<Io>,
    routes: Routes,
    port: Port,
    operators: &Handle,
) -> JoinHandle<()> {
    let (to_agents, mut of_agents) = mpsc::channel(context.config.accept.handshakes_max.max(1));
    let of_others = accept(context, incoming, &port).filter_map(move |connection| {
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
    let others = operators.spawn(serve(context, of_others.boxed(), routes.clone(), &port));
    let agents = serve(context, of_agents.boxed(), routes, &port);
    let others = AbortOnDropHandle::new(others);
    tokio::spawn(async move {
        // The end of the other server also ends the stream of this one.
        agents.await;
        drop(others.await);
    })
}

type Connection<Io> = CallerConnection<ServerStream<Io>, ConnectionInfo>;

fn is_of_agent<Io>(connection: &Connection<Io>) -> bool {
    let peer = connection.caller().peer.as_deref();
    peer.is_some_and(|peer| matches!(peer.principal, Principal::Agent { .. }))
}

fn accept<Io: ByteStream + 'static>(
    context: &NodeContext,
    incoming: Incoming<Io>,
    port: &Port,
) -> Incoming<Connection<Io>> {
    let (name, tls, connections_max) = (port.name, port.tls.clone(), port.connections_max);
    let incoming = log_errors(incoming, name);
    let slots = Arc::new(Semaphore::new(connections_max.min(Semaphore::MAX_PERMITS)));
    let full = Arc::new(LogLimit::default());
    let handshake = move |io: Io| -> BoxFuture<'static, Proven<Io>> {
        let (tls, slots, full) = (tls.clone(), slots.clone(), full.clone());
        Box::pin(async move {
            let Ok(slot) = slots.try_acquire_owned() else {
                if full.allows() {
                    tracing::warn!(
                        port = name,
                        "closing connections, the port has reached its limit"
                    );
                }
                return Err(io::ErrorKind::ConnectionRefused.into());
            };
            match identity::accept(io, tls).await {
                Ok((stream, peer)) => {
                    let peer = peer.map(Arc::new);
                    Ok((stream, ConnectionInfo { peer, slot: Some(Arc::new(slot)) }))
                }
                Err(error) => {
                    tracing::debug!(port = name, %error, "rejected a connection");
                    Err(io::Error::other(error))
                }
            }
        })
    };
    api::network::accept(incoming, handshake, context.config.accept).boxed()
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

/// Allows one message per [`LOG_EVERY`]: clients may open thousands of connections a second.
#[derive(Default)]
struct LogLimit(Mutex<Option<Instant>>);

impl LogLimit {
    fn allows(&self) -> bool {
        let mut last = lock(&self.0);
        let allows = last.is_none_or(|at| at.elapsed() >= LOG_EVERY);
        if allows {
            *last = Some(Instant::now());
        }
        allows
    }
}

/// Logs connections that could not be accepted.
fn log_errors<Io: Send + 'static>(incoming: Incoming<Io>, port: &'static str) -> Incoming<Io> {
    let limit = LogLimit::default();
    Box::pin(incoming.inspect(move |accepted| {
        if let Err(error) = accepted
            && limit.allows()
        {
            tracing::warn!(port, %error, "could not accept a connection");
        }
    }))
}

/// An encrypted connection with its caller.
type Proven<Io> = io::Result<(ServerStream<Io>, ConnectionInfo)>;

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
