//! Target clusters of deployments, stored as `DeploymentCluster` rows. So a cluster that appears,
//! changes its labels or is deleted takes effect at once.

use super::{Decision, deployment::numbers};
use crate::{
    Cluster, Deployment, DeploymentCluster, DeploymentWork, Event, Name, ReplicaMode, State,
    Targets, Work, limits::JOBS_MAX, state::index::DeploymentClusterKey,
};
use std::collections::BTreeMap;

impl Decision<'_> {
    /// Updates the targets of one deployment, and of those that it requires.
    pub(super) fn retarget_deployment(&mut self, tenant: &Name, deployment: &Name) {
        // Providers follow the clusters of their users, so they wait if any user does.
        let mut waits = false;
        for name in self.state.with_providers(tenant, [deployment.clone()]) {
            let work = Work::of(&name, DeploymentWork::Targets);
            waits = waits || self.state.has_work(tenant, &work) || !self.targets_fit(tenant, &name);
            if waits {
                self.defer(tenant, work);
            } else {
                self.retarget_one(tenant, &name);
            }
            if name != *deployment {
                self.flag(tenant, &name);
            }
        }
    }

    fn targets_fit(&self, tenant: &Name, deployment: &Name) -> bool {
        self.state.deployment(tenant, deployment).is_none_or(|row| {
            let parts = self.state.deployment_clusters_of(tenant, deployment).map(|_| ());
            self.fits(parts.chain(possible_targets(&self.state, tenant, row).map(|_| ())))
        })
    }

    /// Updates deferred targets now if a check of the applied deployment may fail: that of a provider's version, or of
    /// the number of jobs. These checks read the targets.
    pub(super) fn retarget_for_checks(&mut self, tenant: &Name, user: &Name) {
        let state = &self.state;
        let may_fail = |name: &Name| {
            let Some(row) = state.deployment(tenant, name) else { return false };
            let package = state.package_of(tenant, &row.spec);
            let numbers = package.map(|package| numbers(&row.spec, package)).unwrap_or_default();
            let each: u64 = numbers.iter().map(|(_, number, _)| u64::from(*number)).sum();
            each.saturating_mul(state.clusters.len() as u64) > JOBS_MAX
                || name != user && state.is_barred(tenant, Some(row), row.stable_spec())
        };
        let is_deferred =
            |name: &&Name| state.has_work(tenant, &Work::of(name, DeploymentWork::Targets));
        if state.with_providers(tenant, [user.clone()]).iter().filter(is_deferred).any(may_fail) {
            self.at_once(tenant);
        }
    }

    /// Follows a user that has left a cluster. Deferred targets count, because another user may be about to come.
    pub(super) fn retarget_providers(&mut self, tenant: &Name, mut all: Vec<Name>, cluster: &Name) {
        if let Some(pending) = self.state.pending_work(tenant).filter(|_| !all.is_empty()) {
            all.extend(
                pending.items.iter().chain(&pending.later).filter_map(Work::retargeted).cloned(),
            );
        }
        self.retarget_on(tenant, all, cluster);
    }

    fn retarget_one(&mut self, tenant: &Name, deployment: &Name) {
        let Some(row) = self.state.deployment(tenant, deployment) else { return };
        let mut clusters: BTreeMap<Name, bool> = self
            .state
            .deployment_clusters_of(tenant, deployment)
            .map(|((_, _, cluster), _)| (cluster.clone(), false))
            .collect();
        for cluster in possible_targets(&self.state, tenant, row) {
            if is_target(&self.state, tenant, row, cluster) {
                clusters.insert(cluster.meta.name.clone(), true);
            }
        }
        for (cluster, targeted) in clusters {
            self.set_target(tenant, deployment, &cluster, targeted);
        }
        self.set_targetless(tenant, deployment, &Name::first());
    }

    /// Updates the targets of all deployments for one cluster.
    pub(super) fn retarget_cluster(&mut self, tenant: &Name, cluster: &Name) {
        let all = self.state.deployments_of(tenant).map(|row| row.meta.name.clone());
        self.retarget_on(tenant, all.collect(), cluster);
    }

    /// Updates the targets of some deployments, and of those that they require, for one cluster.
    pub(super) fn retarget_on(&mut self, tenant: &Name, deployments: Vec<Name>, cluster: &Name) {
        for deployment in self.state.with_providers(tenant, deployments) {
            let rows =
                self.state.deployment(tenant, &deployment).zip(self.state.cluster(tenant, cluster));
            let targeted =
                rows.is_some_and(|(row, here)| is_target(&self.state, tenant, row, here));
            if self.set_target(tenant, &deployment, cluster, targeted) {
                self.set_targetless(tenant, &deployment, cluster);
            }
        }
    }

    fn set_target(
        &mut self,
        tenant: &Name,
        deployment: &Name,
        cluster: &Name,
        targeted: bool,
    ) -> bool {
        let at = (tenant.clone(), deployment.clone(), cluster.clone());
        let part = self.state.deployment_clusters.get(&at);
        if part.is_none() && !targeted {
            return false;
        }
        let mut num_partitions = BTreeMap::new();
        if targeted {
            let row = self.state.deployment(tenant, deployment);
            let runs = row.map(|row| match part.filter(|part| part.targeted) {
                Some(part) => row.revision_on(part),
                None => {
                    row.rollout.as_ref().map_or(row.workload_revision, |rollout| rollout.stable)
                }
            });
            let revisions = row.map(|row| row.workload_revision).into_iter().chain(runs);
            let workloads = revisions
                .flat_map(|revision| self.state.workloads_of(tenant, deployment, revision));
            for ((.., application), workload) in workloads {
                if workload.serving.copies == ReplicaMode::Partitions {
                    let number = workload.num_partitions;
                    num_partitions.entry(application.clone()).or_insert(number);
                }
            }
        }
        let known = part.is_some_and(|part| {
            let frozen = |name| part.num_partitions.contains_key(name);
            part.targeted == targeted && num_partitions.keys().all(frozen)
        });
        if !known {
            let (tenant, deployment, cluster) = at;
            self.emit(Event::DeploymentClusterTargeted {
                tenant,
                deployment,
                cluster,
                targeted,
                num_partitions,
            });
        }
        !known
    }

    fn set_targetless(&mut self, tenant: &Name, deployment: &Name, changed: &Name) {
        let at = (tenant.clone(), deployment.clone(), changed.clone());
        let targetless = !has_target(&self.state, &at);
        let Some(row) = self.state.deployment(tenant, deployment) else { return };
        if row.targetless_since.is_some() != targetless {
            let (tenant, deployment) = (tenant.clone(), deployment.clone());
            self.emit(Event::DeploymentTargetless { tenant, deployment, targetless });
        }
    }
}

