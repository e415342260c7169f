//! Classifies IP addresses, and reads the exceptions of the settings.

use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Where an address leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// To the internet.
    Public,
    /// To this machine or a private network, or nowhere.
    Private,
    /// To the local link, or to the service from which a cloud's machines get their credentials.
    LinkLocal,
}

/// The IPv4 address that a mapped or NAT64 address stands for; any other address itself.
pub(crate) fn canonical(ip: IpAddr) -> IpAddr {
    let IpAddr::V6(v6) = ip else { return ip };
    match v6.segments() {
        [0, 0, 0, 0, 0, 0xffff, ..] | [0x64, 0xff9b, 0, 0, 0, 0, ..] => last_bytes(v6).into(),
        _ => ip,
    }
}

fn last_bytes(ip: Ipv6Addr) -> Ipv4Addr {
    let [.., a, b, c, d] = ip.octets();
    Ipv4Addr::new(a, b, c, d)
}

pub(crate) fn scope(ip: IpAddr) -> Scope {
    match canonical(ip) {
        IpAddr::V4(ip) => scope_v4(ip),
        IpAddr::V6(ip) => scope_v6(ip),
    }
}

/// By IANA's registry of special-purpose addresses.
fn scope_v4(ip: Ipv4Addr) -> Scope {
    match ip.octets() {
        // The last two serve the machines of Alibaba Cloud and Azure.
        [169, 254, ..] | [100, 100, 100, 200] | [168, 63, 129, 16] => Scope::LinkLocal,
        [0 | 10 | 127 | 224..=255, ..]
        | [100, 64..=127, ..]
        | [172, 16..=31, ..]
        | [192, 0, 0 | 2, _]
        | [192, 88, 99, _]
        | [192, 168, ..]
        | [198, 18 | 19, ..]
        | [198, 51, 100, _]
        | [203, 0, 113, _] => Scope::Private,
        _ => Scope::Public,
    }
}

fn scope_v6(ip: Ipv6Addr) -> Scope {
    match ip.segments() {
        // The last two serve the machines of AWS and Google Cloud.
        [0xfe80..=0xfebf, ..] | [0xfd00, 0xec2, ..] | [0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254] => {
            Scope::LinkLocal
        }
        // The NAT64 of a local network.
        [0x64, 0xff9b, 1, ..] if last_bytes(ip).is_link_local() => Scope::LinkLocal,
        // Teredo and 6to4, which lead to any IPv4 address, and the ranges for documentation.
        [0x2001, 0..=0x1ff | 0xdb8, ..] | [0x2002, ..] | [0x3fff, 0..=0xfff, ..] => Scope::Private,
        [0x2000..=0x3fff, ..] => Scope::Public,
        _ => Scope::Private,
    }
}

/// An entry of `[egress.allow]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exception {
    /// Addresses, with one port or all.
    Network(IpNet, Option<u16>),
    /// A name that the proxy may be asked for. It permits none of the addresses that the node finds for it.
    Name(String, Option<u16>),
}

impl Exception {
    /// Reads `IP:PORT`, `IP`, `IP/PREFIX`, `NAME:PORT` or `NAME`.
    pub fn parse(text: &str) -> Option<Self> {
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Some(Self::Network(canonical(address.ip()).into(), Some(address.port())));
        }
        let single = text.parse::<IpAddr>().ok().map(|ip| IpNet::from(canonical(ip)));
        if let Some(network) = single.or_else(|| text.parse::<IpNet>().ok()) {
            return Some(Self::Network(network, None));
        }
        let (name, port) = match text.split_once(':') {
            Some((name, port)) => (name, Some(port.parse::<u16>().ok()?)),
            None => (text, None),
        };
        // A mistyped address must not pass for a name.
        let is_name =
            name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
                && name.rsplit('.').next()?.starts_with(char::is_alphabetic);
        is_name.then(|| Self::Name(name.to_ascii_lowercase(), port))
    }

    pub fn covers(&self, address: SocketAddr) -> bool {
        let Self::Network(network, port) = self else { return false };
        network.contains(&canonical(address.ip())) && port.is_none_or(|port| port == address.port())
    }

    pub fn names(&self, host: &str, port: u16) -> bool {
        matches!(self, Self::Name(name, own) if name == host && own.is_none_or(|own| own == port))
    }
}
