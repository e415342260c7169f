//! The network guard's side of one container: from its admission until its last connection has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use model::Protocol;
use serde::Serialize;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UdpSocket, UnixStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::addresses::Address;
use super::server::{Network, RETRY, on_thread};
use super::udp::Flows;
use super::wiring::{Newcomer, loopback_only};
use super::{
    Attachment, Greeting, HostPort, JoinRequest, REVISION, Refusal, line_of, resolver, tcp, udp,
};

/// Relayed TCP connections of one container, in each direction.
const CONNECTIONS_MAX: u32 = 16_384;
/// Echo requests of one container that wait for a reply.
const PINGS_MAX: usize = 1_024;
/// More than there are topics of notes.
const NOTES_MAX: usize = 16;
const REQUEST_BYTES_MAX: u64 = 1 << 20;
const REQUEST_MAX: Duration = Duration::from_secs(60);
/// Attempts to take over the name and the ports of a container whose end has not been seen yet.
const ATTEMPTS_MAX: u32 = 10;
/// Time after a container's end in which its last packets are still accepted.
const LINGER: Duration = Duration::from_millis(500);
/// Further time for its connections to deliver what it has sent, and for how long they may stand still meanwhile.
const DRAIN_MAX: Duration = Duration::from_secs(600);
const STALL_MAX: Duration = Duration::from_secs(10);

/// A container, as the relays see it.
pub(super) struct Peer {
    pub(super) deployment: String,
    /// Its application and slot.
    pub(super) id: String,
    /// The networks that it shares with other deployments and hosts.
    pub(super) shared: BTreeSet<String>,
    pub(super) addresses: Vec<Address>,
    /// The address to which its published ports lead.
    pub(super) address: Ipv4Addr,
    pub(super) gateway: Ipv4Addr,
    pub(super) namespace: Arc<File>,
    pub(super) is_internal: bool,
    pub(super) shares_loopback: bool,
    /// Its `dns.servers`.
    pub(super) name_servers: Vec<String>,
    /// Separate bounds, so that clients of a published port cannot keep it from connecting outwards.
    pub(super) inward: Traffic,
    pub(super) outward: Traffic,
    pub(super) pings: Arc<Semaphore>,
    /// The UDP ports that it publishes on all IPv4 addresses, by their number in the container.
    pub(super) udp_ports: Mutex<BTreeMap<u16, Weak<UdpSocket>>>,
    /// The way to its log, and the topics that it has there.
    notes: (mpsc::Sender<String>, Mutex<BTreeSet<&'static str>>),
    /// Becomes true when its remaining connections have to end.
    pub(super) is_gone: watch::Sender<bool>,
    /// Set whenever one of its connections has passed data on.
    pub(super) has_moved: AtomicBool,
}

impl Peer {
    /// Writes a line into its log, unless that has one on this topic.
    pub(super) fn note(&self, topic: &'static str, text: impl FnOnce() -> String) {
        if storage::lock(&self.notes.1).insert(topic) {
            // Fails after its end.
            drop(self.notes.0.try_send(format!("muster: {}\n", text())));
        }
    }

    /// Whether its published ports are closed for the load of a dump. Probes and commands do not pass through them.
    pub(super) fn is_closed(&self, network: &Network) -> bool {
        let is_closed = network.site.awaits_dump(&format!("{}/{}", self.deployment, self.id));
        if is_closed {
            self.note("dump", || "its ports reject clients until its dump is loaded".to_owned());
        }
        is_closed
    }

    /// Waits until its connections have ended or stand still. On a slow link they may hold minutes of data.
    async fn drain(&self) {
        let ended = || async { tokio::join!(self.inward.drained(), self.outward.drained()) };
        self.has_moved.store(false, Ordering::Relaxed);
        while timeout(STALL_MAX, ended()).await.is_err()
            && self.has_moved.swap(false, Ordering::Relaxed)
        {}
    }
}

/// The relayed traffic of a container in one direction.
pub(super) struct Traffic {
    pub(super) connections: Arc<Semaphore>,
    pub(super) flows: Flows,
}

impl Traffic {
    fn new() -> Self {
        let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX as usize));
        Self { connections, flows: Flows::default() }
    }

    async fn drained(&self) {
        drop(self.connections.acquire_many(CONNECTIONS_MAX).await);
    }
}

