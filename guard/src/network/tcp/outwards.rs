//! Connections from containers to addresses outside their network.
//!
//! The relay holds a container's SYN while the host connects. On success the listener gets the SYN and completes the
//! handshake. On failure the container gets the reset or the ICMP error that the host got, or the same silence.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use model::Protocol;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::members::{self, Call};
use super::{Direction, Owner, accept, connect, relay, reset_on_close};
use crate::network::names::{Named, Target};
use crate::network::packet::{IcmpError, Syn};
use crate::network::ports::new_socket;
use crate::network::raw::RawSockets;
use crate::network::server::Network;

/// Time for a client to retransmit its first SYN, and to complete the handshake.
const CLIENT_MAX: Duration = Duration::from_secs(3);
/// The next target is tried too after this time.
const NEXT_TARGET_AFTER: Duration = Duration::from_secs(1);
/// Time for a copy of an application to accept. It is on the same site.
const COPY_MAX: Duration = Duration::from_secs(5);

/// The SYN of an attempt or a connection. It stays known, because a retransmission may be read after the handshake.
struct Held {
    sequence: u32,
    retransmitted: Arc<Notify>,
    /// `None` after the handshake. Dropping it ends the attempt.
    accepted: Option<oneshot::Sender<TcpStream>>,
}

/// The held SYNs by source and destination. Each counts as a connection of its container.
#[derive(Clone, Default)]
struct HeldSyns(Arc<Mutex<BTreeMap<(SocketAddrV4, SocketAddrV4), Held>>>);

pub(crate) async fn relay_outwards(network: Arc<Network>, listener: TcpListener) {
    let held = HeldSyns::default();
    if let Ok(raw) = &network.raw {
        let (network, held, raw) = (network.clone(), held.clone(), raw.clone());
        tokio::spawn(async move {
            loop {
                held.hold(&network, &raw, raw.next_syn().await);
            }
        });
    }
    loop {
        let (client, from) = accept(&listener).await;
        reset_on_close(&client, true);
        // The socket is transparent, so its own address is the one that the container asked for.
        let (SocketAddr::V4(from), Ok(SocketAddr::V4(to))) = (from, client.local_addr()) else {
            continue;
        };
        let attempt =
            storage::lock(&held.0).get_mut(&(from, to)).and_then(|syn| syn.accepted.take());
        if let Some(attempt) = attempt {
            drop(attempt.send(client));
        } else if let Ok((peer, targets)) = network.way_out(from, to, Protocol::Tcp)
            && let Some(owner) = Owner::new(peer, Direction::Outward)
        {
            // Without raw sockets, a failure can only reset the connection.
            let (network, mut is_gone) = (network.clone(), owner.peer.is_gone.subscribe());
            tokio::spawn(async move {
                let connected = tokio::select! {
                    connected = connect_any(&network, targets) => connected.ok(),
                    _ = is_gone.wait_for(|is_gone| *is_gone) => None,
                };
                if let Some((server, target)) = connected {
                    relay_to(&network, owner, client, server, &target).await;
                }
            });
        }
    }
}

impl HeldSyns {
    fn hold(&self, network: &Arc<Network>, raw: &Arc<RawSockets>, syn: Syn) {
        let (ends, sequence) = (syn.packet().ends(), syn.sequence());
        let mut table = storage::lock(&self.0);
        if let Some(held) = table.get(&ends).filter(|held| held.sequence == sequence) {
            return held.retransmitted.notify_one();
        }
        let (peer, targets) = match network.way_out(ends.0, ends.1, Protocol::Tcp) {
            Ok(way) => way,
            Err(error) => return network.report(syn.packet(), error, None),
        };
        // Beyond the bound the SYN is lost, as in a full queue. A reset would say that the port is closed.
        let Some(owner) = Owner::new(peer, Direction::Outward) else { return };
        let (retransmitted, (accepted, client)) = (Arc::new(Notify::new()), oneshot::channel());
        let accepted = Some(accepted);
        table.insert(ends, Held { sequence, retransmitted: retransmitted.clone(), accepted });
        let (all, network, raw) = (self.clone(), network.clone(), raw.clone());
        tokio::spawn(async move {
            let established = establish(&network, &raw, syn, targets, &retransmitted, client).await;
            if let Some((client, server, target)) = established {
                relay_to(&network, owner, client, server, &target).await;
            }
            let mut table = storage::lock(&all.0);
            // A later connection may have the same ports.
            if table.get(&ends).is_some_and(|held| held.sequence == sequence) {
                table.remove(&ends);
            }
        });
    }
}

