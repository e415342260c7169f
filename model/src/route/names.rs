//! The names of applications within their cluster, and the ways to their copies.

use super::{Endpoint, RoutingTable};
use crate::{Name, Protocol};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

/// Deployments without names, because other systems use them, as in `host.docker.internal`.
const RESERVED: [&str; 5] = ["docker", "containers", "google", "ec2", "compute"];

/// How a copy is reached by name. It is the same in all entries of the copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Access {
    /// The TCP ports whose number in the container differs, with that number.
    #[serde(skip_serializing_if = "is_default")]
    pub targets: BTreeMap<Name, u16>,
    /// The TCP ports that listen on one address.
    #[serde(skip_serializing_if = "is_default")]
    pub bound: BTreeSet<Name>,
    /// The host's number of each UDP port that listens on all addresses, by its number in the container.
    #[serde(skip_serializing_if = "is_default")]
    pub udp: BTreeMap<u16, u16>,
    /// Whether it uses its host's network, so that every port is reached under its own number.
    #[serde(skip_serializing_if = "is_default")]
    pub host_network: bool,
    /// Its shared networks.
    #[serde(skip_serializing_if = "is_default")]
    pub shared: BTreeSet<String>,
    /// Its further names in those networks, in lower case.
    #[serde(skip_serializing_if = "is_default")]
    pub aliases: BTreeSet<String>,
    /// The port of the host through which members of those networks reach it; 0: none.
    #[serde(skip_serializing_if = "is_default")]
    pub members_port: u16,
    /// Whether a later copy of its slot has begun on another host.
    #[serde(skip_serializing_if = "is_default")]
    pub superseded: bool,
    /// Its short names that other members' deployments have too, running or not, as `DEPLOYMENT/NAME` with `-` for `_`.
    #[serde(skip_serializing_if = "is_default")]
    pub namesakes: BTreeSet<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Access {
    /// Whether no field is set.
    pub fn is_default(&self) -> bool {
        is_default(self)
    }

    /// Whether a short name means an application of the caller's own deployment instead.
    fn yields(&self, name: &str, caller: NameCaller<'_>) -> bool {
        let bare = self.shared.iter().filter_map(|network| {
            name.strip_suffix(network.to_ascii_lowercase().as_str())?.strip_suffix('.')
        });
        bare.chain([name]).any(|name| {
            self.namesakes.contains(&format!("{}/{}", caller.deployment, name.replace('_', "-")))
        })
    }

    fn common_network(&self, caller: NameCaller<'_>) -> Option<&String> {
        self.shared.iter().find(|network| caller.shared.contains(*network))
    }
}

/// The container that uses a name.
#[derive(Clone, Copy, Debug)]
pub struct NameCaller<'a> {
    /// Its host, if known.
    pub host: Option<&'a Name>,
    /// Its deployment.
    pub deployment: &'a str,
    /// Its shared networks.
    pub shared: &'a BTreeSet<String>,
    /// Whether it reaches only the members of its networks.
    pub is_internal: bool,
}

/// The meaning of a name. Applications are given as `DEPLOYMENT/APPLICATION`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// It names this application.
    Application(String),
    /// It fits all of these.
    Ambiguous(Vec<String>),
    /// It belongs to an application of the caller's deployment that has no copy in a network of the caller.
    Absent,
    /// It names no application that the caller may know.
    Unknown,
}

/// The way to a port of one copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Way {
    /// The copy's host.
    pub host: Name,
    /// The copy's slot.
    pub slot: String,
    /// The address; `None`: the caller's own host.
    pub address: Option<IpAddr>,
    /// The port on that host.
    pub port: u16,
    /// If set, `port` is the members' port, and the caller has to prove that it is in this network.
    pub network: Option<String>,
}

