//! Chooses the addresses of a network's members, and finds them by name. No I/O.
//!
//! A subnet's gateway is its lowest free address. Dynamic addresses are taken from the top, because people choose
//! static ones from the bottom, also for members that they add later.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use model::Slot;

use super::{DEFAULT_SUBNET, Member, meet};

/// The name of one replica, as Docker Compose names its containers: `shop-web-1` for partition 0.
pub(crate) fn replica_name(deployment: &str, application: &str, slot: &str) -> Option<String> {
    let Slot::Partition(partition) = Slot::parse(slot)? else { return None };
    let number = u64::from(partition) + 1;
    let name = format!("{deployment}-{application}-{number}");
    // DNS allows no longer label.
    Some(if name.len() <= 63 { name } else { format!("{application:.52}-{number}") })
}

impl Member {
    /// As under Docker, the name of a project's network may follow. Deployments and applications have `-` where their
    /// Compose file has `_`.
    fn has_name(&self, name: &str) -> bool {
        let dashed = |text: &str| text.replace('_', "-");
        let short = name.strip_suffix("_default").and_then(|rest| rest.rsplit_once('.'));
        let short = short.filter(|(_, project)| dashed(project) == self.deployment);
        let name = short.map_or(name, |(name, _)| name);
        self.names.iter().any(|own| own == name) || self.names.last() == Some(&dashed(name))
    }

    /// Whether it may be an earlier member under another application's name.
    fn succeeds(&self, earlier: &Self) -> bool {
        self.id.rsplit('/').next() == earlier.id.rsplit('/').next()
            && self.names.iter().any(|name| earlier.names.contains(name))
    }
}

/// A range of IPv4 addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subnet {
    pub(super) base: Ipv4Addr,
    /// The length of its prefix: at most 29, except in a route.
    pub(super) length: u8,
}

impl Subnet {
    pub(super) const ALL: Self = Self { base: Ipv4Addr::UNSPECIFIED, length: 0 };

    pub(super) fn broadcast(self) -> Ipv4Addr {
        (self.base.to_bits() | (u32::MAX >> self.length)).into()
    }

    fn contains(self, ip: Ipv4Addr) -> bool {
        (self.base..=self.broadcast()).contains(&ip)
    }

    fn hosts(self) -> impl DoubleEndedIterator<Item = Ipv4Addr> {
        (self.base.to_bits() + 1..self.broadcast().to_bits()).map(Ipv4Addr::from)
    }

    fn exhausted(self) -> String {
        format!("the subnet {}/{} has no free address", self.base, self.length)
    }
}

/// An address with its subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Address {
    pub(super) ip: Ipv4Addr,
    pub(super) subnet: Subnet,
}

impl Address {
    fn parse(text: &str) -> Option<Self> {
        let (ip, length) = model::parse_subnet(text)?;
        let base = (ip.to_bits() & !(u32::MAX >> length)).into();
        Some(Self { ip, subnet: Subnet { base, length } })
    }
}

/// A member with its addresses.
#[derive(Clone)]
struct Placed {
    member: Member,
    addresses: Vec<Address>,
}

/// The names and addresses of one network.
#[derive(Default)]
pub(super) struct AddressBook {
    default_subnet: String,
    /// The members that the agent has orders for. One that cannot get an address has none.
    ordered: Vec<Placed>,
    running: BTreeMap<String, Placed>,
    /// Dynamic addresses by member. They outlast its runs.
    leases: BTreeMap<String, Address>,
    /// The members that have run and ended, as long as they have a lease.
    ended: BTreeMap<String, Placed>,
    gateways: BTreeMap<Subnet, Ipv4Addr>,
}

impl AddressBook {
    /// Replaces the members that are ordered.
    pub(super) fn set_ordered(&mut self, members: Vec<Member>) {
        let unplaced = |member| Placed { member, addresses: Vec::new() };
        self.ordered = members.into_iter().map(unplaced).collect();
        self.place_ordered();
    }

    /// Sets the subnet of members that name none.
    pub(super) fn set_default_subnet(&mut self, subnet: &str) {
        subnet.clone_into(&mut self.default_subnet);
    }

    pub(super) fn is_running(&self, id: &str) -> bool {
        self.running.contains_key(id)
    }

