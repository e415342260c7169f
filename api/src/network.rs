//! Connections between machines: the trait below TLS and HTTP/2.
//!
//! The product dials and listens only through [`Network`], so that the simulation can run real
//! tonic over a network of its own. [`Tcp`] is the real one. [`channel`] makes a lazy gRPC channel
//! over a network, [`accept`] turns a listener into authenticated connections, and [`server`] makes
//! a server builder with the same limits. TLS is not part of this module: callers pass it as a
//! closure from `identity`.

mod address;
mod conn;
mod staggered;
mod tcp;

pub use address::{AddressError, ServerAddress};
pub use conn::CallerConnection;
pub use staggered::staggered;
pub use tcp::{
    Tcp, TcpConfig, connect_to_any, poll_on_this_runtime, raise_open_files_limit, source_of,
};

use futures::{FutureExt, StreamExt, TryFutureExt, stream};
use http_body_util::BodyExt as _;
use hyper_util::rt::TokioIo;
use std::{any::Any, future::Future, io, pin::Pin, sync::Arc, time::Duration};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::{
    body::Body,
    transport::{Channel, Endpoint, Server},
};
use tower::{Service, ServiceExt as _, util::BoxCloneSyncService};

/// A boxed future.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A boxed stream.
pub type BoxStream<'a, T> = Pin<Box<dyn futures::Stream<Item = T> + Send + 'a>>;

/// The incoming connections of a listener.
pub type Incoming<Io> = BoxStream<'static, io::Result<Io>>;

/// Converts a new connection, usually to a TLS stream.
pub type Wrap<Io, T> = Arc<dyn Fn(Io) -> BoxFuture<'static, io::Result<T>> + Send + Sync>;

/// Byte streams by address: TCP in the product, simulated in the simulation.
pub trait Network: Clone + Send + Sync + 'static {
    /// One connection.
    type Io: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// Whether [`Self::connect`] also accepts the address of a web port.
    const HAS_TUNNELS: bool = false;

    /// Connects to `addr`, a `host:port`. The implementation limits the time.
    ///
    /// # Errors
    /// When the connection cannot be made.
    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<Self::Io>>;

    /// Connects to `addr` and wraps the connection, within `limit`. A network that has several ways to a server
    /// chooses the one on which `wrap` succeeds, and has its own limits.
    ///
    /// # Errors
    /// When the connection cannot be made or wrapped.
    fn connect<T: Send + 'static>(
        &self,
        addr: String,
        wrap: Wrap<Self::Io, T>,
        limit: Duration,
    ) -> BoxFuture<'static, io::Result<T>> {
        let made = tokio::time::timeout(limit, self.dial(addr).and_then(move |io| wrap(io)));
        Box::pin(made.map(|made| made.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))))
    }

    /// The way of the last connection to `addr`, if the network has several: `direct`, `proxy` or `tunnel`.
    fn way_to(&self, _addr: &str) -> Option<&'static str> {
        None
    }

    /// Listens on `addr`. Dropping the stream stops listening.
    ///
    /// # Errors
    /// When it cannot listen on the address. An error inside the stream concerns one connection;
    /// the stream continues.
    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Incoming<Self::Io>>>;
}

/// Limits of gRPC connections, for both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrpcConfig {
    /// Connecting may take this long, including the TLS handshake.
    pub connect_timeout_ms: u64,
    /// An idle connection is pinged after this time. 0 means 2 s between control nodes, and 43 s on the client port,
    /// where the answer then has at least 5 minutes.
    pub keepalive_every_ms: u64,
    /// The connection is dropped if a ping has no answer for this long. The ping waits behind the data in flight.
    pub keepalive_timeout_ms: u64,
    /// Every call ends after this time. Leave it unset for connections that carry sessions, watches or logs.
    pub call_timeout_ms: Option<u64>,
    /// A server takes this many calls at once on one connection.
    pub streams_max: u32,
    /// This many bytes may be in flight on one stream.
    pub stream_window_bytes: u32,
    /// This many bytes may be in flight on one connection.
    pub connection_window_bytes: u32,
    /// The headers of a message, which also carry errors, may be this large.
    pub headers_bytes_max: u32,
}

