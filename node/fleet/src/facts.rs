//! Facts about all clusters of a tenant, for a view that would read them again for each deployment.

use super::{FleetView, health::HostContacts};
use model::Name;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The facts about one cluster.
pub(crate) struct ClusterFacts {
    name: Name,
    pub(crate) reach: HostContacts,
    /// Whether any of its jobs has an error, or keeps failing.
    pub(crate) has_errors: bool,
}

/// The facts in the order of [`FleetView::clusters`].
pub struct FleetFacts {
    clusters: Vec<ClusterFacts>,
    /// The position that was found last. The rows of a deployment come in the same order, so most need no search.
    last: AtomicUsize,
}

impl FleetFacts {
    pub(crate) fn of(view: FleetView<'_>) -> Self {
        let clusters = view.clusters().map(|cluster| ClusterFacts {
            name: cluster.meta.name.clone(),
            reach: view.reach(cluster),
            has_errors: false,
        });
        let mut facts = Self { clusters: clusters.collect(), last: AtomicUsize::new(0) };
        for row in view.state.deployments_of(view.tenant) {
            let (state, name) = (view.state, &row.meta.name);
            let recurring = state.recurring_jobs(view.tenant, name, None, view.now);
            for (key, _) in state.jobs_with_errors(view.tenant, name, None).chain(recurring) {
                if let Some(position) = facts.position(&key.cluster) {
                    facts.clusters[position].has_errors = true;
                }
            }
        }
        facts
    }

    pub(crate) fn position(&self, cluster: &Name) -> Option<usize> {
        let last = self.last.load(Relaxed);
        let is_at = |at: &usize| self.clusters.get(*at).is_some_and(|own| own.name == *cluster);
        let search = || self.clusters.binary_search_by(|own| own.name.cmp(cluster)).ok();
        let position = [last, last + 1].into_iter().find(is_at).or_else(search)?;
        self.last.store(position, Relaxed);
        Some(position)
    }

    pub(crate) fn get(&self, cluster: &Name) -> Option<&ClusterFacts> {
        self.clusters.get(self.position(cluster)?)
    }
}