/// The name of an application: `mqtt.broker.internal` for `broker/mqtt`. `None` if that domain is reserved.
pub fn internal_name(key: &str) -> Option<String> {
    let (deployment, application) = key.split_once('/')?;
    (!RESERVED.contains(&deployment)).then(|| format!("{application}.{deployment}.internal"))
}

fn key_of_name(name: &str) -> Option<String> {
    let (application, deployment) = name.strip_suffix(".internal")?.split_once('.')?;
    (!RESERVED.contains(&deployment)).then(|| format!("{deployment}/{application}"))
}

impl Endpoint {
    fn is_same_copy(&self, other: &Self) -> bool {
        self.slot == other.slot && self.host == other.host
    }

    /// Whether its address is that of its ports, and not the host's usual one.
    fn is_bound(&self) -> bool {
        self.ports.keys().any(|name| self.access.bound.contains(name))
    }

    fn is_local_to(&self, host: Option<&Name>) -> bool {
        host == Some(&self.host) && !self.is_bound()
    }

    fn remote_address(&self) -> Option<IpAddr> {
        self.address.parse().ok().filter(|ip: &IpAddr| !ip.is_loopback() && !ip.is_unspecified())
    }

    fn way(&self, port: u16, caller: NameCaller<'_>) -> Option<Way> {
        let address =
            if self.is_local_to(caller.host) { None } else { Some(self.remote_address()?) };
        Some(Way { host: self.host.clone(), slot: self.slot.clone(), address, port, network: None })
    }

    fn has_short_name(&self, application: &str, name: &str, caller: NameCaller<'_>) -> bool {
        let fits = |name: &str| {
            name.replace('_', "-") == application || self.access.aliases.contains(name)
        };
        self.access.shared.intersection(caller.shared).any(|network| {
            let suffix = format!(".{}", network.to_ascii_lowercase());
            fits(name) || name.strip_suffix(suffix.as_str()).is_some_and(fits)
        })
    }
}

/// The way to a port of the copy that has these entries. The number in the container comes first, as under Docker.
fn way_to(
    copy: &[&Endpoint],
    protocol: Protocol,
    port: u16,
    caller: NameCaller<'_>,
) -> Option<Way> {
    let access = &copy.first()?.access;
    let through_host = |number: u16| {
        copy.iter().filter(|entry| !entry.is_bound()).find_map(|entry| entry.way(number, caller))
    };
    if protocol == Protocol::Udp {
        let is_open = access.host_network || access.udp.values().any(|number| *number == port);
        let number = access.udp.get(&port).copied().or(is_open.then_some(port));
        let way = through_host(number.filter(|_| !caller.is_internal)?);
        return way.filter(|way| way.address.is_none_or(|ip| ip.is_ipv4()));
    }
    let as_member = || {
        let network = access.common_network(caller).filter(|_| access.members_port != 0)?;
        Some(Way { network: Some(network.clone()), ..through_host(access.members_port)? })
    };
    if caller.is_internal || !copy.first()?.ready {
        return as_member();
    }
    let published = |is_inside: bool| {
        copy.iter().find_map(|entry| {
            let (_, number) = entry.ports.iter().find(|(name, number)| {
                *access.targets.get(*name).filter(|_| is_inside).unwrap_or(*number) == port
            })?;
            entry.way(*number, caller)
        })
    };
    published(true)
        .or_else(as_member)
        .or_else(|| published(false))
        .or_else(|| through_host(port).filter(|_| access.host_network))
}

