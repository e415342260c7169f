//! Follows the hosts that lack a configuration, so that a look at its operation reads only the hosts that have changed.

use super::ConfigView;
use crate::{
    Cluster, Host, Maintenance, Name, Object, ObjectKind, Revision, State, Timestamp,
    state::table::Table,
};
use std::collections::{BTreeMap, BTreeSet};

/// The hosts of one tenant that lack a configuration. It is a cache: no decision depends on it.
#[derive(Default)]
pub struct DueHosts {
    /// The tables at the last update.
    hosts: Table<(Name, Name), Host>,
    clusters: Table<(Name, Name), Cluster>,
    /// By the name of the operation: its revision, and its hosts.
    by_operation: BTreeMap<Name, (Revision, BTreeSet<Name>)>,
}

impl DueHosts {
    /// Catches up with a state. Only a changed configuration costs a scan.
    pub fn update(&mut self, state: &State, tenant: &Name) {
        let mut before = std::mem::take(self);
        let changed = before.changed_hosts(state, tenant);
        for row in state.objects_of(tenant, ObjectKind::Operation) {
            let Some(view) = ConfigView::new(state, tenant, row) else { continue };
            let mut due = BTreeSet::new();
            let hosts: Vec<&Host> = match before.by_operation.remove(&row.meta.name) {
                Some((revision, known)) if revision == row.meta.revision => {
                    due.extend(known.into_iter().filter(|name| !changed.contains(name)));
                    changed.iter().filter_map(|name| state.host(tenant, name)).collect()
                }
                _ => state.hosts_of_tenant(tenant).collect(),
            };
            let lacking = hosts.into_iter().filter(|host| view.is_missing_on(host));
            due.extend(lacking.map(|host| host.meta.name.clone()));
            self.by_operation.insert(row.meta.name.clone(), (row.meta.revision, due));
        }
        if !self.by_operation.is_empty() {
            (self.hosts, self.clusters) = (state.hosts.clone(), state.clusters.clone());
        }
    }

    /// The hosts whose stamps may have changed. The labels of their clusters fill placeholders too.
    fn changed_hosts(&self, state: &State, tenant: &Name) -> BTreeSet<Name> {
        let mut names = BTreeSet::new();
        if self.by_operation.is_empty() {
            return names;
        }
        for ((of, name), _) in state.hosts.differences(&self.hosts) {
            names.extend((of == tenant).then(|| name.clone()));
        }
        for ((of, _), cluster) in state.clusters.differences(&self.clusters) {
            if of == tenant {
                names.extend(cluster.spec.members.iter().cloned());
            }
        }
        names
    }

    /// Whether an operation of any kind has a step in the state of the last update.
    pub fn has_steps(
        &self,
        state: &State,
        tenant: &Name,
        row: &Object,
        maintenance: &Maintenance<'_>,
        now: Timestamp,
    ) -> bool {
        let due = self.by_operation.get(&row.meta.name).map(|(_, hosts)| hosts);
        !state.operation_steps_among(tenant, row, due, maintenance, now).is_empty()
    }
}
