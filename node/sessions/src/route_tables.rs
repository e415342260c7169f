//! The routing tables of clusters, which the sessions of their hosts share.
//!
//! A table is built by the first session that needs a newer one, and lives as long as a session has it.

use api::{
    convert::route::{changes, table_to_proto},
    v1,
};
use model::{Name, Revision, RoutingTable, State};
use node_core::rows::HostKey;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering},
    },
};
use storage::lock;

/// Earlier tables for which a table keeps its changes. The sessions of a cluster are woken together, so they have few.
const BASES_MAX: usize = 16;

/// One version of a table.
#[derive(Default)]
pub(crate) struct TableVersion {
    /// Unique on this node; 0 for the empty table that a session begins with.
    number: u64,
    /// The revision of its state.
    pub(crate) revision: Revision,
    /// Its content, without a revision.
    pub(crate) table: v1::RoutingTable,
    /// The hosts that need a table of their own, because only they reach their ports on loopback.
    loopback_hosts: BTreeSet<Name>,
    /// Keeps the table of the cluster from being built again by each of those hosts.
    _of_cluster: Option<Arc<TableVersion>>,
    /// The changes since earlier tables, by their numbers.
    changes: Mutex<BTreeMap<u64, Option<v1::RoutingChanges>>>,
}

impl TableVersion {
    pub(crate) fn is_empty(&self) -> bool {
        self.table.routes.is_empty() && self.table.applications.is_empty()
    }

    /// The changes since an earlier table, without revisions; `None` if there are none.
    pub(crate) fn changes_since(&self, base: &Self) -> Option<v1::RoutingChanges> {
        if self.number == base.number {
            return None;
        }
        let mut known = lock(&self.changes);
        if known.len() >= BASES_MAX && !known.contains_key(&base.number) {
            known.pop_first();
        }
        known
            .entry(base.number)
            .or_insert_with(|| changes::between(&base.table, &self.table))
            .clone()
    }
}

/// The newest table of each cluster with several hosts.
#[derive(Default)]
pub(crate) struct RouteTables {
    clusters: Mutex<BTreeMap<(Name, Name), Weak<TableVersion>>>,
    /// Number of tables built so far.
    pub(crate) built: AtomicU64,
}

impl RouteTables {
    /// The table of a host, at revision `needed` or a later one. `state` is at least that new.
    pub(crate) fn of_host(
        &self,
        state: &State,
        (tenant, host): &HostKey,
        needed: Revision,
    ) -> Arc<TableVersion> {
        let has_neighbours = |cluster: &&Name| {
            state.cluster(tenant, cluster).is_some_and(|row| row.spec.members.len() > 1)
        };
        let cluster = state.routed_cluster(tenant, host).filter(has_neighbours);
        match cluster.map(|cluster| self.of_cluster(state, (tenant, cluster), needed)) {
            Some(shared) if !shared.loopback_hosts.contains(host) => shared,
            shared => {
                let own = self.version(state, &state.routing_table(tenant, host));
                Arc::new(TableVersion { _of_cluster: shared, ..own })
            }
        }
    }

    fn of_cluster(
        &self,
        state: &State,
        (tenant, cluster): (&Name, &Name),
        needed: Revision,
    ) -> Arc<TableVersion> {
        let key = (tenant.clone(), cluster.clone());
        let mut clusters = lock(&self.clusters);
        let known = clusters.get(&key).and_then(Weak::upgrade);
        if let Some(known) = known.filter(|known| known.revision >= needed) {
            return known;
        }
        let mut loopback_hosts = BTreeSet::new();
        let table = state.cluster_routing_table(tenant, cluster, &mut |host| {
            loopback_hosts.insert(host.clone());
            false
        });
        let built = Arc::new(TableVersion { loopback_hosts, ..self.version(state, &table) });
        // Clusters without sessions are forgotten whenever the map has doubled.
        if clusters.insert(key, Arc::downgrade(&built)).is_none()
            && clusters.len().is_power_of_two()
        {
            clusters.retain(|_, table| table.strong_count() > 0);
        }
        built
    }

    fn version(&self, state: &State, table: &RoutingTable) -> TableVersion {
        TableVersion {
            number: self.built.fetch_add(1, Ordering::Relaxed) + 1,
            revision: state.globals.revision,
            table: table_to_proto(table),
            ..TableVersion::default()
        }
    }
}
