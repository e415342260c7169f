//! Relays UDP between the host's network and a private one.
//!
//! Each pair of a container's port and an outside address is a flow (`flows`). Its inner socket has the outside address,
//! and is connected to the container. On the host, flows share a socket that is not connected, so that each datagram gets
//! the host's current address: a published port, or the outlet of the container's port. A datagram that cannot be sent at
//! once is dropped, as a router would.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};

use nix::libc::{self, in_addr, in_pktinfo, in6_addr, in6_pktinfo, sock_extended_err, sockaddr_in};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn, SockaddrStorage, recvmsg, sendmsg,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

use super::packet::{IcmpError, QUOTED_BYTES};

mod flows;

pub(super) use flows::{Flows, relay_inwards, relay_outwards};

const DATAGRAM_BYTES_MAX: usize = 64 << 10;

pub(super) fn socket(socket: OwnedFd) -> io::Result<UdpSocket> {
    UdpSocket::from_std(socket.into())
}

/// Connects a socket from [`super::ports::new_socket`].
pub(super) fn connect(socket: OwnedFd, to: SocketAddr) -> io::Result<UdpSocket> {
    super::server::choose_source(&socket, to)?;
    let socket = std::net::UdpSocket::from(socket);
    socket.connect(to)?;
    UdpSocket::from_std(socket)
}

/// The ends of a flow, as its client sees them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ends {
    pub(super) client: SocketAddr,
    /// The address that it asked. Only a transparent socket tells the port.
    asked: SocketAddr,
}

/// Reads a datagram that is waiting.
pub(super) fn receive(socket: &UdpSocket) -> io::Result<(Vec<u8>, Ends)> {
    let mut buffer = [0; DATAGRAM_BYTES_MAX];
    let mut control = nix::cmsg_space!(in6_pktinfo, sockaddr_in);
    let mut parts = [IoSliceMut::new(&mut buffer)];
    let (socket, flags) = (socket.as_raw_fd(), MsgFlags::empty());
    let message = recvmsg::<SockaddrStorage>(socket, &mut parts, Some(&mut control), flags)?;
    let client = message.address.and_then(|from| {
        let short = from.as_sockaddr_in().map(|from| SocketAddr::from(*from));
        short.or_else(|| from.as_sockaddr_in6().map(|from| SocketAddr::from(*from)))
    });
    let client = client.ok_or(io::ErrorKind::InvalidData)?;
    let asked = message.cmsgs()?.find_map(|control| match control {
        ControlMessageOwned::Ipv4OrigDstAddr(to) => Some(SocketAddr::from(SockaddrIn::from(to))),
        // Unlike the destination of a broadcast, this is an address of the host.
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            Some((Ipv4Addr::from(info.ipi_spec_dst.s_addr.to_ne_bytes()), 0).into())
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => {
            let ip = Ipv6Addr::from(info.ipi6_addr.s6_addr);
            Some((if ip.is_multicast() { Ipv6Addr::UNSPECIFIED } else { ip }, 0).into())
        }
        _ => None,
    });
    let (asked, length) = (asked.unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into()), message.bytes);
    Ok((buffer[..length].to_vec(), Ends { client, asked }))
}

/// Waits for a datagram. Errors are skipped: each tells once of an earlier datagram that was not delivered.
pub(super) async fn next(socket: &UdpSocket) -> (Vec<u8>, Ends) {
    loop {
        if let Ok(received) = socket.async_io(Interest::READABLE, || receive(socket)).await {
            return received;
        }
    }
}

/// An ICMP error about a datagram of the host.
pub(super) struct Bounce {
    pub(super) to: SocketAddr,
    pub(super) error: IcmpError,
    pub(super) router: Option<Ipv4Addr>,
    /// The start of the datagram, as far as the error quotes it.
    pub(super) quoted: [u8; QUOTED_BYTES],
}

/// Waits for a datagram or an ICMP error, at a socket with `IP_RECVERR`.
pub(super) async fn next_or_bounce(socket: &UdpSocket) -> Result<(Vec<u8>, Ends), Bounce> {
    let either = || match receive(socket) {
        Ok(received) => Ok(Some(Ok(received))),
        // Only if both queues are empty is this `WouldBlock`.
        Err(error) => bounce(socket).map(|bounce| bounce.map(Err)).map_err(|_| error),
    };
    loop {
        if let Ok(Some(next)) = socket.async_io(Interest::READABLE | Interest::ERROR, either).await
        {
            return next;
        }
    }
}

/// Takes an error from a socket's queue. `None` if it does not concern the container.
fn bounce(socket: &UdpSocket) -> nix::Result<Option<Bounce>> {
    let mut quoted = [0; QUOTED_BYTES];
    let mut control = nix::cmsg_space!(sock_extended_err, sockaddr_in);
    let mut parts = [IoSliceMut::new(&mut quoted)];
    let (socket, flags) = (socket.as_raw_fd(), MsgFlags::MSG_ERRQUEUE);
    let message = recvmsg::<SockaddrIn>(socket, &mut parts, Some(&mut control), flags)?;
    let found = message.cmsgs()?.find_map(|control| match control {
        ControlMessageOwned::Ipv4RecvErr(error, router)
            if error.ee_origin == libc::SO_EE_ORIGIN_ICMP =>
        {
            let router = router.map(|router| SockaddrIn::from(router).ip());
            Some((
                message.address?.into(),
                IcmpError::received(error.ee_type, error.ee_code)?,
                router,
            ))
        }
        _ => None,
    });
    Ok(found.map(|(to, error, router)| Bounce { to, error, router, quoted }))
}

/// Sends from an address, or from that of the route if it is unspecified. Unlike `try_send_to` it works before the runtime
/// has polled the socket.
pub(super) fn send_from(
    socket: &UdpSocket,
    data: &[u8],
    from: IpAddr,
    to: SocketAddr,
) -> io::Result<()> {
    let send = |source: ControlMessage<'_>| {
        let (parts, to) = ([IoSlice::new(data)], SockaddrStorage::from(to));
        sendmsg(socket.as_raw_fd(), &parts, &[source], MsgFlags::empty(), Some(&to))
    };
    match from {
        IpAddr::V4(ip) => send(ControlMessage::Ipv4PacketInfo(&in_pktinfo {
            ipi_ifindex: 0,
            ipi_spec_dst: in_addr { s_addr: u32::from_ne_bytes(ip.octets()) },
            ipi_addr: in_addr { s_addr: 0 },
        })),
        IpAddr::V6(ip) => send(ControlMessage::Ipv6PacketInfo(&in6_pktinfo {
            ipi6_addr: in6_addr { s6_addr: ip.octets() },
            ipi6_ifindex: 0,
        })),
    }?;
    Ok(())
}
