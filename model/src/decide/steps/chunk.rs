//! Chooses the clusters and hosts of one step.

use crate::{Cluster, Deployment, DeploymentWork, Name, PendingWork, State, Work, WorkCursor};
use std::{
    collections::BTreeSet,
    ops::Bound::{Excluded, Included, Unbounded},
};

/// The cost of a row that is written, if a look at a row that stays as it is costs 1.
const ROW: usize = 8;

/// The clusters and hosts of one step, in the order of their names.
pub(super) struct Chunk {
    pub(super) clusters: Vec<Name>,
    pub(super) hosts: Vec<Name>,
    /// The position after them.
    pub(super) to: WorkCursor,
}

/// The work of a pass, as far as its cost depends on it.
struct Pass<'a> {
    state: &'a State,
    tenant: &'a Name,
    /// The deployments with work, each with whether others require it.
    deployments: Vec<(&'a Deployment, bool)>,
    /// With labels to hand down, the number of all deployments.
    relabels: Option<usize>,
    /// The number of other pieces of work.
    others: usize,
}

impl Chunk {
    /// The next clusters and hosts that cost `rows` rows together; at least one, whatever it costs.
    pub(super) fn next(state: &State, tenant: &Name, pending: &PendingWork, rows: usize) -> Self {
        let pass = Pass::new(state, tenant, &pending.items);
        let mut chunk =
            Self { clusters: Vec::new(), hosts: Vec::new(), to: pending.cursor.clone() };
        let (budget, mut spent) = (rows.saturating_mul(ROW), 0_usize);
        let mut affords = |cost: usize| {
            let is_first = spent == 0;
            spent += cost;
            is_first || spent <= budget
        };
        let first = || Included((tenant.clone(), Name::first()));
        let after = |name: &Name| Excluded((tenant.clone(), name.clone()));
        let (clusters_from, hosts_from) = match &pending.cursor {
            WorkCursor::Start => (Some(first()), first()),
            WorkCursor::Cluster(name) => (Some(after(name)), first()),
            WorkCursor::Host(name) => (None, after(name)),
            WorkCursor::End => return chunk,
        };
        let clusters =
            clusters_from.into_iter().flat_map(|from| state.clusters.range((from, Unbounded)));
        for ((_, name), row) in clusters.take_while(|((of, _), _)| of == tenant) {
            if !affords(pass.cost(row)) {
                return chunk;
            }
            chunk.clusters.push(name.clone());
            chunk.to = WorkCursor::Cluster(name.clone());
        }
        let deletes = pending.items.iter().any(|work| {
            matches!(work, Work::Deletion | Work::Deployment(_, DeploymentWork::Volumes))
        });
        let hosts = state.hosts.range((hosts_from, Unbounded));
        let has_work = deletes || pass.relabels.is_some();
        for ((_, name), row) in hosts.take_while(|((of, _), _)| has_work && of == tenant) {
            let cost = if deletes {
                ROW * (1 + state.volumes_on(tenant, name).count())
            } else if state.lacks_site_labels(tenant, row) {
                ROW
            } else {
                1
            };
            if !affords(cost) {
                return chunk;
            }
            chunk.hosts.push(name.clone());
            chunk.to = WorkCursor::Host(name.clone());
        }
        Self { to: WorkCursor::End, ..chunk }
    }
}

impl<'a> Pass<'a> {
    fn new(state: &'a State, tenant: &'a Name, items: &'a BTreeSet<Work>) -> Self {
        let names: BTreeSet<&Name> = items.iter().filter_map(Work::deployment).collect();
        let deployments = names.into_iter().filter_map(|name| {
            Some((state.deployment(tenant, name)?, state.users_of(tenant, name).next().is_some()))
        });
        let others =
            items.iter().filter(|work| !matches!(work, Work::Labels | Work::Deployment(..)));
        Self {
            state,
            tenant,
            deployments: deployments.collect(),
            relabels: items.contains(&Work::Labels).then(|| state.deployments_of(tenant).count()),
            others: others.count(),
        }
    }

    /// The cost of all work on one cluster; at least 1.
    fn cost(&self, cluster: &Cluster) -> usize {
        let (state, tenant, name) = (self.state, self.tenant, &cluster.meta.name);
        let members = cluster.spec.members.len();
        let (mut present, mut new, mut providers) = (0, 0, 0);
        for (row, is_provider) in &self.deployments {
            let at = (tenant.clone(), row.meta.name.clone(), name.clone());
            if state.deployment_clusters.contains(&at) {
                present += 1;
            } else if row.spec.targets.includes(name, cluster) {
                new += 1;
            } else if *is_provider {
                providers += 1;
            }
        }
        // Providers may follow a user to the cluster.
        let mut rows = present + new + if present + new > 0 { providers } else { 0 };
        rows += self.others * (1 + members);
        let mut looks = 1 + self.deployments.len() - present - new;
        if let Some(deployments) = self.relabels {
            looks += members;
            if state.is_behind_sites(tenant, cluster) {
                rows += 1 + members + state.deployments_on(tenant, name).count();
                looks += deployments;
            }
        }
        rows * ROW + looks
    }
}