/// Runs a connection to its end, or resets both sides when its copy has left the routing table.
async fn relay_to(
    network: &Arc<Network>,
    owner: Owner,
    client: TcpStream,
    server: TcpStream,
    target: &Target,
) {
    tokio::select! {
        () = relay(network.clone(), owner, client, async { Ok(server) }) => {}
        () = network.departure(target) => {}
    }
}

/// Connects to the server, and then accepts the client.
async fn establish(
    network: &Arc<Network>,
    raw: &RawSockets,
    syn: Syn,
    targets: Vec<Target>,
    retransmitted: &Notify,
    mut client: oneshot::Receiver<TcpStream>,
) -> Option<(TcpStream, TcpStream, Target)> {
    let connected = tokio::select! {
        connected = connect_any(network, targets) => connected,
        () = abandoned(retransmitted) => return None,
        _ = &mut client => return None,
    };
    let (server, target) = connected.inspect_err(|error| refuse(raw, &syn, error)).ok()?;
    reset_on_close(&server, true);
    loop {
        raw.admit(&syn);
        tokio::select! {
            biased;
            client = &mut client => return Some((client.ok()?, server, target)),
            again = timeout(CLIENT_MAX, retransmitted.notified()) => again.ok()?,
        }
    }
}

fn refuse(raw: &RawSockets, syn: &Syn, error: &io::Error) {
    use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset};
    if matches!(error.kind(), ConnectionRefused | ConnectionReset | BrokenPipe) {
        raw.reset(syn);
    } else if let Some(error) = IcmpError::of(error) {
        raw.report(syn.packet(), error, None);
    }
}

/// Returns when a retransmission is overdue, which is the only sign of a client that has given up. Each pause of a client
/// is at most a second longer than all earlier ones together.
async fn abandoned(retransmitted: &Notify) {
    let began = Instant::now();
    while timeout(began.elapsed() * 5 / 4 + CLIENT_MAX, retransmitted.notified()).await.is_ok() {}
}

/// The first target that accepts. A slow one can still do so after the next was tried.
async fn connect_any(
    network: &Arc<Network>,
    targets: Vec<Target>,
) -> io::Result<(TcpStream, Target)> {
    let (mut targets, mut attempts) = (targets.into_iter(), JoinSet::new());
    let mut failure = io::Error::from(io::ErrorKind::ConnectionRefused);
    loop {
        if let Some(target) = targets.next() {
            let network = network.clone();
            attempts.spawn(async move {
                let connected = attempt(&network, &target).await;
                connected.map(|server| (server, target))
            });
        }
        match timeout(NEXT_TARGET_AFTER, attempts.join_next()).await {
            Ok(Some(Ok(Ok(connected)))) => return Ok(connected),
            Ok(Some(Ok(Err(error)))) => failure = error,
            Ok(None) => return Err(failure),
            Ok(Some(Err(_))) | Err(_) => {}
        }
    }
}

async fn attempt(network: &Network, target: &Target) -> io::Result<TcpStream> {
    let socket = new_socket(target.address.ip(), Protocol::Tcp)?;
    let Some(Named { key, port, way }) = &target.named else {
        return connect(socket, target.address).await;
    };
    let connected = async {
        let mut server = connect(socket, target.address).await?;
        if let Some(shared) = &way.network {
            let copy = format!("{key}/{}", way.slot);
            let call = Call { network: shared.clone(), target: copy, port: *port };
            let secret = network.site.key();
            members::call(&mut server, &secret.key, &call).await?;
        }
        Ok::<_, io::Error>(server)
    };
    // Not silence, because the client's next attempt may find another copy.
    let server = timeout(COPY_MAX, connected).await.ok().and_then(Result::ok);
    server.ok_or_else(|| io::ErrorKind::ConnectionRefused.into())
}
