//! The private network of a container or of its group, and the ports that they publish on their host.

use crate::{
    Added, DriverKind, Name, Process, Rejection, ServiceSpec, Workload,
    decide::check::{self, CheckResult},
    limits::NETWORK_NAMES_MAX,
    rejection::Code,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

/// The name, among the port numbers of a copy, of the port through which the members of its shared networks reach it.
pub const MEMBERS_PORT: &str = "muster-members";

/// A container's place in the private network of its group. Outside a group, each replica has a network of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Network {
    /// Its names in the network, beside the name of its application.
    pub aliases: BTreeSet<String>,
    /// The subnet from which it gets an address, such as `172.20.0.0/24`; empty: that of the agent's settings.
    pub subnet: String,
    /// Its static addresses, such as `172.20.0.2/24`.
    pub addresses: BTreeSet<String>,
    /// Whether it reaches only the other containers of its group.
    pub internal: bool,
    /// How the ports of its application are published, by name. A port without an entry is TCP, and has the same
    /// number inside.
    pub publish: BTreeMap<Name, PublishedPort>,
    /// The parts of the network that it is in. Two containers that name some reach each other only if they share one.
    pub networks: Added<1816, BTreeSet<String>>,
    /// Whether it has only its loopback interface.
    pub disabled: Added<1817, bool>,
    /// Whether it shares the TCP ports of 127.0.0.1 with its host, in both directions.
    pub host_loopback: Added<1892, bool>,
    /// Whether a task asks for the host's network instead. An application or a workload has no `Network` then.
    pub host: Added<1893, bool>,
    /// The networks of its cluster that it is in. Their members reach each other's TCP ports by their short names.
    pub shared: Added<1883, BTreeSet<String>>,
}

/// The way from a port of the host to a port of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct PublishedPort {
    /// The number in the container; 0: the same as on the host.
    pub target: u16,
    /// The protocol.
    pub protocol: Protocol,
    /// The address of the host on which it listens; empty: all.
    pub address: String,
    /// Whether it accepts only the hosts of its cluster, and so their jobs.
    pub cluster_only: Added<1818, bool>,
}

/// The transport protocol of a port.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
}

/// Reads an IPv4 address with the length of its subnet's prefix, such as `172.20.0.2/24`.
pub fn parse_subnet(text: &str) -> Option<(Ipv4Addr, u8)> {
    let (address, length) = text.split_once('/')?;
    let (address, length): (Ipv4Addr, u8) = (address.parse().ok()?, length.parse().ok()?);
    let is_usable = !address.is_loopback() && (1..224).contains(&address.octets()[0]);
    (is_usable && (8..=29).contains(&length)).then_some((address, length))
}

/// Whether a text can stand in `/etc/hosts`. Like Docker, this allows `_`.
pub(crate) fn is_host_name(text: &str) -> bool {
    let is_allowed = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'_' | b'.');
    (1..=253).contains(&text.len()) && text.bytes().all(is_allowed)
}

impl Process {
    /// How a port of its application is published, if that is not plain TCP with one number.
    pub fn published(&self, port: &Name) -> Option<&PublishedPort> {
        self.network.as_ref()?.publish.get(port)
    }

    /// Whether a route can lead to a port of its application.
    pub fn is_routable(&self, port: &Name) -> bool {
        self.protocol(port) == Protocol::Tcp && !self.is_members_port(port)
    }

    /// Whether it is in a shared network.
    pub fn shares_network(&self) -> bool {
        self.network.as_ref().is_some_and(|network| !network.shared.is_empty())
    }

    /// Whether a port of a copy is [`MEMBERS_PORT`], which no spec declares.
    pub fn is_members_port(&self, port: &Name) -> bool {
        port.as_str() == MEMBERS_PORT && self.shares_network()
    }

    /// The address of the host on which a port is published, if it is a single one.
    pub fn bound_address(&self, port: &Name) -> Option<IpAddr> {
        self.published(port)?.address.parse().ok().filter(|ip: &IpAddr| !ip.is_unspecified())
    }

    /// Whether one of its ports accepts only the hosts of its cluster.
    pub fn has_cluster_ports(&self) -> bool {
        let mut published = self.network.iter().flat_map(|network| network.publish.values());
        self.shares_network() || published.any(|port| *port.cluster_only)
    }

    /// Whether 127.0.0.1 leads to the programs of its host.
    pub fn reaches_host_loopback(&self) -> bool {
        self.network.as_ref().is_none_or(|network| *network.host_loopback)
    }