/// Whether a deployment has any target. The search goes both ways from one cluster, so that it stays short while a fleet
/// leaves the deployment cluster by cluster.
fn has_target(state: &State, from: &DeploymentClusterKey) -> bool {
    let own = |(at, part): (&DeploymentClusterKey, &DeploymentCluster)| {
        (at.0 == from.0 && at.1 == from.1).then_some(part.targeted)
    };
    let mut later = state.deployment_clusters.range(from.clone()..).map_while(own).fuse();
    let mut earlier = state.deployment_clusters.range(..from.clone()).rev().map_while(own).fuse();
    loop {
        match (later.next(), earlier.next()) {
            (Some(true), _) | (_, Some(true)) => return true,
            (None, None) => return false,
            _ => {}
        }
    }
}

/// The clusters that a deployment names, or all if it selects them or follows its users.
fn possible_targets<'a>(
    state: &'a State,
    tenant: &'a Name,
    row: &'a Deployment,
) -> impl Iterator<Item = &'a Cluster> {
    let is_provider = state.users_of(tenant, &row.meta.name).next().is_some();
    let named = match &row.spec.targets {
        Targets::Clusters(names) if !is_provider => Some(names),
        _ => None,
    };
    let all = named.is_none().then(|| state.clusters_of(tenant));
    let named = named.into_iter().flatten().filter_map(move |name| state.cluster(tenant, name));
    named.chain(all.into_iter().flatten())
}

/// Whether a cluster is a target of a deployment.
fn is_target(state: &State, tenant: &Name, deployment: &Deployment, cluster: &Cluster) -> bool {
    if cluster.meta.deletion.is_some() || deployment.meta.deletion.is_some() {
        return false;
    }
    state.is_meant_for(tenant, Some(deployment), &deployment.spec, cluster)
        && !state.is_held(tenant, deployment, cluster)
}