/// A container that has been admitted.
struct Admitted {
    peer: Arc<Peer>,
    notes: mpsc::Receiver<String>,
    /// The tasks of its published ports and its resolver.
    listeners: JoinSet<()>,
}

/// Serves the connection of a container's guard. An error means that this guard has gone.
pub(super) async fn run(
    network: Result<Arc<Network>, Refusal>,
    stream: std::os::unix::net::UnixStream,
    number: u64,
) -> io::Result<()> {
    stream.set_nonblocking(true)?;
    let mut stream = UnixStream::from_std(stream)?;
    let greeting = |network: &Arc<Network>| Greeting {
        pid: std::process::id(),
        is_rootless: network.is_rootless,
        revision: REVISION,
    };
    answer(&mut stream, network.as_ref().map(greeting)).await?;
    let Ok(network) = network else { return Ok(()) };
    let request = timeout(REQUEST_MAX, read_request(&mut stream)).await??;
    let Admitted { peer, mut notes, mut listeners } = match admit(&network, &request, number).await
    {
        Ok(admitted) => admitted,
        Err(error) => return answer::<Attachment>(&mut stream, Err(&error.into())).await,
    };
    let mut refusal = None;
    if request.shares_loopback {
        // Before the answer, so that the program's first connection finds the host's ports.
        match tcp::SharedLoopback::new(network.clone(), peer.clone(), &request).await {
            Ok(mut loopback) => {
                loopback.update().await;
                listeners.spawn(loopback.follow());
            }
            Err(error) => refusal = Some(Refusal::from(error)),
        }
    }
    let (address, gateway) = if request.is_disabled {
        (Ipv4Addr::LOCALHOST, Ipv4Addr::LOCALHOST)
    } else {
        (peer.address, peer.gateway)
    };
    let attachment = Attachment { address, gateway, shares_loopback: request.shares_loopback };
    let line = refusal.as_ref().map_or(Ok(attachment), Err);
    let mut is_alive = answer(&mut stream, line).await.is_ok() && refusal.is_none();
    while is_alive {
        is_alive = tokio::select! {
            // Nothing more is sent, so this returns at the container's end.
            _ = stream.read_u8() => false,
            Some(note) = notes.recv(), if request.takes_notes => stream.write_all(note.as_bytes()).await.is_ok(),
        };
    }
    listeners.shutdown().await;
    peer.inward.flows.clear();
    storage::lock(&network.book).release(&request.member.id);
    drop(stream);

    sleep(LINGER).await;
    // They hold ports of the host.
    peer.outward.flows.clear();
    let _ = timeout(DRAIN_MAX, peer.drain()).await;
    storage::lock(&network.peers).retain(|_, other| !Arc::ptr_eq(other, &peer));
    peer.is_gone.send_replace(true);
    peer.outward.flows.clear();
    network.wiring.lock().await.release(number);
    Ok(())
}

async fn answer<T: Serialize>(
    stream: &mut UnixStream,
    line: Result<T, &Refusal>,
) -> io::Result<()> {
    let line = line_of(&line)?;
    stream.write_all(&line).await
}

async fn read_request(stream: &mut UnixStream) -> io::Result<JoinRequest> {
    let mut line = String::new();
    BufReader::new(stream.take(REQUEST_BYTES_MAX)).read_line(&mut line).await?;
    Ok(serde_json::from_str(&line)?)
}

