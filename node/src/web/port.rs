//! Connections of the web port.

mod socket;

use super::Body;
use api::BoxFuture;
use futures::StreamExt;
use http_body_util::BodyExt;
use hyper::{Request, Response, header::HOST, server::conn::http1, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
};
use identity::{RotatingCertificate, Secret, ServerConfig, WebCertificate};
use model::Clock;
use node_core::{WebConfig, clock::time, vitals::Vitals};
use socket::{OpenEnded, Socket};
use std::{
    io,
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::transport::server::Connected;

/// An idle connection is closed after this time.
const IDLE: Duration = Duration::from_secs(60);
/// The files `web.certificate` and `web.key` are read again at this interval.
const RELOAD: Duration = Duration::from_secs(10);

/// Answers requests.
pub(crate) trait WebService: Send + Sync + 'static {
    /// The answer to one request.
    fn answer(self: Arc<Self>, request: Request<Body>) -> BoxFuture<'static, Response<Body>>;

    /// Removes what clients left behind. Called now and then.
    fn tidy(&self) -> BoxFuture<'_, ()>;
}

/// Parts that the port needs besides its settings.
pub(crate) struct PortParts {
    pub(crate) service: Arc<dyn WebService>,
    /// The node's certificate.
    pub(crate) certificate: RotatingCertificate,
    pub(crate) clock: Arc<dyn Clock>,
    /// Ends the port.
    pub(crate) stop: CancellationToken,
    /// Time for open requests to end, in ms.
    pub(crate) stop_ms: u64,
    /// Supervises the tidying and the reloading of the certificate.
    pub(crate) upkeep: actors::Loop,
    /// Gets the operator's certificate, to watch its end.
    pub(crate) vitals: Vitals,
}

/// The place of a connection among those of the port. Each request has it as an extension.
#[derive(Clone)]
pub(super) struct HeldConnection {
    _slot: Arc<OwnedSemaphorePermit>,
    tracker: TaskTracker,
    /// Cancelled when the port stops.
    pub(super) stop: CancellationToken,
}

impl HeldConnection {
    /// Serves an upgraded connection. It counts until `work` ends, and a stopping port waits for it.
    pub(super) fn spawn(self, work: BoxFuture<'static, ()>) {
        let tracker = self.tracker.clone();
        tracker.spawn(async move {
            work.await;
            drop(self);
        });
    }
}

/// An encrypted or plain connection.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Whether the handshake chose HTTP/2, and how the connection has to end.
type Manner = (bool, OpenEnded);

/// A connection. Its callers prove themselves in each request.
type Connection = api::CallerConnection<Box<dyn Stream>, Manner>;

/// Most requests at a time on one connection of HTTP/2.
const STREAMS_MAX: u32 = 100;
/// On a slow link a ping waits behind megabytes of a download.
const PING_ANSWER_MAX: Duration = Duration::from_secs(300);

/// Opens the port over TCP.
///
/// # Errors
/// When the address is not free, or the operator's certificate cannot be used.
pub(crate) async fn open(
    tcp: api::Tcp,
    (config, accept): (&WebConfig, api::network::AcceptConfig),
    addr: &str,
    parts: PortParts,
) -> io::Result<(SocketAddr, JoinHandle<()>)> {
    let own = OwnCertificate::load(config).await?;
    let shared = own.as_ref().map(|own| own.shared.clone());
    parts.vitals.lock().web_certificate.clone_from(&shared);
    let tls = identity::web_port_config(&parts.certificate, shared, time(&parts.clock));
    let tls = config.tls.then_some(tls.map_err(io::Error::other)?);
    let (addr, incoming) = tcp.bind(addr).await?;
    let handshake =
        move |io: TcpStream| -> BoxFuture<'static, io::Result<(Box<dyn Stream>, Manner)>> {
            let tls = tls.clone();
            Box::pin(secured(io, tls))
        };
    let connections = api::network::accept(incoming, handshake, accept);
    let service = parts.service.clone();
    let reload = RELOAD;
    parts.upkeep.clone().start(&Arc::new(own), move |own| keep_up(service.clone(), own, reload));
    Ok((addr, tokio::spawn(serve(connections, config.clone(), parts))))
}

async fn keep_up(service: Arc<dyn WebService>, own: Arc<Option<OwnCertificate>>, pause: Duration) {
    loop {
        sleep(pause).await;
        service.tidy().await;
        if let Some(own) = &*own {
            own.reload().await;
        }
    }
}

async fn secured(
    io: TcpStream,
    tls: Option<Arc<ServerConfig>>,
) -> io::Result<(Box<dyn Stream>, Manner)> {
    let open_ended = OpenEnded::default();
    let io = Socket::new(io, open_ended.clone());
    let Some(tls) = tls else { return Ok((Box::new(io), (false, open_ended))) };
    match identity::accept(io, tls).await {
        Ok((stream, _nobody)) => {
            let is_http2 = stream.get_ref().1.alpn_protocol() == Some(identity::HTTP2);
            Ok((Box::new(stream), (is_http2, open_ended)))
        }
        Err(error) => {
            tracing::debug!(port = "web", %error, "rejected a connection");
            Err(io::Error::other(error))
        }
    }
}