    /// Notes that a member runs. Returns its addresses and the gateway of the first, or why it gets none.
    pub(super) fn admit(&mut self, member: &Member) -> Result<(Vec<Address>, Ipv4Addr), String> {
        if self.is_running(&member.id) {
            return Err(format!("an earlier container of {} is still connected", member.id));
        }
        self.place_ordered();
        let mut addresses = self.place(member)?;
        addresses.extend(self.inherited(member, &addresses));
        for Address { ip, subnet } in &addresses {
            let has_it = |other: &&Placed| other.addresses.iter().any(|own| own.ip == *ip);
            if let Some(other) = self.running.values().find(has_it) {
                return Err(format!("{} has the address {ip} until it restarts", other.member.id));
            }
            if self.is_gateway(*ip) {
                return Err(format!(
                    "the gateway has the address {ip} until all containers of its subnet have stopped"
                ));
            }
            if *ip == subnet.base || *ip == subnet.broadcast() {
                return Err(format!("{ip} is the first or last address of its subnet"));
            }
        }
        let gateway = addresses.first().and_then(|first| self.gateways.get(&first.subnet));
        let gateway = *gateway.ok_or("the container has no valid subnet")?;
        let placed = Placed { member: member.clone(), addresses: addresses.clone() };
        self.running.insert(member.id.clone(), placed);
        Ok((addresses, gateway))
    }

    /// Notes that a member has ended.
    pub(super) fn release(&mut self, id: &str) {
        let Some(placed) = self.running.remove(id) else { return };
        // A member without a name is a task, and does not come back.
        if placed.member.names.is_empty() {
            self.leases.remove(id);
        }
        self.ended.insert(id.to_owned(), placed);
        self.ended.retain(|id, _| self.leases.contains_key(id));
    }

    /// The addresses of removed members whose name this one has taken over, as after a rename that keeps an alias.
    /// Programs such as nginx look a name up only once.
    fn inherited(&self, member: &Member, own: &[Address]) -> BTreeSet<Address> {
        let is_removed =
            |id: &str| id != member.id && self.members().all(|placed| placed.member.id != id);
        let removed = self
            .ended
            .values()
            .filter(|earlier| member.succeeds(&earlier.member) && is_removed(&earlier.member.id));
        let mut taken = self.reserved();
        let leases = self.leases.iter().filter(|(id, _)| !is_removed(id));
        taken.extend(leases.map(|(_, lease)| lease).chain(own).map(|address| address.ip));
        let is_usable = |address: &Address| {
            own.iter().any(|other| other.subnet == address.subnet)
                && !taken.contains(&address.ip)
                && !self.is_gateway(address.ip)
        };
        removed.flat_map(|earlier| earlier.addresses.iter().copied()).filter(is_usable).collect()
    }

    pub(super) fn gateways(&self) -> BTreeSet<Address> {
        self.gateways.iter().map(|(subnet, ip)| Address { ip: *ip, subnet: *subnet }).collect()
    }

    pub(super) fn is_gateway(&self, ip: Ipv4Addr) -> bool {
        self.gateways.values().any(|gateway| *gateway == ip)
    }

    /// Whether an address lies in one of the network's subnets.
    pub(super) fn covers(&self, ip: Ipv4Addr) -> bool {
        self.gateways.keys().any(|subnet| subnet.contains(ip))
    }

    /// An address of each member with this name that the asker may reach, if possible in a subnet of the asker. Members
    /// that do not run count only while none does.
    pub(super) fn resolve(&self, name: &str, asker: &[Address]) -> Vec<Ipv4Addr> {
        let asking = self.running.values().find(|placed| placed.addresses == asker);
        let address = |placed: &Placed| {
            let meets = |own: &Placed| meet(&own.member.networks, &placed.member.networks);
            (placed.member.has_name(name) && asking.is_none_or(meets)).then_some(())?;
            let is_near = |own: &&Address| asker.iter().any(|other| other.subnet == own.subnet);
            Some(placed.addresses.iter().find(is_near).or(placed.addresses.first())?.ip)
        };
        let running: Vec<_> = self.running.values().filter_map(address).collect();
        if running.is_empty() { self.ordered.iter().filter_map(address).collect() } else { running }
    }

    /// The first name of the member with this address.
    pub(super) fn name_of(&self, ip: Ipv4Addr) -> Option<&str> {
        let placed = self.members().find(|placed| placed.addresses.iter().any(|own| own.ip == ip));
        placed?.member.names.first().map(String::as_str)
    }

