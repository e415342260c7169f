//! Finds the TCP ports that accept connections at 127.0.0.1 of a network namespace.
//!
//! `sock_diag` visits only the listeners. The tables in `/proc` take about fifty times as long.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsRawFd, OwnedFd};

use nix::libc;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket,
};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const HEADER_BYTES: usize = 16;
/// A header and an `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// The kernel's number for the state of a listening socket.
const LISTEN: u32 = 10;

/// The listeners of one network namespace.
pub(super) struct ListeningPorts(OwnedFd);

impl ListeningPorts {
    /// Those in the namespace of this thread. Fails if the kernel does not list them.
    pub(super) fn open() -> nix::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let protocol = SockProtocol::NetlinkSockDiag;
        let socket = socket(AddressFamily::Netlink, SockType::Datagram, flags, protocol)?;
        ask(&socket, libc::AF_INET).ok_or(nix::errno::Errno::EPROTONOSUPPORT)?;
        Ok(Self(socket))
    }

    pub(super) fn read(&self) -> BTreeSet<u16> {
        // A kernel may lack IPv6.
        let families = [libc::AF_INET, libc::AF_INET6].into_iter();
        families.filter_map(|family| ask(&self.0, family)).flatten().collect()
    }
}

/// The ports of one address family. The kernel has queued each part of the answer before it is read.
fn ask(socket: &OwnedFd, family: i32) -> Option<Vec<u16>> {
    let flags = u16::try_from(libc::NLM_F_REQUEST | libc::NLM_F_DUMP).ok()?;
    let mut request = [0_u8; REQUEST_BYTES as usize];
    request[..4].copy_from_slice(&REQUEST_BYTES.to_ne_bytes());
    request[4..6].copy_from_slice(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request[6..8].copy_from_slice(&flags.to_ne_bytes());
    request[16] = u8::try_from(family).ok()?;
    request[17] = u8::try_from(libc::IPPROTO_TCP).ok()?;
    request[20..24].copy_from_slice(&(1_u32 << LISTEN).to_ne_bytes());
    send(socket.as_raw_fd(), &request, MsgFlags::empty()).ok()?;
    let (mut ports, mut answer) = (Vec::new(), [0_u8; 8 << 10]);
    loop {
        let length = recv(socket.as_raw_fd(), &mut answer, MsgFlags::empty()).ok()?;
        let mut rest = answer.get(..length)?;
        while !rest.is_empty() {
            let length = u32::from_ne_bytes(bytes(rest, 0)?) as usize;
            let body = rest.get(HEADER_BYTES..length)?;
            if u16::from_ne_bytes(bytes(rest, 4)?) != SOCK_DIAG_BY_FAMILY {
                // The last message has the error number.
                return (i32::from_ne_bytes(bytes(body, 0)?) == 0).then_some(ports);
            }
            let address = match family {
                libc::AF_INET => IpAddr::from(bytes::<4>(body, 8)?),
                _ => Ipv6Addr::from(bytes::<16>(body, 8)?).to_canonical(),
            };
            if is_reached(address) {
                ports.push(u16::from_be_bytes(bytes(body, 4)?));
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

fn bytes<const N: usize>(all: &[u8], at: usize) -> Option<[u8; N]> {
    all.get(at..)?.first_chunk().copied()
}

fn is_reached(address: IpAddr) -> bool {
    address.is_unspecified() || address == Ipv4Addr::LOCALHOST
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn only_the_listeners_of_loopback_are_found() {
        let ports = ListeningPorts::open().unwrap();
        for (address, expected) in [("127.0.0.1:0", true), ("127.0.0.2:0", false)] {
            let listener = TcpListener::bind(address).unwrap();
            let number = listener.local_addr().unwrap().port();
            // Another test may have the same number at 127.0.0.1.
            if expected || TcpListener::bind(("127.0.0.1", number)).is_ok() {
                assert_eq!(ports.read().contains(&number), expected, "{address}");
            }
        }
    }
}
