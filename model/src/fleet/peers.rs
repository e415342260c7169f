//! The hosts that a host may talk to.

use crate::{Component, Host, HostState, Name, Revision, State};

impl Component {
    /// Kind of the port on which an agent listens for its peers. The name is its number.
    pub const PEER_PORT: &str = "peer-port";

    /// The MAC address of a network card. The links of containers come and go, and the site does not see them.
    fn mac_address(&self) -> Option<&str> {
        let is_card = self.kind == "nic" && !self.name.starts_with("veth");
        let address = self.detail.split(' ').next()?;
        let is_set = address.split(':').count() == 6 && address != "00:00:00:00:00:00";
        (is_card && is_set).then_some(address)
    }
}

impl Host {
    /// The port on which its agent listens for its peers.
    pub fn peer_port(&self) -> Option<u16> {
        let own = self.facts.components.iter().find(|own| own.kind == Component::PEER_PORT)?;
        own.name.parse().ok()
    }

    /// Whether the other hosts of its cluster may talk to it.
    pub fn is_trusted_neighbour(&self) -> bool {
        self.state == HostState::Onboarded
            && self.replaced.is_none()
            && self.meta.deletion.is_none()
    }

    /// The addresses from which its cluster accepts its jobs. They run on while a deletion of the host moves their data.
    /// Its MAC addresses are among them, because DHCP may give it another IP address while the uplink is down.
    pub fn accepted_addresses(&self) -> Vec<&str> {
        if self.state != HostState::Onboarded || self.replaced.is_some() {
            return Vec::new();
        }
        let macs = self.facts.components.iter().filter_map(Component::mac_address);
        self.agent.addresses.iter().map(String::as_str).chain(macs).collect()
    }
}

impl State {
    /// The other trusted hosts of a host's cluster; `None` unless that cluster has `peers`.
    pub fn peers_of<'a>(
        &'a self,
        tenant: &'a Name,
        host: &'a Name,
    ) -> Option<impl Iterator<Item = &'a Host>> {
        let cluster = self.cluster(tenant, self.cluster_of(tenant, host)?)?;
        let others = cluster.spec.members.iter().filter(move |other| *other != host);
        let rows = others.filter_map(move |other| self.host(tenant, other));
        cluster.spec.peers.then(|| rows.filter(|row| row.is_trusted_neighbour()))
    }

    /// Whether a job on a host has a port that accepts only the hosts of its cluster.
    pub fn has_cluster_ports(&self, tenant: &Name, host: &Name) -> bool {
        let mut copies = self.jobs_on(tenant, host).flat_map(|(_, job)| &job.placements);
        copies.any(|copy| copy.host == *host && copy.scheduled.workload.process.has_cluster_ports())
    }

    /// Whether such ports also keep their earlier addresses, because a restore may have lost a member of the cluster.
    /// A distrusted member ends that, so that it is shut out at once.
    pub fn keeps_cluster_addresses(&self, tenant: &Name, host: &Name) -> bool {
        let Some(name) = self.cluster_of(tenant, host) else { return false };
        let may_belong = |row: &Host| {
            row.has_unknown_past()
                || row.is_trusted_neighbour()
                    && self.cluster_of(tenant, &row.meta.name).is_none()
                    && row.newer_jobs.iter().any(|job| job.key.cluster == *name)
        };
        let may_lack_member = *self.globals.unconfirmed_restore != Revision(0)
            || self.forgotten_hosts(tenant).into_iter().any(may_belong);
        let members = self.cluster(tenant, name).into_iter().flat_map(|row| &row.spec.members);
        let mut rows = members.filter_map(|member| self.host(tenant, member));
        may_lack_member && rows.all(|row| row.state != HostState::Untrusted)
    }

    /// The addresses that such ports of a host accept; none if it has no such port.
    pub fn cluster_addresses_for(&self, tenant: &Name, host: &Name) -> Vec<String> {
        if !self.has_cluster_ports(tenant, host) {
            return Vec::new();
        }
        let cluster = self.cluster_of(tenant, host).and_then(|name| self.cluster(tenant, name));
        let members = cluster.into_iter().flat_map(|cluster| &cluster.spec.members);
        let rows = members.filter_map(|member| self.host(tenant, member));
        rows.flat_map(Host::accepted_addresses).map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_network_cards_have_a_mac_address() {
        for (kind, name, detail, expected) in [
            ("nic", "eth0", "02:00:00:00:00:02 up", Some("02:00:00:00:00:02")),
            ("nic", "veth1", "02:00:00:00:00:03 up", None),
            ("nic", "gretap0", "00:00:00:00:00:00 down", None),
            ("nic", "wg0", " down", None),
            ("usb", "1:2", "02:00:00:00:00:04", None),
        ] {
            let component = Component {
                kind: kind.to_owned(),
                name: name.to_owned(),
                detail: detail.to_owned(),
            };
            assert_eq!(component.mac_address(), expected, "{name}");
        }
    }
}
