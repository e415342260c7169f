//! The deployments that a change affects without naming them, so that a client can wait for them.

use api::v1;
use model::{Command, Deployment, DeploymentState, Name, ObjectKind, State};
use std::collections::BTreeSet;

/// Whether the change has outdated a secret of a pinned cluster.
fn renews_pin([before, after]: [&State; 2], tenant: &Name, row: &Deployment) -> bool {
    let was = before.deployment(tenant, &row.meta.name);
    after.has_outdated_pin(tenant, row)
        && was.is_some_and(|was| !before.has_outdated_pin(tenant, was))
}

/// Compares the states before and after the commands, both without open steps.
pub fn of_change([before, after]: [&State; 2], commands: &[Command]) -> v1::AffectedDeployments {
    let (mut tenants, mut named) = (BTreeSet::new(), BTreeSet::new());
    // The clusters of the commands, each with whether it has other hosts to offer.
    let mut clusters = Vec::<(&Name, &Name, bool)>::new();
    let (mut has_labels, mut changes_labels, mut has_places) = (false, false, false);
    for command in commands {
        let (tenant, draft, was) = match command {
            Command::ApplyDeployment { tenant, draft, .. } => {
                named.insert((tenant, &draft.name));
                tenants.insert(tenant);
                continue;
            }
            Command::ApplyCluster { tenant, draft, spec } => {
                let was = before.cluster(tenant, &draft.name);
                let is_other = was.is_none_or(|was| was.spec.members != spec.members);
                clusters.push((tenant, &draft.name, is_other));
                changes_labels |= was.is_none_or(|was| was.spec != *spec);
                (tenant, draft, was.map(|row| &row.meta))
            }
            Command::ApplyHost { tenant, draft, .. } => {
                let was = before.host(tenant, &draft.name).map(|row| &row.meta);
                let is_other = was.is_none_or(|was| was.labels != draft.labels);
                let cluster = after.cluster_of(tenant, &draft.name);
                clusters.extend(cluster.map(|cluster| (tenant, cluster, is_other)));
                (tenant, draft, was)
            }
            Command::ApplyObject { tenant, draft, spec } => {
                tenants.insert(tenant);
                if !matches!(spec.kind(), ObjectKind::Site | ObjectKind::Region) {
                    continue;
                }
                has_places = true;
                let was = before.objects.get(&(tenant.clone(), spec.kind(), draft.name.clone()));
                (tenant, draft, was.map(|row| &row.meta))
            }
            _ => continue,
        };
        tenants.insert(tenant);
        has_labels = true;
        changes_labels |= was.is_none_or(|was| was.labels != draft.labels);
    }
    // A repeated command waits like the first. A folder with deployments often repeats its clusters, and need not.
    let is_repeated = has_labels && !changes_labels && named.is_empty();
    // New labels wait behind a rollout that is under way.
    let delays_labels = |row: &Deployment| {
        (changes_labels || is_repeated)
            && (row.rollout.is_some() || row.state == DeploymentState::Deploying)
    };
    let mut all = BTreeSet::new();
    for (tenant, cluster, has_other_hosts) in clusters {
        let rows =
            after.deployments_on(tenant, cluster).filter_map(|name| after.deployment(tenant, name));
        let rows = rows.filter(|row| {
            let at = (tenant.clone(), row.meta.name.clone(), cluster.clone());
            let part = after.deployment_clusters.get(&at);
            has_other_hosts
                || (is_repeated || delays_labels(row))
                    && part.is_none_or(|part| may_await_labels(row, part))
        });
        all.extend(rows.map(|row| (tenant, &row.meta.name)));
    }
    for tenant in tenants {
        let rows = after.deployments_of(tenant).filter(|row| {
            let mut parts = after.deployment_clusters_of(tenant, &row.meta.name);
            before.deployment(tenant, &row.meta.name).map(work) != Some(work(row))
                || renews_pin([before, after], tenant, row)
                || has_places
                    && delays_labels(row)
                    && parts.any(|(_, part)| may_await_labels(row, part))
        });
        all.extend(rows.map(|row| (tenant, &row.meta.name)));
    }
    v1::AffectedDeployments { deployments: all.difference(&named).map(resource).collect() }
}

fn resource((tenant, name): &(&Name, &Name)) -> String {
    format!("tenants/{tenant}/deployments/{name}")
}

/// The facts of a deployment that differ once a change has given it something to do.
fn work(row: &Deployment) -> (u64, model::Revision, u64, bool) {
    (row.meta.generation, row.workload_revision, row.counts.total, row.rollout.is_some())
}

/// A failed update holds only the labels whose earlier values or overrides the cluster has kept.
fn may_await_labels(row: &Deployment, part: &model::DeploymentCluster) -> bool {
    row.rollout.as_ref().is_none_or(|rollout| !rollout.has_failed())
        || !part.pinned.is_empty()
        || *part.kept_labels != model::KeptLabels::default()
}
