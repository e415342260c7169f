//! All rows of the state, with their keys and their hash.

use crate::{
    JobKey, Key, Name, Row, State, Table,
    state::hash::row_hash,
    state::index::{DeploymentClusterKey, ScopedName},
};
use std::{hash::Hash, sync::Arc};

impl State {
    /// The hash of all rows and of the globals but `applied_index`, which decisions do not depend
    /// on. Replicas with equal states have equal hashes.
    pub fn hash(&self) -> u128 {
        let globals = &self.globals;
        let globals = (
            globals.revision,
            globals.time,
            globals.feature_level,
            globals.requests_from,
            globals.clock_behind_ms,
            globals.filled_since,
            globals.typed_since,
            globals.pinned_since,
            globals.unprivileged_since,
        );
        row_hash(&globals, &(self.rows_hash(), self.requests.hash()))
    }

    /// The hash of all resource rows, without the globals and the remembered answers: a rejected
    /// command does not change it.
    pub fn rows_hash(&self) -> u128 {
        let tables = [
            self.tenants.hash(),
            self.hosts.hash(),
            self.clusters.hash(),
            self.images.hash(),
            self.packages.hash(),
            self.deployments.hash(),
            self.deployment_clusters.hash(),
            self.jobs.hash(),
            self.bindings.hash(),
            self.tokens.hash(),
            self.nodes.hash(),
            self.tombstones.hash(),
        ];
        // Later tables count only once they have rows, so that the hashes of older stored states
        // stay valid.
        let hash = if self.removed_nodes.is_empty() {
            row_hash(&(), &tables)
        } else {
            row_hash(&(), &(tables, self.removed_nodes.hash()))
        };
        let later = [
            (self.frozen.is_empty(), self.frozen.hash()),
            (self.objects.is_empty(), self.objects.hash()),
            (self.contents.is_empty(), self.contents.hash()),
            (self.releases.is_empty(), self.releases.hash()),
            (self.runs.is_empty(), self.runs.hash()),
            (self.volumes.is_empty(), self.volumes.hash()),
            (self.tasks.is_empty(), self.tasks.hash()),
            (self.task_runs.is_empty(), self.task_runs.hash()),
            (self.alerts.is_empty(), self.alerts.hash()),
            (self.deliveries.is_empty(), self.deliveries.hash()),
            (self.providers.is_empty(), self.providers.hash()),
            (self.syncs.is_empty(), self.syncs.hash()),
            (self.cluster_lists.is_empty(), self.cluster_lists.hash()),
            (self.backups.is_empty(), self.backups.hash()),
        ];
        later
            .into_iter()
            .filter(|(is_empty, _)| !is_empty)
            .fold(hash, |hash, (_, table)| row_hash(&(), &(hash, table)))
    }

    /// The length of [`State::rows`], without a scan.
    pub fn rows_count(&self) -> usize {
        let counts = [
            self.tenants.len(),
            self.hosts.len(),
            self.clusters.len(),
            self.images.len(),
            self.packages.len(),
            self.deployments.len(),
            self.deployment_clusters.len(),
            self.jobs.len(),
            self.bindings.len(),
            self.tokens.len(),
            self.nodes.len(),
            self.tombstones.len(),
            self.requests.len(),
            self.removed_nodes.len(),
            self.frozen.len(),
            self.objects.len(),
            self.contents.len(),
            self.releases.len(),
            self.runs.len(),
            self.volumes.len(),
            self.tasks.len(),
            self.task_runs.len(),
            self.alerts.len(),
            self.deliveries.len(),
            self.providers.len(),
            self.syncs.len(),
            self.cluster_lists.len(),
            self.backups.len(),
        ];
        counts.iter().sum()
    }

