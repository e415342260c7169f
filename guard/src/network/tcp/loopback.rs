//! Shares the TCP ports of 127.0.0.1 between a container and its host.
//!
//! A port on which only one side listens gets a listener on the other side's 127.0.0.1, which relays to it. The kernel
//! does not announce new listeners, so its tables are polled.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use model::Protocol;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

use super::listening::ListeningPorts;
use super::{Direction, Owner, accept, connect, listener, relay, reset_on_close};
use crate::network::ports::{bound, new_socket};
use crate::network::server::{Network, inside};
use crate::network::session::Peer;
use crate::network::{HostPort, JoinRequest, USE_HOST};

const POLL: Duration = Duration::from_millis(250);
/// A program that depends on a new container may connect as soon as that is ready.
const POLL_AT_START: Duration = Duration::from_millis(25);
const START: Duration = Duration::from_secs(30);

/// The relayed ports of one container. Dropping it closes them.
pub(crate) struct SharedLoopback {
    network: Arc<Network>,
    peer: Arc<Peer>,
    of_host: ListeningPorts,
    of_container: ListeningPorts,
    published: Vec<HostPort>,
    relayed: BTreeMap<u16, (Direction, AbortHandle)>,
    listeners: JoinSet<()>,
}

impl SharedLoopback {
    pub(in crate::network) async fn new(
        network: Arc<Network>,
        peer: Arc<Peer>,
        request: &JoinRequest,
    ) -> io::Result<Self> {
        let of_host = ListeningPorts::open().map_err(|error| {
            let message =
                format!("this host lacks the kernel module tcp_diag ({error}); {USE_HOST}");
            io::Error::new(io::ErrorKind::Unsupported, message)
        })?;
        let of_container = inside(&peer.namespace, ListeningPorts::open).await?;
        let published = request.ports.iter().filter(|port| port.protocol == Protocol::Tcp);
        let published = published.copied().collect();
        let (relayed, listeners) = (BTreeMap::new(), JoinSet::new());
        Ok(Self { network, peer, of_host, of_container, published, relayed, listeners })
    }

    pub(in crate::network) async fn follow(mut self) {
        let began_at = Instant::now();
        loop {
            sleep(if began_at.elapsed() < START { POLL_AT_START } else { POLL }).await;
            while self.listeners.try_join_next().is_some() {}
            self.update().await;
        }
    }

    /// Closes the ports whose servers have gone. Returns those that lack a relay.
    fn compare(&mut self) -> Vec<(u16, Direction)> {
        let (of_host, of_container) = (self.of_host.read(), self.of_container.read());
        // The container must stay free to listen on the ports that it publishes.
        let is_published = |number: u16| {
            self.published.iter().any(|port| [port.number, port.target].contains(&number))
        };
        let outward = of_host.difference(&of_container).filter(|number| !is_published(**number));
        let outward = outward.map(|number| (*number, Direction::Outward));
        // With `8080:80`, port 80 of the host belongs to another program, which may not have started yet.
        let is_renumbered = |number: u16| {
            self.published.iter().any(|port| port.target == number && port.number != number)
        };
        let inward = of_container.difference(&of_host).filter(|number| !is_renumbered(**number));
        let inward = inward.map(|number| (*number, Direction::Inward));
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
