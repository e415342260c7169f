//! The real transport: gRPC over a [`Network`], with mutual TLS.
//!
//! - One connection per peer and lane, opened on first use, so that a large message does not delay
//!   a heartbeat.
//! - A connection is dropped after `silence_max` without any answer. HTTP/2 over a dead link would
//!   otherwise block all later calls. The limit is longer than the timeout of a heartbeat. So
//!   between distant sites the first calls may time out while the connection is being made, and
//!   later ones use it.
//! - A connection is dropped at once if a certificate is rejected: the next one may have a new
//!   certificate.
//! - A connection is replaced before the other end closes it for its age.
//! - Only errors that surely found no connection count as unreachable. After any other error the
//!   request may have arrived.

use super::{CallTarget, Method, Transport, TransportError, streams::Streams};
use api::{
    Network,
    limits::PEER_BYTES_MAX,
    network::{AddressError, GrpcConfig, channel, plain},
    status::ClientError,
    v1::{PeerPayload, SnapshotPart, forward_client::ForwardClient, raft_client::RaftClient},
};
use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use identity::ClientConfig;
use std::{
    collections::BTreeMap,
    error::Error,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout_at},
};
use tonic::{Code, Response, Status, transport::Channel};

/// `silence_max` is the connect timeout divided by this number.
const SILENCE_PART: u32 = 4;
/// One in this many streams of a connection is set aside for idle ones.
const IDLE_PART: usize = 32;

type Open = dyn Fn(&CallTarget) -> Result<Channel, AddressError> + Send + Sync;

/// Calls peers by gRPC.
pub struct GrpcTransport {
    open: Box<Open>,
    /// A connection accepts new calls for this long.
    age_max: Duration,
    /// A connection is dropped if a call times out after this long without any answer.
    silence_max: Duration,
    /// Streams of one connection, with the idle ones. HTTP/2 would queue further calls, and nobody would know
    /// whether they were sent.
    streams_max: usize,
    connections: Arc<Connections>,
}

#[derive(Clone)]
struct Connection {
    number: u64,
    since: Instant,
    channel: Channel,
    places: Arc<Semaphore>,
    silence: Arc<Silence>,
    streams: Arc<Streams>,
}

/// The start of the first unanswered call since the last answer, if there is one.
#[derive(Default)]
struct Silence(Mutex<Option<Instant>>);

impl Silence {
    fn with<R>(&self, f: impl FnOnce(&mut Option<Instant>) -> R) -> R {
        f(&mut storage::lock(&self.0))
    }

    fn asked(&self) {
        self.with(|since| *since = since.or_else(|| Some(Instant::now())));
    }

    fn answered(&self) {
        self.with(|since| *since = None);
    }

    fn lasts(&self) -> Duration {
        self.with(|since| since.map_or(Duration::ZERO, |since| since.elapsed()))
    }
}

#[derive(Default)]
struct Connections {
    by_target: Mutex<BTreeMap<CallTarget, Connection>>,
    /// Number of opened connections. It numbers them, so that no number is used twice.
    opened: AtomicU64,
}

impl Connections {
    fn with<R>(&self, f: impl FnOnce(&mut BTreeMap<CallTarget, Connection>) -> R) -> R {
        f(&mut storage::lock(&self.by_target))
    }

    fn is_current(&self, target: &CallTarget, number: u64) -> bool {
        self.with(|by_target| {
            by_target.get(target).is_some_and(|connection| connection.number == number)
        })
    }

    /// Drops a connection, unless another one has replaced it.
    fn drop_number(&self, target: &CallTarget, number: u64) {
        self.with(|by_target| {
            if by_target.get(target).is_some_and(|current| current.number == number) {
                by_target.remove(target);
            }
        });
    }
}

impl GrpcTransport {
    /// Connects by TLS. The answering node must prove the dialled id. A connection accepts new
    /// calls for `age_max`.
    pub fn new<F: Network>(
        network: F,
        tls: Arc<ClientConfig>,
        (wire, age_max): (GrpcConfig, Duration),
    ) -> Self {
        let open = move |target: &CallTarget| {
            let (tls, id) = (tls.clone(), target.id.0);
            let wrap =
                move |io: F::Io| identity::connect_to_node(io, tls.clone(), Some(id)).boxed();
            channel(&network, &target.peer.peer_addr, wrap, wire)
        };
        Self::with(open, (wire, age_max))
    }

    /// Connects without TLS, for tests and simulation.
    pub fn insecure<F: Network>(network: F, wire: GrpcConfig) -> Self {
        let open =
            move |target: &CallTarget| channel(&network, &target.peer.peer_addr, plain, wire);
        Self::with(open, (wire, Duration::MAX))
    }

    fn with(
        open: impl Fn(&CallTarget) -> Result<Channel, AddressError> + Send + Sync + 'static,
        (wire, age_max): (GrpcConfig, Duration),
    ) -> Self {
        let streams_max = wire.streams_max as usize;
        let silence_max = Duration::from_millis(wire.connect_timeout_ms) / SILENCE_PART;
        let connections = Arc::default();
        Self { open: Box::new(open), age_max, silence_max, streams_max, connections }
    }

