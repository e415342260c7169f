//! Maps changed rows to the actors that must run. Only this module knows which kind of resource
//! concerns which actor.

use model::{DeploymentState, Key, Name, ObjectKind, Row, RowChange, State, WorkCursor};
use std::collections::{BTreeMap, BTreeSet};

/// The actors that must run after a change.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct WakeTargets {
    /// Control nodes changed, so ownership must be checked again.
    pub(crate) ownership: bool,
    /// Actors by tenant.
    pub(crate) tenants: BTreeMap<Name, TenantWakeTargets>,
}

/// The actors of one tenant that must run.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct TenantWakeTargets {
    /// The tenant actor must check all its deployments.
    pub(crate) own: bool,
    /// The tenant actor must look at its windows, operations and rollouts, as it does in each run.
    pub(crate) rollouts: bool,
    /// These cluster actors must run, and the tenant actor must check the deployments there.
    pub(crate) clusters: BTreeSet<Name>,
}

/// Adds the actors for `changes` to `route`. `state` is at the revision of the changes or a later
/// one.
pub(crate) fn route(state: &State, changes: &[RowChange], route: &mut WakeTargets) {
    for change in changes {
        match &change.key {
            Key::Node(_) => route.ownership = true,
            // Each report changes the counts of its deployment, and must not cost a look at all clusters.
            Key::Deployment(..) if is_only_summary(change) => {}
            // The actor takes one step after the other by itself, and the jobs wait for the last one.
            Key::Tenant(_) if is_only_step(change) => {}
            Key::Tenant(tenant) | Key::Deployment(tenant, _) | Key::Package(tenant, _, _) => {
                route.tenant(tenant).own = true;
            }
            // New volumes on any cluster have waited for it.
            Key::Host(tenant, _) if reveals_past(change) => route.all_clusters(state, tenant),
            // A fleet that connects again needs the processor for its sessions.
            Key::Host(..) if is_only_session(change) => {}
            // The host's current cluster, and former clusters whose jobs or volumes it still has.
            Key::Host(tenant, host) => {
                let jobs = state.jobs_on(tenant, host).map(|(key, _)| &key.cluster);
                let volumes = state.volumes_on(tenant, host).map(|(key, _)| &key.cluster);
                let clusters =
                    state.cluster_of(tenant, host).into_iter().chain(jobs).chain(volumes);
                route.tenant(tenant).clusters.extend(clusters.cloned());
            }
            Key::DeploymentCluster(tenant, ..)
                if (route.tenant(tenant).own || state.pending_work(tenant).is_some())
                    && only_begins(state, change) => {}
            Key::Cluster(tenant, cluster) | Key::DeploymentCluster(tenant, _, cluster) => {
                route.tenant(tenant).clusters.insert(cluster.clone());
            }
            Key::Job(key) => route.cluster(&key.tenant, &key.cluster),
            // Jobs may wait for it, and it may have a deadline.
            Key::Task(key) => route.cluster(&key.tenant, &key.cluster),
            Key::Volume(key) => route.cluster(&key.tenant, &key.cluster),
            // It has come for another architecture, for which jobs may be waiting.
            Key::Image(tenant, _) if change.before.is_some() && change.after.is_some() => {
                route.all_clusters(state, tenant);
            }
            // Its hosts may get other proxies, and other times for their windows.
            Key::Object(tenant, ObjectKind::Site, site) => {
                let hosts = state.hosts_at(tenant, site);
                let clusters = hosts.filter_map(|host| state.cluster_of(tenant, host));
                route.tenant(tenant).clusters.extend(clusters.cloned());
                route.tenant(tenant).rollouts = true;
            }
            // Jobs may wait for the secret of their own site.
            Key::Object(tenant, ObjectKind::Secret, secret) => {
                for (_, cluster) in state.sites_with_secret(tenant, secret) {
                    route.tenant(tenant).clusters.insert(cluster);
                }
            }
            // No plan for jobs reads them. They act through the rows of rollouts and hosts, which wake their clusters.
            Key::Object(tenant, ObjectKind::Window | ObjectKind::Operation, _) => {
                route.tenant(tenant).rollouts = true;
            }
            Key::Backup(key) if has_new_rehearsal(change) => {
                route.tenant(&key.tenant).rollouts = true
            }
            Key::Image(..)
            | Key::Binding(..)
            | Key::Token(_)
            | Key::Provider(_)
            | Key::Tombstone(..)
            | Key::Request(_)
            | Key::RemovedNode(_)
            | Key::Frozen(..)
            | Key::Alert(_)
            | Key::Delivery(..)
            | Key::Sync(..)
            | Key::Backup(_)
            | Key::ClusterList(..)
            | Key::Object(..)
            | Key::Content(..)
            | Key::Release(_)
            | Key::Run(_)
            | Key::TaskRun(..) => {}
        }
    }
}

