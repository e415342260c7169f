//! Connections of the web port.

use super::Body;
use crate::{WebConfig, membership::join::time};
use api::BoxFuture;
use futures::StreamExt;
use http_body_util::BodyExt;
use hyper::{Request, Response, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use identity::{RotatingCertificate, Secret, ServerConfig, WebCertificate};
use model::Clock;
use std::{convert::Infallible, io, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    sync::Semaphore,
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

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
}

/// An encrypted or plain connection.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Its callers prove themselves in each request.
type Connection = api::CallerConnection<Box<dyn Stream>, ()>;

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
    let tls = identity::web_port_config(&parts.certificate, shared, time(&parts.clock));
    let tls = config.tls.then_some(tls.map_err(io::Error::other)?);
    let (addr, incoming) = tcp.bind(addr).await?;
    let handshake = move |io: TcpStream| -> BoxFuture<'static, io::Result<(Box<dyn Stream>, ())>> {
        let tls = tls.clone();
        Box::pin(async move { Ok((secured(io, tls).await?, ())) })
    };
    let connections = api::network::accept(incoming, handshake, accept);
    let (stop, service) = (parts.stop.clone(), parts.service.clone());
    let serving = serve(connections, config.clone(), parts);
    let reload = Duration::from_millis(config.reload_ms);
    let task = tokio::spawn(async move {
        let upkeep = async {
            loop {
                sleep(reload).await;
                service.tidy().await;
                if let Some(own) = &own {
                    own.reload().await;
                }
            }
        };
        tokio::select! {
            biased;
            () = serving => {}
            () = upkeep => {}
        }
        if !stop.is_cancelled() {
            tracing::error!("the web server stopped unexpectedly");
        }
    });
    Ok((addr, task))
}

async fn secured(io: TcpStream, tls: Option<Arc<ServerConfig>>) -> io::Result<Box<dyn Stream>> {
    let Some(tls) = tls else { return Ok(Box::new(io)) };
    match identity::accept(io, tls).await {
        Ok((stream, _nobody)) => Ok(Box::new(stream)),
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
    let idle = Duration::from_millis(config.idle_ms);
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
        tracker.spawn(async move {
            serve_connection(io, service, (stop, idle)).await;
            drop(slot);
        });
    }
    tracker.close();
    let limit = Duration::from_millis(parts.stop_ms);
    let _ended = timeout(limit, tracker.wait()).await;
}

async fn serve_connection(
    io: Connection,
    service: Arc<dyn WebService>,
    (stop, idle): (CancellationToken, Duration),
) {
    let answer = service_fn(move |request: Request<hyper::body::Incoming>| {
        let service = service.clone();
        async move {
            let request = request.map(|body| body.map_err(Into::into).boxed_unsync());
            Ok::<_, Infallible>(service.answer(request).await)
        }
    });
    let mut server = http1::Builder::new();
    let server = server.timer(TokioTimer::new()).header_read_timeout(idle);
    let mut connection = std::pin::pin!(server.serve_connection(TokioIo::new(io), answer));
    let served = tokio::select! {
        biased;
        served = &mut connection => served,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = served {
        tracing::debug!(port = "web", %error, "a connection ended");
    }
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
        tokio::fs::read_to_string(certificate).await.map_err(|it| named(certificate, it))?;
    let key_pem = tokio::fs::read_to_string(key).await.map_err(|it| named(key, it))?;
    Ok((chain, Secret::new(key_pem)))
}
