//! The entries of the setting `forward.allow`.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// Addresses with ports, such as `10.0.4.0/24:443`, `10.0.4.20:80,8000-8100` or `[fd00::/64]:*`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AllowEntry {
    text: String,
    network: IpNet,
    ports: Vec<RangeInclusive<u16>>,
}

impl AllowEntry {
    /// Whether it names this port for any address.
    pub(crate) fn has_port(&self, port: u16) -> bool {
        self.ports.iter().any(|ports| ports.contains(&port))
    }

    /// Whether it allows a connection to this address.
    pub(crate) fn allows(&self, address: SocketAddr) -> bool {
        let ip = address.ip().to_canonical();
        self.has_port(address.port())
            && self.network.contains(&ip)
            && (is_single(self.network) || !needs_own_entry(ip))
    }
}

fn is_single(network: IpNet) -> bool {
    network.prefix_len() == network.max_prefix_len()
}

/// Addresses that lead to the host itself, or to services that trust it for its link. A wide network must not include
/// them by accident.
fn needs_own_entry(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_link_local() || ip.octets()[0] == 0,
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unicast_link_local() || ip.is_unspecified(),
    }
}

fn parse_network(text: &str) -> Result<IpNet, String> {
    let inner = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let plain = inner.unwrap_or(text);
    let network = match plain.parse::<IpAddr>() {
        Ok(ip) => Some(IpNet::from(ip)),
        Err(_) => plain.parse::<IpNet>().ok(),
    };
    let network = network.filter(|network| network.addr().is_ipv6() == inner.is_some()).ok_or(
        "write an IP address or a network, not a name, as in 10.0.4.0/24:443 or [fd00::/64]:443",
    )?;
    if network.addr().to_canonical() != network.addr() {
        return Err("write an IPv4 address in its own form, as in 10.0.4.20:443".to_owned());
    }
    if network.trunc() != network {
        return Err(format!("write the network {}, or the address alone", network.trunc()));
    }
    // A wider network also has ordinary addresses between its ends.
    if (8..network.max_prefix_len()).contains(&network.prefix_len())
        && needs_own_entry(network.network())
        && needs_own_entry(network.broadcast())
    {
        return Err("each loopback or link-local address needs an entry of its own".to_owned());
    }
    Ok(network)
}

fn parse_ports(text: &str) -> Option<Vec<RangeInclusive<u16>>> {
    let range = |part: &str| {
        if part == "*" {
            return Some(1..=u16::MAX);
        }
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last): (u16, u16) = (first.parse().ok()?, last.parse().ok()?);
        (1..=last).contains(&first).then_some(first..=last)
    };
    text.split(',').map(range).collect()
}

impl TryFrom<String> for AllowEntry {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let invalid = |rule: &str| format!("the entry {text:?} is not valid: {rule}");
        let no_ports = || invalid("end it with ports, as in :443, :80,443, :8000-8100 or :*");
        let (network, ports) = text.rsplit_once(':').ok_or_else(no_ports)?;
        let ports = parse_ports(ports).ok_or_else(no_ports)?;
        let network = parse_network(network).map_err(|rule| invalid(&rule))?;
        Ok(Self { text, network, ports })
    }
}

impl From<AllowEntry> for String {
    fn from(entry: AllowEntry) -> Self {
        entry.text
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use proptest::prelude::*;

    use super::*;

    fn entry(text: &str) -> Result<AllowEntry, String> {
        AllowEntry::try_from(text.to_owned())
    }

    #[test]
    fn entry_allows_exactly_its_addresses_and_ports() {
        for (text, allowed, refused) in [
            ("10.0.4.20:443", "10.0.4.20:443 [::ffff:10.0.4.20]:443", "10.0.4.21:443 10.0.4.20:80"),
            (
                "10.0.4.0/24:80,8000-8002",
                "10.0.4.9:80 10.0.4.255:8002",
                "10.0.5.0:80 10.0.4.9:8003",
            ),
            ("[fd00::/64]:*", "[fd00::7]:1 [fd00::7]:65535", "[fd00:0:0:1::7]:1 [fd00::7]:0"),
            ("127.0.0.1:22", "127.0.0.1:22", "127.0.0.2:22 0.0.0.0:22 [::1]:22"),
            ("169.254.7.7:80", "169.254.7.7:80", "169.254.7.8:80"),
            ("[fe80::7]:80", "[fe80::7%2]:80", "[fe80::8%2]:80"),
            (
                "0.0.0.0/0:*",
                "10.0.4.20:22",
                "127.0.0.1:22 0.0.0.0:22 0.1.2.3:22 169.254.7.7:80 [::ffff:127.0.0.1]:22 [fd00::7]:22",
            ),
            (
                "[::/0]:*",
                "[fd00::7]:22",
                "[::1]:22 [::]:22 [fe80::7]:22 [::ffff:127.0.0.1]:22 [::ffff:10.0.4.20]:22",
            ),
        ] {
            let entry = entry(text).unwrap();
            for (addresses, expected) in [(allowed, true), (refused, false)] {
                for address in addresses.split(' ') {
                    let allows = entry.allows(address.parse().unwrap());
                    assert_eq!(allows, expected, "{text} for {address}");
                }
            }
        }
    }

    #[test]
    fn invalid_entry_is_rejected_with_its_rule() {
        for (text, rule) in [
            ("10.0.4.20", "end it with ports"),
            ("10.0.4.20:", "end it with ports"),
            ("10.0.4.20:0", "end it with ports"),
            ("10.0.4.20:90-80", "end it with ports"),
            ("10.0.4.20:65536", "end it with ports"),
            ("[fd00::7]", "end it with ports"),
            ("camera:80", "not a name"),
            ("fd00::7:80", "[fd00::/64]:443"),
            ("10.0.4.0/33:80", "10.0.4.0/24:443"),
            ("10.0.4.20/24:80", "the network 10.0.4.0/24"),
            ("[::ffff:10.0.4.20]:80", "its own form"),
            ("127.0.0.0/8:22", "an entry of its own"),
            ("[fe80::/64]:22", "an entry of its own"),
        ] {
            let error = entry(text).unwrap_err();
            assert!(error.contains(text) && error.contains(rule), "{error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 2_000,
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn network_allows_its_ordinary_addresses_in_both_notations(
            begin in prop::sample::select(vec![0x0000_u32, 0x0a00, 0x7f00, 0xa9fe, 0xc0a8]),
            rest in any::<u16>(),
            flipped in 0..32_u32,
            length in 0..32_u32,
            port in 78..85_u16,
        ) {
            let ip = (begin << 16) | u32::from(rest);
            let mask = u32::MAX.checked_shl(32 - length).unwrap_or(0);
            let network = (ip ^ (1 << flipped)) & mask;
            let listed = entry(&format!("{}/{length}:80-82", Ipv4Addr::from(network)));
            let is_ordinary = matches!(begin, 0x0a00 | 0xc0a8);
            let expected = is_ordinary && (ip & mask) == network && (80..=82).contains(&port);
            let ip = Ipv4Addr::from(ip);
            for form in [IpAddr::from(ip), IpAddr::from(ip.to_ipv6_mapped())] {
                let address = SocketAddr::new(form, port);
                let allows = listed.as_ref().is_ok_and(|entry| entry.allows(address));
                prop_assert_eq!(allows, expected, "{:?} for {}", &listed, address);
            }
        }
    }
}
