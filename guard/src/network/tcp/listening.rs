//! Finds the TCP ports that accept connections at 127.0.0.1 of a network namespace.
//!
//! `sock_diag` visits only the listeners. The tables in `/proc` take about fifty times as long, because the kernel
//! walks through all slots for connections, so they serve only a kernel that lacks that module.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader};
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
pub(super) struct ListeningPorts {
    /// A process in the namespace.
    pid: u32,
    /// `None` if the kernel does not answer on it.
    socket: Option<OwnedFd>,
}

impl ListeningPorts {
    /// A socket for the namespace of this thread.
    pub(super) fn socket() -> nix::Result<OwnedFd> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        socket(AddressFamily::Netlink, SockType::Datagram, flags, SockProtocol::NetlinkSockDiag)
    }

    pub(super) fn new(pid: u32, socket: Option<OwnedFd>) -> Self {
        Self { pid, socket: socket.filter(|socket| ask(socket, libc::AF_INET).is_some()) }
    }

    pub(super) fn is_cheap(&self) -> bool {
        self.socket.is_some()
    }

    pub(super) fn read(&self) -> BTreeSet<u16> {
        let Some(socket) = &self.socket else { return from_tables(self.pid) };
        // A kernel may lack IPv6.
        let families = [libc::AF_INET, libc::AF_INET6].into_iter();
        families.filter_map(|family| ask(socket, family)).flatten().collect()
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

fn from_tables(pid: u32) -> BTreeSet<u16> {
    let (mut ports, listen) = (BTreeSet::new(), format!("{LISTEN:02X}"));
    for table in ["tcp", "tcp6"] {
        let Ok(file) = File::open(format!("/proc/{pid}/net/{table}")) else { continue };
        let rows = BufReader::new(file).lines().map_while(Result::ok).skip(1);
        // Listeners come first, and a busy host has many connections.
        let rows = rows.take_while(|row| row.split_whitespace().nth(3) == Some(listen.as_str()));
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn both_sources_have_only_the_listeners_of_loopback() {
        for socket in [ListeningPorts::socket().ok(), None] {
            let ports = ListeningPorts::new(std::process::id(), socket);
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
}