async fn admit(network: &Arc<Network>, request: &JoinRequest, number: u64) -> io::Result<Admitted> {
    let namespace = Arc::new(File::open(format!("/proc/{}/ns/net", request.pid))?);
    if namespace.metadata()?.ino() != request.namespace {
        return Err(io::Error::other("the container's guard has ended"));
    }
    let ports = open_ports(network, request).await?;
    let mut wiring = network.wiring.clone().lock_owned().await;
    storage::lock(&network.book).set_default_subnet(&request.default_subnet);
    let placed = network.current_book().admit(&request.member);
    let (addresses, gateway) = placed.map_err(io::Error::other)?;
    let gateways = storage::lock(&network.book).gateways();
    let (to_log, notes) = mpsc::channel(NOTES_MAX);
    let peer = Arc::new(Peer {
        deployment: request.member.deployment.clone(),
        id: request.member.id.clone(),
        shared: request.member.shared.clone(),
        address: addresses.first().map_or(gateway, |first| first.ip),
        gateway,
        addresses,
        namespace,
        is_internal: request.is_internal,
        shares_loopback: request.shares_loopback,
        name_servers: request.name_servers.clone(),
        inward: Traffic::new(),
        outward: Traffic::new(),
        pings: Arc::new(Semaphore::new(PINGS_MAX)),
        udp_ports: Mutex::default(),
        notes: (to_log, Mutex::default()),
        is_gone: watch::Sender::new(false),
        has_moved: AtomicBool::new(false),
    });
    if let Err(error) = &network.raw {
        let text =
            "connections to unreachable ports open, and ping does not leave the private network";
        peer.note("raw", || format!("{text}: the relay has no raw sockets: {error}"));
    }
    // An internal container needs a route to its clients and its shared networks. The relay rejects all else that it sends there.
    let has_route = !request.is_internal || !ports.is_empty() || !peer.shared.is_empty();
    let gateway = has_route.then_some(gateway);
    let (wired, networks) = (peer.clone(), request.member.networks.clone());
    let is_disabled = request.is_disabled;
    let connect = move || {
        wiring.set_gateways(gateways)?;
        let (namespace, addresses) = (&*wired.namespace, &wired.addresses[..]);
        if is_disabled {
            return loopback_only(namespace);
        }
        wiring.connect(&Newcomer { number, namespace, addresses, gateway, networks: &networks })
    };
    let listening = on_thread(connect).await.and_then(|sockets| {
        let mut listeners = publish(network, &peer, ports)?;
        resolver::start(network, &peer, sockets, &mut listeners)?;
        Ok(listeners)
    });
    match listening {
        Ok(listeners) => {
            for own in &peer.addresses {
                let earlier = storage::lock(&network.peers).insert(own.ip, peer.clone());
                // It may send from the same ports.
                earlier.inspect(|earlier| earlier.outward.flows.clear());
            }
            Ok(Admitted { peer, notes, listeners })
        }
        Err(error) => {
            storage::lock(&network.book).release(&request.member.id);
            network.wiring.lock().await.release(number);
            Err(error)
        }
    }
}

/// Opens all of a container's ports on the host, or none.
async fn open_ports(
    network: &Network,
    request: &JoinRequest,
) -> io::Result<Vec<(HostPort, OwnedFd)>> {
    let open = || {
        let mut all = Vec::new();
        for port in &request.ports {
            all.extend(port.open()?.into_iter().map(|socket| (*port, socket)));
        }
        Ok::<_, io::Error>(all)
    };
    for _ in 1..ATTEMPTS_MAX {
        let is_running = storage::lock(&network.book).is_running(&request.member.id);
        match (!is_running).then(open) {
            Some(Err(error)) if error.kind() == io::ErrorKind::AddrInUse => {}
            Some(opened) => return opened,
            None => {}
        }
        sleep(RETRY).await;
    }
    open()
}

fn publish(
    network: &Arc<Network>,
    peer: &Arc<Peer>,
    ports: Vec<(HostPort, OwnedFd)>,
) -> io::Result<JoinSet<()>> {
    let mut listeners = JoinSet::new();
    for (port, socket) in ports {
        let (network, peer) = (network.clone(), peer.clone());
        match port.protocol {
            Protocol::Tcp if port.target == 0 => {
                listeners.spawn(tcp::serve_members(network, peer, tcp::listener(socket)?))
            }
            Protocol::Tcp => {
                listeners.spawn(tcp::relay_inwards(network, peer, tcp::listener(socket)?, port))
            }
            Protocol::Udp => listeners.spawn(udp::relay_inwards(
                network,
                peer,
                udp::socket(socket)?,
                port.target,
            )),
        };
    }
    Ok(listeners)
}