impl Default for GrpcConfig {
    fn default() -> Self {
        Self {
            connect_timeout_ms: 2_000,
            keepalive_every_ms: 0,
            keepalive_timeout_ms: 20_000,
            call_timeout_ms: None,
            streams_max: 256,
            stream_window_bytes: 1 << 20,
            connection_window_bytes: 4 << 20,
            headers_bytes_max: 64 << 10,
        }
    }
}

impl GrpcConfig {
    /// These limits for connections with agents, unless `keepalive_every_ms` is set. Renewals of the lease show that
    /// they work, and pings would cost several times their traffic. So a ping only keeps an idle connection open at
    /// proxies, which have to allow 45 s, and its answer may wait for a stall, or behind a whole window of data.
    /// The rarest renewals come a second earlier, so a session needs no ping.
    #[must_use]
    pub fn for_agents(self) -> Self {
        if self.keepalive_every_ms != 0 {
            return self;
        }
        let keepalive_timeout_ms = self.keepalive_timeout_ms.max(300_000);
        Self { keepalive_every_ms: 43_000, keepalive_timeout_ms, ..self }
    }

    fn keepalive_every(self) -> Duration {
        Duration::from_millis(if self.keepalive_every_ms == 0 {
            2_000
        } else {
            self.keepalive_every_ms
        })
    }
}

/// A gRPC channel to `addr` that connects on its first use and reconnects when necessary.
///
/// `wrap` converts each dialled connection, usually to a TLS stream; [`plain`] changes nothing. See
/// [`Network::connect`], whose limit is `connect_timeout_ms`.
///
/// # Errors
/// When `addr` is not a `host:port`.
pub fn channel<F, W, T>(
    network: &F,
    addr: &str,
    wrap: W,
    config: GrpcConfig,
) -> Result<Channel, AddressError>
where
    F: Network,
    W: Fn(F::Io) -> BoxFuture<'static, io::Result<T>> + Clone + Send + Sync + 'static,
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let server = ServerAddress::parse(addr)?;
    if server.is_web && !F::HAS_TUNNELS {
        return Err(AddressError(None));
    }
    let (network, address) = (network.clone(), addr.to_owned());
    let limit = Duration::from_millis(config.connect_timeout_ms);
    let wrap: Wrap<F::Io, Box<dyn ByteStream>> =
        Arc::new(move |io| Box::pin(wrap(io).map_ok(|io| Box::new(io) as Box<dyn ByteStream>)));
    let connect = move || -> Connecting {
        Box::pin(network.connect(address.clone(), wrap.clone(), limit).map_ok(TokioIo::new))
    };
    let endpoint = endpoint(&format!("{}:{}", server.host, server.port), config)?;
    Ok(lazy_channel(&endpoint, Box::new(connect)))
}

/// A connection of any kind.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send + Any {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Any> ByteStream for T {}

/// A connection that is being made.
type Connecting = BoxFuture<'static, io::Result<TokioIo<Box<dyn ByteStream>>>>;

/// The only function that creates a channel. So tonic's generic code for channels is compiled here
/// once, and not again in each crate for each kind of connection.
fn lazy_channel(endpoint: &Endpoint, connect: Box<dyn Fn() -> Connecting + Send>) -> Channel {
    endpoint.connect_with_connector_lazy(tower::service_fn(move |_uri: http::Uri| connect()))
}

/// A call got no answer.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct CallError(Box<dyn std::error::Error + Send + Sync>);

impl CallError {
    /// Wraps the cause.
    pub fn new(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self(why.into())
    }
}

/// A channel for calls to one server: a gRPC channel, or the server itself when both ends are in
/// one process. Generated clients accept it like a tonic channel.
pub type RpcChannel = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, CallError>;

/// Wraps a gRPC channel.
pub fn rpc_channel(channel: Channel) -> RpcChannel {
    RpcChannel::new(channel.map_err(CallError::new))
}

/// Calls `note` with the size of each piece of an answer. On a slow link a message arrives long after its first piece.
pub fn noting_data(
    calls: RpcChannel,
    note: impl Fn(usize) + Clone + Send + Sync + 'static,
) -> RpcChannel {
    RpcChannel::new(calls.map_response(move |response: http::Response<Body>| {
        response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                note(frame.data_ref().map_or(0, bytes::Bytes::len));
                frame
            }))
        })
    }))
}