    fn connection(&self, target: &CallTarget) -> Result<Connection, AddressError> {
        self.connections.with(|by_target| {
            let known = by_target.get(target);
            if let Some(fit) = known.filter(|known| known.since.elapsed() < self.age_max) {
                return Ok(fit.clone());
            }
            let number = self.connections.opened.fetch_add(1, Ordering::Relaxed);
            let (since, channel) = (Instant::now(), (self.open)(target)?);
            let idle_max = self.streams_max / IDLE_PART;
            let places = Arc::new(Semaphore::new(self.streams_max - idle_max));
            let (silence, streams) = (Arc::default(), Arc::new(Streams::new(idle_max)));
            let connection = Connection { number, since, channel, places, silence, streams };
            // Drop connections to an old address of this peer.
            by_target.retain(|known, _| known.id != target.id || known.peer == target.peer);
            by_target.insert(target.clone(), connection.clone());
            Ok(connection)
        })
    }
}

impl Transport for GrpcTransport {
    fn call(
        &self,
        to: &CallTarget,
        method: Method,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let (id, target) = (to.id, to.clone());
        let connection = self.connection(to);
        let (connections, silence_max) = (self.connections.clone(), self.silence_max);
        Box::pin(async move {
            let unreachable = |reason| TransportError::Unreachable { to: id, reason };
            let Connection { number, channel, places, silence, streams, .. } =
                connection.map_err(|bad| unreachable(bad.to_string()))?;
            let waits = places.available_permits() == 0;
            let Ok(Ok(_place)) = timeout_at(deadline, places.acquire()).await else {
                return Err(TransportError::Full { to: id });
            };
            if waits && !connections.is_current(&target, number) {
                return Err(unreachable("the connection was closed".to_owned()));
            }
            silence.asked();
            let Ok(answer) = timeout_at(deadline, send((channel, &streams), method, body)).await
            else {
                if silence.lasts() >= silence_max {
                    connections.drop_number(&target, number);
                }
                return Err(TransportError::Lost {
                    to: id,
                    reason: "no answer in time".to_owned(),
                });
            };
            silence.answered();
            answer.map(|answer| answer.payload).map_err(|status| {
                let error = error_of(&target, &status);
                let answered = matches!(
                    error,
                    TransportError::Refused { .. } | TransportError::Removed { .. }
                );
                if !answered || status.code() == Code::Unauthenticated {
                    connections.drop_number(&target, number);
                }
                error
            })
        })
    }
}

async fn send(
    (channel, streams): (Channel, &Streams),
    method: Method,
    body: Bytes,
) -> Result<PeerPayload, Status> {
    let raft = |channel| {
        RaftClient::new(channel)
            .max_decoding_message_size(PEER_BYTES_MAX)
            .max_encoding_message_size(PEER_BYTES_MAX)
    };
    let forward = |channel| {
        ForwardClient::new(channel)
            .max_decoding_message_size(PEER_BYTES_MAX)
            .max_encoding_message_size(PEER_BYTES_MAX)
    };
    let answer = match method {
        Method::Append => {
            let open = |sent| async move { raft(channel).append(sent).await };
            return streams.call((method, body), open).await;
        }
        Method::Propose => {
            let open = |sent| async move { forward(channel).propose(sent).await };
            return streams.call((method, body), open).await;
        }
        Method::Linearize => {
            let open = |sent| async move { forward(channel).linearize(sent).await };
            return streams.call((method, body), open).await;
        }
        Method::Vote => Box::pin(raft(channel).vote(PeerPayload { payload: body })).await,
        Method::PreVote => Box::pin(raft(channel).pre_vote(PeerPayload { payload: body })).await,
        Method::TransferLeader => {
            Box::pin(raft(channel).transfer_leader(PeerPayload { payload: body })).await
        }
        // Each chunk is a call of its own, with its own deadline.
        Method::Snapshot => {
            let part = SnapshotPart { data: body, last: true };
            Box::pin(raft(channel).snapshot(futures::stream::iter([part]))).await
        }
    };
    answer.map(Response::into_inner)
}

/// The code of a peer that did not carry out a call.
pub(super) const REFUSED: Code = Code::FailedPrecondition;

/// Codes that the peer's service, or its access layer, returns without any effect.
const REFUSALS: [Code; 5] = [
    REFUSED,
    Code::PermissionDenied,
    Code::Unauthenticated,
    Code::Unimplemented,
    Code::ResourceExhausted,
];

/// Classifies a failed call as not delivered, without effect, or unknown.
fn error_of(to: &CallTarget, status: &Status) -> TransportError {
    let to = to.id;
    let mut source: Option<&(dyn Error + 'static)> = status.source();
    let is_local = source.is_some();
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return TransportError::Unreachable { to, reason: status.to_string() };
        }
        source = error.source();
    }
    let removed = model::rejection::Code::NodeRemoved.as_str();
    if is_local || !REFUSALS.contains(&status.code()) {
        TransportError::Lost { to, reason: status.to_string() }
    } else if ClientError::from(status.clone()).reason == removed {
        TransportError::Removed { to }
    } else {
        TransportError::Refused { to, reason: status.message().to_owned() }
    }
}
