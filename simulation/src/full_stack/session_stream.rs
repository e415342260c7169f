//! The message wire of agents' sessions: gRPC messages without HTTP/2 and TLS.
//!
//! An agent's calls go to a node's services in the same process, through the same codec and access layer as
//! over TCP. The simulated network is in between: frames arrive late but in order, and a cut link holds them.
//! A connection breaks when its link is cut for too long, or when one end is gone.

use super::{
    edge,
    net::{Endpoint, Net},
};
use agent::agent_state::log::AgentStateLog;
use agent::config::AgentStateConfig;
use api::{
    convert::session,
    network::{AddressError, CallError, RpcChannel},
};
use bytes::Bytes;
use futures::StreamExt as _;
use hyper::body::Frame;
use identity::Peer;
use model::NodeId;
use std::{
    io,
    path::Path,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use storage::disk::simulated::SimulatedDisk;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::{
    body::Body,
    codegen::http::{Request, Response},
};
use tower::ServiceExt as _;

/// Time limit for a dial.
const DIAL: Duration = Duration::from_secs(2);
/// A connection breaks when its link is cut for longer than this, like HTTP/2's keepalive.
const HELD: Duration = Duration::from_secs(4);
/// Most frames on their way.
const FRAMES: usize = 16;

/// The address of a node's client port.
pub(super) fn client_addr(id: NodeId) -> String {
    format!("node-{id}:7400")
}

fn node_at(addr: &str) -> Option<NodeId> {
    addr.strip_prefix("node-")?.strip_suffix(":7400")?.parse().ok().map(NodeId)
}

/// Calls from one incarnation of an agent to the control nodes.
#[derive(Clone)]
pub(super) struct AgentTransport {
    pub(super) net: Net,
    pub(super) edge: usize,
    pub(super) life: u64,
    pub(super) peer: Peer,
    /// The disk with the agent's memory.
    pub(super) disk: SimulatedDisk,
}

impl AgentTransport {
    /// Calls to one address.
    pub(super) fn calls(&self, addr: &str) -> Result<RpcChannel, AddressError> {
        let (way, addr) = (self.clone(), addr.to_owned());
        let call = move |request: Request<Body>| {
            let (way, addr) = (way.clone(), addr.clone());
            async move { way.call(&addr, request).await }
        };
        Ok(RpcChannel::new(tower::service_fn(call)))
    }

    async fn call(self, addr: &str, request: Request<Body>) -> Result<Response<Body>, CallError> {
        let refused = || CallError::new(io::Error::from(io::ErrorKind::ConnectionRefused));
        let timed_out = || CallError::new(io::Error::from(io::ErrorKind::TimedOut));
        let id = node_at(addr).ok_or_else(refused)?;
        let (here, there) = (Endpoint::Edge(self.edge), Endpoint::Node(id));
        if !self.net.lives(here, self.life) {
            return Err(refused());
        }
        if !self.net.trip((here, there), DIAL).await {
            return Err(timed_out());
        }
        self.net.slow_links.shake_hands(here, there).await;
        let node = self.net.reachable_node(id);
        if !self.net.trip((there, here), DIAL).await {
            return Err(timed_out());
        }
        let node = node.filter(|node| self.net.lives(there, node.life)).ok_or_else(refused)?;
        self.net.recorder.line(format_args!("{here}>{there} connected"));
        self.net.recorder.count(|figures| figures.sessions += 1);
        let broken = self.net.connect(here, there);
        let (net, disk) = (self.net.clone(), Some(self.disk.clone()));
        let out = StreamLink { net, from: here, to: there, broken: broken.clone(), disk };
        let back = StreamLink { net: self.net.clone(), from: there, to: here, broken, disk: None };
        let calls = node.port.connect(Some(self.peer.clone())).map_err(CallError::new)?;
        let response = calls.oneshot(request.map(|body| out.carry(body))).await?;
        Ok(response.map(|body| back.carry(body)))
    }
}

/// One direction of a connection.
struct StreamLink {
    net: Net,
    from: Endpoint,
    to: Endpoint,
    broken: CancellationToken,
    /// The disk of the sending agent.
    disk: Option<SimulatedDisk>,
}

type Arrived = Result<Frame<Bytes>, io::Error>;

impl StreamLink {
    /// The body as it arrives at the other end.
    fn carry(self, body: Body) -> Body {
        let (sender, frames) = mpsc::channel(FRAMES);
        tokio::spawn(self.pump(body, sender));
        Body::new(DelayedBody(frames))
    }

    async fn pump(self, mut body: Body, out: mpsc::Sender<Arrived>) {
        let frames = futures::stream::poll_fn(move |cx| {
            tonic::codegen::Body::poll_frame(Pin::new(&mut body), cx)
        });
        let mut frames = self.net.slow_links.carry((self.from, self.to), frames.boxed(), |frame| {
            frame.as_ref().ok().and_then(Frame::data_ref).map_or(0, Bytes::len)
        });
        loop {
            let next = tokio::select! {
                biased;
                () = self.broken.cancelled() => {
                    // The other end learns of it over the same link, or notices after a while that this end
                    // is gone.
                    self.net.trip((self.from, self.to), HELD).await;
                    return self.reset(out).await;
                }
                () = out.closed() => return,
                next = frames.next() => next,
            };
            if let Endpoint::Edge(number) = self.from {
                self.net.note_sent(number);
            }
            if let (Some(disk), Some(Ok(frame))) = (&self.disk, &next)
                && let Some(bytes) = frame.data_ref()
            {
                self.judge_reports(disk, bytes);
            }
            let arrived = tokio::select! {
                biased;
                () = self.broken.cancelled() => false,
                arrived = self.net.trip((self.from, self.to), HELD) => arrived,
            };
            if !arrived {
                self.broken.cancel();
                return self.reset(out).await;
            }
            let bytes = match &next {
                None => return self.note("ends"),
                Some(Ok(frame)) => frame.data_ref().map_or(0, Bytes::len),
                Some(Err(_)) => 0,
            };
            self.net.recorder.count(|figures| {
                figures.host_messages += 1;
                figures.host_bytes += bytes as u64;
            });
            if self.net.recorder.trace.is_kept() {
                self.note(&format!("{bytes} bytes"));
            }
            let arrived = match next {
                Some(Ok(frame)) => Ok(frame),
                _ => Err(io::ErrorKind::ConnectionReset.into()),
            };
            if out.send(arrived).await.is_err() {
                return;
            }
        }
    }

    /// Checks that an agent has synced its reports before it sends them. This is done for some messages only.
    fn judge_reports(&self, disk: &SimulatedDisk, bytes: &[u8]) {
        let reports = session::reports_sent(bytes);
        if reports.is_empty() || !self.net.is_checked() {
            return;
        }
        let (disk, recorder, from) = (disk.fork_durable(), self.net.recorder.clone(), self.from);
        tokio::spawn(async move {
            let path = Path::new(edge::FOLDER).join("memory");
            let log = match AgentStateLog::open(disk, &path, AgentStateConfig::default()).await {
                Ok(log) => log,
                Err(fault) => return recorder.fail("egress", format!("{from} reports: {fault}")),
            };
            let known: Vec<_> =
                log.state().unsent().map(|(_, report)| session::report_to_proto(report)).collect();
            if let Some(report) = reports.iter().find(|report| !known.contains(report)) {
                let detail = format!("{from} sent a report that is not on its disk: {report:?}");
                recorder.fail("egress", detail);
            }
        });
    }

    async fn reset(&self, out: mpsc::Sender<Arrived>) {
        self.note("is reset");
        // The other end may be gone, or its queue full: then it sees the end of the stream.
        drop(out.try_send(Err(io::ErrorKind::ConnectionReset.into())));
    }

    fn note(&self, what: &str) {
        self.net.recorder.line(format_args!("{}>{} session {what}", self.from, self.to));
    }
}

/// A body whose frames arrive over the simulated network.
struct DelayedBody(mpsc::Receiver<Arrived>);

impl tonic::codegen::Body for DelayedBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Arrived>> {
        self.0.poll_recv(cx)
    }
}
