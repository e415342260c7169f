//! Relays UDP between the host's network and a private one.
//!
//! Each pair of a client and the address that it asked is a flow, with a connected socket on the far side. A datagram
//! that cannot be sent at once is dropped, as a router would.

use std::collections::BTreeMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use model::Protocol;
use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo, sockaddr_in};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn, SockaddrStorage, recvmsg, sendmsg,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::task::AbortHandle;
use tokio::time::sleep;

use super::dns;
use super::ports::{new_socket, transparent};
use super::server::{Network, inside};
use super::session::Peer;
use crate::files::boottime_ms;

/// Flows of one container in each direction. The one that was silent longest gives way to a new one.
const FLOWS_MAX: usize = 2_048;
/// A flow ends after this silence, in ms.
const IDLE_MS_MAX: u64 = 180_000;
/// The same for DNS, where each query is a flow.
const DNS_IDLE_MS_MAX: u64 = 15_000;
const DATAGRAM_BYTES_MAX: usize = 64 << 10;

pub(super) fn socket(socket: OwnedFd) -> io::Result<UdpSocket> {
    UdpSocket::from_std(socket.into())
}

/// Connects a socket from [`new_socket`].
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

/// Sends without waiting. Unlike `try_send` it works before the runtime has polled the socket.
fn send(socket: &UdpSocket, data: &[u8]) {
    let send = || nix::sys::socket::send(socket.as_raw_fd(), data, MsgFlags::empty());
    // The error of an earlier datagram must not cost this one.
    let _ = send().or_else(|_| send());
}

/// Answers a client of a published port from the address that it asked.
fn answer(socket: &UdpSocket, data: &[u8], Ends { client, asked }: Ends) {
    let send = |source: ControlMessage<'_>| {
        let (parts, to) = ([IoSlice::new(data)], SockaddrStorage::from(client));
        let _ = sendmsg(socket.as_raw_fd(), &parts, &[source], MsgFlags::empty(), Some(&to));
    };
    match asked.ip() {
        IpAddr::V4(ip) => send(ControlMessage::Ipv4PacketInfo(&in_pktinfo {
            ipi_ifindex: 0,
            ipi_spec_dst: in_addr { s_addr: u32::from_ne_bytes(ip.octets()) },
            ipi_addr: in_addr { s_addr: 0 },
        })),
        IpAddr::V6(ip) => send(ControlMessage::Ipv6PacketInfo(&in6_pktinfo {
            ipi6_addr: in6_addr { s6_addr: ip.octets() },
            ipi6_ifindex: 0,
        })),
    }
}

/// Relays the clients of a published port to a port of a container.
pub(super) async fn relay_inwards(
    network: Arc<Network>,
    peer: Arc<Peer>,
    port: UdpSocket,
    target: u16,
) {
    let (flows, to) = (&peer.inward.flows, SocketAddr::from((peer.address, target)));
    let number = port.local_addr().map_or(0, |own| own.port());
    let port = Arc::new(port);
    loop {
        let (data, mut ends) = next(&port).await;
        ends.asked.set_port(number);
        if !flows.forward(ends, &data)
            && let Ok(far) =
                inside(&network.namespace, move || new_socket(to.ip(), Protocol::Udp)).await
            && let Ok(far) = connect(far, to)
        {
            flows.open(ends, far, Near::Published(Arc::downgrade(&port)));
            flows.forward(ends, &data);
        }
    }
}

/// Relays what containers send to addresses outside their network. This socket gets the first datagrams of each flow.
pub(super) async fn relay_outwards(network: Arc<Network>, diverted: UdpSocket) {
    loop {
        let (data, ends) = next(&diverted).await;
        let Some((peer, targets)) = network.way_out(ends.client, ends.asked) else { continue };
        let flows = &peer.outward.flows;
        if !flows.forward(ends, &data)
            && let Some(to) = targets.first()
            && let Ok((far, near)) = open_outwards(&network, ends, *to).await
        {
            flows.open(ends, far, Near::Own(near));
            flows.forward(ends, &data);
        }
    }
}

async fn open_outwards(
    network: &Network,
    ends: Ends,
    to: SocketAddr,
) -> io::Result<(UdpSocket, UdpSocket)> {
    let far = connect(new_socket(to.ip(), Protocol::Udp)?, to)?;
    let near = inside(&network.namespace, move || transparent(ends.asked, Protocol::Udp)).await?;
    Ok((far, connect(near, ends.client)?))
}

