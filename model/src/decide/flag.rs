//! The flags of deployments whose uncertified versions run in production, or wait for it.

use super::Decision;
use crate::{
    Cluster, Command, Deployment, DeploymentWork, Event, Name, ObjectKind, PolicyMode, Work,
    replay, state::index::ScopedName,
};
use std::collections::BTreeSet;

/// Most clusters that a flag names.
const NAMED_MAX: usize = 3;

/// The flags that changes of clusters have outdated.
#[derive(Default)]
pub(super) struct OutdatedFlags {
    due: BTreeSet<ScopedName>,
    /// Whether the next command of the batch changes clusters too.
    pub(super) more_follow: bool,
}

/// Whether a command changes nothing but hosts, clusters, or the places that they inherit from.
pub(super) fn changes_clusters(command: &Command) -> bool {
    match command {
        Command::ApplyHost { .. } | Command::ApplyCluster { .. } => true,
        Command::DeleteHost { .. } | Command::DeleteCluster { .. } => true,
        Command::ApplyObject { spec, .. } => {
            matches!(spec.kind(), ObjectKind::Region | ObjectKind::Site)
        }
        _ => false,
    }
}

impl Decision<'_> {
    /// Notes the deployments that a changed cluster concerns, in one of its forms. Each flag reads all clusters, so they
    /// wait for [`Self::renew_flags`].
    pub(super) fn flag_on(&mut self, tenant: &Name, forms: &[Option<Cluster>]) {
        if self.is_before(15) {
            return replay::v14::flag_on(self, tenant, forms);
        }
        let is_concerned = |row: &&Deployment| {
            let is_provider = || self.state.users_of(tenant, &row.meta.name).next().is_some();
            let counts = |cluster: &Cluster| {
                cluster.is_production()
                    && (row.spec.targets.includes(&cluster.meta.name, cluster) || is_provider())
            };
            match forms {
                [Some(was), Some(is)] if !is_provider() => counts(was) != counts(is),
                _ => forms.iter().flatten().any(counts),
            }
        };
        let concerned = self.state.deployments_of(tenant).filter(is_concerned);
        self.flags.due.extend(concerned.map(|row| (tenant.clone(), row.meta.name.clone())));
    }

    /// Renews the flags that changes of clusters have outdated, unless more such changes follow.
    pub(super) fn renew_flags(&mut self) {
        if !self.flags.more_follow {
            for (tenant, deployment) in std::mem::take(&mut self.flags.due) {
                self.flag(&tenant, &deployment);
            }
        }
    }

    /// Renews the flag of a deployment. If it is in steps, the last one does that.
    pub(crate) fn flag(&mut self, tenant: &Name, deployment: &Name) {
        let row = self.state.deployment(tenant, deployment);
        let Some(row) = row.filter(|_| !self.state.is_in_steps(tenant, deployment)) else { return };
        let text = self.flag_text(tenant, row);
        if row.flag() == text.as_deref() {
            return;
        }
        let was_flagged = row.flag().is_some();
        self.emit(Event::DeploymentFlagged {
            tenant: tenant.clone(),
            deployment: deployment.clone(),
            text,
        });
        if was_flagged {
            self.release_orders(tenant, deployment);
        }
    }

    /// Renews the orders that a revocation may have kept from hosts. A session looks only when a job changes.
    fn release_orders(&mut self, tenant: &Name, deployment: &Name) {
        if self.is_before(10) {
            return;
        }
        if !self.fits(self.state.deployment_clusters_of(tenant, deployment)) {
            return self.defer(tenant, Work::of(deployment, DeploymentWork::Orders));
        }
        let parts = self.state.deployment_clusters_of(tenant, deployment);
        for cluster in parts.map(|(at, _)| at.2.clone()).collect::<Vec<_>>() {
            self.release_orders_on(tenant, deployment, &cluster);
        }
    }

    pub(super) fn release_orders_on(&mut self, tenant: &Name, deployment: &Name, cluster: &Name) {
        let jobs = self.state.jobs_of_deployment_cluster(tenant, deployment, cluster);
        let jobs = jobs.filter(|(key, job)| {
            job.placements.iter().any(|copy| {
                copy.is_unconfirmed()
                    && copy.scheduled.revision < self.context.revision
                    && self.state.order_in_force(key, copy) == Some(&copy.scheduled)
            })
        });
        for key in jobs.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.emit(Event::JobRetried { key });
        }
    }

    fn flag_text(&self, tenant: &Name, row: &Deployment) -> Option<String> {
        if self.state.policy(tenant).mode == PolicyMode::Off {
            return None;
        }
        let mut texts = Vec::new();
        for (revision, _, spec) in row.specs() {
            let key = spec.release(tenant);
            let why = self.state.uncertified_in(tenant, Some(row), spec);
            let word = match &why {
                None => "FAILED_VALIDATION",
                Some(_) if self.state.missing_certificate(tenant, Some(row), spec).is_none() => {
                    "UNSIGNED"
                }
                Some(_) => "UNCERTIFIED",
            };
            let Some(why) = why.or_else(|| self.state.releases.get(&key)?.late_failure()) else {
                continue;
            };
            let is_barred = self.state.is_barred(tenant, Some(row), spec);
            let on = |cluster: &Cluster| {
                self.state.target(tenant, row, &cluster.meta.name).map(|part| row.spec_on(part))
            };
            let runs = |cluster: &&Cluster| {
                on(cluster).is_some_and(|installed| installed.has_version_of(spec))
            };
            let waits = |cluster: &&Cluster| {
                let next = if on(cluster).is_some() { &row.spec } else { row.stable_spec() };
                next.has_version_of(spec) && !runs(cluster)
            };
            let clusters = || self.production(tenant, Some(row), &row.spec);
            texts.extend(
                named(clusters().filter(|cluster| {
                    runs(cluster) || self.has_jobs_behind(tenant, row, &cluster.meta.name, revision)
                }))
                .map(|names| format!("{word} on {names}: {key} {why}")),
            );
            texts.extend(
                named(clusters().take_while(|_| is_barred).filter(waits))
                    .map(|names| format!("HELD for {names}: {key} {why}")),
            );
        }
        texts.sort();
        texts.dedup();
        (!texts.is_empty()).then(|| texts.join("; "))
    }

    /// Whether a cluster has a later spec than `revision`, and jobs that still have that one, as while the update waits
    /// for a database.
    fn has_jobs_behind(
        &self,
        tenant: &Name,
        row: &Deployment,
        cluster: &Name,
        revision: crate::Revision,
    ) -> bool {
        if self.state.is_before(18) {
            return false;
        }
        let jobs = self.state.jobs_of_deployment_cluster(tenant, &row.meta.name, cluster);
        let mut orders = jobs.flat_map(|(_, job)| &job.placements).map(|copy| &copy.scheduled);
        self.state.target(tenant, row, cluster).is_some_and(|part| row.revision_on(part) > revision)
            && orders.any(|order| order.active && order.workload.spec_revision == revision)
    }
}

fn named<'a>(mut clusters: impl Iterator<Item = &'a Cluster>) -> Option<String> {
    let names: Vec<_> =
        clusters.by_ref().take(NAMED_MAX).map(|cluster| cluster.meta.name.as_str()).collect();
    let more = if clusters.next().is_some() { " and more" } else { "" };
    (!names.is_empty()).then(|| format!("{}{more}", names.join(", ")))
}
