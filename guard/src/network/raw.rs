//! The raw sockets of the network's own namespace, by which the relay acts as the containers' router.
//!
//! A raw socket gets a copy of each packet of its protocol. Socket filters divide the TCP segments: a SYN from a container
//! reaches only the raw socket, and all others only the kernel. So the relay can hold a SYN, and later send it on over
//! loopback. A TUN device would do the same, but many hosts have none, or none for an agent that is not root.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};

use nix::libc::{self, BPF_ABS, BPF_B, BPF_IND, BPF_JMP, BPF_LD, BPF_RET, SKF_NET_OFF};
use nix::sys::socket::{
    AddressFamily, SockFlag, SockProtocol, SockType, setsockopt, socket, sockopt,
};
use socket2::{SockFilter, SockRef};
use tokio::net::UdpSocket;

use super::netlink::LOOPBACK;
use super::packet::{IcmpError, Packet, Syn};
use super::{set_sysctl, udp};

/// Room for the SYNs of some thousand connections that begin at once.
const QUEUE_BYTES: usize = 4 << 20;
const SYN: u32 = 0x02;
const RST: u32 = 0x04;
const ACK: u32 = 0x10;
/// The verdicts of a socket filter.
const PASS: u32 = u32::MAX;
const DROP: u32 = 0;

/// A socket for IPv4 that does not block, in the network of this thread.
pub(super) fn open(kind: SockType, protocol: SockProtocol) -> nix::Result<OwnedFd> {
    socket(AddressFamily::Inet, kind, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, protocol)
}

/// Raw sockets have the calls of UDP sockets. They receive whole packets, and send payloads.
pub(super) struct RawSockets {
    tcp: UdpSocket,
    pub(super) icmp: UdpSocket,
}

impl RawSockets {
    /// Takes over SYNs from a listener, and echo requests from the kernel, in the network of this thread.
    pub(super) fn open(listener: &OwnedFd) -> io::Result<Self> {
        let transparent = |protocol| {
            let socket = open(SockType::Raw, protocol)?;
            setsockopt(&socket, sockopt::IpTransparent, &true)?;
            // Only root may exceed the host's limit.
            setsockopt(&socket, sockopt::RcvBufForce, &QUEUE_BYTES)
                .or_else(|_| setsockopt(&socket, sockopt::RcvBuf, &QUEUE_BYTES))?;
            udp::socket(socket)
        };
        let (tcp, icmp) = (transparent(SockProtocol::Tcp)?, transparent(SockProtocol::Icmp)?);
        SockRef::from(&tcp).attach_filter(&new_syn_filter(PASS, DROP))?;
        set_sysctl("net.ipv4.icmp_echo_ignore_all", "1")?;
        // Last, because it must not stay after a failure.
        SockRef::from(listener).attach_filter(&new_syn_filter(DROP, PASS))?;
        Ok(Self { tcp, icmp })
    }

    pub(super) async fn next_syn(&self) -> Syn {
        loop {
            if let Some(syn) = Syn::parse(udp::next(&self.tcp).await.0) {
                return syn;
            }
        }
    }

    /// Lets the listener answer a SYN.
    pub(super) fn admit(&self, syn: &Syn) {
        let (from, to) = syn.packet().ends();
        send(&self.tcp, &syn.segment(), *from.ip(), *to.ip());
    }

    /// Refuses a connection as a closed port does.
    pub(super) fn reset(&self, syn: &Syn) {
        let (from, to) = syn.packet().ends();
        send(&self.tcp, &syn.reset(), *to.ip(), *from.ip());
    }

    /// Tells the sender of a packet that it was not delivered, in the name of a router or else of its destination.
    pub(super) fn report(&self, packet: &Packet, error: IcmpError, router: Option<Ipv4Addr>) {
        let (from, to) = packet.ends();
        send(&self.icmp, &packet.error(error), router.unwrap_or(*to.ip()), *from.ip());
    }

    /// Answers an echo request. `rest` is the sequence number with the data.
    pub(super) fn echo(&self, request: &Packet, rest: &[u8]) {
        let (from, to) = request.ends();
        send(&self.icmp, &request.echo_reply(rest), *to.ip(), *from.ip());
    }
}

fn send(socket: &UdpSocket, payload: &[u8], from: Ipv4Addr, to: Ipv4Addr) {
    // The container sends its packet again.
    drop(udp::send_from(socket, payload, from.into(), SocketAddr::from((to, 0))));
}

/// Makes a TCP socket ignore all segments but a reset, until its filter is detached.
pub(super) fn mute(socket: &impl AsFd) -> io::Result<()> {
    let verdict = [jump_if_equal(0, 1, 0), step(BPF_RET, PASS), step(BPF_RET, DROP)];
    let filter: Vec<_> = load_flags(RST).into_iter().chain(verdict).collect();
    SockRef::from(socket).attach_filter(&filter)
}

/// A filter with one verdict for a SYN from a container, and one for all other segments.
fn new_syn_filter(for_syn: u32, for_others: u32) -> Vec<SockFilter> {
    let verdict = [
        jump_if_equal(SYN, 0, 3),
        step(BPF_LD | BPF_ABS, (libc::SKF_AD_OFF + libc::SKF_AD_IFINDEX).cast_unsigned()),
        jump_if_equal(LOOPBACK, 1, 0),
        step(BPF_RET, for_syn),
        step(BPF_RET, for_others),
    ];
    load_flags(SYN | RST | ACK).into_iter().chain(verdict).collect()
}

/// Loads some flags of the TCP header, which follows an IP header of any length.
fn load_flags(mask: u32) -> [SockFilter; 3] {
    [
        step(libc::BPF_LDX | BPF_B | libc::BPF_MSH, SKF_NET_OFF.cast_unsigned()),
        step(BPF_LD | BPF_B | BPF_IND, (SKF_NET_OFF + 13).cast_unsigned()),
        step(libc::BPF_ALU | libc::BPF_AND, mask),
    ]
}

fn step(code: u32, value: u32) -> SockFilter {
    SockFilter::new(code as u16, 0, 0, value)
}

/// Skips a number of steps.
fn jump_if_equal(value: u32, then: u8, otherwise: u8) -> SockFilter {
    SockFilter::new((BPF_JMP | libc::BPF_JEQ) as u16, then, otherwise, value)
}