/// Wraps a server in this process; no bytes are sent.
pub fn in_process_channel<S>(server: S) -> RpcChannel
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = !>
        + Clone
        + Send
        + Sync
        + 'static,
    S::Future: Send + 'static,
{
    RpcChannel::new(server.map_err(|never: !| -> CallError { match never {} }))
}

fn endpoint(addr: &str, config: GrpcConfig) -> Result<Endpoint, AddressError> {
    let endpoint = Endpoint::from_shared(format!("http://{addr}"))
        .map_err(|error| AddressError(Some(error)))?;
    // There is no default port: without one every connection attempt would fail and be retried.
    if endpoint.uri().port_u16().is_none() {
        return Err(AddressError(None));
    }
    let endpoint = endpoint
        .http2_keep_alive_interval(config.keepalive_every())
        .keep_alive_timeout(Duration::from_millis(config.keepalive_timeout_ms))
        .keep_alive_while_idle(true)
        .http2_max_header_list_size(config.headers_bytes_max)
        .initial_stream_window_size(config.stream_window_bytes)
        .initial_connection_window_size(config.connection_window_bytes);
    Ok(match config.call_timeout_ms {
        Some(timeout_ms) => endpoint.timeout(Duration::from_millis(timeout_ms)),
        None => endpoint,
    })
}

/// The `wrap` of [`channel`] for connections without encryption, which only tests use.
pub fn plain<Io: Send + 'static>(io: Io) -> BoxFuture<'static, io::Result<Io>> {
    Box::pin(std::future::ready(Ok(io)))
}

/// A gRPC server builder with the same limits.
pub fn server(config: GrpcConfig) -> Server {
    let server = Server::builder()
        .http2_keepalive_interval(Some(config.keepalive_every()))
        .http2_keepalive_timeout(Some(Duration::from_millis(config.keepalive_timeout_ms)))
        .max_concurrent_streams(config.streams_max)
        .http2_max_header_list_size(config.headers_bytes_max)
        .initial_stream_window_size(config.stream_window_bytes)
        .initial_connection_window_size(config.connection_window_bytes);
    match config.call_timeout_ms {
        Some(timeout_ms) => server.timeout(Duration::from_millis(timeout_ms)),
        None => server,
    }
}

/// Limits of the handshakes of a port: of [`accept`], and of the client and peer ports of a control node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcceptConfig {
    /// A port runs this many handshakes at once, and further callers wait. The client port runs as many again for
    /// operators and for hosts without `stop` jobs, and a quarter for machines that join. Those of the last two count
    /// until their first call is answered. The client and peer ports close a caller after 8 s, when twelve times as
    /// many wait, or when less than an eighth of their connections is free.
    pub handshakes_max: usize,
    /// A handshake may take this long. The client and peer ports allow this time for the caller's first message and
    /// again for the rest, and do not count the wait in between.
    pub handshake_timeout_ms: u64,
}

impl Default for AcceptConfig {
    fn default() -> Self {
        // A handshake over a slow link holds its slot for seconds.
        Self { handshakes_max: 512, handshake_timeout_ms: 20_000 }
    }
}

/// Connections for tonic's `serve_with_incoming`. `handshake` runs for each and returns the caller;
/// handshakes run concurrently. A failed or too long handshake ends only its own connection, so the
/// stream yields no errors; `handshake` must log what is useful.
pub fn accept<Io, H, T, P>(
    incoming: Incoming<Io>,
    handshake: H,
    config: AcceptConfig,
) -> impl futures::Stream<Item = io::Result<CallerConnection<T, P>>> + Send
where
    Io: Send + 'static,
    H: Fn(Io) -> BoxFuture<'static, io::Result<(T, P)>> + Clone + Send + Sync + 'static,
    T: Send + 'static,
    P: Send + 'static,
{
    let limit = Duration::from_millis(config.handshake_timeout_ms);
    incoming
        .map(move |io| {
            let handshake = handshake.clone();
            async move {
                let (io, caller) =
                    tokio::time::timeout(limit, handshake(io.ok()?)).await.ok()?.ok()?;
                Some(Ok(CallerConnection::new(io, caller)))
            }
        })
        .buffer_unordered(config.handshakes_max.max(1))
        .flat_map(stream::iter)
}

#[cfg(test)]
#[path = "network/tests.rs"]
mod tests;
