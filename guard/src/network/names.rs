//! The names of the site's applications, such as `mqtt.broker.internal`, and the short names of shared networks.
//!
//! A name resolves to an address that stands for its application and never changes. The relay chooses a copy from the
//! routing table for each connection to that address. So a caller follows a move without looking the name up again.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use model::{Lookup, Name, NameCaller, Protocol, Way, internal_name};
use tokio::time::{sleep, timeout};

use super::addresses::AddressBook;
use super::dns::Answer;
use super::server::{Network, host_addresses};
use super::session::Peer;

mod stand_ins;

pub(super) use stand_ins::StandIns;

/// Interval between looks at the routing table, for connections and flows that exist already.
const TABLE_CHECK: Duration = Duration::from_secs(1);
/// Time for a copy that has left the table to come back, or to end its connections by itself.
const ABSENCE_MAX: Duration = Duration::from_secs(5);

/// An address that the host tries for a container.
pub(super) struct Target {
    pub(super) address: SocketAddr,
    /// Set if the container has asked for a stand-in.
    pub(super) named: Option<Named>,
}

/// The application and the port that a container has asked for, and the way to one copy.
pub(super) struct Named {
    pub(super) key: String,
    pub(super) port: u16,
    pub(super) way: Way,
}

impl Peer {
    fn caller<'a>(&'a self, host: Option<&'a Name>) -> NameCaller<'a> {
        let (deployment, shared) = (self.deployment.as_str(), &self.shared);
        NameCaller { host, deployment, shared, is_internal: self.is_internal }
    }
}

/// The deployment and the application in a full name.
fn parts_of(name: &str) -> Option<(&str, &str)> {
    let (application, deployment) = name.strip_suffix(".internal")?.split_once('.')?;
    Some((deployment, application))
}

fn shown(key: &str) -> String {
    internal_name(key).unwrap_or_else(|| key.to_owned())
}

impl Network {
    /// The answer for a name of the site. `None` for any other name.
    pub(super) fn resolve_name(
        self: &Arc<Self>,
        book: &AddressBook,
        peer: &Peer,
        name: &str,
    ) -> Option<Answer> {
        let parts = parts_of(name);
        if let Some((_, application)) = parts.filter(|parts| parts.0 == peer.deployment) {
            // A group moves as a whole, and its containers reach all ports of each other.
            let mut beside = book.resolve(application, &peer.addresses);
            beside.retain(|ip| book.name_of(*ip) == Some(application));
            if beside.iter().any(|ip| *ip != peer.address) {
                return Some(Answer::Addresses(beside));
            }
        }
        let (table, host) = (self.site.table(), self.site.host());
        let mut stand_ins = storage::lock(&self.stand_ins);
        let key = match table.look_up(name, peer.caller(host.as_ref())) {
            Lookup::Application(key) if internal_name(&key).as_deref() == Some(name) => key,
            Lookup::Application(key) => format!("{key} {name}"),
            Lookup::Absent => {
                peer.note("absent", || {
                    format!("the name {name} is this project's own, and that service does not run in its networks: for another project's, use the full name")
                });
                return Some(Answer::Unknown);
            }
            Lookup::Ambiguous(keys) => {
                peer.note("ambiguous", || {
                    let names = Vec::from_iter(keys.iter().map(|key| shown(key))).join(", ");
                    format!("several applications have the name {name}: use one of {names}")
                });
                return Some(Answer::Unknown);
            }
            // The name of an application that has left the table must not lead to a machine of the site's name server.
            Lookup::Unknown => {
                let (deployment, application) = parts.filter(|_| !peer.is_internal)?;
                let key = format!("{deployment}/{application}");
                (internal_name(&key).is_some() && stand_ins.has(&key)).then_some(key)?
            }
        };
        let is_first = stand_ins.is_empty();
        let Some(ip) = stand_ins.address_of(&key, |ip| book.covers(ip)) else {
            return Some(Answer::Failure);
        };
        if is_first {
            tokio::spawn(self.clone().follow_table());
        }
        Some(Answer::Addresses(vec![ip]))
    }

