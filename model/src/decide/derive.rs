//! Derives the events that follow from a command's own events: derived rows, finished deletions,
//! counts and states.
//!
//! Each written row leaves a note in `DirtyRows`. The loop ends when no note is left.

use super::{Decision, waiting_on};
use crate::{
    Assignment, Contact, Counts, DeploymentState, DeploymentWork, Event, Key, Name, PlantedBug,
    Work,
    deployment::rollup,
    state::index::{DeploymentClusterKey, DirtyRows, ScopedName},
};
use std::collections::{BTreeMap, BTreeSet};

/// More rounds than tasks ever need. A target that never settles must not stop every control node.
const TASK_ROUNDS_MAX: usize = 256;

impl Decision<'_> {
    /// Adds all derived events.
    pub(super) fn derive(&mut self) {
        let mut sums: BTreeMap<ScopedName, rollup::CountsDelta> = BTreeMap::new();
        for round in 0.. {
            self.pin_values();
            self.renew_flags();
            for (tenant, deployment) in std::mem::take(&mut self.state.dirty.all_clusters_of) {
                self.mark_clusters_of(&tenant, &deployment);
            }
            let dirty = std::mem::take(&mut self.state.dirty);
            if dirty.is_empty() {
                return;
            }
            if round < TASK_ROUNDS_MAX {
                dirty.deployment_clusters.iter().for_each(|part| self.review_newer_jobs(part));
                self.derive_tasks(&dirty);
            }
            for part in dirty.deployment_clusters {
                self.derive_deployment_cluster(part, &mut sums);
            }
            for at in dirty.deployments {
                let change = sums.remove(&at).unwrap_or_default();
                self.derive_deployment(at, change);
            }
            for (tenant, cluster) in dirty.clusters {
                if self.is_done(&Key::Cluster(tenant.clone(), cluster.clone())) {
                    self.emit(Event::ClusterRemoved { tenant, cluster });
                }
            }
            for (tenant, host) in dirty.hosts {
                if self.is_done(&Key::Host(tenant.clone(), host.clone())) {
                    let tombstone = self.tombstone(&tenant, &host);
                    let cluster = self.state.cluster_of(&tenant, &host).cloned();
                    self.lose_volumes_on(&tenant, &host);
                    self.emit(Event::HostRemoved { tenant: tenant.clone(), host, tombstone });
                    self.host_left(&tenant, cluster);
                }
            }
            for tenant in dirty.tenants {
                if self.is_done(&Key::Tenant(tenant.clone())) {
                    self.remove_tenant(tenant);
                }
            }
        }
    }

    /// Has all clusters of a deployment checked: now, or in steps.
    fn mark_clusters_of(&mut self, tenant: &Name, deployment: &Name) {
        if !self.fits(self.state.deployment_clusters_of(tenant, deployment)) {
            return self.defer(tenant, Work::of(deployment, DeploymentWork::Summaries));
        }
        let parts = self.state.deployment_clusters_of(tenant, deployment);
        let parts: Vec<_> = parts.map(|(at, _)| at.clone()).collect();
        self.state.dirty.deployment_clusters.extend(parts);
    }

    /// Lets tasks follow the rows that they depend on.
    fn derive_tasks(&mut self, dirty: &DirtyRows) {
        dirty.deployment_clusters.iter().for_each(|part| self.sync_migrations(part));
        let state = &self.state;
        if state.tasks.is_empty()
            && dirty.task_owners.is_empty()
            && dirty.clusters.iter().all(|(tenant, _)| state.task_owners(tenant).next().is_none())
        {
            return;
        }
        let of_hosts = dirty.hosts.iter().filter_map(|(tenant, host)| {
            Some((tenant.clone(), state.cluster_of(tenant, host)?.clone()))
        });
        let of_parts = dirty
            .deployment_clusters
            .iter()
            .map(|(tenant, _, cluster)| (tenant.clone(), cluster.clone()));
        let named = dirty.clusters.iter().chain(&dirty.task_clusters).cloned();
        let clusters: BTreeSet<ScopedName> = named.chain(of_hosts).chain(of_parts).collect();
        dirty.hosts.iter().for_each(|(tenant, host)| self.sync_tasks_on(tenant, host));
        self.sync_tasks_in(&clusters, &dirty.written_clusters);
        dirty.task_owners.iter().for_each(|(tenant, owner)| self.sync_task_queue(tenant, owner));
    }

    /// Whether a requested deletion is no longer blocked. Updates `waiting_on` if it is.
    fn is_done(&mut self, key: &Key) -> bool {
        let meta = super::deletion::meta(&self.state, key);
        let Some(deletion) = meta.and_then(|meta| meta.deletion.as_ref()) else { return false };
        let mut waiting_on = waiting_on(&self.state, key);
        if let (Key::Host(tenant, host), true) = (key, waiting_on.is_empty()) {
            waiting_on = self.state.unmoved_volumes(tenant, host);
        }
        if waiting_on.is_empty() || PlantedBug::DeleteTooEarly.is_planted() {
            return true;
        }
        if deletion.waiting_on != waiting_on {
            self.emit(Event::DeletionWaits { key: key.clone(), waiting_on });
        }
        false
    }

    fn derive_deployment_cluster(
        &mut self,
        at: DeploymentClusterKey,
        sums: &mut BTreeMap<ScopedName, rollup::CountsDelta>,
    ) {
        let Some(part) = self.state.deployment_clusters.get(&at) else { return };
        let (before, owner) = (part.counts, (at.0.clone(), at.1.clone()));
        let (tenant, deployment, cluster) = at.clone();
        let row = self.state.deployments.get(&owner);
        let wanted = part.targeted && row.is_some_and(|row| row.meta.deletion.is_none());
        if !wanted && self.state.jobs_of_deployment_cluster(&at.0, &at.1, &at.2).next().is_none() {
            sums.entry(owner).or_default().add(before, Counts::default());
            let providers: Vec<Name> =
                row.iter().flat_map(|row| row.links.providers.values().cloned()).collect();
            self.emit(Event::DeploymentClusterRemoved { tenant, deployment, cluster });
            self.drop_losses_in(&at);
            self.end_moves_in(&at);
            let hosts = self.state.hosts_that_stay_for(self.state.volumes_in(&at.0, &at.1, &at.2));
            self.state.dirty.hosts.extend(hosts);
            return self.retarget_providers(&at.0, providers, &at.2);
        }
        let note = self.state.due_label_note(&at).map(Box::new);
        if note != part.label_note.0 {
            let (tenant, deployment, cluster) = at.clone();
            self.emit(Event::LabelsNoted { tenant, deployment, cluster, note });
        }
        let Some(summary) = rollup::deployment_cluster(&self.state, &at) else { return };
        let Some(part) = self.state.deployment_clusters.get(&at) else { return };
        if !summary.is_of(part.state, &part.counts, &part.status) {
            sums.entry(owner).or_default().add(before, summary.counts);
            self.emit(Event::DeploymentClusterSummarised { tenant, deployment, cluster, summary });
        }
    }

    fn derive_deployment(&mut self, at: ScopedName, change: rollup::CountsDelta) {
        if self.is_done(&Key::Deployment(at.0.clone(), at.1.clone())) {
            let removed = self.state.deployments.get_arc(&at).cloned();
            let (tenant, deployment) = at;
            self.emit(Event::DeploymentRemoved {
                tenant: tenant.clone(),
                deployment: deployment.clone(),
            });
            if let Some(row) = removed {
                let force = row.meta.deletion.as_ref().is_some_and(|deletion| deletion.force);
                self.note_data_owner(&tenant, &row);
                self.release_providers((&tenant, &deployment), row.links.providers.values(), force);
            }
            return self.drop_previous_values(&tenant);
        }
        let Some(row) = self.state.deployments.get(&at) else { return };
        let counts = change.applied_to(row.counts);
        let summary = rollup::deployment(&self.state, &at, row, counts);
        let arrived = row.in_progress && summary.state == DeploymentState::Running;
        if arrived || !summary.is_of(row.state, &row.counts, &row.status) {
            let (tenant, deployment) = at;
            self.emit(Event::DeploymentSummarised { tenant, deployment, summary });
        }
    }

    /// The tombstone of an unreachable host: it voids all its assignments up to now.
    fn tombstone(&self, tenant: &Name, host: &Name) -> Option<Assignment> {
        let row = self.state.host(tenant, host)?;
        let may_have_jobs = matches!(row.contact, Contact::Lost { .. })
            || row.is_forgotten() && !self.is_before(18);
        may_have_jobs.then_some(Assignment(self.context.revision.0))
    }

    /// Removes the tenant and its remaining rows, which no other row refers to.
    fn remove_tenant(&mut self, tenant: Name) {
        use crate::{ContentName, Digest, Repository, Scope, TokenKind, Version};
        let start = (tenant.clone(), Name::first(), Version::new());
        let packages = self.state.packages.range(start..).map(|(at, _)| at.clone());
        let packages: Vec<_> = packages.take_while(|at| at.0 == tenant).collect();
        for (tenant, package, version) in packages {
            self.emit(Event::PackageRemoved { tenant, package, version });
        }
        let start = (tenant.clone(), Digest([0; 32]));
        let images = self.state.images.range(start..).map(|(at, _)| at.clone());
        let images: Vec<_> = images.take_while(|at| at.0 == tenant).collect();
        for (tenant, digest) in images {
            self.emit(Event::ImageRemoved { tenant, digest });
        }
        let start = (tenant.clone(), Repository::first(), ContentName::Tag(String::new()));
        let contents = self.state.contents.range(start..).map(|(at, _)| at.clone());
        let contents: Vec<_> = contents.take_while(|at| at.0 == tenant).collect();
        for (tenant, repository, name) in contents {
            self.emit(Event::ContentRemoved { tenant, repository, name });
        }
        self.lock_out_validators(&tenant);
        let scope = Scope::Tenant(tenant.clone());
        let bindings = self.state.bindings.iter().filter(|(at, _)| at.1 == scope);
        let operators: Vec<Name> = bindings.map(|(at, _)| at.0.clone()).collect();
        for operator in operators {
            self.emit(Event::RoleUnbound { operator, scope: scope.clone() });
        }
        let tokens = self.state.tokens.iter().filter(|(_, token)| matches!(&token.kind, TokenKind::Agent { tenant: of, .. } if *of == tenant));
        let tokens: Vec<Name> = tokens.map(|(id, _)| id.clone()).collect();
        for id in tokens {
            self.emit(Event::TokenRevoked { id });
        }
        // Stages no longer wait for its validators.
        let subscribed =
            self.state.releases_of(&tenant, None).map(|(key, release)| key.within(&release.owner));
        let subscribed: Vec<_> = subscribed.collect();
        self.emit(Event::TenantRemoved { tenant });
        subscribed.iter().for_each(|key| self.deliver(key));
    }
}
