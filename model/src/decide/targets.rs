//! Target clusters of deployments, stored as `DeploymentCluster` rows. So a cluster that appears,
//! changes its labels or is deleted takes effect at once.

use super::Decision;
use crate::{Cluster, Copies, Deployment, Event, Name, State};
use std::collections::BTreeMap;

impl Decision<'_> {
    /// Updates the targets of one deployment.
    pub(super) fn retarget_deployment(&mut self, tenant: &Name, deployment: &Name) {
        let Some(row) = self.state.deployment(tenant, deployment) else { return };
        let mut clusters: BTreeMap<Name, bool> = self
            .state
            .deployment_clusters_of(tenant, deployment)
            .map(|((_, _, cluster), _)| (cluster.clone(), false))
            .collect();
        let start = (tenant.clone(), Name::first());
        let all = self.state.clusters.range(start..).take_while(|((of, _), _)| of == tenant);
        for ((_, name), cluster) in all {
            if is_target(&self.state, tenant, row, cluster) {
                clusters.insert(name.clone(), true);
            }
        }
        for (cluster, targeted) in clusters {
            self.set_target(tenant, deployment, &cluster, targeted);
        }
        self.set_targetless(tenant, deployment);
    }

    /// Updates the targets of all deployments for one cluster.
    pub(super) fn retarget_cluster(&mut self, tenant: &Name, cluster: &Name) {
        let row = self.state.cluster(tenant, cluster);
        let start = (tenant.clone(), Name::first());
        let all = self.state.deployments.range(start..).take_while(|((of, _), _)| of == tenant);
        let wanted: Vec<(Name, bool)> = all
            .map(|((_, name), deployment)| {
                let targeted =
                    row.is_some_and(|row| is_target(&self.state, tenant, deployment, row));
                (name.clone(), targeted)
            })
            .collect();
        for (deployment, targeted) in wanted {
            if self.set_target(tenant, &deployment, cluster, targeted) {
                self.set_targetless(tenant, &deployment);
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
                None => row.rollout.as_ref().map_or(row.workload_revision, |it| it.stable),
            });
            let revisions = row.map(|row| row.workload_revision).into_iter().chain(runs);
            let workloads =
                revisions.flat_map(|it| self.state.workloads_of(tenant, deployment, it));
            for ((.., application), workload) in workloads {
                if workload.serving.copies == Copies::Partitions {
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

    fn set_targetless(&mut self, tenant: &Name, deployment: &Name) {
        let targetless =
            !self.state.deployment_clusters_of(tenant, deployment).any(|(_, part)| part.targeted);
        let Some(row) = self.state.deployment(tenant, deployment) else { return };
        if row.targetless_since.is_some() != targetless {
            let (tenant, deployment) = (tenant.clone(), deployment.clone());
            self.emit(Event::DeploymentTargetless { tenant, deployment, targetless });
        }
    }
}

/// Whether a cluster is a target of a deployment.
fn is_target(state: &State, tenant: &Name, deployment: &Deployment, cluster: &Cluster) -> bool {
    if cluster.meta.deletion.is_some() || deployment.meta.deletion.is_some() {
        return false;
    }
    deployment.spec.targets.includes(&cluster.meta.name, cluster)
        && !state.is_held(tenant, deployment, cluster)
}