/// Whether a cluster only gets work, which begins with the actor of the tenant. Its own actor runs when the jobs
/// change, and so not twice for each deployment on a fleet.
fn only_begins(state: &State, change: &RowChange) -> bool {
    let (Key::DeploymentCluster(tenant, deployment, cluster), Some(Row::DeploymentCluster(part))) =
        (&change.key, &change.after)
    else {
        return false;
    };
    let mut jobs = state.jobs_of_deployment_cluster(tenant, deployment, cluster);
    // Its jobs may wait for a host, and those of other deployments for a provider.
    matches!(part.state, DeploymentState::Deploying | DeploymentState::Updating)
        && jobs.all(|(_, job)| !job.placements.is_empty())
        && state.users_of(tenant, deployment).next().is_none()
}

/// Whether a tenant's recorded work has only advanced. After each pass the jobs of its deployments may change.
fn is_only_step(change: &RowChange) -> bool {
    let (Some(Row::Tenant(was)), Some(Row::Tenant(is))) = (&change.before, &change.after) else {
        return false;
    };
    let is_under_way = is.pending.as_deref().is_some_and(|work| work.cursor != WorkCursor::Start);
    was.pending.is_some() && is_under_way && was.meta == is.meta
}

/// Whether a host that a restored backup lacks has reported its data, or was given up.
fn reveals_past(change: &RowChange) -> bool {
    let is_unknown =
        |row: &Option<Row>| matches!(row, Some(Row::Host(host)) if host.has_unknown_past());
    is_unknown(&change.before) && !is_unknown(&change.after)
}

/// Whether a host has answered the order to rehearse an update.
fn has_new_rehearsal(change: &RowChange) -> bool {
    let id = |row: &Option<Row>| match row {
        Some(Row::Backup(record)) => {
            Some(record.rehearsals.results.get(&model::RehearsalKind::Update)?.0.id)
        }
        _ => None,
    };
    id(&change.before) != id(&change.after)
}

fn is_only_session(change: &RowChange) -> bool {
    matches!((&change.before, &change.after), (Some(Row::Host(was)), Some(Row::Host(is))) if is.differs_only_in_session(was))
}

/// Whether only the summary of a deployment changed. The rows that caused this wake their own actors.
fn is_only_summary(change: &RowChange) -> bool {
    let (Some(Row::Deployment(was)), Some(Row::Deployment(is))) = (&change.before, &change.after)
    else {
        return false;
    };
    (was.meta.generation, was.workload_revision) == (is.meta.generation, is.workload_revision)
        && (&was.meta.deletion, &was.rollout, &was.links)
            == (&is.meta.deletion, &is.rollout, &is.links)
        && (&was.restart, &was.pins) == (&is.restart, &is.pins)
        && was.targetless_since == is.targetless_since
        && was.spec == is.spec
}

impl WakeTargets {
    fn cluster(&mut self, tenant: &Name, cluster: &Name) {
        self.tenant(tenant).clusters.insert(cluster.clone());
    }

    fn all_clusters(&mut self, state: &State, tenant: &Name) {
        let all = state.clusters.iter().filter(|((of, _), _)| of == tenant);
        self.tenant(tenant).clusters.extend(all.map(|((_, name), _)| name.clone()));
    }

    fn tenant(&mut self, tenant: &Name) -> &mut TenantWakeTargets {
        self.tenants.entry(tenant.clone()).or_default()
    }
}
