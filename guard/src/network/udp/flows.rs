//! The flows of a container's datagrams.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::ops::RangeInclusive;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use model::Protocol;
use nix::sys::socket::{MsgFlags, send, setsockopt, sockopt};
use tokio::net::UdpSocket;
use tokio::task::AbortHandle;
use tokio::time::sleep;

use super::{Ends, connect, next, next_or_bounce, send_from, socket};
use crate::files::boottime_ms;
use crate::network::dns;
use crate::network::packet::{IcmpError, Packet};
use crate::network::ports::{bound, new_socket, transparent};
use crate::network::server::{Network, host_addresses, inside, source_for};
use crate::network::session::Peer;

/// Flows of one container in each direction. The one that was silent longest gives way to a new one.
const FLOWS_MAX: usize = 2_048;
/// A flow ends after this silence, in ms.
const IDLE_MS_MAX: u64 = 180_000;
/// The same for DNS, where each query is a flow.
const DNS_IDLE_MS_MAX: u64 = 15_000;
/// A flow to the gateway or a stand-in asks at most this often whether it still has the right address.
const ADDRESS_CHECK_MS: u64 = 1_000;
/// Lower source ports are not kept. A service of the host could not start while a flow has its port.
const KEPT_PORT_MIN: u16 = 1_024;
/// A flow asks this often whether a job needs its port. It asks less often for one that most clients get by chance.
const JOB_CHECK: Duration = Duration::from_secs(2);
const EPHEMERAL_JOB_CHECK: Duration = Duration::from_secs(20);
const EPHEMERAL_PORTS: RangeInclusive<u16> = 32_768..=60_999;
const ANY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Relays the clients of a published port to a port of a container.
pub(crate) async fn relay_inwards(
    network: Arc<Network>,
    peer: Arc<Peer>,
    port: UdpSocket,
    target: u16,
) {
    let (flows, to) = (&peer.inward.flows, SocketAddrV4::new(peer.address, target));
    let Ok(own) = port.local_addr() else { return };
    let port = Arc::new(port);
    if own.ip() == ANY {
        let mut published = storage::lock(&peer.udp_ports);
        if own.port() == target || !published.contains_key(&target) {
            published.insert(target, Arc::downgrade(&port));
        }
    }
    loop {
        let (data, mut ends) = next(&port).await;
        ends.asked.set_port(own.port());
        if let Some(path) = flows.path(ends) {
            path.send_inwards(&data);
            continue;
        }
        if peer.is_closed(&network) {
            continue;
        }
        let mut from = network.appearance(&peer, ends.client);
        // The container's answers have to find one flow, also if a client asks at two addresses of the host.
        let other =
            flows.find(ends.client, |ends, flow| (flow.path.container == to).then_some(ends));
        let is_lost =
            |other: &Ends| host_addresses().into_iter().all(|own| own != other.asked.ip());
        let is_taken = SocketAddr::V4(from) != ends.client
            || peer.outward.flows.path(Ends { client: to.into(), asked: ends.client }).is_some()
            || other.is_some_and(|other| !is_lost(&other));
        if let Some(other) = other.filter(|_| !is_taken) {
            // The host has another address now.
            storage::lock(&flows.0).remove(&other);
        }
        if is_taken {
            from.set_port(0);
        }
        if let Ok(inner) = inner_socket(&network, from, to).await {
            let path = Path::new(inner, (from, to), &port, (ends.asked.ip(), ends.client));
            flows.open(Arc::downgrade(&network), ends, path, None).send_inwards(&data);
        }
    }
}

/// Relays what containers send to addresses outside their network. This socket gets the datagrams that have no flow.
pub(crate) async fn relay_outwards(network: Arc<Network>, diverted: UdpSocket) {
    loop {
        let (data, ends) = next(&diverted).await;
        let (SocketAddr::V4(from), SocketAddr::V4(to)) = (ends.client, ends.asked) else {
            continue;
        };
        let error = match network.way_out(from, to, Protocol::Udp) {
            Ok((_, targets)) if targets.is_empty() => Some(IcmpError::PORT_UNREACHABLE),
            Ok((peer, targets)) => {
                let sent = send_first(&network, &peer, (from, to), targets[0].address, &data).await;
                sent.err().as_ref().and_then(IcmpError::of)
            }
            Err(error) => error,
        };
        network.report(&Packet::datagram(from, to), error, None);
    }
}

async fn send_first(
    network: &Arc<Network>,
    peer: &Peer,
    (from, to): (SocketAddrV4, SocketAddrV4),
    remote: SocketAddr,
    data: &[u8],
) -> io::Result<()> {
    let (flows, ends) = (&peer.outward.flows, Ends { client: from.into(), asked: to.into() });
    if let Some(path) = flows.path(ends) {
        return path.send_outwards(data);
    }
    // The answer then opens a flow inwards. That would not come from the gateway's address, if the container asked there.
    let published = storage::lock(&peer.udp_ports).get(&from.port()).and_then(Weak::upgrade);
    if let Some(port) = published.filter(|_| remote == ends.asked && *from.ip() == peer.address) {
        return send_from(&port, data, ANY, remote);
    }
    let inner = inner_socket(network, to, from).await?;
    let shared = flows.find(ends.client, |_, flow| flow.outlet.clone());
    let outlet = shared.map_or_else(|| Outlet::open(network, flows, from), Ok)?;
    let path = Path::new(inner, (to, from), &outlet.socket, (source_for(remote).into(), remote));
    flows.open(Arc::downgrade(network), ends, path, Some(outlet)).send_outwards(data)
}

