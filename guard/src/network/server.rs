//! The network guard's process, and the state that its tasks share.
//!
//! The main thread runs all tasks and never leaves the host's network. A socket belongs to the namespace in which it was
//! made, so other threads make those of the private side. This works without root too, where no way leads back to the
//! host's namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::ExitCode;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use caps::{CapSet, Capability};
use model::Protocol;
use nix::sched::{CloneFlags, setns};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::socket::{SockaddrIn, bind};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::addresses::AddressBook;
use super::names::{StandIns, Target};
use super::packet::{IcmpError, Packet};
use super::raw::RawSockets;
use super::session::{self, Peer};
use super::site::{AgentFile, Site};
use super::tcp::{self, Buffers};
use super::wiring::Wiring;
use super::{CLUSTER_ADDRESSES, MEMBERS, OrderedMembers, Refusal, USE_HOST, lock, ping, udp};
use crate::control::short_path;
use crate::exec::OriginalIds;

/// Threads that make sockets and links. They end when they are idle.
const THREADS_MAX: usize = 4;
const THREAD_IDLE_MAX: Duration = Duration::from_secs(1);
const OPEN_FILES_MAX: u64 = 1 << 18;
/// Pause after a failure that another attempt at once would repeat, such as too many open files.
pub(super) const RETRY: Duration = Duration::from_millis(50);
/// Stands for a host that has no address but those of loopback. Only sockets on the wildcard address listen there.
const WILDCARD_ONLY: Ipv4Addr = Ipv4Addr::new(127, 255, 255, 254);

/// One private network.
pub(super) struct Network {
    name: String,
    pub(super) is_rootless: bool,
    /// The namespace with the bridge.
    pub(super) namespace: Arc<File>,
    /// Locked for the whole admission of a container.
    pub(super) wiring: Arc<tokio::sync::Mutex<Wiring>>,
    pub(super) book: Mutex<AddressBook>,
    /// The agent's file of members.
    members: AgentFile,
    pub(super) site: Site,
    pub(super) stand_ins: Mutex<StandIns>,
    /// Counts the connections to stand-ins, to spread them over the replicas.
    pub(super) turn: AtomicUsize,
    /// The containers by address, also those that have just ended.
    pub(super) peers: Mutex<BTreeMap<Ipv4Addr, Arc<Peer>>>,
    /// The ports of this host that jobs need, from the same file as the members.
    job_ports: Mutex<BTreeSet<u16>>,
    pub(super) buffers: Buffers,
    /// An error without the capability `NET_RAW`, or if a security module denies them.
    pub(super) raw: io::Result<Arc<RawSockets>>,
}

/// Runs the network of a folder until its last container has gone. Standard input is its listening socket.
pub(crate) fn main(folder: &Path) -> ExitCode {
    crate::exit_with(run(folder))
}

fn run(path: &Path) -> io::Result<()> {
    nix::unistd::setsid()?;
    // A splice to a closed socket raises this signal.
    SigSet::from(Signal::SIGPIPE).thread_set_mask()?;
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    if setrlimit(Resource::RLIMIT_NOFILE, OPEN_FILES_MAX, OPEN_FILES_MAX).is_err() {
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;
    }
    let listener = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    listener.set_nonblocking(true)?;
    // Before the first thread starts.
    let is_rootless = gain_rights();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(THREADS_MAX)
        .thread_keep_alive(THREAD_IDLE_MAX)
        .build()?;
    runtime.block_on(async {
        let network = async { Network::create(path, is_rootless?).await };
        serve(path, &listener, network.await.map_err(Refusal::from)).await
    })
}

/// Enters a user namespace unless this process may make namespaces already. Returns whether it did.
fn gain_rights() -> io::Result<bool> {
    if caps::has_cap(None, CapSet::Effective, Capability::CAP_SYS_ADMIN).unwrap_or(false) {
        return Ok(false);
    }
    OriginalIds::now().become_inside(CloneFlags::empty(), (0, 0)).map(|()| true).map_err(|error| {
        let message =
            "private networks need root or user namespaces, which this host does not allow";
        io::Error::new(io::ErrorKind::Unsupported, format!("{message}: {error}; {USE_HOST}"))
    })
}

async fn serve(
    path: &Path,
    listener: &UnixListener,
    network: Result<Arc<Network>, Refusal>,
) -> io::Result<()> {
    let (folder, mut sessions) = (File::open(path)?, JoinSet::new());
    let polled = tokio::net::UnixListener::from_std(listener.try_clone()?)?;
    for number in 0_u64.. {
        let accepted = if sessions.is_empty() {
            let Some(stream) = accept_or_end((path, &folder), listener) else { break };
            Ok(stream)
        } else {
            tokio::select! {
                accepted = polled.accept() => accepted.and_then(|(stream, _)| stream.into_std()),
                _ = sessions.join_next() => continue,
            }
        };
        match accepted {
            Ok(stream) => drop(sessions.spawn(session::run(network.clone(), stream, number))),
            Err(_) => sleep(RETRY).await,
        }
    }
    Ok(())
}

