//! Chooses the interface for an address.

use std::io;
use std::net::Ipv4Addr;

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;

use super::arp::Mac;
use super::{LABEL, Trouble};

/// The hardware type of Ethernet and Wi-Fi.
const ETHERNET: u16 = 1;

/// An Ethernet interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) name: String,
    pub(super) index: u32,
    pub(super) mac: Mac,
    /// Whether it has a carrier and uses ARP.
    pub(super) is_connected: bool,
}

/// An IPv4 address of the host.
pub(super) struct Assigned {
    /// The name of its interface, an alias such as `eth0:1`, or [`LABEL`].
    pub(super) label: String,
    pub(super) ip: Ipv4Addr,
    pub(super) mask: Ipv4Addr,
}

impl Assigned {
    /// Whether a machine of its subnet may have this address.
    fn has_room_for(&self, ip: Ipv4Addr) -> bool {
        let (first, last) = (self.ip & self.mask, self.ip | !self.mask);
        first < ip && ip < last
    }
}

#[derive(Default)]
pub(super) struct Interfaces {
    pub(super) links: Vec<Link>,
    pub(super) addresses: Vec<Assigned>,
}

impl Interfaces {
    pub(super) fn read() -> io::Result<Self> {
        let ipv4 = |address: Option<SockaddrStorage>| Some(address?.as_sockaddr_in()?.ip());
        let mut found = Self::default();
        for entry in getifaddrs()? {
            let (name, flags) = (entry.interface_name, entry.flags);
            if let Some((ip, mask)) = ipv4(entry.address).zip(ipv4(entry.netmask)) {
                found.addresses.push(Assigned { label: name, ip, mask });
            } else if let Some(link) = entry.address.as_ref().and_then(|any| any.as_link_addr())
                && link.hatype() == ETHERNET
                && let (Ok(index), Some(mac)) = (u32::try_from(link.ifindex()), link.addr())
            {
                let is_connected = flags.contains(InterfaceFlags::IFF_RUNNING)
                    && !flags.contains(InterfaceFlags::IFF_NOARP);
                found.links.push(Link { name, index, mac, is_connected });
            }
        }
        Ok(found)
    }

    /// Whether the host has this address from a holder.
    pub(super) fn has_lasting(&self, ip: Ipv4Addr) -> bool {
        self.addresses.iter().any(|address| address.ip == ip && address.label == LABEL)
    }

    /// A connected link with the subnet of an address: the present one, or else the first.
    pub(super) fn choose(&self, ip: Ipv4Addr, present: Option<&Link>) -> Result<&Link, Trouble> {
        if self.addresses.iter().any(|address| address.ip == ip && address.label != LABEL) {
            return Err(Trouble::OfHost);
        }
        let has_subnet = |link: &Link| {
            self.addresses.iter().any(|address| {
                address.label.split(':').next() == Some(link.name.as_str())
                    && address.has_room_for(ip)
            })
        };
        let fitting = self.links.iter().filter(|link| link.is_connected && has_subnet(link));
        fitting.min_by_key(|link| (Some(*link) != present, link.index)).ok_or(Trouble::NoSubnet)
    }
}
