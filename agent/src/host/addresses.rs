//! The addresses at which jobs of this host are reached.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use guard::network::lasting;
use model::limits::HOST_ADDRESSES_MAX;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;

/// Addresses that are reserved for documentation, so that only the default route leads there.
const FAR_AWAY: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(203, 0, 113, 251)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1)),
];

/// The configured address, that of the route to control, that of the default route, then those of all network
/// interfaces. `peer` is the other end of the last connection to control. No name is looked up.
pub(crate) fn addresses(configured: &str, peer: Option<IpAddr>, servers: &[String]) -> Vec<String> {
    // A proxy on this machine tells nothing about the route.
    let peer = peer.filter(|peer| !peer.is_loopback());
    let servers = servers.iter().filter_map(|server| Some(server.parse::<SocketAddr>().ok()?.ip()));
    let routed = peer.into_iter().chain(servers).chain(FAR_AWAY).filter_map(source);
    ordered(configured, routed, interfaces())
}

fn ordered(
    configured: &str,
    mut routed: impl Iterator<Item = IpAddr>,
    mut interfaces: Vec<(String, IpAddr)>,
) -> Vec<String> {
    // A lasting address belongs to a job, and moves with it.
    let is_foreign = |name: &str| name == lasting::LABEL || is_inner_bridge(name);
    let foreign: Vec<_> = interfaces.extract_if(.., |(name, _)| is_foreign(name)).collect();
    let first = routed.find(|address| foreign.iter().all(|(_, other)| other != address));
    interfaces.sort_unstable_by_key(|(_, address)| *address);
    let found = first.into_iter().chain(interfaces.into_iter().map(|(_, address)| address));
    let own = Some(configured.to_owned()).filter(|address| !address.is_empty());
    let mut all: Vec<String> = Vec::new();
    for address in own.into_iter().chain(found.map(|address| address.to_string())) {
        if !all.contains(&address) && all.len() < HOST_ADDRESSES_MAX {
            all.push(address);
        }
    }
    all
}

/// Whether an interface is a bridge of a container engine. Each machine has the same address there.
fn is_inner_bridge(name: &str) -> bool {
    let is_id = |id: &str| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    ["docker", "podman", "cni"].iter().any(|start| name.starts_with(start))
        || name.strip_prefix("br-").is_some_and(is_id)
}

/// The address from which this host would send to `peer`. Nothing is sent.
pub(super) fn source(peer: IpAddr) -> Option<IpAddr> {
    let any = match peer {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((peer, 443)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Names and addresses of all interfaces that are up, without loopback and link-local ones.
fn interfaces() -> Vec<(String, IpAddr)> {
    let Ok(all) = getifaddrs() else { return Vec::new() };
    let up = all.filter(|interface| interface.flags.contains(InterfaceFlags::IFF_UP));
    up.filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|socket| IpAddr::V4(socket.ip()));
        let v6 = || address.as_sockaddr_in6().map(|socket| IpAddr::V6(socket.ip()));
        Some((interface.interface_name, v4.or_else(v6)?))
    })
    .filter(|(_, address)| match address {
        IpAddr::V4(v4) => !v4.is_loopback() && !v4.is_link_local(),
        IpAddr::V6(v6) => !v6.is_loopback() && !v6.is_unicast_link_local(),
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configured_address_comes_first_and_then_the_one_towards_control() {
        let servers = ["name.example:7400".to_owned(), "127.0.0.1:7400".to_owned()];
        let found = addresses("till-17.example", None, &servers);
        assert_eq!(found[..2], ["till-17.example", "127.0.0.1"]);
        assert_eq!(addresses("", None, &servers)[0], "127.0.0.1");
        let local_proxy = Some(Ipv4Addr::LOCALHOST.into());
        assert!(!addresses("", local_proxy, &servers[..1]).contains(&"127.0.0.1".to_owned()));
    }

    #[test]
    fn bridges_of_containers_and_lasting_addresses_are_left_out_even_if_routes_use_them() {
        let found = |routed: &[&str]| {
            let interfaces = [
                ("docker0", "172.17.0.1"),
                ("br-0123456789ab", "172.18.0.1"),
                ("br-lan", "192.168.1.2"),
                (lasting::LABEL, "192.168.1.50"),
                ("wg0", "192.168.9.2"),
            ];
            let interfaces = interfaces.map(|(name, ip)| (name.to_owned(), ip.parse().unwrap()));
            ordered("", routed.iter().map(|ip| ip.parse().unwrap()), interfaces.into())
        };
        assert_eq!(found(&["192.168.1.50"]), ["192.168.1.2", "192.168.9.2"]);
        assert_eq!(found(&["172.17.0.1", "192.168.9.2"]), ["192.168.9.2", "192.168.1.2"]);
    }
}