/// Serves connections until the port is stopped, then waits for open requests.
async fn serve(
    connections: impl futures::Stream<Item = io::Result<Connection>>,
    config: WebConfig,
    parts: PortParts,
) {
    let slots = Arc::new(Semaphore::new(config.connections_max.min(Semaphore::MAX_PERMITS)));
    let idle = IDLE;
    let tracker = TaskTracker::new();
    let mut connections = std::pin::pin!(connections);
    loop {
        let next = tokio::select! {
            biased;
            () = parts.stop.cancelled() => break,
            next = connections.next() => next,
        };
        let Some(Ok(io)) = next else {
            if next.is_none() {
                break;
            }
            continue;
        };
        let Ok(slot) = slots.clone().try_acquire_owned() else { continue };
        let (service, stop) = (parts.service.clone(), parts.stop.clone());
        let place = HeldConnection { _slot: Arc::new(slot), tracker: tracker.clone(), stop };
        tracker.spawn(serve_connection(io, service, (place, idle)));
    }
    tracker.close();
    let limit = Duration::from_millis(parts.stop_ms);
    let _ended = timeout(limit, tracker.wait()).await;
}

async fn serve_connection(
    io: Connection,
    service: Arc<dyn WebService>,
    (place, idle): (HeldConnection, Duration),
) {
    let stop = place.stop.clone();
    // Each request holds a clone until its answer is sent, and counts itself.
    let requests = Arc::new(AtomicU64::new(0));
    let (counter, (is_http2, open_ended)) = (Arc::downgrade(&requests), io.connect_info());
    let answer = service_fn(move |mut request: Request<hyper::body::Incoming>| {
        let (service, held, open_ended) = (service.clone(), counter.upgrade(), open_ended.clone());
        held.iter().for_each(|count| _ = count.fetch_add(1, Ordering::Relaxed));
        request.extensions_mut().insert(place.clone());
        async move {
            let version = request.version();
            let response = service.answer(with_host(request)).await;
            open_ended.note(version, &response);
            Ok::<_, !>(response.map(|body| holding(body, held)))
        }
    });
    // HTTP/2 offers no WebSockets here, so a browser opens a connection of HTTP/1 for each.
    if !is_http2 {
        let mut server = http1::Builder::new();
        server.timer(TokioTimer::new()).header_read_timeout(idle);
        let connection = server.serve_connection(TokioIo::new(io), answer).with_upgrades();
        let mut connection = std::pin::pin!(connection);
        let served = tokio::select! {
            biased;
            served = &mut connection => served,
            () = stop.cancelled() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        return log_end(served);
    }
    let mut server = auto::Builder::new(TokioExecutor::new()).http2_only();
    server
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .keep_alive_interval(idle)
        .keep_alive_timeout(PING_ANSWER_MAX)
        .adaptive_window(true);
    let mut connection = std::pin::pin!(server.serve_connection(TokioIo::new(io), answer));
    let unused = async {
        loop {
            let before = requests.load(Ordering::Relaxed);
            sleep(idle).await;
            if requests.load(Ordering::Relaxed) == before && Arc::strong_count(&requests) == 1 {
                break;
            }
        }
    };
    let served = tokio::select! {
        biased;
        served = &mut connection => served,
        () = unused => {
            connection.as_mut().graceful_shutdown();
            timeout(idle, connection).await.unwrap_or(Ok(()))
        }
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    log_end(served);
}

/// HTTP/2 has the host in the address, and the services read it from the header.
fn with_host(request: Request<hyper::body::Incoming>) -> Request<Body> {
    let mut request: Request<Body> = request.map(|body| body.map_err(Into::into).boxed_unsync());
    if let Some(host) = request.uri().authority().and_then(|host| host.as_str().parse().ok()) {
        request.headers_mut().entry(HOST).or_insert(host);
    }
    request
}

fn log_end<E: std::fmt::Display>(served: Result<(), E>) {
    if let Err(error) = served {
        tracing::debug!(port = "web", %error, "a connection ended");
    }
}

/// A body that drops `held` when it has been sent.
fn holding(body: Body, held: Option<Arc<AtomicU64>>) -> Body {
    let hold = move |error| {
        let _held = &held;
        error
    };
    body.map_err(hold).boxed_unsync()
}

/// The operator's own certificate, with its files.
struct OwnCertificate {
    certificate: PathBuf,
    key: PathBuf,
    shared: WebCertificate,
}

impl OwnCertificate {
    async fn load(config: &WebConfig) -> io::Result<Option<Self>> {
        if config.certificate.as_os_str().is_empty() || !config.tls {
            return Ok(None);
        }
        let (certificate, key) = (config.certificate.clone(), config.key.clone());
        let (chain_pem, key_pem) = read(&certificate, &key).await?;
        let shared = WebCertificate::new(&chain_pem, &key_pem).map_err(io::Error::other)?;
        Ok(Some(Self { certificate, key, shared }))
    }

    /// Reads the files again. While they do not fit together, the earlier certificate stays.
    async fn reload(&self) {
        let read = read(&self.certificate, &self.key).await.and_then(|(chain_pem, key_pem)| {
            self.shared.replace(&chain_pem, &key_pem).map_err(io::Error::other)
        });
        if let Err(error) = read {
            let path = self.certificate.display();
            tracing::warn!(%path, %error, "could not reload the certificate of the web port");
        }
    }
}

async fn read(certificate: &PathBuf, key: &PathBuf) -> io::Result<(String, Secret<String>)> {
    let named = |path: &PathBuf, error: io::Error| {
        io::Error::new(error.kind(), format!("{}: {error}", path.display()))
    };
    let chain =
        tokio::fs::read_to_string(certificate).await.map_err(|error| named(certificate, error))?;
    let key_pem = tokio::fs::read_to_string(key).await.map_err(|error| named(key, error))?;
    Ok((chain, Secret::new(key_pem)))
}
