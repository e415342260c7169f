//! Derives the workload of each job from its deployment; pure functions.

mod on_cluster;
mod sync;

pub use on_cluster::RESTARTS_HERE;
pub(crate) use on_cluster::{on_one_cluster, overridden};
pub(crate) use sync::{ReplicaEnd, SyncStep, keeps_place, step, superfluous};
pub use sync::{has_stopped, is_synced, is_update};

use crate::{
    Application, COMPOSE_ANNOTATION, Deployment, DeploymentSpec, JobKey, Name, Package,
    ReplicaMode, Revision, Slot, StartCondition, State, Value, Workload,
    catalog::sidecar::override_of,
    deployment::{settings::ProfileSelection, surge},
    state::index::in_contact,
};
use std::{collections::BTreeMap, sync::Arc};

/// The applications of a spec with their workloads, whose spec revision is 0. Empty if the package
/// does not exist.
pub(crate) fn applications(
    state: &State,
    tenant: &Name,
    spec: &DeploymentSpec,
) -> Vec<(Name, Workload)> {
    let Some(package) = state.package_of(tenant, spec) else { return Vec::new() };
    let choice = ProfileSelection::new(package, spec, []);
    let one = |application: &Application| {
        (application.name.clone(), workload(package, &choice.configured(application), spec))
    };
    package.applications.iter().map(one).collect()
}

/// Whether another application waits until this one has completed, and none until it is healthy.
fn is_one_shot(package: &Package, name: &Name) -> bool {
    let is_awaited_as = |condition: StartCondition| {
        package
            .applications
            .iter()
            .any(|other| other.process.depends_on.get(name) == Some(&condition))
    };
    is_awaited_as(StartCondition::Completed) && !is_awaited_as(StartCondition::Healthy)
}

pub(crate) fn workload(
    package: &Package,
    application: &Application,
    spec: &DeploymentSpec,
) -> Workload {
    let changes = override_of(&spec.overrides, &application.name, application.lead());
    let changes = changes.as_deref();
    let mut env: BTreeMap<String, Value> = application.env.clone();
    env.extend(changes.into_iter().flat_map(|changes| changes.env.clone()));
    env.extend(application.process.chart.secret_variables());
    let restarts = spec.restarts.saturating_add(spec.restarts_in("*", application.name.as_str()));
    if restarts > 0 {
        // Agents restart a job whose environment changed, and do not pass this variable on.
        env.insert("MUSTER_RESTARTS".into(), Value::Literal(restarts.to_string()));
    }
    // The number of stateless copies is not part of the workload: a change must restart none.
    let num_partitions = match application.serving.copies {
        ReplicaMode::Partitions => changes.and_then(|changes| changes.num_partitions),
        ReplicaMode::Stateless | ReplicaMode::EveryHost => None,
    };
    let mut process = application.process.clone();
    process.failover_without_data.0 = None;
    for migration in process.migrations.iter_mut() {
        migration.image = application.artifacts.get(&migration.name).copied();
    }
    if let Some(changes) = changes {
        changes.process.apply(application.driver, &mut process);
    }
    let mut serving = application.serving.clone();
    // A one-shot often has the image of a server, whose health check would turn its exit into a failure.
    if is_one_shot(package, &application.name) {
        serving.probes.readiness = None;
    }
    Workload {
        spec_revision: Revision::default(),
        version: application.version.clone(),
        driver: application.driver,
        num_partitions: num_partitions.unwrap_or(application.num_partitions),
        image: application.running_image().unwrap_or(crate::Digest([0; 32])),
        limits: changes.and_then(|changes| changes.limits).unwrap_or(application.limits),
        on_disconnect: application.on_disconnect,
        stop_grace_ms: application.stop_grace_ms,
        env,
        zones: application.zones.clone(),
        serving,
        process,
    }
}

impl State {
    /// Whether a spec may change the numbers of partitions. The replicas of a Compose service divide no work by their
    /// number, although each has data of its own.
    pub(crate) fn is_scalable(&self, tenant: &Name, spec: &DeploymentSpec) -> bool {
        let package = self.package_of(tenant, spec);
        !self.is_before(16)
            && package.is_some_and(|row| row.meta.annotations.contains_key(COMPOSE_ANNOTATION))
    }

    /// Whether an update of a job changes the number of partitions of such a spec.
    pub(crate) fn scales(&self, key: &JobKey, before: &Workload, next: &Workload) -> bool {
        before.num_partitions != next.num_partitions
            && self
                .deployment(&key.tenant, &key.deployment)
                .is_some_and(|row| self.is_scalable(&key.tenant, row.spec_at(next.spec_revision).1))
    }
}

/// Number of copies of an application on one cluster.
pub(crate) fn copies(
    state: &State,
    (tenant, row): (&Name, &Deployment),
    (cluster, application): (&Name, &Name),
    workload: &Workload,
) -> u64 {
    if !runs_on(state, (tenant, row), (cluster, application), workload) {
        return 0;
    }
    match workload.serving.copies {
        ReplicaMode::Partitions => workload.num_partitions.into(),
        ReplicaMode::Stateless => {
            let extra = surge::jobs(state, (tenant, row), (cluster, application), workload);
            u64::from(stateless_copies(row, application, workload)) + extra.count() as u64
        }
        ReplicaMode::EveryHost => {
            let at = (tenant, &row.meta.name, cluster, application);
            host_slots(state, at, workload).count() as u64
        }
    }
}

/// Whether the targets of an application include one of its deployment's clusters.
pub(crate) fn runs_on(
    state: &State,
    (tenant, row): (&Name, &Deployment),
    (cluster, application): (&Name, &Name),
    workload: &Workload,
) -> bool {
    let spec = row.spec_at(workload.spec_revision).1;
    let lead = workload.process.lead(application);
    !spec.has_own_targets()
        || state.cluster(tenant, cluster).is_some_and(|cluster| spec.runs_on(lead, cluster))
}

