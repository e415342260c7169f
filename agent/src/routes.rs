//! Keeps the routing table of the host's cluster in files, which proxies and other jobs read.
//!
//! Control sends the table. For the copies on this host the agent's own knowledge replaces it, so those entries are
//! current without a link. Peers do the same for theirs (`site`). The files outlast the agent and a reboot.

mod folder;
mod kept;
mod nginx;
pub mod reach;
mod site;
#[cfg(test)]
mod tests;
mod traefik;

use std::collections::{BTreeMap, BTreeSet};

use model::{JobKey, Name, RoutingTable};

pub(crate) use folder::RouteFolder;
use kept::KeptRoutes;
pub(crate) use site::{Corrections, PeerNews};

/// Longer than any useful time to drain.
const REMEMBERED_MS: u64 = 3_600_000;

/// Application and slot of a copy.
type ReplicaKey = (String, String);

/// The ready copies on this host by application and slot, with their ports if those are known.
pub(crate) type ReadyCopies = BTreeMap<ReplicaKey, Option<BTreeMap<Name, u16>>>;

/// The place of a job in [`ReadyCopies`].
pub(crate) fn place_of(key: &JobKey) -> ReplicaKey {
    (RoutingTable::key(&key.deployment, &key.application), key.slot.to_string())
}

/// The table of this host.
pub(crate) struct HostRoutes {
    host: Name,
    table: RoutingTable,
    own: ReadyCopies,
    pub(crate) corrections: Corrections,
    pub(crate) kept: KeptRoutes,
    /// Whether the files have the table.
    is_written: bool,
    /// The own copies that the files last had in a route, beside another copy. Without that one, waiting would only
    /// prolong the outage.
    routed: BTreeSet<ReplicaKey>,
    /// When copies ceased to be such, in ms since boot. Proxies may follow later.
    left: BTreeMap<ReplicaKey, u64>,
}

impl HostRoutes {
    pub(crate) fn new(host: Name, table: RoutingTable) -> Self {
        let (own, routed, left, corrections, kept) = Default::default();
        Self { host, table, own, corrections, kept, is_written: false, routed, left }
    }

    /// Takes a table from control. [`HostRoutes::set_own`] has to follow.
    pub(crate) fn receive(&mut self, mut table: RoutingTable) {
        self.kept.carry_over(&self.table, &mut table);
        (self.table, self.is_written) = (table, false);
    }

    /// The ports of a copy on this host that routes name, each with its address in them.
    pub(crate) fn routed_ports(&self, key: &JobKey) -> BTreeSet<(&str, u16)> {
        let (application, slot) = place_of(key);
        let copies =
            self.table.applications.get(&application).into_iter().flat_map(|entry| &entry.copies);
        let copies: Vec<_> =
            copies.filter(|copy| copy.host == self.host && copy.slot == slot).collect();
        let routes = self.table.routes.values();
        let own = routes.filter(|route| {
            route.deployment == key.deployment && *route.application() == key.application
        });
        own.filter_map(|route| {
            copies
                .iter()
                .find_map(|copy| Some((copy.address.as_str(), *copy.ports.get(&route.port)?)))
        })
        .collect()
    }

    /// Whether a route has this secret as its certificate.
    pub(crate) fn has_certificate(&self, secret: &Name) -> bool {
        self.table.routes.values().any(|route| route.tls_secret.as_ref() == Some(secret))
    }

    pub(crate) fn has_copies(&self) -> bool {
        !self.table.applications.is_empty()
    }

    /// Replaces what the table says about this host.
    pub(crate) fn set_own(&mut self, own: ReadyCopies) {
        if self.is_written && own == self.own {
            return;
        }
        for (application, service) in &mut self.table.applications {
            let mut entries: BTreeMap<String, usize> = BTreeMap::new();
            for copy in service.copies.iter().filter(|copy| copy.host == self.host) {
                *entries.entry(copy.slot.clone()).or_default() += 1;
            }
            for copy in service.copies.iter_mut().filter(|copy| copy.host == self.host) {
                let ready = own.get(&(application.clone(), copy.slot.clone()));
                (copy.ready, copy.host_lost) = (ready.is_some(), false);
                if let Some(Some(ports)) = ready {
                    // A copy with several addresses has an entry for each, with the ports of that address.
                    let is_whole = entries.get(&copy.slot) == Some(&1);
                    let mut ports = ports.clone();
                    ports.retain(|name, _| is_whole || copy.ports.contains_key(name));
                    copy.ports = ports;
                }
            }
        }
        (self.own, self.is_written) = (own, false);
    }

    pub(crate) fn correct(&mut self, corrections: Corrections) {
        self.is_written &= corrections == self.corrections;
        self.corrections = corrections;
    }

    /// The table, if the files lack it. The caller writes it.
    pub(crate) fn take_unwritten(&mut self, now_ms: u64) -> Option<RoutingTable> {
        if std::mem::replace(&mut self.is_written, true) {
            return None;
        }
        let (table, mut routed) =
            (self.corrections.apply(&self.host, &self.table), BTreeSet::new());
        for route in table.routes.values() {
            let backends = table.backends(route);
            let own =
                backends.iter().filter(|(copy, _)| backends.len() > 1 && copy.host == self.host);
            let application = RoutingTable::key(&route.deployment, route.application());
            routed.extend(own.map(|(copy, _)| (application.clone(), copy.slot.clone())));
        }
        self.left.retain(|_, at| now_ms.saturating_sub(*at) < REMEMBERED_MS);
        self.left.extend(self.routed.difference(&routed).map(|place| (place.clone(), now_ms)));
        self.routed = routed;
        Some(table)
    }

    pub(crate) fn mark_unwritten(&mut self) {
        self.is_written = false;
    }

    /// The part of `drain_ms` for which a job may still get requests.
    pub(crate) fn drain_ms(&self, key: &JobKey, drain_ms: u64, now_ms: u64) -> u64 {
        let place = place_of(key);
        if self.routed.contains(&place) {
            return drain_ms;
        }
        self.left.get(&place).map_or(0, |at| (at + drain_ms).saturating_sub(now_ms))
    }
}
