//! The index of workloads: of each spec that clusters run, and with the changes for single clusters.

use super::{DeploymentClusterKey, ScopedName};
use crate::{Deployment, Name, ReplicaMode, Revision, State, deployment::workload};
use std::{collections::BTreeSet, sync::Arc};

impl State {
    /// Indexes the workloads of specs that the row got, and drops those of specs that it lost. Returns whether
    /// there were any.
    pub(super) fn move_workloads(
        &mut self,
        key: &ScopedName,
        before: Option<&Deployment>,
        after: Option<&Deployment>,
    ) -> bool {
        let revisions = |row: Option<&Deployment>| -> BTreeSet<Revision> {
            row.into_iter().flat_map(|row| row.specs().map(|(at, ..)| at)).collect()
        };
        let (mut had, has) = (revisions(before), revisions(after));
        let mut outdated: Vec<Revision> = had.difference(&has).copied().collect();
        // One command can apply a deployment twice, or relabel it first. Both specs then have its revision.
        if let Some((was, is)) = before.zip(after)
            && was.meta.generation != is.meta.generation
            && [was.meta.spec_revision, was.workload_revision].contains(&is.meta.spec_revision)
            && had.remove(&is.workload_revision)
        {
            outdated.push(is.workload_revision);
        }
        for revision in &outdated {
            let gone = self.workloads_of(&key.0, &key.1, *revision).map(|(at, _)| at.clone());
            for at in gone.collect::<Vec<_>>() {
                self.index.workloads.remove(&at);
            }
        }
        for revision in has.difference(&had) {
            let Some(row) = after else { continue };
            let spec = row.spec_at(*revision).1;
            for (application, mut workload) in workload::applications(self, &key.0, spec) {
                workload.spec_revision = *revision;
                workload
                    .choose_user(self.is_before(18) || row.inherited_root.contains(&application));
                self.add_secret_types((&key.0, spec, &[]), &application, &mut workload);
                let at = (key.0.clone(), key.1.clone(), *revision, application);
                self.index.workloads.insert(at, Arc::new(workload));
            }
        }
        had != has
    }

    /// Applications with a copy on every host count the hosts of their cluster.
    pub(super) fn recount_hosts(&mut self, (tenant, cluster): &ScopedName) {
        let counts_hosts = |deployment: &&Name| {
            let row = self.deployment(tenant, deployment);
            let revisions = row.into_iter().flat_map(|row| row.specs().map(|(at, ..)| at));
            let mut workloads = revisions.flat_map(|at| self.workloads_of(tenant, deployment, at));
            workloads.any(|(_, workload)| workload.serving.copies == ReplicaMode::EveryHost)
        };
        let parts = self.deployments_on(tenant, cluster).filter(counts_hosts);
        let parts: Vec<_> =
            parts.map(|deployment| (tenant.clone(), deployment.clone(), cluster.clone())).collect();
        self.dirty.deployment_clusters.extend(parts);
    }

    /// Follows a change of a cluster's labels, by which overrides and applications choose their clusters.
    pub(super) fn relabel_parts(&mut self, (tenant, cluster): &ScopedName) {
        for deployment in self.deployments_on(tenant, cluster).cloned().collect::<Vec<_>>() {
            let row = self.deployment(tenant, &deployment);
            let recounts =
                row.is_some_and(|row| row.specs().any(|(.., spec)| spec.has_own_targets()));
            let part = (tenant.clone(), deployment, cluster.clone());
            self.override_part(&part);
            self.dirty.deployment_clusters.extend(recounts.then_some(part));
        }
    }

    /// Follows a deployment that has got or lost specs. Only the clusters that run another spec now are indexed again.
    pub(super) fn override_parts(&mut self, key: &ScopedName, before: Option<&Deployment>) {
        let after = self.deployments.get(key);
        let varies = |row: &Deployment| row.specs().any(|(.., spec)| spec.varies_by_cluster());
        if !before.is_some_and(varies) && !after.is_some_and(varies) {
            return;
        }
        let both = before.zip(after);
        let kept = both.into_iter().flat_map(|(was, is)| {
            was.specs().filter(move |(at, _, spec)| is.spec_at(*at).1 == *spec).map(|(at, ..)| at)
        });
        let kept: BTreeSet<Revision> = kept.collect();
        let moved = self.deployment_clusters_of(&key.0, &key.1).filter(|(_, part)| {
            both.is_none_or(|(was, is)| {
                let revision = was.revision_on(part);
                revision != is.revision_on(part) || !kept.contains(&revision)
            })
        });
        for part in moved.map(|(at, _)| at.clone()).collect::<Vec<_>>() {
            self.override_part(&part);
        }
    }

    /// Indexes the workloads that a deployment changes on one cluster.
    pub(crate) fn override_part(&mut self, part: &DeploymentClusterKey) {
        let (tenant, deployment, cluster) = part;
        let first = (tenant.clone(), deployment.clone(), cluster.clone(), Name::first());
        let old = self.index.overridden.range(first..).map(|(at, _)| at);
        let old = old.take_while(|at| (&at.0, &at.1, &at.2) == (tenant, deployment, cluster));
        for at in old.cloned().collect::<Vec<_>>() {
            self.index.overridden.remove(&at);
        }
        let rows = self.deployment(tenant, deployment).zip(self.deployment_clusters.get(part));
        let Some(((row, part), here)) = rows.zip(self.cluster(tenant, cluster)) else { return };
        let revision = row.revision_on(part);
        let spec = row.spec_at(revision).1;
        if !spec.varies_by_cluster() {
            return;
        }
        let workloads = self.workloads_of(tenant, deployment, revision);
        let changed: Vec<_> = workloads
            .filter_map(|((.., application), workload)| {
                let changed =
                    workload::overridden(self, (tenant, row), here, application, workload)?;
                Some((application.clone(), Arc::new(changed)))
            })
            .collect();
        for (application, workload) in changed {
            let at = (tenant.clone(), deployment.clone(), cluster.clone(), application);
            self.index.overridden.insert(at, workload);
        }
    }
}
