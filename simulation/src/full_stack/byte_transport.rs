//! The byte wire: byte streams in the clear, below real gRPC and HTTP/2.
//!
//! A connection delivers all bytes in order until it breaks. A cut link holds the bytes on their way; a
//! longer cut breaks the connection, like a TCP timeout. The dialling side names its identity instead of
//! proving it.

use super::{
    control::SimContext,
    net::{Endpoint, Net},
};
use api::{BoxFuture, BoxStream, Incoming, Network};
use consensus::{PeerServer, PeerService};
use futures::StreamExt as _;
use identity::Peer;
use model::NodeId;
use node::LocalPort;
use std::{io, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf},
    sync::mpsc,
    task::JoinHandle,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

/// Time limit for a dial.
const DIAL: Duration = Duration::from_secs(2);
/// A connection breaks when its link is cut for longer than this.
const HELD: Duration = Duration::from_secs(8);
/// Most unread bytes in one direction.
const WINDOW: usize = 64 << 10;
/// Most bytes in one simulated packet.
const PART: usize = 16 << 10;

/// The listening end of a connection, and the identity of the dialling side.
pub(super) type ByteConnection = (DuplexStream, Option<Peer>);

/// The two ports of a running node.
#[derive(Clone)]
pub(super) struct NodePorts {
    pub(super) client: mpsc::Sender<ByteConnection>,
    pub(super) peer: mpsc::Sender<ByteConnection>,
}

/// Dials for one incarnation of a node or an agent.
#[derive(Clone)]
pub(super) struct ByteTransport {
    pub(super) net: Net,
    pub(super) here: Endpoint,
    pub(super) life: u64,
    /// The identity of the dialling side.
    pub(super) peer: Option<Peer>,
}

/// The node at an address, and whether the address is its client port.
fn at(addr: &str) -> Option<(NodeId, bool)> {
    let (id, port) = addr.strip_prefix("node-")?.split_once(':')?;
    Some((NodeId(id.parse().ok()?), port == "7400"))
}

impl ByteTransport {
    async fn connect(self, addr: String) -> io::Result<DuplexStream> {
        let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
        let timed_out = || io::Error::from(io::ErrorKind::TimedOut);
        let (id, is_client) = at(&addr).ok_or_else(refused)?;
        let (here, there) = (self.here, Endpoint::Node(id));
        if !self.net.lives(here, self.life) {
            return Err(refused());
        }
        if !self.net.trip((here, there), DIAL).await {
            return Err(timed_out());
        }
        self.net.slow_links.shake_hands(here, there).await;
        let node = self.net.reachable_node(id).filter(|_| !self.net.is_refused(here, there));
        if !self.net.trip((there, here), DIAL).await {
            return Err(timed_out());
        }
        let node = node.filter(|node| self.net.lives(there, node.life)).ok_or_else(refused)?;
        let listening = node.listening.ok_or_else(refused)?;
        let broken = self.net.connect(here, there);
        let (near, one) = tokio::io::duplex(WINDOW);
        let (other, far) = tokio::io::duplex(WINDOW);
        let (from_near, to_near) = tokio::io::split(one);
        let (from_far, to_far) = tokio::io::split(other);
        let link = |from, to| ByteLink { net: self.net.clone(), from, to, broken: broken.clone() };
        tokio::spawn(link(here, there).pump(from_near, to_far));
        tokio::spawn(link(there, here).pump(from_far, to_near));
        let listener = if is_client { listening.client } else { listening.peer };
        listener.send((far, self.peer.clone())).await.map_err(|_| refused())?;
        self.net.recorder.line(format_args!("{here}>{there} connected"));
        if is_client {
            self.net.recorder.count(|figures| figures.sessions += 1);
        }
        Ok(near)
    }
}

impl Network for ByteTransport {
    type Io = DuplexStream;

    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<DuplexStream>> {
        Box::pin(self.clone().connect(addr))
    }

    fn listen(&self, _addr: String) -> BoxFuture<'static, io::Result<Incoming<DuplexStream>>> {
        // Nodes open their ports in `control::listen`.
        Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())))
    }
}

/// One direction of a connection.
struct ByteLink {
    net: Net,
    from: Endpoint,
    to: Endpoint,
    broken: CancellationToken,
}

impl ByteLink {
    async fn pump(self, from: ReadHalf<DuplexStream>, mut to: WriteHalf<DuplexStream>) {
        let parts =
            futures::stream::unfold((from, vec![0; PART]), |(mut from, mut part)| async move {
                let read = from.read(&mut part).await.ok().filter(|read| *read > 0)?;
                Some((part[..read].to_vec(), (from, part)))
            });
        let mut parts = self.net.slow_links.carry((self.from, self.to), parts.boxed(), Vec::len);
        loop {
            let part = tokio::select! {
                biased;
                () = self.broken.cancelled() => return,
                part = parts.next() => part.unwrap_or_default(),
            };
            let arrived = tokio::select! {
                biased;
                () = self.broken.cancelled() => return,
                arrived = self.net.trip((self.from, self.to), HELD) => arrived,
            };
            if !arrived {
                return self.broken.cancel();
            }
            let written = match part.len() {
                0 => to.shutdown().await,
                read => {
                    self.note(read, &part);
                    to.write_all(&part).await
                }
            };
            if part.is_empty() || written.is_err() {
                return;
            }
        }
    }

    fn note(&self, count: usize, bytes: &[u8]) {
        let hash = super::message_transport::hash(bytes);
        self.net.recorder.count(|figures| figures.messages += 1);
        self.net.recorder.line(format_args!("{}>{} {count} bytes {hash:08x}", self.from, self.to));
    }
}

/// Most waiting connections at a port.
const WAITING: usize = 64;

/// Opens the two ports of a node on the byte wire.
pub(super) fn listen(
    common: &SimContext,
    (port, peers): (&LocalPort, &PeerService),
    tasks: &mut Vec<JoinHandle<()>>,
) -> NodePorts {
    let (client, clients) = mpsc::channel(WAITING);
    let (peer, dialled) = mpsc::channel::<ByteConnection>(WAITING);
    let clients: Incoming<ByteConnection> = Box::pin(ReceiverStream::new(clients).map(Ok));
    let served = port.clone().serve(clients, common.config.client_wire);
    tasks.push(tokio::spawn(async move { drop(served.await) }));
    let nodes: BoxStream<'static, _> = Box::pin(
        ReceiverStream::new(dialled)
            .map(|(io, _)| Ok::<_, std::io::Error>(api::CallerConnection::new(io, ()))),
    );
    let (raft, forward) = PeerServer::services(peers.clone());
    let server =
        api::network::server(common.config.peer_wire).add_service(raft).add_service(forward);
    let served = server.serve_with_incoming(nodes);
    tasks.push(tokio::spawn(async move { drop(served.await) }));
    NodePorts { client, peer }
}
