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
use tokio::time::{Instant, timeout};

use super::{Direction, Owner, accept, connect, relay, reset_on_close};
use crate::network::packet::{IcmpError, Syn};
use crate::network::ports::new_socket;
use crate::network::raw::RawSockets;
use crate::network::server::Network;

/// Time for a client to retransmit its first SYN, and to complete the handshake.
const CLIENT_MAX: Duration = Duration::from_secs(3);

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
        } else if let Ok((peer, targets)) = network.way_out(from, to)
            && let Some(owner) = Owner::new(peer, Direction::Outward)
        {
            // Without raw sockets, a failure can only reset the connection.
            tokio::spawn(relay(network.clone(), owner, client, connect_any(targets)));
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
        let (peer, targets) = match network.way_out(ends.0, ends.1) {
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
            let established = establish(&raw, (syn, targets), &retransmitted, client).await;
            if let Some((client, server)) = established {
                relay(network, owner, client, async { Ok(server) }).await;
            }
            let mut table = storage::lock(&all.0);
            // A later connection may have the same ports.
            if table.get(&ends).is_some_and(|held| held.sequence == sequence) {
                table.remove(&ends);
            }
        });
    }
}

/// Connects to the server, and then accepts the client.
async fn establish(
    raw: &RawSockets,
    (syn, targets): (Syn, Vec<SocketAddr>),
    retransmitted: &Notify,
    mut client: oneshot::Receiver<TcpStream>,
) -> Option<(TcpStream, TcpStream)> {
    let connected = tokio::select! {
        connected = connect_any(targets) => connected,
        () = abandoned(retransmitted) => return None,
        _ = &mut client => return None,
    };
    let server = connected.inspect_err(|error| refuse(raw, &syn, error)).ok()?;
    reset_on_close(&server, true);
    loop {
        raw.admit(&syn);
        tokio::select! {
            biased;
            client = &mut client => return Some((client.ok()?, server)),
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

async fn connect_any(targets: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut connected = Err(io::ErrorKind::ConnectionRefused.into());
    for target in targets {
        if connected.is_err() {
            connected = connect(new_socket(target.ip(), Protocol::Tcp)?, target).await;
        }
    }
    connected
}
