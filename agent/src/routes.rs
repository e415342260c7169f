//! Keeps the routing table of the host's cluster in files, which proxies and other jobs read.
//!
//! Control sends the table. For the copies on this host the agent's own knowledge replaces it, so those entries are
//! current without a link. The files outlast the agent and a reboot.

mod folder;
mod nginx;
#[cfg(test)]
mod tests;
mod traefik;

use std::collections::BTreeMap;

use model::{JobKey, Name, RoutingTable};

pub(crate) use folder::{FOLDER, RouteFolder};

/// The ready copies on this host by application and slot, with their ports if those are known.
pub(crate) type ReadyCopies = BTreeMap<(String, String), Option<BTreeMap<Name, u16>>>;

/// The place of a job in [`ReadyCopies`].
pub(crate) fn place_of(key: &JobKey) -> (String, String) {
    (RoutingTable::key(&key.deployment, &key.application), key.slot.to_string())
}

/// The table of this host.
pub(crate) struct Routes {
    host: Name,
    table: RoutingTable,
    own: ReadyCopies,
    /// Whether the files have the table.
    is_written: bool,
}

impl Routes {
    pub(crate) fn new(host: Name, table: RoutingTable) -> Self {
        Self { host, table, own: ReadyCopies::new(), is_written: false }
    }

    /// Takes a table from control. [`Routes::set_own`] has to follow.
    pub(crate) fn receive(&mut self, table: RoutingTable) {
        (self.table, self.is_written) = (table, false);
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
            for copy in service.copies.iter_mut().filter(|copy| copy.host == self.host) {
                let ready = own.get(&(application.clone(), copy.slot.clone()));
                (copy.ready, copy.host_lost) = (ready.is_some(), false);
                if let Some(Some(ports)) = ready {
                    copy.ports.clone_from(ports);
                }
            }
        }
        (self.own, self.is_written) = (own, false);
    }

    /// The table, if the files lack it. The caller writes it.
    pub(crate) fn take_unwritten(&mut self) -> Option<RoutingTable> {
        (!std::mem::replace(&mut self.is_written, true)).then(|| self.table.clone())
    }

    pub(crate) fn mark_unwritten(&mut self) {
        self.is_written = false;
    }

    /// Whether a job gets requests that another copy can take over. Without one, waiting would only prolong the outage.
    pub(crate) fn can_drain(&self, key: &JobKey) -> bool {
        let slot = key.slot.to_string();
        let routes = self.table.routes.values();
        routes
            .filter(|route| {
                route.deployment == key.deployment && *route.application() == key.application
            })
            .any(|route| {
                let backends = self.table.backends(route);
                backends.len() > 1
                    && backends.iter().any(|(copy, _)| copy.host == self.host && copy.slot == slot)
            })
    }
}
