//! An address of the site's network that an application keeps on whichever host it runs.

use std::net::Ipv4Addr;

/// The reason of a job that runs, but has lost its address or shares it with another machine.
pub const ADDRESS: &str = "ADDRESS";

/// Reads an IPv4 address that a host may hold: first byte 1 to 223, neither loopback nor link-local.
pub fn parse_lasting_address(text: &str) -> Option<Ipv4Addr> {
    let address: Ipv4Addr = text.parse().ok()?;
    let is_unicast = (1..=223).contains(&address.octets()[0]);
    (is_unicast && !address.is_loopback() && !address.is_link_local()).then_some(address)
}
