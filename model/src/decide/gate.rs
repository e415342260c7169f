//! Decisions at the gate before production: rejected changes, and flags on deployments.

use super::Decision;
use crate::{
    Cluster, Command, Deployment, DeploymentSpec, Digest, Event, LEVEL_GATE, Name, ObjectKind,
    PolicyMode, Rejection, RolloutPhase, RolloutStep, common::feature_level::LEVEL_STEPS,
    rejection::Code, state::index::ScopedName,
};
use std::collections::BTreeSet;

type CheckResult = Result<(), Rejection>;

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
    /// The production clusters that a spec is meant for in a deployment, which may be a new one.
    pub(super) fn production<'a>(
        &'a self,
        tenant: &'a Name,
        row: Option<&'a Deployment>,
        spec: &'a DeploymentSpec,
    ) -> impl Iterator<Item = &'a Cluster> {
        self.state.clusters_of(tenant).filter(move |cluster| {
            cluster.is_production()
                && cluster.meta.deletion.is_none()
                && self.state.is_meant_for(tenant, row, spec, cluster)
        })
    }

    /// Rejects a spec that asks for an uncertified version on one more production cluster. A deployment that has such
    /// a version already can still be scaled, stopped and configured.
    pub(super) fn check_certified(
        &self,
        tenant: &Name,
        before: Option<&Deployment>,
        spec: &DeploymentSpec,
    ) -> CheckResult {
        if !self.state.is_barred(tenant, before, spec) {
            return Ok(());
        }
        let row = before;
        // A start counts as a new installation.
        let before = before.filter(|row| !*row.spec.stopped || *spec.stopped);
        let is_new = |cluster: &&Cluster| {
            let (name, Some(row)) = (&cluster.meta.name, before) else { return true };
            if row.spec.stopped_on.contains(name) && !spec.is_stopped_on(name) {
                return true;
            }
            let runs = self
                .state
                .target(tenant, row, name)
                .is_some_and(|part| row.spec_on(part).has_version_of(spec));
            // A return to the stable spec has no waves, which would wait for the certificate.
            let has_waves = !row.stable_spec().has_version_of(spec)
                || self.state.target(tenant, row, name).is_none();
            let waits = has_waves
                && row.spec.has_version_of(spec)
                && self.state.is_meant_for(tenant, Some(row), &row.spec, cluster);
            !runs && !waits
        };
        match self.production(tenant, row, spec).find(is_new) {
            Some(cluster) => {
                let fact = format!("cluster {} is production", cluster.meta.name);
                Err(self.not_certified(tenant, row, spec, &fact).at("spec.version"))
            }
            None => Ok(()),
        }
    }

    /// Rejects the change of a cluster to production while it has an uncertified version.
    pub(super) fn check_runs_certified(&self, tenant: &Name, cluster: &Name) -> CheckResult {
        for deployment in self.state.deployments_on(tenant, cluster) {
            let at = (tenant.clone(), deployment.clone(), cluster.clone());
            let (Some(row), Some(part)) = (
                self.state.deployment(tenant, deployment),
                self.state.deployment_clusters.get(&at),
            ) else {
                continue;
            };
            let jobs = self.state.jobs_of_deployment_cluster(tenant, deployment, cluster);
            // A host may still run an earlier spec, and a failed update returns to the stable one.
            let copies = jobs.flat_map(|(_, job)| &job.placements);
            let ordered = self.images_of(tenant, row.spec_on(part));
            let images = copies.flat_map(|copy| {
                copy.current
                    .iter()
                    .map(|current| current.image)
                    .chain([copy.scheduled.workload.image])
            });
            let others: BTreeSet<_> = images.filter(|image| !ordered.contains(image)).collect();
            let known = row.revisions.iter().map(|revision| &revision.spec).chain([&row.spec]);
            let left = known.filter(|spec| !self.images_of(tenant, spec).is_disjoint(&others));
            if let Some(spec) = left
                .chain([row.spec_on(part), row.stable_spec()])
                .find(|spec| self.state.is_barred(tenant, Some(row), spec))
            {
                let fact = format!("deployment {deployment} runs on cluster {cluster}");
                return Err(self
                    .not_certified(tenant, Some(row), spec, &fact)
                    .at("spec.environment"));
            }
        }
        Ok(())
    }

    fn images_of(&self, tenant: &Name, spec: &DeploymentSpec) -> BTreeSet<Digest> {
        crate::deployment::workload::applications(&self.state, tenant, spec)
            .into_iter()
            .map(|(_, workload)| workload.image)
            .collect()
    }

    /// Follows the start of a deployment. Production clusters whose earlier version is barred do not wait for their
    /// wave, so that they never start that version.
    pub(super) fn start_certified(
        &mut self,
        tenant: &Name,
        deployment: &Name,
        was: &DeploymentSpec,
    ) -> CheckResult {
        let Some(row) = self.state.deployment(tenant, deployment) else { return Ok(()) };
        let starts = |cluster: &&Cluster| {
            was.is_stopped_on(&cluster.meta.name) && !row.spec.is_stopped_on(&cluster.meta.name)
        };
        let barred =
            self.production(tenant, Some(row), &row.spec).filter(starts).filter_map(|cluster| {
                let spec = row.spec_on(self.state.target(tenant, row, &cluster.meta.name)?);
                self.state
                    .is_barred(tenant, Some(row), spec)
                    .then(|| (cluster.meta.name.clone(), spec))
            });
        let (clusters, specs): (Vec<_>, Vec<_>) = barred.unzip();
        let (Some(rollout), Some(spec)) = (row.rollout.as_deref(), specs.first()) else {
            return Ok(());
        };
        if matches!(rollout.phase, RolloutPhase::Paused | RolloutPhase::Held) {
            return Err(self
                .not_certified(tenant, Some(row), spec, "the update is paused or held")
                .at("spec.stopped"));
        }
        let step = Box::new(RolloutStep::Begin { wave: rollout.wave.max(1), clusters });
        self.emit(Event::RolloutStepped {
            tenant: tenant.clone(),
            deployment: deployment.clone(),
            step,
        });
        Ok(())
    }

    pub(super) fn not_certified(
        &self,
        tenant: &Name,
        row: Option<&Deployment>,
        spec: &DeploymentSpec,
        fact: &str,
    ) -> Rejection {
        let key = spec.release(tenant);
        let why = self.state.uncertified_in(tenant, row, spec).unwrap_or_default();
        let more =
            self.state.unvalidated(&key).map(|reason| format!("; {reason}")).unwrap_or_default();
        Code::NotCertified.reject(format!("{fact}, and {key} {why}{more}"))
    }

    /// Rejects an update from a version that the release does not name. A certified version that ran before is open.
    pub(super) fn check_update_path(
        &self,
        tenant: &Name,
        before: Option<&Deployment>,
        spec: &DeploymentSpec,
    ) -> CheckResult {
        let key = spec.release(tenant);
        let (Some(row), Some(release)) = (before, self.state.releases.get(&key)) else {
            return Ok(());
        };
        let allowed = &release.from_versions;
        if allowed.is_empty() || row.stable_spec().has_version_of(spec) {
            return Ok(());
        }
        let history =
            self.state.history_of(tenant, row).filter(|history| history.product == spec.package);
        if history.is_some_and(|history| history.versions.contains(&spec.version))
            && self.state.uncertified(&key).is_none()
        {
            return Ok(());
        }
        let parts = self.state.deployment_clusters_of(tenant, &row.meta.name);
        let mut running =
            parts.filter(|(_, part)| part.targeted).map(|(_, part)| row.spec_on(part));
        match running.find(|installed| {
            installed.package == spec.package
                && installed.version != spec.version
                && !allowed.contains(&installed.version)
        }) {
            Some(other) => Err(Code::UpdatePath
                .reject(format!(
                    "{key} updates only {}, and {} runs",
                    allowed.join(", "),
                    other.version
                ))
                .at("spec.version")),
            None => Ok(()),
        }
    }

    /// Lets held clusters and waves go on, and renews flags, after a change of certificates or rules. With a
    /// product only its deployments are looked at.
    pub(super) fn review_deployments(&mut self, tenant: &Name, product: Option<&Name>) {
        let uses = |row: &&Deployment| {
            // A revocation also concerns other packages with the same images.
            let is_concerned = || {
                self.context.feature_level >= LEVEL_GATE
                    && (row.flag().is_some()
                        || row.specs().any(|(.., spec)| {
                            self.state.uncertified_in(tenant, Some(row), spec).is_some()
                        }))
            };
            product.is_none_or(|product| row.specs().any(|(.., spec)| spec.package == *product))
                || is_concerned()
        };
        let live = self.state.deployments_of(tenant).filter(|row| row.meta.deletion.is_none());
        for deployment in live.filter(uses).map(|row| row.meta.name.clone()).collect::<Vec<_>>() {
            self.retarget_deployment(tenant, &deployment);
            self.flag(tenant, &deployment);
            self.follow(tenant, &deployment);
        }
        self.review_tasks(tenant);
    }

    /// Renews the flags of the deployments that a changed cluster concerns, in one of its forms. Each flag reads all
    /// clusters, so from [`LEVEL_STEPS`] on they wait for [`Self::renew_flags`]. Older logs need every intermediate flag,
    /// because its change renews orders.
    pub(super) fn flag_on(&mut self, tenant: &Name, forms: &[Option<Cluster>]) {
        let waits = self.context.feature_level >= LEVEL_STEPS;
        let is_concerned = |row: &&Deployment| {
            let is_provider = || self.state.users_of(tenant, &row.meta.name).next().is_some();
            let counts = |cluster: &Cluster| {
                cluster.is_production()
                    && (row.spec.targets.includes(&cluster.meta.name, cluster) || is_provider())
            };
            match forms {
                [Some(was), Some(is)] if waits && !is_provider() => counts(was) != counts(is),
                _ => forms.iter().flatten().any(counts),
            }
        };
        let concerned = self.state.deployments_of(tenant).filter(is_concerned);
        for deployment in concerned.map(|row| row.meta.name.clone()).collect::<Vec<_>>() {
            if waits {
                self.flags.due.insert((tenant.clone(), deployment));
            } else {
                self.flag(tenant, &deployment);
            }
        }
    }

    /// Renews the flags that changes of clusters have outdated, unless more such changes follow.
    pub(super) fn renew_flags(&mut self) {
        if !self.flags.more_follow {
            for (tenant, deployment) in std::mem::take(&mut self.flags.due) {
                self.flag(&tenant, &deployment);
            }
        }
    }

    /// Renews the flag of a deployment.
    pub(super) fn flag(&mut self, tenant: &Name, deployment: &Name) {
        let Some(row) = self.state.deployment(tenant, deployment) else { return };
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
        if was_flagged && self.context.feature_level >= LEVEL_GATE {
            self.release_orders(tenant, deployment);
        }
    }

    /// Renews the orders that a revocation may have kept from hosts. A session looks only when a job changes.
    fn release_orders(&mut self, tenant: &Name, deployment: &Name) {
        let jobs = self.state.jobs_of(tenant, deployment).filter(|(key, job)| {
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
        for (.., spec) in row.specs() {
            let key = spec.release(tenant);
            let why = self.state.uncertified_in(tenant, Some(row), spec);
            let word = if why.is_some() { "UNCERTIFIED" } else { "FAILED_VALIDATION" };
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
                named(clusters().filter(runs))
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
}

fn named<'a>(mut clusters: impl Iterator<Item = &'a Cluster>) -> Option<String> {
    let names: Vec<_> =
        clusters.by_ref().take(NAMED_MAX).map(|cluster| cluster.meta.name.as_str()).collect();
    let more = if clusters.next().is_some() { " and more" } else { "" };
    (!names.is_empty()).then(|| format!("{}{more}", names.join(", ")))
}
