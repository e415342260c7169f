//! Maps changed rows to the actors that must run. Only this module knows which kind of resource
//! concerns which actor.

use model::{
    DeploymentState, Key, Name, ObjectKind, Row, RowChange, State, Tenant, Work, WorkCursor,
};
use std::collections::BTreeSet;

/// The actors that must run after a change.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct WakeTargets {
    /// Control nodes changed, so ownership must be checked again.
    pub(crate) ownership: bool,
    /// The changed parts of tenants. Each makes the actor of its tenant run.
    pub(crate) parts: BTreeSet<(Name, TenantPart)>,
}

/// A changed part of a tenant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TenantPart {
    /// Its windows, operations, rollouts or steps, which its actor looks at in each run.
    Rollouts,
    /// All its deployments.
    Deployments,
    /// All deployments on a cluster. The actor of that cluster must run too.
    Cluster(Name),
    /// One deployment, on all clusters or on one. The actor of that one must run too.
    Jobs(Name, Option<Name>),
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
            Key::Tenant(tenant) => route.tenant_changed(state, tenant, change),
            Key::Deployment(tenant, name) => route.jobs(state, (tenant, name), None),
            // No job has it yet.
            Key::Package(..) if change.before.is_none() => {}
            Key::Package(tenant, ..) => route.add(tenant, TenantPart::Deployments),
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
                clusters.for_each(|cluster| route.cluster(tenant, cluster));
            }
            Key::DeploymentCluster(tenant, name, _)
                if (route
                    .parts
                    .contains(&(tenant.clone(), TenantPart::Jobs(name.clone(), None)))
                    || state.is_in_steps(tenant, name))
                    && only_begins(state, change) => {}
            Key::DeploymentCluster(tenant, name, cluster) if change.after.is_some() => {
                route.jobs(state, (tenant, name), Some(cluster));
            }
            Key::Cluster(tenant, cluster) | Key::DeploymentCluster(tenant, _, cluster) => {
                route.cluster(tenant, cluster);
            }
            Key::Job(key) if keeps_orders(change) => {
                route.jobs(state, (&key.tenant, &key.deployment), Some(&key.cluster));
            }
            Key::Job(key) => route.cluster(&key.tenant, &key.cluster),
            // Jobs may wait for it, and it may have a deadline.
            Key::Task(key) => route.cluster(&key.tenant, &key.cluster),
            Key::Volume(key) => route.cluster(&key.tenant, &key.cluster),
            // It has come for another architecture, for which jobs may be waiting.
            Key::Image(tenant, _) if change.before.is_some() && change.after.is_some() => {
                route.all_clusters(state, tenant);
            }
            Key::Object(tenant, kind, name) => route.object(state, tenant, *kind, name),
            Key::Backup(key) if has_new_rehearsal(change) => {
                route.add(&key.tenant, TenantPart::Rollouts)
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

/// Whether a job is new and has no host, or runs on under the same orders. It then takes and frees nothing on its host.
fn keeps_orders(change: &RowChange) -> bool {
    let Some(Row::Job(is)) = &change.after else { return false };
    let Some(Row::Job(was)) = &change.before else { return is.placements.is_empty() };
    (was.active, &was.workload, was.placements.len())
        == (is.active, &is.workload, is.placements.len())
        && was.placements.iter().zip(&is.placements).all(|(was, is)| {
            is.scheduled.active && (&was.host, &was.scheduled) == (&is.host, &is.scheduled)
        })
}

/// Whether a tenant's recorded work has only advanced. After each pass the jobs of its deployments may change.
fn is_only_step(change: &RowChange) -> bool {
    let (Some(Row::Tenant(was)), Some(Row::Tenant(is))) = (&change.before, &change.after) else {
        return false;
    };
    was.meta == is.meta
        && was.pending.as_deref().zip(is.pending.as_deref()).is_some_and(|(was, is)| {
            is.cursor != WorkCursor::Start && (&was.items, &was.later) == (&is.items, &is.later)
        })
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
    /// Adds the jobs of a deployment, on one cluster or on all. Those of any other one may wait for a provider.
    fn jobs(&mut self, state: &State, (tenant, name): (&Name, &Name), cluster: Option<&Name>) {
        let is_provider = state.users_of(tenant, name).next().is_some();
        match cluster {
            Some(cluster) if is_provider => self.cluster(tenant, cluster),
            None if is_provider => self.add(tenant, TenantPart::Deployments),
            _ => self.add(tenant, TenantPart::Jobs(name.clone(), cluster.cloned())),
        }
    }

    /// If only the recorded work has changed, adds the deployments whose jobs have waited for it.
    fn tenant_changed(&mut self, state: &State, tenant: &Name, change: &RowChange) {
        let (Some(Row::Tenant(was)), Some(Row::Tenant(is))) = (&change.before, &change.after)
        else {
            return self.add(tenant, TenantPart::Deployments);
        };
        let is_same = **is == Tenant { pending: is.pending.clone(), ..Tenant::clone(was) };
        self.add(tenant, if is_same { TenantPart::Rollouts } else { TenantPart::Deployments });
        for work in was.pending.iter().flat_map(|work| work.items.iter().chain(&work.later)) {
            match work {
                Work::Deployment(name, _) => self.jobs(state, (tenant, name), None),
                _ => self.add(tenant, TenantPart::Deployments),
            }
        }
    }

    fn object(&mut self, state: &State, tenant: &Name, kind: ObjectKind, name: &Name) {
        match kind {
            // Its hosts may get other proxies, and other times for their windows.
            ObjectKind::Site => {
                let hosts = state.hosts_at(tenant, name);
                let clusters = hosts.filter_map(|host| state.cluster_of(tenant, host));
                clusters.for_each(|cluster| self.cluster(tenant, cluster));
                self.add(tenant, TenantPart::Rollouts);
            }
            // Jobs may wait for the secret of their own site.
            ObjectKind::Secret => {
                for (_, cluster) in state.sites_with_secret(tenant, name) {
                    self.add(tenant, TenantPart::Cluster(cluster));
                }
            }
            // No plan for jobs reads them. They act through the rows of rollouts and hosts, which wake their clusters.
            ObjectKind::Window | ObjectKind::Operation => self.add(tenant, TenantPart::Rollouts),
            _ => {}
        }
    }

    fn cluster(&mut self, tenant: &Name, cluster: &Name) {
        self.add(tenant, TenantPart::Cluster(cluster.clone()));
    }

    fn all_clusters(&mut self, state: &State, tenant: &Name) {
        state.clusters_of(tenant).for_each(|row| self.cluster(tenant, &row.meta.name));
    }

    fn add(&mut self, tenant: &Name, part: TenantPart) {
        self.parts.insert((tenant.clone(), part));
    }
}