/// The hosts of a cluster that should have a copy of an application with one on every host. A host out of
/// contact counts only if it has one: it may never come.
fn host_slots<'a>(
    state: &'a State,
    (tenant, deployment, cluster, application): (&'a Name, &'a Name, &'a Name, &'a Name),
    workload: &'a Workload,
) -> impl Iterator<Item = JobKey> + 'a {
    let members = state.cluster(tenant, cluster).map(|row| &row.spec.members);
    let key = |host: &Name| JobKey {
        tenant: tenant.clone(),
        deployment: deployment.clone(),
        cluster: cluster.clone(),
        application: application.clone(),
        slot: Slot::Host(host.clone()),
    };
    members.into_iter().flatten().map(key).filter(|key| wants_copy(state, key, workload))
}

/// Whether a host of the cluster should have its copy of such an application.
fn wants_copy(state: &State, key: &JobKey, workload: &Workload) -> bool {
    let Slot::Host(name) = &key.slot else { return false };
    let Some(host) = state.host(&key.tenant, name) else { return false };
    let in_zone = || host.zone.as_ref().is_some_and(|zone| workload.zones.contains(zone));
    let has_copy = || state.jobs.get(key).is_some_and(|job| !job.placements.is_empty());
    (workload.zones.is_empty() || in_zone())
        && workload.process.missing_label(host).is_none()
        && (in_contact(host) || has_copy())
}

/// Number of stateless copies: that of the current spec, whichever spec the cluster runs.
pub(super) fn stateless_copies(row: &Deployment, application: &Name, workload: &Workload) -> u32 {
    let changes = row.spec.overrides.get(workload.process.lead(application));
    changes.and_then(|changes| changes.num_partitions).unwrap_or(workload.num_partitions)
}

/// Keys of the deployment's jobs that should exist, and of those that exist and must be removed, in
/// key order.
pub fn expected_jobs(state: &State, tenant: &Name, deployment: &Name) -> Vec<JobKey> {
    let parts = state.deployment_clusters_of(tenant, deployment);
    parts
        .flat_map(|((.., cluster), _)| expected_jobs_on(state, tenant, deployment, cluster))
        .collect()
}

/// [`expected_jobs`] of one cluster.
pub fn expected_jobs_on(
    state: &State,
    tenant: &Name,
    deployment: &Name,
    cluster: &Name,
) -> Vec<JobKey> {
    let there =
        state.jobs_of_deployment_cluster(tenant, deployment, cluster).map(|(key, _)| key.clone());
    let mut keys: Vec<JobKey> = there.collect();
    let at = (tenant.clone(), deployment.clone(), cluster.clone());
    let part = state.deployment_clusters.get(&at).filter(|part| part.targeted);
    let row = state.deployment(tenant, deployment);
    let wanted = row.filter(|row| row.meta.deletion.is_none() && !row.spec.is_stopped_on(cluster));
    if let (Some(row), Some(part)) = (wanted, part) {
        let workloads = state.workloads_of(tenant, deployment, row.revision_on(part));
        for ((.., application), workload) in workloads {
            let key = |slot| JobKey {
                tenant: tenant.clone(),
                deployment: deployment.clone(),
                cluster: cluster.clone(),
                application: application.clone(),
                slot,
            };
            let of = ((tenant, row), (cluster, application));
            if workload.serving.copies == ReplicaMode::EveryHost
                && runs_on(state, of.0, of.1, workload)
            {
                let at = (tenant, deployment, cluster, application);
                keys.extend(host_slots(state, at, workload));
            } else {
                let number = copies(state, of.0, of.1, workload) as u32;
                keys.extend((0..number).map(Slot::Partition).map(key));
                let extra = surge::slots(row, application, workload).map(Slot::Partition).map(key);
                keys.extend(extra.filter(|key| expected_workload(state, key).is_some()));
            }
        }
    }
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// The current workload of a job; `None` if it should not be active.
pub fn expected_workload(state: &State, key: &JobKey) -> Option<Arc<Workload>> {
    let JobKey { tenant, deployment, cluster, application, slot } = key;
    let row = state.deployments.get(&(tenant.clone(), deployment.clone()))?;
    let at = (tenant.clone(), deployment.clone(), cluster.clone());
    let part = state.deployment_clusters.get(&at)?;
    if row.meta.deletion.is_some() || !part.targeted || row.spec.is_stopped_on(cluster) {
        return None;
    }
    let revision = row.revision_on(part);
    let at = (tenant.clone(), deployment.clone(), revision, application.clone());
    let workload = state.index.workloads.get(&at)?;
    let is_wanted = match (slot, workload.serving.copies) {
        (Slot::Partition(n), ReplicaMode::Partitions) => *n < workload.num_partitions,
        (Slot::Partition(n), ReplicaMode::Stateless) => {
            *n < stateless_copies(row, application, workload)
                || surge::is_wanted(state, (row, key), workload)
        }
        (Slot::Host(host), ReplicaMode::EveryHost) => {
            let row = state.cluster(tenant, cluster);
            row.is_some_and(|row| row.spec.members.contains(host))
                && wants_copy(state, key, workload)
        }
        _ => false,
    };
    let at = (tenant.clone(), deployment.clone(), cluster.clone(), application.clone());
    (is_wanted && runs_on(state, (tenant, row), (cluster, application), workload)).then(|| {
        state.with_databases(
            (tenant, deployment, cluster),
            state.index.overridden.get(&at).unwrap_or(workload).clone(),
        )
    })
}
