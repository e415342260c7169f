//! The entries of a routing table that stay although a restored control plane lacks them.

use std::collections::{BTreeMap, BTreeSet};

use model::{Endpoint, Name, RoutingTable, Service};

/// Selects those entries.
#[derive(Default)]
pub(crate) struct KeptRoutes {
    /// The deployments whose jobs are newer than the backup.
    pub(crate) deployments: BTreeSet<Name>,
    /// The hosts of the cluster that have not said yet whether they have such jobs.
    pub(crate) unreported_hosts: BTreeSet<Name>,
    /// The routes and applications in control's last table. If the next one lacks them, they were deleted, not lost.
    sent: (BTreeSet<Name>, BTreeSet<String>),
    /// The copies on `unreported_hosts`, by application.
    away: BTreeMap<String, Service>,
}

impl KeptRoutes {
    /// Follows a restore: the last table belongs to the lost history.
    pub(crate) fn forget_sent(&mut self) {
        self.sent = Default::default();
    }

    /// Adds the entries of `old` that stay to a `new` table from control.
    pub(super) fn carry_over(&mut self, old: &RoutingTable, new: &mut RoutingTable) {
        let sent =
            (new.routes.keys().cloned().collect(), new.applications.keys().cloned().collect());
        if self.unreported_hosts.is_empty() {
            self.away.clear();
        } else {
            self.note_away(old, new);
            self.keep_unreported(old, new);
        }
        self.keep_deployments(old, new);
        self.sent = sent;
    }

    fn keep_deployments(&self, old: &RoutingTable, new: &mut RoutingTable) {
        let routes =
            old.routes.iter().filter(|(_, own)| self.deployments.contains(&own.deployment));
        for (name, own) in routes {
            new.routes.retain(|_, other| (&other.host, &other.path) != (&own.host, &own.path));
            new.routes.insert(name.clone(), own.clone());
        }
        let places = |service: &Service| {
            Vec::from_iter(service.copies.iter().map(|own| (own.host.clone(), own.ports.clone())))
        };
        for (key, own) in &old.applications {
            let is_kept =
                self.deployments.iter().any(|name| key.split('/').next() == Some(name.as_str()));
            // With the same copies, control knows better which of them are ready.
            if is_kept && new.applications.get(key).is_none_or(|new| places(new) != places(own)) {
                new.applications.insert(key.clone(), own.clone());
            }
        }
    }

    /// Follows the copies on unreported hosts. They are kept apart, because a backup's copy may hide them for a while.
    fn note_away(&mut self, old: &RoutingTable, new: &RoutingTable) {
        for (key, own) in &old.applications {
            self.away.entry(key.clone()).or_insert_with(|| own.clone());
        }
        self.away.retain(|key, own| {
            own.copies.retain(|copy| self.unreported_hosts.contains(&copy.host));
            let is_deleted = self.sent.1.contains(key) && !new.applications.contains_key(key);
            !own.copies.is_empty() && !is_deleted
        });
    }

    /// Only fills gaps, because such a host may never return, and control has to stay able to change routes.
    fn keep_unreported(&self, old: &RoutingTable, new: &mut RoutingTable) {
        for (key, own) in &self.away {
            let entry = new.applications.entry(key.clone());
            let entry = entry.or_insert_with(|| Service { copies: Vec::new(), ..own.clone() });
            let is_missing = |copy: &&Endpoint| {
                let mut known = entry.copies.iter().filter(|known| known.slot == copy.slot);
                !known.any(|known| known.host == copy.host || known.ready && !known.host_lost)
            };
            for copy in Vec::from_iter(own.copies.iter().filter(is_missing)) {
                let is_before = |known: &Endpoint| {
                    (known.slot.len(), &known.slot) <= (copy.slot.len(), &copy.slot)
                };
                let position = entry.copies.iter().take_while(|known| is_before(known)).count();
                entry.copies.insert(position, copy.clone());
            }
        }
        for (name, own) in old.routes.iter().filter(|(name, _)| !self.sent.0.contains(*name)) {
            let is_taken = new
                .routes
                .values()
                .any(|other| (&other.host, &other.path) == (&own.host, &own.path));
            if !is_taken
                && self.away.contains_key(&RoutingTable::key(&own.deployment, own.application()))
            {
                new.routes.entry(name.clone()).or_insert_with(|| own.clone());
            }
        }
    }
}