impl RoutingTable {
    /// The application that a name means to a caller. The name is in lower case, without a final dot.
    pub fn look_up(&self, name: &str, caller: NameCaller<'_>) -> Lookup {
        let is_reachable =
            |copy: &Endpoint| !caller.is_internal || copy.access.common_network(caller).is_some();
        let full = key_of_name(name).filter(|key| self.copies_of(key).iter().any(is_reachable));
        if let Some(key) = full {
            return Lookup::Application(key);
        }
        if caller.shared.is_empty() {
            return Lookup::Unknown;
        }
        let (mut near, mut far) = (Vec::new(), Vec::new());
        for (key, service) in &self.applications {
            let Some((deployment, application)) = key.split_once('/') else { continue };
            if service.copies.iter().any(|copy| copy.has_short_name(application, name, caller)) {
                let found = if deployment == caller.deployment { &mut near } else { &mut far };
                found.push(key.clone());
            }
        }
        let yields =
            |key: &String| self.copies_of(key).iter().any(|copy| copy.access.yields(name, caller));
        if near.is_empty() && far.iter().any(yields) {
            return Lookup::Absent;
        }
        let mut found = if near.is_empty() { far } else { near };
        if found.len() > 1 {
            return Lookup::Ambiguous(found);
        }
        found.pop().map_or(Lookup::Unknown, Lookup::Application)
    }

    fn copies_of(&self, key: &str) -> &[Endpoint] {
        self.applications.get(key).map(|service| service.copies.as_slice()).unwrap_or_default()
    }

    /// Among the copies that are ready, or among the others, the entries of each slot's newest one.
    fn newest(&self, key: &str, ready: bool) -> Vec<&Endpoint> {
        let copies = self.copies_of(key).iter().filter(|copy| copy.ready == ready);
        let mut all = Vec::from_iter(copies.filter(|copy| !copy.access.superseded));
        // The copies of a slot are in the order of their age, so the newest one stays in the map.
        let newest = BTreeMap::from_iter(all.iter().map(|&copy| (&copy.slot, &copy.host)));
        all.retain(|copy| newest.get(&copy.slot) == Some(&&copy.host));
        all
    }

    /// The entries that get connections: the newest ready copy of each slot, with those of lost hosts last.
    pub fn serving(&self, key: &str) -> Vec<&Endpoint> {
        let mut ready = self.newest(key, true);
        ready.sort_by_key(|copy| copy.host_lost);
        ready
    }

    /// The entries that get the connections of members. While no copy is ready, they reach the others too, because
    /// their probes may pass only once they have reached each other.
    pub fn serving_members(&self, key: &str) -> Vec<&Endpoint> {
        let mut all = self.serving(key);
        if all.is_empty() {
            all = self.newest(key, false);
            all.retain(|copy| !copy.host_lost);
        }
        all
    }

    /// The ways to a port of an application: at most one for each copy, in the order of [`Self::serving`].
    pub fn ways(
        &self,
        key: &str,
        protocol: Protocol,
        port: u16,
        caller: NameCaller<'_>,
    ) -> Vec<Way> {
        let serving =
            if protocol == Protocol::Tcp { self.serving_members(key) } else { self.serving(key) };
        let copies = serving.chunk_by(|first, second| first.is_same_copy(second));
        copies.filter_map(|copy| way_to(copy, protocol, port, caller)).collect()
    }

    /// Whether connections that took a way may stay. They outlast a time in which their copy is merely not ready.
    pub fn still_has(&self, key: &str, way: &Way) -> bool {
        self.copies_of(key).iter().any(|copy| {
            copy.host == way.host
                && copy.slot == way.slot
                && !copy.access.superseded
                && (copy.ready || !copy.host_lost)
        })
    }

    /// The lines of `/etc/hosts` for the jobs in a host's network: one address for each application.
    pub fn host_entries(&self, host: Option<&Name>) -> Vec<(IpAddr, String)> {
        let address = |copy: &Endpoint| {
            if copy.is_local_to(host) {
                Some(IpAddr::V4(Ipv4Addr::LOCALHOST))
            } else {
                copy.remote_address()
            }
        };
        let line = |key: &String| {
            let unready = self.copies_of(key).iter().rev().filter(|copy| !copy.access.superseded);
            let ip = self.serving(key).into_iter().chain(unready).find_map(address)?;
            Some((ip, internal_name(key)?))
        };
        self.applications.keys().filter_map(line).collect()
    }
}

#[cfg(test)]
mod tests;
