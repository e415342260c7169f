//! The links, addresses and routes of a private network. These calls block, and change the namespace of their thread.
//!
//! All subnets of a group share one bridge, and each container has a direct route to each of them. The gateway is one
//! more veth pair rather than the bridge itself: with `br_netfilter`, which Docker may load at any time, the rules of
//! `firewall` would not work on a bridge. Two containers that must not meet each have an unreachable route to the other.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;

use model::Protocol;
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::socket::{Backlog, SockProtocol, listen, setsockopt, sockopt};

use super::addresses::{Address, Subnet};
use super::netlink::{InnerEnd, LOOPBACK, Netlink, Way, needs};
use super::ports::{bound, new_socket, transparent};
use super::raw::RawSockets;
use super::{RESOLVER, firewall, meet, set_sysctl};
use crate::running_job::pause;

const GATEWAY: &str = "gateway";
/// The name of a container's link, as under Docker.
const CONTAINER_LINK: &str = "eth0";
/// The transparent sockets, in the network's own namespace.
const RELAY: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 1);
/// The resolver's real port in a container. IANA has not assigned it, and it is not ephemeral.
const RESOLVER_PORT: u16 = 14;
/// Time for a new link to pass packets, in ms.
const CARRIER_MS_MAX: u32 = 200;

/// A socket of each protocol.
pub(super) struct SocketPair {
    pub(super) tcp: OwnedFd,
    pub(super) udp: OwnedFd,
}

/// The namespace with the bridge.
pub(super) struct Wiring {
    namespace: File,
    netlink: Netlink,
    bridge: u32,
    gateway_link: u32,
    has_raw_sockets: bool,
    gateways: BTreeSet<Address>,
    /// The netlink socket of each container, the index of its link and its networks, by its number. The socket keeps the
    /// namespace.
    containers: BTreeMap<u64, (Netlink, u32, BTreeSet<String>)>,
    /// The number of the container that had an address last. Its link may outlive it.
    holders: BTreeMap<Ipv4Addr, u64>,
}

/// A container that is to be connected.
pub(super) struct Newcomer<'a> {
    /// Unique in the life of the network.
    pub(super) number: u64,
    pub(super) namespace: &'a File,
    pub(super) addresses: &'a [Address],
    /// Its default route, if it has one.
    pub(super) gateway: Option<Ipv4Addr>,
    /// The parts of the network that it is in; empty: all.
    pub(super) networks: &'a BTreeSet<String>,
}

impl Wiring {
    /// Makes the namespace. Returns it too, and the sockets that get everything that containers send outwards.
    pub(super) fn create() -> io::Result<(Self, File, SocketPair, io::Result<RawSockets>)> {
        unshare(CloneFlags::CLONE_NEWNET).map_err(io::Error::from).map_err(needs("NET_NS"))?;
        let namespace = File::open("/proc/thread-self/ns/net")?;
        let netlink = Netlink::open(SockProtocol::NetlinkRoute)?;
        tune();
        let bridge = netlink.add_bridge("bridge")?;
        netlink.set_up(LOOPBACK)?;
        let inner =
            InnerEnd { name: GATEWAY, mac: mac(Ipv4Addr::UNSPECIFIED), namespace: &namespace };
        netlink.add_veth("to-gateway", bridge, &inner)?;
        let gateway_link = netlink.find_link(GATEWAY)?.0;
        netlink.set_up(gateway_link)?;
        netlink.add_route(Subnet::ALL, Way::Local)?;
        let sockets = SocketPair {
            tcp: transparent(RELAY, Protocol::Tcp)?,
            udp: transparent(RELAY, Protocol::Udp)?,
        };
        listen(&sockets.tcp, Backlog::MAXCONN)?;
        setsockopt(&sockets.udp, sockopt::Ipv4OrigDstAddr, &true)?;
        let raw = RawSockets::open(&sockets.tcp);
        let (gateways, containers, holders) = Default::default();
        let (copy, has_raw_sockets) = (namespace.try_clone()?, raw.is_ok());
        let wiring = Self {
            namespace,
            netlink,
            bridge,
            gateway_link,
            has_raw_sockets,
            gateways,
            containers,
            holders,
        };
        Ok((wiring, copy, sockets, raw))
    }

    /// Gives the network these subnets, each with its gateway, and no others.
    pub(super) fn set_gateways(&mut self, wanted: BTreeSet<Address>) -> io::Result<()> {
        if wanted == self.gateways {
            return Ok(());
        }
        setns(&self.namespace, CloneFlags::CLONE_NEWNET)?;
        let pinged = (!self.has_raw_sockets).then(|| wanted.iter().map(|gateway| gateway.ip));
        firewall::divert_to_relay(self.gateway_link, pinged, RELAY)?;
        // Failures in a container are ignored: one with `NET_ADMIN` may have changed its link.
        for gateway in self.gateways.difference(&wanted) {
            self.netlink.remove_address(self.gateway_link, *gateway)?;
            for (netlink, link, _) in self.containers.values() {
                drop(netlink.remove_route(gateway.subnet, Way::Link(*link)));
            }
        }
        for gateway in wanted.difference(&self.gateways) {
            self.netlink.add_address(self.gateway_link, *gateway)?;
            for (netlink, link, _) in self.containers.values() {
                drop(netlink.add_route(gateway.subnet, Way::Link(*link)));
            }
        }
        self.gateways = wanted;
        Ok(())
    }