    /// All rows in key order.
    pub fn rows(&self) -> impl Iterator<Item = (Key, Row)> + '_ {
        let pair =
            |make: fn(Name, Name) -> Key| move |(a, b): &ScopedName| make(a.clone(), b.clone());
        let triple = |make: fn(Name, Name, Name) -> Key| {
            move |(a, b, c): &DeploymentClusterKey| make(a.clone(), b.clone(), c.clone())
        };
        each(&self.tenants, |name: &Name| Key::Tenant(name.clone()), Row::Tenant)
            .chain(each(&self.hosts, pair(Key::Host), Row::Host))
            .chain(each(&self.clusters, pair(Key::Cluster), Row::Cluster))
            .chain(each(&self.images, |(a, b)| Key::Image(a.clone(), *b), Row::Image))
            .chain(each(
                &self.packages,
                |(a, b, c)| Key::Package(a.clone(), b.clone(), c.clone()),
                Row::Package,
            ))
            .chain(each(&self.deployments, pair(Key::Deployment), Row::Deployment))
            .chain(each(
                &self.deployment_clusters,
                triple(Key::DeploymentCluster),
                Row::DeploymentCluster,
            ))
            .chain(each(&self.jobs, |key: &JobKey| Key::Job(key.clone()), Row::Job))
            .chain(each(&self.bindings, |(a, b)| Key::Binding(a.clone(), b.clone()), Row::Binding))
            .chain(each(&self.tokens, |id: &Name| Key::Token(id.clone()), Row::Token))
            .chain(each(&self.nodes, |id| Key::Node(*id), Row::Node))
            .chain(each(&self.tombstones, pair(Key::Tombstone), Row::Tombstone))
            .chain(each(
                &self.requests,
                |id| Key::Request(crate::RequestId::clone(id)),
                Row::Request,
            ))
            .chain(each(&self.removed_nodes, |id| Key::RemovedNode(*id), Row::RemovedNode))
            .chain(each(&self.frozen, pair(Key::Frozen), Row::Frozen))
            .chain(each(
                &self.objects,
                |(a, kind, b)| Key::Object(a.clone(), *kind, b.clone()),
                Row::Object,
            ))
            .chain(each(
                &self.contents,
                |(a, b, c)| Key::Content(a.clone(), b.clone(), c.clone()),
                Row::Content,
            ))
            .chain(each(&self.releases, |key| Key::Release(key.clone()), Row::Release))
            .chain(each(&self.runs, |key| Key::Run(key.clone()), Row::Run))
            .chain(each(&self.volumes, |key| Key::Volume(key.clone()), Row::Volume))
            .chain(each(&self.tasks, |key| Key::Task(key.clone()), Row::Task))
            .chain(each(&self.task_runs, |(key, n)| Key::TaskRun(key.clone(), *n), Row::TaskRun))
            .chain(each(&self.alerts, |key| Key::Alert(key.clone()), Row::Alert))
            .chain(each(&self.deliveries, pair(Key::Delivery), Row::Delivery))
            .chain(each(&self.providers, |name: &Name| Key::Provider(name.clone()), Row::Provider))
            .chain(each(&self.syncs, pair(Key::Sync), Row::Sync))
            .chain(each(
                &self.cluster_lists,
                |(a, n)| Key::ClusterList(a.clone(), *n),
                Row::ClusterList,
            ))
            .chain(each(&self.backups, |key| Key::Backup(key.clone()), Row::Backup))
    }

    /// One row.
    pub fn row(&self, key: &Key) -> Option<Row> {
        let pair = |a: &Name, b: &Name| (a.clone(), b.clone());
        match key {
            Key::Tenant(a) => self.tenants.get_arc(a).cloned().map(Row::Tenant),
            Key::Host(a, b) => self.hosts.get_arc(&pair(a, b)).cloned().map(Row::Host),
            Key::Cluster(a, b) => self.clusters.get_arc(&pair(a, b)).cloned().map(Row::Cluster),
            Key::Image(a, b) => self.images.get_arc(&(a.clone(), *b)).cloned().map(Row::Image),
            Key::Package(a, b, c) => {
                let at = (a.clone(), b.clone(), c.clone());
                self.packages.get_arc(&at).cloned().map(Row::Package)
            }
            Key::Deployment(a, b) => {
                self.deployments.get_arc(&pair(a, b)).cloned().map(Row::Deployment)
            }
            Key::DeploymentCluster(a, b, c) => {
                let at = (a.clone(), b.clone(), c.clone());
                self.deployment_clusters.get_arc(&at).cloned().map(Row::DeploymentCluster)
            }
            Key::Job(key) => self.jobs.get_arc(key).cloned().map(Row::Job),
            Key::Binding(a, b) => {
                self.bindings.get_arc(&(a.clone(), b.clone())).cloned().map(Row::Binding)
            }
            Key::Token(a) => self.tokens.get_arc(a).cloned().map(Row::Token),
            Key::Node(id) => self.nodes.get_arc(id).cloned().map(Row::Node),
            Key::Tombstone(a, b) => {
                self.tombstones.get_arc(&pair(a, b)).cloned().map(Row::Tombstone)
            }
            Key::Request(id) => self.requests.get_arc(id).cloned().map(Row::Request),
            Key::RemovedNode(id) => self.removed_nodes.get_arc(id).cloned().map(Row::RemovedNode),
            Key::Frozen(a, b) => self.frozen.get_arc(&pair(a, b)).cloned().map(Row::Frozen),
            Key::Object(a, kind, b) => {
                self.objects.get_arc(&(a.clone(), *kind, b.clone())).cloned().map(Row::Object)
            }
            Key::Release(key) => self.releases.get_arc(key).cloned().map(Row::Release),
            Key::Run(key) => self.runs.get_arc(key).cloned().map(Row::Run),
            Key::Volume(key) => self.volumes.get_arc(key).cloned().map(Row::Volume),
            Key::Task(key) => self.tasks.get_arc(key).cloned().map(Row::Task),
            Key::TaskRun(key, n) => {
                self.task_runs.get_arc(&(key.clone(), *n)).cloned().map(Row::TaskRun)
            }
            Key::Backup(key) => self.backups.get_arc(key).cloned().map(Row::Backup),
            Key::Alert(key) => self.alerts.get_arc(key).cloned().map(Row::Alert),
            Key::Delivery(a, b) => self.deliveries.get_arc(&pair(a, b)).cloned().map(Row::Delivery),
            Key::Provider(a) => self.providers.get_arc(a).cloned().map(Row::Provider),
            Key::Sync(a, b) => self.syncs.get_arc(&pair(a, b)).cloned().map(Row::Sync),
            Key::ClusterList(a, n) => {
                self.cluster_lists.get_arc(&(a.clone(), *n)).cloned().map(Row::ClusterList)
            }
            Key::Content(a, b, c) => {
                let at = (a.clone(), b.clone(), c.clone());
                self.contents.get_arc(&at).cloned().map(Row::Content)
            }
        }
    }
}

/// The rows of one table.
fn each<'a, K, V>(
    table: &'a Table<K, V>,
    key: impl Fn(&K) -> Key + 'a,
    row: fn(Arc<V>) -> Row,
) -> impl Iterator<Item = (Key, Row)> + 'a
where
    K: Ord + Clone + Hash,
    V: Clone + Hash,
{
    table.iter_arc().map(move |(at, value)| (key(at), row(value.clone())))
}