/// The client's side of a flow.
enum Near {
    /// A published port, which no flow keeps open.
    Published(Weak<UdpSocket>),
    /// A socket with the address that the client asked. It gets the client's further datagrams too.
    Own(UdpSocket),
}

/// The server's side of a flow.
struct Far {
    socket: UdpSocket,
    used_at_ms: AtomicU64,
}

impl Far {
    fn touch(&self) {
        self.used_at_ms.store(boottime_ms(), Ordering::Relaxed);
    }

    fn send(&self, data: &[u8]) {
        self.touch();
        send(&self.socket, data);
    }

    /// Returns when the flow has been silent for this time.
    async fn silence(&self, ms: u64) {
        let ends_at = || self.used_at_ms.load(Ordering::Relaxed).saturating_add(ms);
        while let left @ 1.. = ends_at().saturating_sub(boottime_ms()) {
            sleep(Duration::from_millis(left)).await;
        }
    }
}

struct Flow {
    far: Arc<Far>,
    task: AbortHandle,
}

impl Drop for Flow {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A bounded table of flows.
#[derive(Default)]
pub(super) struct Flows(Arc<Mutex<BTreeMap<Ends, Flow>>>);

impl Flows {
    pub(super) fn clear(&self) {
        storage::lock(&self.0).clear();
    }

    /// Sends a client's datagram on. Returns whether it has a flow.
    fn forward(&self, ends: Ends, data: &[u8]) -> bool {
        let table = storage::lock(&self.0);
        table.get(&ends).inspect(|flow| flow.far.send(data)).is_some()
    }

    fn open(&self, ends: Ends, socket: UdpSocket, near: Near) {
        let mut table = storage::lock(&self.0);
        if table.len() >= FLOWS_MAX {
            let used = table
                .iter()
                .map(|(ends, flow)| (flow.far.used_at_ms.load(Ordering::Relaxed), *ends));
            if let Some((_, oldest)) = used.min() {
                table.remove(&oldest);
            }
        }
        let far = Arc::new(Far { socket, used_at_ms: boottime_ms().into() });
        let (own, owner) = (far.clone(), Arc::downgrade(&self.0));
        let task = tokio::spawn(async move {
            follow(ends, &own, &near).await;
            if let Some(table) = owner.upgrade() {
                storage::lock(&table).remove(&ends);
            }
        });
        table.insert(ends, Flow { far, task: task.abort_handle() });
    }
}

/// Relays a flow until it falls silent.
async fn follow(ends: Ends, far: &Far, near: &Near) {
    let answers = async {
        loop {
            let (data, _) = next(&far.socket).await;
            far.touch();
            match near {
                Near::Own(socket) => send(socket, &data),
                Near::Published(port) => {
                    port.upgrade().iter().for_each(|port| answer(port, &data, ends))
                }
            }
        }
    };
    let requests = async {
        let Near::Own(socket) = near else { return std::future::pending().await };
        loop {
            far.send(&next(socket).await.0);
        }
    };
    let idle_ms = if ends.asked.port() == dns::PORT { DNS_IDLE_MS_MAX } else { IDLE_MS_MAX };
    tokio::select! {
        () = answers => {}
        () = requests => {}
        () = far.silence(idle_ms) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_table_drops_the_flow_that_was_silent_longest() {
        let (_, hard) =
            nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE).unwrap();
        nix::sys::resource::setrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE, hard, hard)
            .unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let _entered = runtime.enter();
        let ip = IpAddr::from(Ipv4Addr::LOCALHOST);
        let ends = |port: usize| Ends { client: (ip, port as u16).into(), asked: (ip, 1).into() };
        let flows = Flows::default();
        for port in 0..=FLOWS_MAX {
            let far = socket(new_socket(ip, Protocol::Udp).unwrap()).unwrap();
            flows.open(ends(port), far, Near::Published(Weak::new()));
            if port == 7 {
                storage::lock(&flows.0)[&ends(7)].far.used_at_ms.store(0, Ordering::Relaxed);
            }
        }
        let table = storage::lock(&flows.0);
        assert_eq!(table.len(), FLOWS_MAX);
        assert!(!table.contains_key(&ends(7)) && table.contains_key(&ends(FLOWS_MAX)));
    }
}
