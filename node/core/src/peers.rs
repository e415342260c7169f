//! gRPC channels to the peer ports of the other control nodes.
//!
//! A channel connects on first use and reconnects by itself. It is cached by node and address, and
//! replaced before the other end closes the connection because of its age. A caller that sees it
//! fail can drop it with [`Peers::forget`]. The TLS handshake proves the node id, independently of
//! the address.

use api::{
    BoxFuture, Network,
    network::GrpcConfig,
    v1::{self, inspect_client::InspectClient},
};
use identity::ClientConfig;
use model::NodeId;
use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex},
    time::Duration,
};
use storage::lock;
use tokio::time::Instant;
use tonic::{Status, transport::Channel};

/// The other nodes have this long to answer when an operator asks about all nodes.
pub const STATUS_TIME: Duration = Duration::from_secs(1);
/// One attempt to join may take this long, including catching up with the log.
pub const JOIN_TIME: Duration = Duration::from_secs(30);

/// Time for a new connection and one call, also to a distant site. An address that drops all
/// packets delays a move by this much.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

type Open = dyn Fn(NodeId, &str) -> Result<Channel, Status> + Send + Sync;
type Resolve = dyn Fn(NodeId) -> Option<String> + Send + Sync;

/// Channels by node. Clones share them.
#[derive(Clone)]
pub struct Peers {
    open: Arc<Open>,
    resolve: Arc<Resolve>,
    channels: Arc<Mutex<BTreeMap<NodeId, OpenChannel>>>,
    age_max: Duration,
}

/// A channel to a node.
struct OpenChannel {
    addr: String,
    channel: Channel,
    since: Instant,
}

impl Peers {
    /// Connects over `network` with `tls`. `resolve` returns the peer address of a node.
    pub fn new<F: Network>(
        network: F,
        tls: Arc<ClientConfig>,
        wire: GrpcConfig,
        resolve: impl Fn(NodeId) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        let open = move |id: NodeId, addr: &str| {
            let tls = tls.clone();
            let wrap = move |io| wrap_as_peer(io, tls.clone(), Some(id));
            api::network::channel(&network, addr, wrap, wire).map_err(|error| {
                Status::unavailable(format!("could not connect to node {id}: {error}"))
            })
        };
        Self {
            open: Arc::new(open),
            resolve: Arc::new(resolve),
            channels: Arc::default(),
            age_max: Duration::MAX,
        }
    }

    /// Replaces each channel after `age_max`. Running calls finish on the old one.
    #[must_use]
    pub fn replaced_after(self, age_max: Duration) -> Self {
        Self { age_max, ..self }
    }

    /// Peers without a network: for a single node, and for tests.
    pub fn none() -> Self {
        let open = |id: NodeId, _addr: &str| {
            Err(Status::unavailable(format!("could not connect to node {id}: there is no network")))
        };
        Self {
            open: Arc::new(open),
            resolve: Arc::new(|_| None),
            channels: Arc::default(),
            age_max: Duration::MAX,
        }
    }

    /// A channel to the peer port of a node.
    ///
    /// # Errors
    /// UNAVAILABLE when its address is not known.
    pub fn channel(&self, id: NodeId) -> Result<Channel, Status> {
        let addr = self.address(id)?;
        let mut channels = lock(&self.channels);
        if let Some(known) = channels.get(&id)
            && known.addr == addr
            && known.since.elapsed() < self.age_max
        {
            return Ok(known.channel.clone());
        }
        let channel = (self.open)(id, &addr)?;
        channels.insert(id, OpenChannel { addr, channel: channel.clone(), since: Instant::now() });
        Ok(channel)
    }

    /// A channel with a connection of its own, for a stream that may stand still. It closes after its last call.
    pub fn own_channel(&self, id: NodeId) -> Result<Channel, Status> {
        (self.open)(id, &self.address(id)?)
    }

    fn address(&self, id: NodeId) -> Result<String, Status> {
        (self.resolve)(id)
            .ok_or_else(|| Status::unavailable(format!("the address of node {id} is unknown")))
    }

    /// The status of the process that proves to be node `id` at `addr`, if one answers in time.
    pub async fn probe(&self, id: NodeId, addr: &str) -> Option<v1::NodeStatus> {
        let mut client = InspectClient::new((self.open)(id, addr).ok()?);
        let asking = Box::pin(client.get_status(v1::GetNodeStatusRequest {}));
        let answer = tokio::time::timeout(PROBE_TIMEOUT, asking).await;
        Some(answer.ok()?.ok()?.into_inner())
    }

    /// Drops the channel to a node; the next use opens a new one.
    pub fn forget(&self, id: NodeId) {
        lock(&self.channels).remove(&id);
    }
}

/// Opens channels to peer ports by address, to any control node.
pub fn dialer<F: Network>(network: &F, tls: Arc<ClientConfig>, wire: GrpcConfig) -> DialPeer {
    let network = network.clone();
    Arc::new(move |addr: &str| {
        let tls = tls.clone();
        let wrap = move |io| wrap_as_peer(io, tls.clone(), None);
        api::network::channel(&network, addr, wrap, wire)
            .map_err(|error| Status::unavailable(format!("could not connect to {addr}: {error}")))
    })
}

/// Wraps a connection in TLS, for [`api::network::channel`]. If `id` is given, the other end must be
/// that node.
pub fn wrap_as_peer<Io>(
    io: Io,
    tls: Arc<ClientConfig>,
    id: Option<NodeId>,
) -> BoxFuture<'static, io::Result<identity::ClientStream<Io>>>
where
    Io: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
{
    Box::pin(identity::connect_to_node(io, tls, id.map(|id| id.0)))
}

/// Opens a channel to the peer port at an address, to any control node.
pub type DialPeer = Arc<dyn Fn(&str) -> Result<Channel, Status> + Send + Sync>;