async fn inner_socket(
    network: &Network,
    from: SocketAddrV4,
    to: SocketAddrV4,
) -> io::Result<UdpSocket> {
    let socket = inside(&network.namespace, move || transparent(from, Protocol::Udp)).await?;
    connect(socket, to.into())
}

/// A task that ends with its owner.
struct Task(AbortHandle);

impl Task {
    fn spawn(work: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(tokio::spawn(work).abort_handle())
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The socket of the host from which one port of a container sends to all addresses. It has the same number if it can.
struct Outlet {
    socket: Arc<UdpSocket>,
    number: u16,
    _task: Task,
}

impl Outlet {
    fn open(network: &Arc<Network>, flows: &Flows, from: SocketAddrV4) -> io::Result<Arc<Self>> {
        let at = |port| bound(new_socket(ANY, Protocol::Udp)?, (ANY, port).into(), Protocol::Udp);
        let may_keep = from.port() >= KEPT_PORT_MIN && !network.is_reserved(from.port());
        let own = may_keep.then(|| at(from.port()).ok()).flatten().map_or_else(|| at(0), Ok)?;
        setsockopt(&own, sockopt::Ipv4RecvErr, &true)?;
        let socket = Arc::new(socket(own)?);
        let number = socket.local_addr()?.port();
        let answers = answer(network.clone(), flows.clone(), socket.clone(), from.into());
        let given_up = give_up_port(network.clone(), flows.clone(), number);
        let task = Task::spawn(async move {
            tokio::select! {
                () = answers => {}
                () = given_up, if number == from.port() => {}
            }
        });
        Ok(Arc::new(Self { socket, number, _task: task }))
    }
}

/// Ends the flows of a kept port when a job that needs it has come to this host.
async fn give_up_port(network: Arc<Network>, flows: Flows, number: u16) {
    let is_ephemeral = EPHEMERAL_PORTS.contains(&number);
    loop {
        sleep(if is_ephemeral { EPHEMERAL_JOB_CHECK } else { JOB_CHECK }).await;
        if network.is_reserved(number) {
            return flows.leave_port(number);
        }
    }
}

/// Passes on the answers and errors at an outlet. Only those whom the container has asked can answer.
async fn answer(network: Arc<Network>, flows: Flows, outlet: Arc<UdpSocket>, client: SocketAddr) {
    let path_of = |remote| {
        let by_gateway = |_, flow: &Flow| (flow.path.remote == remote).then(|| flow.path.clone());
        flows.path(Ends { client, asked: remote }).or_else(|| flows.find(client, by_gateway))
    };
    loop {
        match next_or_bounce(&outlet).await {
            Ok((data, ends)) => {
                path_of(ends.client).iter().for_each(|path| path.send_inwards(&data))
            }
            Err(bounce) => {
                if let Some(path) = path_of(bounce.to) {
                    network.report(&path.packet(), Some(bounce.error), bounce.router);
                }
            }
        }
    }
}

/// The way of a flow's datagrams.
struct Path {
    inner: UdpSocket,
    /// The outside address as the container sees it, and the container's own.
    outside: SocketAddrV4,
    container: SocketAddrV4,
    /// The host's socket, which no flow keeps open, with the addresses of its datagrams.
    outer: Weak<UdpSocket>,
    source: IpAddr,
    remote: SocketAddr,
    used_at_ms: AtomicU64,
}

impl Path {
    fn new(
        inner: UdpSocket,
        (outside, container): (SocketAddrV4, SocketAddrV4),
        outer: &Arc<UdpSocket>,
        (source, remote): (IpAddr, SocketAddr),
    ) -> Self {
        let (outer, used_at_ms) = (Arc::downgrade(outer), boottime_ms().into());
        Self { inner, outside, container, outer, source, remote, used_at_ms }
    }

    /// A datagram of the container, for an error about it.
    fn packet(&self) -> Packet {
        Packet::datagram(self.container, self.outside)
    }

    fn send_inwards(&self, data: &[u8]) {
        self.used_at_ms.store(boottime_ms(), Ordering::Relaxed);
        let send = || send(self.inner.as_raw_fd(), data, MsgFlags::empty());
        // The error of an earlier datagram must not cost this one.
        let _ = send().or_else(|_| send());
    }

    fn send_outwards(&self, data: &[u8]) -> io::Result<()> {
        self.used_at_ms.store(boottime_ms(), Ordering::Relaxed);
        let Some(outer) = self.outer.upgrade() else { return Ok(()) };
        // The first attempt fails with the error of an earlier datagram, or if the host has lost the address.
        let second = match self.source {
            source if source.is_loopback() => source,
            IpAddr::V4(_) => ANY,
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        send_from(&outer, data, self.source, self.remote)
            .or_else(|_| send_from(&outer, data, second, self.remote))
    }

    /// Whether an outward flow leads to an address that the host has lost, or to a copy that no longer serves.
    fn is_outdated(&self, network: &Network) -> bool {
        let way = network.way_out(self.container, self.outside, Protocol::Udp);
        !way.is_ok_and(|(_, targets)| targets.iter().any(|target| target.address == self.remote))
    }

    /// Sends on what the container sends. Returns if the relay has chosen the destination, and that is outdated.
    async fn follow(&self, network: &Weak<Network>, is_chosen: bool) {
        let mut checked_at_ms = boottime_ms();
        loop {
            let (data, _) = next(&self.inner).await;
            if is_chosen && boottime_ms() >= checked_at_ms + ADDRESS_CHECK_MS {
                if network.upgrade().is_none_or(|network| self.is_outdated(&network)) {
                    return;
                }
                checked_at_ms = boottime_ms();
            }
            if let Err(error) = self.send_outwards(&data)
                && let Some(network) = network.upgrade()
            {
                network.report(&self.packet(), IcmpError::of(&error), None);
            }
        }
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
    path: Arc<Path>,
    outlet: Option<Arc<Outlet>>,
    _task: Task,
}

/// A bounded table of flows. Its tasks keep it, until it is cleared or they end.
#[derive(Clone, Default)]
pub(crate) struct Flows(Arc<Mutex<BTreeMap<Ends, Flow>>>);

impl Flows {
    pub(crate) fn clear(&self) {
        storage::lock(&self.0).clear();
    }

    /// Ends the outward flows to copies that no longer serve. Their next datagrams choose another.
    pub(in crate::network) fn drop_outdated(&self, network: &Network) {
        storage::lock(&self.0)
            .retain(|ends, flow| flow.path.remote == ends.asked || !flow.path.is_outdated(network));
    }

    /// Ends the flows that have this port of the host. Their next datagrams get another.
    fn leave_port(&self, number: u16) {
        let has_it =
            |flow: &Flow| flow.outlet.as_ref().is_some_and(|outlet| outlet.number == number);
        storage::lock(&self.0).retain(|_, flow| !has_it(flow));
    }

    fn path(&self, ends: Ends) -> Option<Arc<Path>> {
        storage::lock(&self.0).get(&ends).map(|flow| flow.path.clone())
    }

    /// Searches the flows of one client.
    fn find<T>(&self, client: SocketAddr, pick: impl Fn(Ends, &Flow) -> Option<T>) -> Option<T> {
        let table = storage::lock(&self.0);
        let later = table.range(Ends { client, asked: (ANY, 0).into() }..);
        later
            .take_while(|(ends, _)| ends.client == client)
            .find_map(|(ends, flow)| pick(*ends, flow))
    }

    fn open(
        &self,
        network: Weak<Network>,
        ends: Ends,
        path: Path,
        outlet: Option<Arc<Outlet>>,
    ) -> Arc<Path> {
        let mut table = storage::lock(&self.0);
        if table.len() >= FLOWS_MAX {
            let used = table
                .iter()
                .map(|(ends, flow)| (flow.path.used_at_ms.load(Ordering::Relaxed), *ends));
            if let Some((_, oldest)) = used.min() {
                table.remove(&oldest);
            }
        }
        let path = Arc::new(path);
        let (own, flows) = (path.clone(), self.clone());
        let is_chosen = outlet.is_some() && path.remote != ends.asked;
        let idle_ms = if ends.asked.port() == dns::PORT { DNS_IDLE_MS_MAX } else { IDLE_MS_MAX };
        let task = Task::spawn(async move {
            tokio::select! {
                () = own.follow(&network, is_chosen) => {}
                () = own.silence(idle_ms) => {}
            }
            storage::lock(&flows.0).remove(&ends);
        });
        table.insert(ends, Flow { path: path.clone(), outlet, _task: task });
        path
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
        let at = |port: usize| SocketAddrV4::new(Ipv4Addr::LOCALHOST, port as u16);
        let ends = |port| Ends { client: at(port).into(), asked: at(1).into() };
        let open = || socket(new_socket(ANY, Protocol::Udp).unwrap()).unwrap();
        let (flows, outer) = (Flows::default(), Arc::new(open()));
        for port in 0..=FLOWS_MAX {
            let path = Path::new(open(), (at(port), at(1)), &outer, (ANY, at(port).into()));
            let path = flows.open(Weak::new(), ends(port), path, None);
            if port == 7 {
                path.used_at_ms.store(0, Ordering::Relaxed);
            }
        }
        assert_eq!(storage::lock(&flows.0).len(), FLOWS_MAX);
        assert!(flows.path(ends(7)).is_none() && flows.path(ends(FLOWS_MAX)).is_some());
    }
}
