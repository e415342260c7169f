//! The private network of a group of containers, or of one container outside a group.
//!
//! One more guard for each group and host, `guard --network FOLDER`, holds a network namespace with a bridge. Each
//! container has a namespace of its own with a veth pair to that bridge. No link leads to the host's network, so the
//! host's firewall is neither changed nor in the way. The network guard relays instead: it has sockets on both sides.
//!
//! ```text
//! container ─ eth0 ─┐                                   ┌─ published ports
//! container ─ eth0 ─┼─ bridge ─ gateway ─ network guard ┼─ connections outwards
//! 127.0.0.11:53 of each container ────────┘             └─ the host's name servers
//! ```
//!
//! A container's guard starts the network guard if there is none, and keeps a connection to it (`link`). The end of that
//! connection tells each of the other's death. The network guard ends after its last container, and stores nothing.
//!
//! Read `server` (the process), then `session` (one container), `addresses`, `wiring` with `netlink` and `firewall`, the
//! relays `tcp`, `udp` and `ping` with `raw` and `packet`, and `resolver` with [`dns`]. `names` leads to the other
//! applications of the `site`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::Path;

use model::Process;
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};

use crate::control::short_path;
use crate::files::{self, removed};
use crate::running_job::pause;

mod addresses;
pub mod dns;
mod firewall;
pub mod lasting;
mod link;
mod names;
mod netlink;
mod packet;
mod ping;
mod ports;
mod raw;
mod resolver;
mod server;
mod session;
mod shortfalls;
mod site;
mod tcp;
mod udp;
mod wiring;

pub(crate) use addresses::replica_name;
pub(crate) use link::{NetworkLink, Unavailable, set_sysctl};
pub use ports::HostPort;
pub(crate) use server::main;
pub use shortfalls::outdated;
pub(crate) use shortfalls::try_host;
pub(crate) use site::Site;

/// Argument of the network guard.
pub const NETWORK: &str = "--network";
/// The subnet of containers that name none, unless the agent's settings do. It is private, and lies outside the ranges
/// that Docker, Kubernetes, cloud providers and routers choose by default.
pub const DEFAULT_SUBNET: &str = "10.237.84.0/22";
/// The end of the error of a host that cannot make private networks.
const USE_HOST: &str = "to run the container in the host's network, deploy it with `--network host` or `network: host`";
/// The folder with a folder for each running network, in the agent's folder.
const NETWORKS: &str = "networks";
/// The file with the [`OrderedMembers`], in the agent's folder.
const MEMBERS: &str = "network-members.json";
/// The file with a JSON list of the IP and MAC addresses of the cluster's hosts, in the agent's folder.
pub const CLUSTER_ADDRESSES: &str = "cluster-addresses.json";
/// The file with the [`NetworkKey`], in the agent's folder.
pub const NETWORK_KEY: &str = "network-key.json";
/// The file with a JSON list of the jobs that run for the load of a dump, as `DEPLOYMENT/APPLICATION/SLOT`, in the
/// agent's folder. The site's clients must not reach them.
pub const AWAITING_DUMPS: &str = "awaiting-dumps.json";
/// The address at which containers find their name server, as under Docker.
pub(crate) const RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// Raised when containers gain something from a new network guard. A running one is replaced only for a container that needs that.
const REVISION: u32 = 3;
/// The name of the host's network among the [`OrderedMembers`]. Its one member has the ports of all jobs.
pub const HOST: &str = "host";

const LOCK_ATTEMPTS_MAX: u32 = 2_500;
const LOCK_RETRY_MS: u64 = 2;

/// The name of this host, and the key with which the network guards of its cluster recognise each other.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkKey {
    /// The host's name in the routing table.
    pub host: String,
    /// The key. It is secret, so this type has no `Debug`.
    pub key: Vec<u8>,
}

/// The containers that are ordered on this host, by the name of their network.
pub type OrderedMembers = BTreeMap<String, Vec<Member>>;

/// One container of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    /// Its application and slot.
    id: String,
    deployment: String,
    /// Its names, in lower case. That of its application is the first, and its [`replica_name`] the last.
    names: Vec<String>,
    /// The subnet of its dynamic address; empty: the default, unless it has a static address.
    subnet: String,
    /// Its static addresses.
    addresses: BTreeSet<String>,
    /// The parts of the network that it is in; empty: all.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    networks: BTreeSet<String>,
    /// The networks that it shares with other deployments and hosts.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    shared: BTreeSet<String>,
    /// Ports of the host that no container may take as the source of its datagrams.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    host_ports: BTreeSet<u16>,
}