    /// Connects a container's namespace. Returns the sockets of its resolver.
    pub(super) fn connect(&mut self, container: &Newcomer<'_>) -> io::Result<SocketPair> {
        let Newcomer { number, namespace, addresses, gateway, networks } = *container;
        let first = addresses.first().ok_or(io::ErrorKind::InvalidInput)?;
        for address in addresses {
            if let Some(earlier) = self.holders.get(&address.ip) {
                self.netlink.remove_link(&port_name(*earlier))?;
            }
            self.holders.insert(address.ip, number);
        }
        setns(namespace, CloneFlags::CLONE_NEWNET)?;
        let netlink = Netlink::open(SockProtocol::NetlinkRoute)?;
        let inner = InnerEnd { name: CONTAINER_LINK, mac: mac(first.ip), namespace };
        self.netlink.add_veth(&port_name(number), self.bridge, &inner)?;
        tune_container();
        let link = netlink.find_link(CONTAINER_LINK)?.0;
        addresses.iter().try_for_each(|address| netlink.add_address(link, *address))?;
        netlink.set_up(LOOPBACK)?;
        self.separate(container, &netlink)?;
        netlink.set_up(link)?;
        for other in &self.gateways {
            netlink.add_route(other.subnet, Way::Link(link))?;
        }
        if let Some(gateway) = gateway {
            netlink.add_route(Subnet::ALL, Way::Gateway(gateway))?;
        }
        let sockets = open_resolver()?;
        // The kernel opens the bridge's port a little later. A lost ARP request would cost a second.
        for _ in 0..CARRIER_MS_MAX {
            if self.netlink.find_link(&port_name(number))?.1 {
                break;
            }
            pause(1);
        }
        self.containers.insert(number, (netlink, link, networks.clone()));
        Ok(sockets)
    }

    /// Keeps a container apart from those that share no network with it. This thread is in its namespace.
    fn separate(&self, container: &Newcomer<'_>, netlink: &Netlink) -> io::Result<()> {
        if !container.networks.is_empty() {
            // It then also drops the packets from an address that it has no route to.
            set_sysctl("net.ipv4.conf.eth0.rp_filter", "2")?;
        }
        let single = |base| Subnet { base, length: 32 };
        for (ip, holder) in &self.holders {
            let Some((other, _, networks)) = self.containers.get(holder) else { continue };
            let is_apart = !meet(container.networks, networks);
            if is_apart {
                netlink.add_route(single(*ip), Way::Unreachable)?;
            }
            for own in container.addresses.iter().map(|address| single(address.ip)) {
                if is_apart {
                    other.add_route(own, Way::Unreachable)?;
                } else {
                    // An earlier container with this address may have been kept apart.
                    drop(other.remove_route(own, Way::Unreachable));
                }
            }
        }
        Ok(())
    }

    /// Lets go of a container's namespace. The kernel removes its link with it.
    pub(super) fn release(&mut self, number: u64) {
        self.containers.remove(&number);
    }
}

/// Gives a container's namespace nothing but its loopback interface. Returns the sockets of its resolver.
pub(super) fn loopback_only(namespace: &File) -> io::Result<SocketPair> {
    setns(namespace, CloneFlags::CLONE_NEWNET)?;
    Netlink::open(SockProtocol::NetlinkRoute)?.set_up(LOOPBACK)?;
    open_resolver()
}

/// Opens the sockets of a container's resolver, in the namespace of this thread.
fn open_resolver() -> io::Result<SocketPair> {
    firewall::divert_queries(RESOLVER_PORT)?;
    let open = |protocol| {
        bound(new_socket(RESOLVER.into(), protocol)?, (RESOLVER, RESOLVER_PORT).into(), protocol)
    };
    Ok(SocketPair { tcp: open(Protocol::Tcp)?, udp: open(Protocol::Udp)? })
}

fn port_name(number: u64) -> String {
    format!("port{number}")
}

/// A locally administered MAC address. It follows from the IP address, so ARP caches stay right across a restart.
fn mac(address: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = address.octets();
    [0x02, 0x6d, a, b, c, d]
}

/// Settings of the network's own namespace, before it has links. A kernel may lack some, and works without.
fn tune() {
    for (name, value) in [
        ("net.ipv6.conf.default.disable_ipv6", "1"),
        // With `br_netfilter`, each frame on the bridge would pass the rules of `firewall`, which are not meant for it.
        ("net.bridge.bridge-nf-call-iptables", "0"),
        // A new namespace inherits these from the host.
        ("net.ipv4.ip_forward", "0"),
        ("net.ipv4.conf.all.arp_ignore", "0"),
        ("net.ipv4.conf.default.arp_ignore", "0"),
        // The clients that appear as the gateway share its ports, which would run out at 500 connections a second.
        ("net.ipv4.tcp_tw_reuse", "1"),
        // ARP requests name the gateway, not the outside address that the relay acts for.
        ("net.ipv4.conf.all.arp_announce", "2"),
    ] {
        drop(set_sysctl(name, value));
    }
}

/// Like [`tune`], for a container whose link is still down.
fn tune_container() {
    for (name, value) in [
        // Without a route, programs fall back to IPv4 at once.
        ("net.ipv6.conf.eth0.disable_ipv6", "1"),
        ("net.ipv4.conf.all.arp_ignore", "0"),
        ("net.ipv4.conf.eth0.arp_ignore", "0"),
        // Neighbours that gave up on this address learn that it is back.
        ("net.ipv4.conf.eth0.arp_notify", "1"),
    ] {
        drop(set_sysctl(name, value));
    }
}
