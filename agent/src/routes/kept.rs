//! The entries of a routing table that stay although a restored control plane lacks them.

use std::collections::BTreeSet;

use model::{Name, RoutingTable, Service};

/// Selects those entries.
#[derive(Default)]
pub(crate) struct KeptRoutes {
    /// The deployments whose jobs are newer than the backup.
    pub(crate) deployments: BTreeSet<Name>,
    /// The hosts of the cluster that have not said yet whether they have such jobs.
    pub(crate) unreported_hosts: BTreeSet<Name>,
    /// The routes and applications in control's last table. If the next one lacks them, they were deleted, not lost.
    sent: (BTreeSet<Name>, BTreeSet<String>),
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
        self.keep_unreported(old, new);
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

    /// Only fills gaps, because such a host may never return, and control has to stay able to change routes.
    fn keep_unreported(&self, old: &RoutingTable, new: &mut RoutingTable) {
        let mut served = BTreeSet::new();
        for (key, own) in &old.applications {
            let away = own.copies.iter().filter(|copy| self.unreported_hosts.contains(&copy.host));
            let mut away = Vec::from_iter(away.cloned());
            if away.is_empty() || self.sent.1.contains(key) && !new.applications.contains_key(key) {
                continue;
            }
            served.insert(key);
            let entry = new.applications.entry(key.clone());
            let entry = entry.or_insert_with(|| Service { copies: Vec::new(), ..own.clone() });
            if !entry.copies.iter().any(|copy| copy.ready) {
                away.retain(|copy| entry.copies.iter().all(|known| known.host != copy.host));
                entry.copies.extend(away);
            }
        }
        for (name, own) in old.routes.iter().filter(|(name, _)| !self.sent.0.contains(*name)) {
            let is_taken = new
                .routes
                .values()
                .any(|other| (&other.host, &other.path) == (&own.host, &own.path));
            if !is_taken && served.contains(&RoutingTable::key(&own.deployment, own.application()))
            {
                new.routes.entry(name.clone()).or_insert_with(|| own.clone());
            }
        }
    }
}