impl Member {
    /// The name of a job's network, and the job as its member; `None` if it uses the host's network.
    pub fn of(
        (tenant, deployment): (&str, &str),
        (application, slot): (&str, &str),
        process: &Process,
    ) -> Option<(String, Self)> {
        let network = process.network.as_ref()?;
        let further = network.aliases.iter().chain([&*process.container.hostname]);
        let replica = replica_name(deployment, application, slot);
        let names = [application].into_iter().chain(further.chain(&replica).map(String::as_str));
        let names = names.map(|name| name.trim_end_matches('.').to_ascii_lowercase());
        let member = Self {
            id: format!("{application}/{slot}"),
            deployment: deployment.to_owned(),
            names: names.filter(|name| !name.is_empty()).collect(),
            subnet: network.subnet.clone(),
            addresses: network.addresses.clone(),
            networks: network.networks.0.clone(),
            shared: network.shared.0.clone(),
            host_ports: BTreeSet::new(),
        };
        let name = match process.group.as_ref().filter(|_| !*network.disabled) {
            Some(group) => format!("{tenant}+{deployment}+{group}"),
            // Shortened, because the name of a folder has at most 255 bytes.
            None => {
                format!("{tenant}+{deployment}+{application}+{}", slot.trim_start_matches("host-"))
            }
        };
        Some((name, member))
    }

    /// The member of the network [`HOST`].
    pub fn of_host(host_ports: BTreeSet<u16>) -> Self {
        Self { host_ports, ..Self::default() }
    }

    /// The member for a migration, which runs beside its application and must not take its names and addresses.
    fn into_guest(mut self) -> Self {
        let subnet = self.addresses.pop_first().filter(|_| self.subnet.is_empty());
        let subnet = subnet.unwrap_or(self.subnet);
        let Self { id, deployment, networks, shared, .. } = self;
        Self { id, deployment, subnet, networks, shared, ..Self::default() }
    }
}

/// Whether two containers that are in these parts of a network reach each other.
fn meet(one: &BTreeSet<String>, other: &BTreeSet<String>) -> bool {
    one.is_empty() || other.is_empty() || !one.is_disjoint(other)
}

/// A container's place in its network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attachment {
    /// Its first address.
    pub(crate) address: Ipv4Addr,
    /// The address that stands for the host.
    pub(crate) gateway: Ipv4Addr,
    /// Whether its 127.0.0.1 is shared with the host.
    #[serde(default)]
    pub(crate) shares_loopback: bool,
}

/// The first line from the network guard. Like the other lines it may be read by another release.
#[derive(Debug, Serialize, Deserialize)]
struct Greeting {
    pid: u32,
    /// Whether it has a user namespace, which must become the parent of the container's.
    is_rootless: bool,
    /// Its [`REVISION`].
    #[serde(default)]
    revision: u32,
}

/// The line from a container's guard, which has made its network namespace.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct JoinRequest {
    member: Member,
    default_subnet: String,
    pid: u32,
    /// The inode of the namespace, in case the process id has been used again.
    namespace: u64,
    is_internal: bool,
    /// Whether it gets only its loopback interface.
    is_disabled: bool,
    /// Whether it shares the TCP ports of 127.0.0.1 with the host.
    shares_loopback: bool,
    name_servers: Vec<String>,
    ports: Vec<HostPort>,
    /// Whether it reads lines for the job's log. Earlier releases take any data for the network guard's death.
    takes_notes: bool,
}

/// The network guard's line in place of a [`Greeting`] or an [`Attachment`].
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Refusal {
    message: String,
    /// Whether another attempt on this host would fail alike.
    is_lasting: bool,
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        Self { message: error.to_string(), is_lasting: error.kind() == io::ErrorKind::Unsupported }
    }
}

/// Tells the network guards below an agent's folder which containers are ordered. They answer for these names, and
/// keep these static addresses free.
pub fn write_members(root: &Path, members: &OrderedMembers) -> io::Result<()> {
    if members.is_empty() {
        return removed(fs::remove_file(root.join(MEMBERS)));
    }
    // Not synced, because the agent writes it at each start.
    files::write_json_volatile(&root.join(MEMBERS), members)
}

/// Removes the folders that killed network guards have left below an agent's folder.
pub fn remove_stale(root: &Path) -> io::Result<()> {
    let networks = root.join(NETWORKS);
    if !networks.exists() {
        return Ok(());
    }
    let _lock = lock(&networks)?;
    for entry in fs::read_dir(networks)? {
        let folder = entry?.path();
        if connect(&File::open(&folder)?)?.is_none() {
            fs::remove_dir_all(folder)?;
        }
    }
    Ok(())
}

/// Connects to the network guard of a folder; `None` if it has none.
fn connect(folder: &File) -> io::Result<Option<UnixStream>> {
    use io::ErrorKind::{ConnectionRefused, NotFound};
    match UnixStream::connect(short_path(folder)) {
        Err(error) if matches!(error.kind(), ConnectionRefused | NotFound) => Ok(None),
        connected => connected.map(Some),
    }
}

/// Locks the folder of all networks. Sockets are made, connected to and removed under this lock only, so no container
/// reaches a network guard that has decided to end, and no network gets two.
fn lock(networks: &Path) -> io::Result<Flock<File>> {
    let mut folder = File::open(networks)?;
    for _ in 0..LOCK_ATTEMPTS_MAX {
        match Flock::lock(folder, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => return Ok(lock),
            Err((unlocked, _)) => folder = unlocked,
        }
        pause(LOCK_RETRY_MS);
    }
    Err(io::Error::other(format!("another process has locked {}", networks.display())))
}

fn line_of(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    Ok(line)
}
