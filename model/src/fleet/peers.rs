//! The hosts that a host may talk to.

use crate::{Component, Host, HostState, Name, State};

impl Component {
    /// Kind of the port on which an agent listens for its peers. The name is its number.
    pub const PEER_PORT: &str = "peer-port";
}

impl Host {
    /// The port on which its agent listens for its peers.
    pub fn peer_port(&self) -> Option<u16> {
        let own = self.facts.components.iter().find(|own| own.kind == Component::PEER_PORT)?;
        own.name.parse().ok()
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
        let is_trusted = |row: &&Host| {
            row.state == HostState::Onboarded
                && row.replaced.is_none()
                && row.meta.deletion.is_none()
        };
        cluster.spec.peers.then(|| rows.filter(is_trusted))
    }
}