    /// The key of the application for which an address stands. A short name is looked up again, because its meaning may
    /// have changed since a program cached the address. If it has none now, the key has no copies.
    pub(super) fn application_at(&self, peer: &Peer, ip: Ipv4Addr) -> Option<String> {
        let meaning = storage::lock(&self.stand_ins).application(ip)?.to_owned();
        let Some((first, name)) = meaning.split_once(' ') else { return Some(meaning) };
        Some(match self.site.table().look_up(name, peer.caller(None)) {
            Lookup::Application(key) => key,
            Lookup::Ambiguous(keys) if keys.iter().any(|key| key == first) => first.to_owned(),
            _ => name.to_owned(),
        })
    }

    /// Whether an application has a ready copy that a container may reach.
    pub(super) fn is_serving(&self, peer: &Peer, key: &str) -> bool {
        let table = self.site.table();
        let copies = table.serving(key);
        copies.iter().any(|copy| !peer.is_internal || !copy.access.shared.is_disjoint(&peer.shared))
    }

    /// The copies of an application that a container reaches at a port, in the order in which to try them.
    pub(super) fn targets(
        &self,
        peer: &Peer,
        key: &str,
        protocol: Protocol,
        port: u16,
    ) -> Vec<Target> {
        let (table, host) = (self.site.table(), self.site.host());
        let mut ways = table.ways(key, protocol, port, peer.caller(host.as_ref()));
        let copies = table.serving(key);
        if ways.is_empty() && copies.is_empty() {
            peer.note("unready", || format!("cannot reach {}: it is not ready", shown(key)));
        } else if ways.is_empty() {
            peer.note("closed", || {
                let protocol = if protocol == Protocol::Tcp { "TCP" } else { "UDP" };
                let rule = "the port is not published on an address that this container reaches";
                format!("cannot reach the {protocol} port {port} of {}: {rule}", shown(key))
            });
        }
        // Copies on lost hosts come last, and stay there.
        let is_lost = |way: &Way| copies.iter().any(|copy| copy.host == way.host && copy.host_lost);
        let preferred = ways.iter().take_while(|way| !is_lost(way)).count();
        if protocol == Protocol::Tcp && preferred > 1 {
            let turn = self.turn.fetch_add(1, Ordering::Relaxed);
            ways[..preferred].rotate_left(turn % preferred);
        }
        let of_host = || host_addresses().first().copied().map(IpAddr::V4);
        let target = |way: Way| {
            let address = SocketAddr::new(way.address.or_else(of_host)?, way.port);
            Some(Target { address, named: Some(Named { key: key.to_owned(), port, way }) })
        };
        ways.into_iter().filter_map(target).collect()
    }

    /// Returns when the copy behind a target has left the table. A dead host would never end its idle connections.
    pub(super) async fn departure(&self, target: &Target) {
        let Some(Named { key, way, .. }) = &target.named else {
            return std::future::pending().await;
        };
        let mut tables = self.site.tables();
        while tables.wait_for(|table| !table.still_has(key, way)).await.is_ok() {
            let is_back = tables.wait_for(|table| table.still_has(key, way));
            if timeout(ABSENCE_MAX, is_back).await.is_err() {
                return;
            }
        }
    }

    /// Wakes the connections to stand-ins when the table changes, and ends the flows that it has outdated.
    async fn follow_table(self: Arc<Self>) {
        let mut known = self.site.table();
        loop {
            sleep(TABLE_CHECK).await;
            let table = self.site.table();
            if !Arc::ptr_eq(&table, &known) {
                let peers = Vec::from_iter(storage::lock(&self.peers).values().cloned());
                peers.iter().for_each(|peer| peer.outward.flows.drop_outdated(&self));
            }
            known = table;
        }
    }
}