    /// Whether an agent before level 18 would fail to make its network, or leave it more open.
    pub(crate) fn needs_separate_network(&self) -> bool {
        let is_separate = |network: &Network| {
            self.group.is_none()
                || *network.disabled
                || *network.host_loopback
                || !network.networks.is_empty()
        };
        self.network.iter().any(is_separate) || self.has_cluster_ports()
    }

    /// The protocol of a port of its application.
    pub fn protocol(&self, port: &Name) -> Protocol {
        self.published(port).map_or(Protocol::Tcp, |published| published.protocol)
    }
}

impl Workload {
    /// Whether others can reach it, so that its application has a name in the cluster.
    pub fn has_name(&self) -> bool {
        !self.serving.ports.is_empty()
            || self.process.shares_network()
            || self.driver == DriverKind::Container && self.process.network.is_none()
    }

    /// Settles the network of a task. One that `is_earlier` than level 18 keeps the host's by default.
    pub(crate) fn choose_task_network(&mut self, is_earlier: bool) {
        let is_private_by_default = self.driver == DriverKind::Container && !is_earlier;
        let network = &mut self.process.0.network.0;
        if network.is_none() && is_private_by_default {
            *network = Some(Network { host_loopback: Added(true), ..Network::default() });
        }
        network.take_if(|network| *network.host);
    }
}

impl Network {
    pub(crate) fn check(&self, serving: &ServiceSpec, at: &str) -> CheckResult {
        let invalid = |part: &str, message: String| -> Rejection {
            Code::ProcessInvalid.reject(message).at(format!("{at}network.{part}"))
        };
        if *self.disabled && !serving.ports.is_empty() {
            let message = "a container without a network has no ports".to_owned();
            return Err(Code::ProcessInvalid.reject(message).at(format!("{at}ports")));
        }
        if *self.host_loopback && (self.internal || *self.disabled) {
            let message = "an internal container cannot share the host's loopback".to_owned();
            return Err(invalid("host_loopback", message));
        }
        if *self.disabled && !self.shared.is_empty() {
            let message = "a container without a network is in no shared one".to_owned();
            return Err(invalid("shared", message));
        }
        if !self.shared.is_empty() && serving.ports.keys().any(|name| name.as_str() == MEMBERS_PORT)
        {
            let message =
                format!("shared networks use the port {MEMBERS_PORT}: choose another name");
            return Err(Code::ProcessInvalid.reject(message).at(format!("{at}ports")));
        }
        for (part, number) in [
            ("aliases", self.aliases.len()),
            ("addresses", self.addresses.len()),
            ("networks", self.networks.len()),
            ("shared", self.shared.len()),
        ] {
            if number > NETWORK_NAMES_MAX {
                let field = format!("{at}network.{part}");
                return Err(check::too_many(&field, number, NETWORK_NAMES_MAX));
            }
        }
        if let Some(alias) = self.aliases.iter().find(|alias| !is_host_name(alias)) {
            return Err(invalid("aliases", format!("{} is not a host name", check::shown(alias))));
        }
        for (part, names) in [("networks", &*self.networks), ("shared", &*self.shared)] {
            if let Some(name) = names.iter().find(|name| !is_host_name(name)) {
                let rule = "is not a name of letters, digits, `.`, `_` and `-`";
                return Err(invalid(part, format!("{} {rule}", check::shown(name))));
            }
        }
        let subnet = Some(("subnet", &self.subnet)).filter(|(_, text)| !text.is_empty());
        let addresses = self.addresses.iter().map(|text| ("addresses", text));
        for (part, text) in subnet.into_iter().chain(addresses) {
            if parse_subnet(text).is_none() {
                let rule = "is not an IPv4 address with a prefix length from 8 to 29, such as 172.20.0.0/24";
                return Err(invalid(part, format!("{} {rule}", check::shown(text))));
            }
        }
        for (name, port) in &self.publish {
            let part = format!("publish[{name}]");
            if !serving.ports.contains_key(name) {
                return Err(invalid(&part, format!("the application has no port {name}")));
            }
            if *port.cluster_only && port.protocol != Protocol::Tcp {
                return Err(invalid(&part, "clusterOnly is for TCP ports".to_owned()));
            }
            if !port.address.is_empty() && port.address.parse::<IpAddr>().is_err() {
                let message = format!("{} is not an IP address", check::shown(&port.address));
                return Err(invalid(&part, message));
            }
        }
        Ok(())
    }
}
