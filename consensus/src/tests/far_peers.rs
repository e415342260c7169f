//! The real transport: its streams, and distant sites, where connecting takes longer than a heartbeat's timeout.

use crate::{
    CallTarget, GrpcTransport, Method, Peer, PeerHandler, PeerPayloads, PeerServer, ServiceError,
    TrafficClass, Transport as _, TransportError,
};
use api::{
    BoxFuture, Network,
    network::{GrpcConfig, Incoming, server},
};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use model::NodeId;
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    io::DuplexStream,
    sync::mpsc,
    time::{Instant, sleep},
};
use tonic::{Request, Status};

/// Approximate default timeout of a heartbeat.
const CALL: Duration = Duration::from_millis(37);

/// In-memory connections to one server. Each takes `dial` to open.
#[derive(Clone)]
struct FarFabric {
    dial: Duration,
    server: mpsc::Sender<DuplexStream>,
}

impl Network for FarFabric {
    type Io = DuplexStream;

    fn dial(&self, _addr: String) -> BoxFuture<'static, io::Result<Self::Io>> {
        let Self { dial, server } = self.clone();
        Box::pin(async move {
            sleep(dial).await;
            let (near, far) = tokio::io::duplex(1 << 16);
            server.try_send(far).map_err(io::Error::other)?;
            Ok(near)
        })
    }

    fn listen(&self, _addr: String) -> BoxFuture<'static, io::Result<Incoming<Self::Io>>> {
        Box::pin(async { Ok(stream::pending().boxed()) })
    }
}

/// Answers `Propose` at once and `Linearize` never.
#[derive(Clone, Default)]
struct HalfServer {
    streams: Arc<AtomicUsize>,
    handled: Arc<AtomicUsize>,
    /// It ends each stream when the second request arrives.
    is_stopping: bool,
}

impl PeerHandler for HalfServer {
    fn authorize<T>(&self, request: Request<T>) -> Result<T, Status> {
        Ok(request.into_inner())
    }

    fn authorize_each(&self, request: Request<PeerPayloads>) -> Result<PeerPayloads, Status> {
        self.streams.fetch_add(1, Relaxed);
        let (mut is_first, is_stopping) = (true, self.is_stopping);
        let goes_on =
            move |_: &_| std::future::ready(std::mem::take(&mut is_first) || !is_stopping);
        Ok(Box::pin(request.into_inner().take_while(goes_on)))
    }

    fn handle(&self, method: Method, body: Bytes) -> BoxFuture<'_, Result<Bytes, ServiceError>> {
        self.handled.fetch_add(1, Relaxed);
        Box::pin(async move {
            if method == Method::Linearize { std::future::pending().await } else { Ok(body) }
        })
    }
}

impl HalfServer {
    fn serve(&self, dialled: mpsc::Receiver<DuplexStream>) {
        let incoming = stream::unfold(dialled, |mut dialled| async {
            let io = dialled.recv().await?;
            Some((io::Result::Ok(api::network::CallerConnection::new(io, ())), dialled))
        });
        let (_, forward) = PeerServer::services(self.clone());
        tokio::spawn(
            server(GrpcConfig::default()).add_service(forward).serve_with_incoming(incoming),
        );
    }
}

struct FarClient {
    transport: GrpcTransport,
    target: CallTarget,
}

impl FarClient {
    fn open(dial: Duration) -> (Self, mpsc::Receiver<DuplexStream>) {
        Self::with(dial, GrpcConfig::default())
    }

    fn with(dial: Duration, wire: GrpcConfig) -> (Self, mpsc::Receiver<DuplexStream>) {
        let (server, dialled) = mpsc::channel(8);
        let transport = GrpcTransport::insecure(FarFabric { dial, server }, wire);
        let peer = Peer { peer_addr: "far.test:1".to_owned(), client_addr: String::new() };
        let target = CallTarget { id: NodeId(2), peer, lane: TrafficClass::Heartbeat };
        (Self { transport, target }, dialled)
    }

    async fn call(&self, method: Method) -> Result<Bytes, TransportError> {
        self.transport.call(&self.target, method, Bytes::new(), Instant::now() + CALL).await
    }
}

#[tokio::test(start_paused = true)]
async fn later_calls_use_a_connection_slower_than_one_call() {
    let (client, dialled) = FarClient::open(CALL * 3);
    HalfServer::default().serve(dialled);
    let mut tries = 1;
    while let Err(error) = client.call(Method::Propose).await {
        assert!(matches!(error, TransportError::Lost { .. }), "{error}");
        assert!(tries < 10, "no call ever finds a connection");
        tries += 1;
    }
    assert!(tries > 1, "the first call had no time for a dial");
}

#[tokio::test(start_paused = true)]
async fn silent_connection_is_dropped() {
    // The other end accepts connections and never answers.
    let (client, mut dialled) = FarClient::open(Duration::ZERO);
    let began = Instant::now();
    let mut lines = Vec::new();
    while lines.len() < 2 {
        assert!(began.elapsed() < Duration::from_secs(1), "the dead connection is kept");
        client.call(Method::Linearize).await.unwrap_err();
        while let Ok(io) = dialled.try_recv() {
            lines.push(io);
        }
    }
    assert!(began.elapsed() > CALL * 3, "one late answer costs a connection");
}

#[tokio::test(start_paused = true)]
async fn calls_share_a_stream_once_the_peer_has_said_that_it_keeps_them() {
    let ((client, dialled), peer) = (FarClient::open(Duration::ZERO), HalfServer::default());
    peer.serve(dialled);
    for number in 0..10 {
        let (body, deadline) = (Bytes::from(vec![number]), Instant::now() + CALL);
        let answer = client.transport.call(&client.target, Method::Propose, body.clone(), deadline);
        assert_eq!(answer.await, Ok(body));
    }
    assert_eq!(peer.streams.load(Relaxed), 2);
    // A call without an answer takes its stream along, and holds up no other.
    assert!(matches!(client.call(Method::Linearize).await, Err(TransportError::Lost { .. })));
    client.call(Method::Propose).await.unwrap();
    assert_eq!(peer.streams.load(Relaxed), 3);
}

#[tokio::test(start_paused = true)]
async fn request_that_crosses_the_end_of_its_stream_is_known_to_have_no_effect() {
    let (client, dialled) = FarClient::open(Duration::ZERO);
    let peer = HalfServer { is_stopping: true, ..HalfServer::default() };
    peer.serve(dialled);
    for _ in 0..2 {
        client.call(Method::Propose).await.unwrap();
    }
    assert!(matches!(client.call(Method::Propose).await, Err(TransportError::Refused { .. })));
    assert_eq!(peer.handled.load(Relaxed), 2);
    client.call(Method::Propose).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn idle_stream_never_takes_the_place_of_a_call() {
    let wire = GrpcConfig { streams_max: 1, ..GrpcConfig::default() };
    let ((client, dialled), peer) = (FarClient::with(Duration::ZERO, wire), HalfServer::default());
    peer.serve(dialled);
    for _ in 0..3 {
        client.call(Method::Propose).await.unwrap();
    }
    assert_eq!(peer.streams.load(Relaxed), 3);
}
