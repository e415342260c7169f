//! Shares the TCP ports of 127.0.0.1 between a container and its host.
//!
//! A port on which only one side listens gets a listener on the other side's 127.0.0.1, which relays to it. The kernel
//! does not announce new listeners, so its tables are polled.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use model::Protocol;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use super::{Direction, Owner, accept, connect, listener, relay, reset_on_close};
use crate::network::ports::{bound, new_socket};
use crate::network::server::{Network, inside};
use crate::network::session::Peer;
use crate::network::{HostPort, JoinRequest};

const POLL: Duration = Duration::from_millis(250);
/// The state of a listening socket in the kernel's tables.
const LISTEN: &str = "0A";

/// The relayed ports of one container. Dropping it closes them.
pub(crate) struct SharedLoopback {
    network: Arc<Network>,
    peer: Arc<Peer>,
    /// The container's guard, which is in its namespace.
    pid: u32,
    published: Vec<HostPort>,
    relayed: BTreeMap<u16, (Direction, AbortHandle)>,
    listeners: JoinSet<()>,
}

impl SharedLoopback {
    pub(in crate::network) fn new(
        network: Arc<Network>,
        peer: Arc<Peer>,
        request: &JoinRequest,
    ) -> Self {
        let published = request.ports.iter().filter(|port| port.protocol == Protocol::Tcp);
        let published = published.copied().collect();
        let (relayed, listeners) = (BTreeMap::new(), JoinSet::new());
        Self { network, peer, pid: request.pid, published, relayed, listeners }
    }

    pub(in crate::network) async fn follow(mut self) {
        loop {
            sleep(POLL).await;
            while self.listeners.try_join_next().is_some() {}
            self.update().await;
        }
    }

    /// Closes the ports whose servers have gone. Returns those that lack a relay.
    fn compare(&mut self) -> Vec<(u16, Direction)> {
        let (of_host, of_container) = (listening(std::process::id()), listening(self.pid));
        // The container must stay free to listen on the ports that it publishes.
        let is_published =
            |number| self.published.iter().any(|port| [port.number, port.target].contains(&number));
        let outward = of_host.difference(&of_container).filter(|number| !is_published(**number));
        let outward = outward.map(|number| (*number, Direction::Outward));
        let inward = of_container.difference(&of_host).map(|number| (*number, Direction::Inward));
        // The tables also show the listeners of this relay, which must not be passed back.
        let new: Vec<_> = outward
            .chain(inward)
            .filter(|(number, _)| !self.relayed.contains_key(number))
            .collect();
        self.relayed.retain(|number, (direction, task)| {
            let servers = if *direction == Direction::Inward { &of_container } else { &of_host };
            let is_served = servers.contains(number);
            if !is_served {
                task.abort();
            }
            is_served
        });
        new
    }

    pub(in crate::network) async fn update(&mut self) {
        for (number, direction) in self.compare() {
            match listen(&self.peer, direction, number).await {
                Ok(listener) => {
                    let (network, peer) = (self.network.clone(), self.peer.clone());
                    let task =
                        self.listeners.spawn(serve(network, peer, listener, direction, number));
                    self.relayed.insert(number, (direction, task));
                }
                Err(error) if direction == Direction::Inward => self.peer.note("loopback", || {
                    format!("cannot offer port {number} at 127.0.0.1 of the host: {error}")
                }),
                // The container has just taken the port.
                Err(_) => {}
            }
        }
    }
}

/// Listens on the side of the clients.
async fn listen(peer: &Peer, direction: Direction, number: u16) -> io::Result<TcpListener> {
    let at = SocketAddr::from((Ipv4Addr::LOCALHOST, number));
    let open = move || {
        let socket = new_socket(at.ip(), Protocol::Tcp)?;
        setsockopt(&socket, sockopt::ReuseAddr, &true)?;
        bound(socket, at, Protocol::Tcp)
    };
    listener(match direction {
        Direction::Inward => open()?,
        Direction::Outward => inside(&peer.namespace, open).await?,
    })
}

async fn serve(
    network: Arc<Network>,
    peer: Arc<Peer>,
    listener: TcpListener,
    direction: Direction,
    number: u16,
) {
    loop {
        let (client, _) = accept(&listener).await;
        reset_on_close(&client, true);
        if let Some(owner) = Owner::new(peer.clone(), direction) {
            let server = connect_to(peer.clone(), direction, number);
            tokio::spawn(relay(network.clone(), owner, client, server));
        }
    }
}

/// Connects to a port of 127.0.0.1 on the side of the server.
pub(super) async fn connect_to(
    peer: Arc<Peer>,
    direction: Direction,
    number: u16,
) -> io::Result<TcpStream> {
    let to = SocketAddr::from((Ipv4Addr::LOCALHOST, number));
    let open = move || new_socket(to.ip(), Protocol::Tcp);
    let socket = match direction {
        Direction::Inward => inside(&peer.namespace, open).await?,
        Direction::Outward => open()?,
    };
    connect(socket, to).await
}

/// The TCP ports that 127.0.0.1 has in the network of a process.
fn listening(pid: u32) -> BTreeSet<u16> {
    let mut ports = BTreeSet::new();
    for table in ["tcp", "tcp6"] {
        // A kernel may lack IPv6.
        let Ok(file) = File::open(format!("/proc/{pid}/net/{table}")) else { continue };
        let rows = BufReader::new(file).lines().map_while(Result::ok).skip(1);
        // Listeners come first, and a busy host has many connections.
        let rows = rows.take_while(|row| row.split_whitespace().nth(3) == Some(LISTEN));
        ports.extend(rows.filter_map(|row| loopback_port(&row)));
    }
    ports
}

/// The port in a row of the table, if its address is 127.0.0.1 or the wildcard.
fn loopback_port(row: &str) -> Option<u16> {
    let (address, port) = row.split_whitespace().nth(1)?.split_once(':')?;
    let loopback = format!("{:08X}", u32::from_ne_bytes(Ipv4Addr::LOCALHOST.octets()));
    let is_reached = address.ends_with(&loopback) || address.bytes().all(|digit| digit == b'0');
    u16::from_str_radix(port, 16).ok().filter(|_| is_reached)
}
