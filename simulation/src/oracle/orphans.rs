//! (4) Every derived row has its owner after each entry. A job has a deployment on a cluster, and hosts; a
//! deployment on a cluster has both; nothing outlives its tenant.

use super::OracleResult;
use model::{Key, RowChange, State};

/// Checks the owners of all rows, if the entry created a row or removed an owner.
pub(super) fn none(state: &State, changes: &[RowChange]) -> OracleResult {
    let owners = |key: &Key| {
        matches!(
            key,
            Key::Tenant(_)
                | Key::Host(..)
                | Key::Cluster(..)
                | Key::Deployment(..)
                | Key::DeploymentCluster(..)
        )
    };
    let removed = changes.iter().any(|change| change.after.is_none() && owners(&change.key));
    let created = changes.iter().any(|change| change.before.is_none());
    if !removed && !created {
        return Ok(());
    }
    for (key, job) in state.jobs.iter() {
        let at = (key.tenant.clone(), key.deployment.clone(), key.cluster.clone());
        if !state.deployment_clusters.contains(&at) {
            return Err(format!("job {key} has no part"));
        }
        for placement in &job.placements {
            if state.host(&key.tenant, &placement.host).is_none() {
                return Err(format!("job {key} is on {}, which was deleted", placement.host));
            }
        }
    }
    for ((tenant, deployment, cluster), _) in state.deployment_clusters.iter() {
        let owned = state.deployment(tenant, deployment).is_some()
            && state.cluster(tenant, cluster).is_some();
        if !owned {
            return Err(format!("part {deployment} on {cluster} has no owner"));
        }
    }
    let hosts = state.hosts.iter().map(|((tenant, _), _)| tenant);
    let clusters = state.clusters.iter().map(|((tenant, _), _)| tenant);
    let deployments = state.deployments.iter().map(|((tenant, _), _)| tenant);
    let claims = state.volumes.iter().filter_map(|(key, _)| key.id.claim().map(|_| &key.tenant));
    match hosts
        .chain(clusters)
        .chain(deployments)
        .chain(claims)
        .find(|of| !state.tenants.contains(of))
    {
        Some(tenant) => Err(format!("something of tenant {tenant} outlived it")),
        None => Ok(()),
    }
}
