//! The health of all clusters of a tenant. A node keeps it, and computes it again only for clusters whose rows change.

use super::FleetView;
use api::v1::Health;
use model::{Cluster, DeploymentCluster, DeploymentState, Name};
use node_core::{
    NodeContext,
    cluster_changes::changed_clusters,
    health::{ClusterHealth, TenantHealth},
};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

/// One pass over all rows is as fast as looking up those of one cluster in this many.
const LOOKUP_COST: usize = 4;
/// So many clusters or revisions are always read singly.
const FEW: usize = 64;

/// The clusters in the order of [`FleetView::clusters`].
pub struct FleetFacts {
    pub(crate) clusters: Arc<[ClusterHealth]>,
    /// The position that was found last. The rows of a deployment come in the same order, so most need no search.
    last: AtomicUsize,
}

impl FleetFacts {
    fn new(clusters: Arc<[ClusterHealth]>) -> Self {
        Self { clusters, last: AtomicUsize::new(0) }
    }

    /// Brings the health that a node keeps up to a view of its present state.
    pub fn kept(context: &NodeContext, view: FleetView<'_>) -> Self {
        let (FleetView { state, tenant, now, .. }, revision) = (view, view.state.globals.revision);
        let kept = context.health_of(state, tenant);
        let known = kept.get(tenant).filter(|known| {
            let behind = revision.0.checked_sub(known.revision.0);
            known.now <= now
                && behind.is_some_and(|behind| {
                    behind <= (FEW + known.clusters.len() / LOOKUP_COST) as u64
                })
        });
        let updated = known.and_then(|known| {
            let changed = changed_clusters(&context.ledger, state, tenant, known.revision)?;
            Some(Self::new(known.clusters).updated(view, &changed))
        });
        let facts = updated.unwrap_or_else(|| Self::of(view));
        kept.keep(state, tenant, TenantHealth { revision, now, clusters: facts.clusters.clone() });
        facts
    }

    /// These facts of an earlier view, after the rows of some clusters have changed.
    #[must_use]
    pub fn updated(self, view: FleetView<'_>, changed: &BTreeSet<Name>) -> Self {
        let due = changed.len() + self.clusters.iter().filter(|own| own.is_volatile()).count();
        if due == 0 {
            return self;
        }
        if due > FEW.max(self.clusters.len() / LOOKUP_COST) {
            return Self::of(view);
        }
        let view = FleetView { facts: None, ..view };
        let all = view.clusters().map(|cluster| {
            let name = &cluster.meta.name;
            let known = self.get(name).filter(|own| !own.is_volatile() && !changed.contains(name));
            known.cloned().unwrap_or_else(|| of_one(view, cluster))
        });
        Self::new(all.collect())
    }

    /// Reads the rows of each deployment in their order.
    pub fn of(view: FleetView<'_>) -> Self {
        let (FleetView { state, tenant, now, .. }, view) =
            (view, FleetView { facts: None, ..view });
        let mut all = Vec::from_iter(view.clusters().map(|cluster| by_hosts(view, cluster)));
        let of_hosts = Self::new(all.as_slice().into());
        for name in state.deployments_of(tenant).map(|row| &row.meta.name) {
            let recurring = state.recurring_jobs(tenant, name, None, now);
            for (key, _) in state.jobs_with_errors(tenant, name, None).chain(recurring) {
                let at = || (tenant.clone(), name.clone(), key.cluster.clone());
                if let Some(position) = of_hosts.position(&key.cluster) {
                    let own = &mut all[position];
                    own.has_errors = own.has_errors || state.deployment_clusters.contains(&at());
                }
            }
        }
        let of_jobs = Self::new(all.as_slice().into());
        let view = FleetView { facts: Some(&of_jobs), ..view };
        for name in state.deployments_of(tenant).map(|row| &row.meta.name) {
            for ((.., cluster), part) in state.deployment_clusters_of(tenant, name) {
                if let Some(position) = of_jobs.position(cluster) {
                    add_part(&mut all[position], part, view.of_part(name, cluster, part));
                }
            }
        }
        Self::new(all.into())
    }

    fn position(&self, cluster: &Name) -> Option<usize> {
        let last = self.last.load(Relaxed);
        let is_at = |at: &usize| self.clusters.get(*at).is_some_and(|own| own.name == *cluster);
        let search = || self.clusters.binary_search_by(|own| own.name.cmp(cluster)).ok();
        let position = [last, last + 1].into_iter().find(is_at).or_else(search)?;
        self.last.store(position, Relaxed);
        Some(position)
    }

    pub(crate) fn get(&self, cluster: &Name) -> Option<&ClusterHealth> {
        self.clusters.get(self.position(cluster)?)
    }
}

/// A cluster without its deployments.
fn by_hosts<'a>(view: FleetView<'a>, cluster: &'a Cluster) -> ClusterHealth {
    let reach = view.reach(cluster);
    ClusterHealth {
        name: cluster.meta.name.clone(),
        health: view.of_members(cluster, reach),
        reach,
        has_errors: false,
        may_fail: false,
        open_since: None,
        flaps: view.members(cluster).any(|host| host.outages.is_recurring(view.now)),
    }
}

/// Whether a deployment is on its way to run on a cluster.
pub(crate) fn is_open(part: &DeploymentCluster) -> bool {
    matches!(
        part.state,
        DeploymentState::Updating | DeploymentState::Deploying | DeploymentState::Down
    )
}

fn add_part(own: &mut ClusterHealth, part: &DeploymentCluster, health: Health) {
    if is_open(part) {
        own.open_since = own.open_since.into_iter().chain([part.status.since]).min();
    }
    let is_in_contact = own.reach.connected > 0;
    own.may_fail |= own.has_errors && (is_in_contact || part.state == DeploymentState::Running);
    // The hosts alone decide about a cluster without contact.
    if is_in_contact && health != Health::Idle {
        own.health = own.health.min(health);
    }
}

fn of_one<'a>(view: FleetView<'a>, cluster: &'a Cluster) -> ClusterHealth {
    let (FleetView { state, tenant, now, .. }, name) = (view, &cluster.meta.name);
    let has_errors = view.parts_on(name).any(|(deployment, _)| {
        let recurring = state.recurring_jobs(tenant, deployment, Some(name), now);
        state.jobs_with_errors(tenant, deployment, Some(name)).chain(recurring).next().is_some()
    });
    let mut own = ClusterHealth { has_errors, ..by_hosts(view, cluster) };
    for (deployment, part) in view.parts_on(name) {
        add_part(&mut own, part, view.of_part(deployment, name, part));
    }
    own
}