    fn members(&self) -> impl Iterator<Item = &Placed> {
        self.running.values().chain(&self.ordered)
    }

    /// Gives each ordered member its addresses. A subnet that no member has any more ends, because it hides the same
    /// addresses of the site.
    fn place_ordered(&mut self) {
        let used = self.running.values().flat_map(|placed| &placed.addresses);
        let used: BTreeSet<_> = used.map(|address| address.subnet).collect();
        self.gateways.retain(|subnet, _| used.contains(subnet));
        let reserved = self.reserved();
        let mut ordered = self.ordered.clone();
        for Placed { member, addresses } in &mut ordered {
            *addresses = match self.running.get(&member.id) {
                Some(running) => running.addresses.clone(),
                None => self.place_beside(member, &reserved).unwrap_or_default(),
            };
        }
        self.ordered = ordered;
    }

    /// The static addresses of all members, and the addresses in use.
    fn reserved(&self) -> BTreeSet<Ipv4Addr> {
        let fixed = self.ordered.iter().flat_map(|placed| static_addresses(&placed.member));
        let used = self.running.values().flat_map(|placed| placed.addresses.iter().copied());
        fixed.chain(used).map(|address| address.ip).collect()
    }

    fn place(&mut self, member: &Member) -> Result<Vec<Address>, String> {
        let mut reserved = self.reserved();
        reserved.extend(static_addresses(member).map(|address| address.ip));
        self.place_beside(member, &reserved)
    }

    fn place_beside(
        &mut self,
        member: &Member,
        reserved: &BTreeSet<Ipv4Addr>,
    ) -> Result<Vec<Address>, String> {
        let mut addresses: Vec<_> = static_addresses(member).collect();
        let default = Address::parse(&self.default_subnet).or(Address::parse(DEFAULT_SUBNET));
        let dynamic = Address::parse(&member.subnet).or(default.filter(|_| addresses.is_empty()));
        let dynamic = dynamic.map(|address| address.subnet);
        let dynamic = dynamic.filter(|subnet| addresses.iter().all(|own| own.subnet != *subnet));
        for subnet in addresses.iter().map(|address| address.subnet).chain(dynamic) {
            if !self.gateways.contains_key(&subnet) {
                let is_leased = |ip: &Ipv4Addr| self.leases.values().any(|lease| lease.ip == *ip);
                let is_free =
                    |ip: &_| !reserved.contains(ip) && !self.is_gateway(*ip) && !is_leased(ip);
                let gateway = subnet.hosts().find(is_free).ok_or_else(|| subnet.exhausted())?;
                self.gateways.insert(subnet, gateway);
            }
        }
        if let Some(subnet) = dynamic {
            addresses.push(self.lease(&member.id, subnet, reserved)?);
        }
        Ok(addresses)
    }

    /// The member's earlier address, or else one that no member had, or else one of a member that was removed.
    fn lease(
        &mut self,
        id: &str,
        subnet: Subnet,
        reserved: &BTreeSet<Ipv4Addr>,
    ) -> Result<Address, String> {
        let is_free = |ip: &Ipv4Addr| !reserved.contains(ip) && !self.is_gateway(*ip);
        if let Some(own) =
            self.leases.get(id).filter(|own| own.subnet == subnet && is_free(&own.ip))
        {
            return Ok(*own);
        }
        let leased: BTreeSet<_> = self.leases.values().map(|lease| lease.ip).collect();
        let unused = subnet.hosts().rev().find(|ip| is_free(ip) && !leased.contains(ip));
        let abandoned = || {
            let is_gone = |id: &str| self.members().all(|placed| placed.member.id != id);
            let gone =
                self.leases.iter().filter(|(id, lease)| lease.subnet == subnet && is_gone(id));
            gone.map(|(_, lease)| lease.ip).find(is_free)
        };
        let address =
            Address { ip: unused.or_else(abandoned).ok_or_else(|| subnet.exhausted())?, subnet };
        self.leases.retain(|_, lease| lease.ip != address.ip);
        self.leases.insert(id.to_owned(), address);
        Ok(address)
    }
}

fn static_addresses(member: &Member) -> impl Iterator<Item = Address> {
    member.addresses.iter().filter_map(|text| Address::parse(text))
}

#[cfg(test)]
mod tests;
