//! Published ports, and the sockets of the host that stand for them.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::os::fd::{AsRawFd, OwnedFd};

use model::{MEMBERS_PORT, Process, Protocol, ServiceSpec};
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, Backlog, SockFlag, SockType, SockaddrStorage, bind, listen, setsockopt, socket,
    sockopt,
};
use serde::{Deserialize, Serialize};

/// A port of the host that leads to a port of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPort {
    /// The host's address; `None`: all of IPv4 and IPv6.
    pub address: Option<IpAddr>,
    /// The number on the host.
    pub number: u16,
    /// The number in the container; 0 for the members' port, whose callers name one.
    pub target: u16,
    /// The protocol.
    pub protocol: Protocol,
    /// Whether it accepts only the hosts of the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cluster_only: bool,
}

impl HostPort {
    /// The ports that a workload publishes; none if it uses the host's network.
    pub fn all_of(serving: &ServiceSpec, process: &Process) -> Vec<Self> {
        let is_member = process.network.as_ref().is_some_and(|network| !network.shared.is_empty());
        let ports = serving.ports.iter().filter(|_| process.network.is_some());
        let ports = ports.filter_map(|(name, number)| {
            let (number, way) = ((*number)?, process.published(name).cloned().unwrap_or_default());
            let (target, cluster_only) = match way.target {
                _ if is_member && name.as_str() == MEMBERS_PORT => (0, true),
                0 => (number, *way.cluster_only),
                target => (target, *way.cluster_only),
            };
            let protocol = way.protocol;
            Some(Self { address: way.address.parse().ok(), number, target, protocol, cluster_only })
        });
        ports.collect()
    }

    /// Fails if the port cannot be opened now.
    pub fn check(&self) -> io::Result<()> {
        self.open().map(drop)
    }

    /// Opens its sockets in the network of this thread.
    pub(super) fn open(&self) -> io::Result<Vec<OwnedFd>> {
        let at = |address: IpAddr| self.open_at(SocketAddr::new(address, self.number));
        let all = || {
            let first = at(self.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()).to_canonical())?;
            match self.address.is_none().then(|| at(Ipv6Addr::UNSPECIFIED.into())) {
                // The host may have no IPv6.
                None | Some(Err(Errno::EAFNOSUPPORT | Errno::EADDRNOTAVAIL)) => Ok(vec![first]),
                Some(second) => Ok(vec![first, second?]),
            }
        };
        all().map_err(|error: Errno| {
            let error = io::Error::from(error);
            let protocol = if self.protocol == Protocol::Udp { "/udp" } else { "" };
            let place = self.address.map(|address| format!(" of {address}")).unwrap_or_default();
            let port = format!("host port {}{protocol}{place}", self.number);
            io::Error::new(error.kind(), format!("{port} is not available: {error}"))
        })
    }

    fn open_at(&self, address: SocketAddr) -> nix::Result<OwnedFd> {
        let socket = new_socket(address.ip(), self.protocol)?;
        if address.is_ipv6() {
            setsockopt(&socket, sockopt::Ipv6V6Only, &true)?;
        }
        match self.protocol {
            // Connections of the container before must not keep the port.
            Protocol::Tcp => setsockopt(&socket, sockopt::ReuseAddr, &true)?,
            // An answer has to come from the address that was asked.
            Protocol::Udp if address.is_ipv6() => {
                setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
            }
            Protocol::Udp => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
        }
        bound(socket, address, self.protocol)
    }
}

/// A socket that does not block, for the family of an address, in the network of this thread.
pub(super) fn new_socket(like: IpAddr, protocol: Protocol) -> nix::Result<OwnedFd> {
    let family = if like.is_ipv6() { AddressFamily::Inet6 } else { AddressFamily::Inet };
    let kind = if protocol == Protocol::Tcp { SockType::Stream } else { SockType::Datagram };
    socket(family, kind, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, None)
}

/// Binds a socket. One of TCP then listens.
pub(super) fn bound(socket: OwnedFd, at: SocketAddr, protocol: Protocol) -> nix::Result<OwnedFd> {
    bind(socket.as_raw_fd(), &SockaddrStorage::from(at))?;
    if protocol == Protocol::Tcp {
        listen(&socket, Backlog::MAXCONN)?;
    }
    Ok(socket)
}

/// A socket that is bound to a foreign address, in the network of this thread. Port 0 is chosen when it connects.
pub(super) fn transparent(at: SocketAddrV4, protocol: Protocol) -> nix::Result<OwnedFd> {
    let socket = new_socket((*at.ip()).into(), protocol)?;
    setsockopt(&socket, sockopt::IpTransparent, &true)?;
    if at.port() == 0 {
        setsockopt(&socket, sockopt::IpBindAddressNoPort, &true)?;
    }
    // With this, UDP could choose a port that another flow has.
    if at.port() != 0 || protocol == Protocol::Tcp {
        setsockopt(&socket, sockopt::ReuseAddr, &true)?;
    }
    bind(socket.as_raw_fd(), &SockaddrStorage::from(at)).map(|()| socket)
}