/// Takes a connection that is waiting, or else removes the socket so that none follows.
fn accept_or_end((path, folder): (&Path, &File), listener: &UnixListener) -> Option<UnixStream> {
    // Fails if the agent's folder has been deleted.
    let lock = path.parent().and_then(|networks| lock(networks).ok());
    let waiting = listener.accept().ok().map(|(stream, _)| stream);
    if waiting.is_none() && lock.is_some() {
        // If this fails, the agent removes the folder at its next start.
        drop(fs::remove_file(short_path(folder)).and_then(|()| fs::remove_dir(path)));
    }
    waiting
}

impl Network {
    async fn create(folder: &Path, is_rootless: bool) -> io::Result<Arc<Self>> {
        let (wiring, namespace, sockets, raw) = on_thread(Wiring::create).await?;
        let root = folder.ancestors().nth(2).ok_or(io::ErrorKind::InvalidInput)?;
        let network = Arc::new(Self {
            name: folder.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            is_rootless,
            namespace: Arc::new(namespace),
            wiring: Arc::new(wiring.into()),
            book: Mutex::default(),
            members: AgentFile::new(root.join(MEMBERS)),
            site: Site::new(root),
            stand_ins: Mutex::default(),
            turn: AtomicUsize::new(0),
            peers: Mutex::default(),
            job_ports: Mutex::default(),
            buffers: Buffers::default(),
            raw: raw.map(Arc::new),
        });
        if let Ok(raw) = &network.raw {
            tokio::spawn(ping::relay_outwards(network.clone(), raw.clone()));
        }
        tokio::spawn(tcp::relay_outwards(network.clone(), tcp::listener(sockets.tcp)?));
        tokio::spawn(udp::relay_outwards(network.clone(), udp::socket(sockets.udp)?));
        Ok(network)
    }

    /// The address book, with the members that the agent has ordered last.
    pub(super) fn current_book(&self) -> MutexGuard<'_, AddressBook> {
        let mut book = storage::lock(&self.book);
        match self.members.read_changed::<OrderedMembers>() {
            Some(Ok(mut all)) => {
                let ports = all.values().flatten().flat_map(|member| &member.host_ports);
                *storage::lock(&self.job_ports) = ports.copied().collect();
                book.set_ordered(all.remove(&self.name).unwrap_or_default());
            }
            Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => {
                book.set_ordered(Vec::new());
            }
            _ => {}
        }
        book
    }

    /// Whether a client is a host of the cluster. The list of IP addresses goes stale without the uplink, so the MAC
    /// address of a neighbour counts too. The kernel has just used it for the handshake.
    pub(super) fn is_of_cluster(&self, ip: IpAddr) -> bool {
        let text =
            fs::read(self.members.path.with_file_name(CLUSTER_ADDRESSES)).unwrap_or_default();
        let all: Vec<String> = serde_json::from_slice(&text).unwrap_or_default();
        all.iter().any(|address| address.parse::<IpAddr>() == Ok(ip))
            || mac_address(ip).is_some_and(|mac| all.contains(&mac))
    }

    /// Whether a job or a program of this host needs a port, though it may not run at the moment.
    pub(super) fn is_reserved(&self, number: u16) -> bool {
        drop(self.current_book());
        let of_host =
            fs::read_to_string("/proc/sys/net/ipv4/ip_local_reserved_ports").unwrap_or_default();
        let has_it = |range: &str| {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            Some((first.parse::<u16>().ok()?..=last.parse().ok()?).contains(&number))
        };
        storage::lock(&self.job_ports).contains(&number)
            || of_host.trim().split(',').any(|range| has_it(range) == Some(true))
    }

    /// The container that sends outwards, and the addresses that the host should try for it in turn. If it may not reach
    /// this destination, the error that it should get, if any.
    pub(super) fn way_out(
        &self,
        from: SocketAddrV4,
        to: SocketAddrV4,
        protocol: Protocol,
    ) -> Result<(Arc<Peer>, Vec<Target>), Option<IcmpError>> {
        let peer = storage::lock(&self.peers).get(from.ip()).ok_or(None)?.clone();
        let is_gateway = storage::lock(&self.book).is_gateway(*to.ip());
        if !is_gateway && !self.is_outside(*to.ip()) {
            return Err(None);
        }
        if let Some(key) = self.application_at(&peer, *to.ip()).filter(|_| !is_gateway) {
            let targets = self.targets(&peer, &key, protocol, to.port());
            return Ok((peer, targets));
        }
        if peer.is_internal {
            return Err(Some(IcmpError::NETWORK_PROHIBITED));
        }
        let addresses = if is_gateway { host_addresses() } else { vec![*to.ip()] };
        let target = |ip: Ipv4Addr| Target { address: (ip, to.port()).into(), named: None };
        Ok((peer, addresses.into_iter().map(target).collect()))
    }

    /// Whether an address means the same single machine to the host and to the containers.
    fn is_outside(&self, ip: Ipv4Addr) -> bool {
        // For the host, 0.0.0.0 is one more name of its loopback address.
        let is_of_host = ip.is_loopback() || ip.octets()[0] == 0;
        let is_unicast = !(ip.is_multicast() || ip.is_broadcast());
        is_unicast && !is_of_host && !storage::lock(&self.book).covers(ip)
    }

    /// The address under which a container sees the client of a published port. The gateway stands for one that it could
    /// not answer, and the job's log says so unless that is the host itself.
    pub(super) fn appearance(&self, peer: &Peer, client: SocketAddr) -> SocketAddrV4 {
        let reason = match client {
            SocketAddr::V4(client) if self.is_outside(*client.ip()) => return client,
            _ if client.ip().is_loopback() || client.ip().is_unspecified() => None,
            SocketAddr::V4(_) => {
                Some("clients whose address lies in a subnet of the private network")
            }
            SocketAddr::V6(_) => Some("IPv6 clients"),
        };
        if let Some(clients) = reason {
            let (example, gateway) = (client.ip(), peer.gateway);
            peer.note(clients, || {
                format!("{clients}, such as {example}, appear as the gateway {gateway}")
            });
        }
        SocketAddrV4::new(peer.gateway, client.port())
    }

    /// Tells a container that its packet was not delivered, if there is an error for that.
    pub(super) fn report(
        &self,
        packet: &Packet,
        error: Option<IcmpError>,
        router: Option<Ipv4Addr>,
    ) {
        if let Some((raw, error)) = self.raw.as_ref().ok().zip(error) {
            raw.report(packet, error, router.filter(|router| self.is_outside(*router)));
        }
    }
}

