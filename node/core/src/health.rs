//! The health of all clusters, as this node keeps it between two views. `node_fleet` computes it.

use api::v1::Health;
use model::{Name, Revision, State, Timestamp};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};
use storage::lock;

/// The hosts of a cluster by contact.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HostContacts {
    pub connected: usize,
    pub lost: usize,
    /// When the last of the lost ones was lost.
    pub lost_at: Timestamp,
}

/// The health of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterHealth {
    pub name: Name,
    pub health: Health,
    pub reach: HostContacts,
    /// Whether any of its jobs has an error, or keeps failing.
    pub has_errors: bool,
    /// Whether those jobs may be a problem. Without contact, the cluster itself is the problem.
    pub may_fail: bool,
    /// Whether one of its hosts keeps losing contact.
    pub flaps: bool,
    /// The earliest time since which one of its deployments has been on its way to run.
    pub open_since: Option<Timestamp>,
}

impl ClusterHealth {
    /// Whether its health may change with the time, or with rows of other clusters.
    pub fn is_volatile(&self) -> bool {
        self.may_fail || self.flaps
    }
}

/// The clusters of a tenant at one moment, in the order of their names.
#[derive(Clone)]
pub struct TenantHealth {
    pub revision: Revision,
    pub now: Timestamp,
    pub clusters: Arc<[ClusterHealth]>,
}

/// The newest health of each tenant. Clones share it.
#[derive(Clone, Default)]
pub struct KeptHealth(Arc<Mutex<BTreeMap<Name, TenantHealth>>>);

impl KeptHealth {
    pub fn get(&self, tenant: &Name) -> Option<TenantHealth> {
        lock(&self.0).get(tenant).cloned()
    }

    /// Keeps the health that a tenant has in `state`, unless a newer one is here.
    pub fn keep(&self, state: &State, tenant: &Name, health: TenantHealth) {
        let mut all = lock(&self.0);
        match all.get(tenant) {
            Some(known) if known.revision > health.revision => return,
            Some(_) => {}
            None => all.retain(|other, _| state.tenants.contains(other)),
        }
        all.insert(tenant.clone(), health);
    }
}