/// The MAC address of an IPv4 neighbour of the host. A client behind a router has none.
fn mac_address(ip: IpAddr) -> Option<String> {
    let table = fs::read_to_string("/proc/self/net/arp").ok()?;
    table.lines().find_map(|row| {
        let mut columns = row.split_whitespace();
        let (address, flags, mac) = (columns.next()?, columns.nth(1)?, columns.next()?);
        (address.parse::<IpAddr>() == Ok(ip) && flags != "0x0").then(|| mac.to_owned())
    })
}

/// The addresses at which a container reaches the host's programs, but not those that listen on loopback only.
pub(super) fn host_addresses() -> Vec<Ipv4Addr> {
    let links = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let all = links.filter_map(|link| Some(link.address?.as_sockaddr_in()?.ip()));
    let all: Vec<_> = all.filter(|ip| !ip.is_loopback()).collect();
    if all.is_empty() { vec![WILDCARD_ONLY] } else { all }
}

/// The host's address for a destination; unspecified: that of the route. It keeps a container from looking like a client on
/// 127.0.0.1, which servers tend to trust.
pub(super) fn source_for(to: SocketAddr) -> Ipv4Addr {
    if to.ip() == WILDCARD_ONLY { WILDCARD_ONLY } else { Ipv4Addr::UNSPECIFIED }
}

/// Binds a socket to the address of [`source_for`].
pub(super) fn choose_source(socket: &impl AsRawFd, to: SocketAddr) -> io::Result<()> {
    let source = source_for(to);
    if !source.is_unspecified() {
        bind(socket.as_raw_fd(), &SockaddrIn::from(SocketAddrV4::new(source, 0)))?;
    }
    Ok(())
}

/// Runs work on a thread that may be in any network namespace, and may change it.
#[expect(clippy::disallowed_methods, reason = "a network namespace belongs to a thread")]
pub(super) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// Runs work in a network namespace.
pub(super) async fn inside<T: Send + 'static>(
    namespace: &Arc<File>,
    work: impl FnOnce() -> nix::Result<T> + Send + 'static,
) -> io::Result<T> {
    let namespace = namespace.clone();
    on_thread(move || Ok(setns(&*namespace, CloneFlags::CLONE_NEWNET).and_then(|()| work())?)).await
}
