//! Decisions at the gate before production: the changes that it rejects or holds.

use super::Decision;
use crate::{
    Cluster, Deployment, DeploymentSpec, Digest, Event, Name, Rejection, RolloutPhase, RolloutStep,
    Work, rejection::Code,
};
use std::collections::BTreeSet;

type CheckResult = Result<(), Rejection>;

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
        if let Some((cluster, spec)) =
            clusters.iter().zip(&specs).find(|(cluster, _)| row.pins.of(cluster).is_some())
        {
            let fact = format!("cluster {cluster} is pinned");
            return Err(self.not_certified(tenant, Some(row), spec, &fact).at("spec.stopped"));
        }
        let (Some(rollout), Some(spec)) = (row.rollout.as_deref(), specs.first()) else {
            return Ok(());
        };
        if matches!(rollout.phase, RolloutPhase::Paused | RolloutPhase::Held) {
            return Err(self
                .not_certified(tenant, Some(row), spec, "the update is paused or held")
                .at("spec.stopped"));
        }
        if row.has_approval_ahead() {
            let fact = "the update has to be promoted first";
            return Err(self.not_certified(tenant, Some(row), spec, fact).at("spec.stopped"));
        }
        let step = Box::new(RolloutStep::Begin { wave: rollout.wave.max(1), clusters });
        // The rest of the command has to see the versions of these clusters.
        self.at_once(tenant);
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
        let unsigned = self.state.unsigned_in(tenant, row, spec);
        if let Some(image) = unsigned.first()
            && self.state.missing_certificate(tenant, row, spec).is_none()
        {
            let digests = Vec::from_iter(unsigned.iter().map(|image| image.digest.to_string()));
            let remedy = format!("run `cosign sign --key KEY {image}`, and repeat the command");
            let rejection = Code::NotSigned.reject(format!("{fact}, and {key} {why}"));
            let rejection = rejection.with("tenant", tenant);
            return Rejection {
                remedy,
                ..rejection.with(crate::UNSIGNED_DETAIL, digests.join(","))
            };
        }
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

    /// Applies the stored rules for signatures to the images that they cover from feature level 18 on.
    pub(crate) fn review_signatures(&mut self) {
        let all = self.state.tenants.iter().map(|(tenant, _)| tenant.clone());
        let strict = all.filter(|tenant| !self.state.policy(tenant).signed_by.is_empty());
        for tenant in strict.collect::<Vec<_>>() {
            self.review_deployments(&tenant, None);
        }
    }

    /// Lets held clusters and waves go on, and renews flags, after a change of certificates or rules. With a
    /// product only its deployments are looked at.
    pub(super) fn review_deployments(&mut self, tenant: &Name, product: Option<&Name>) {
        self.after_earlier_work(tenant);
        if self.steps.may_defer() && self.state.has_work(tenant, &Work::Labels) {
            // The new labels were checked under the rules before.
            self.at_once(tenant);
        }
        let uses = |row: &&Deployment| {
            // A revocation also concerns other packages with the same images.
            let is_concerned = || {
                !self.is_before(10)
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

    /// Whether a deployment of the tenant has, or has had, a version that may not go to production.
    pub(super) fn has_barred_version(&self, tenant: &Name) -> bool {
        self.state.deployments_of(tenant).any(|row| {
            let earlier = row.revisions.iter().map(|revision| &revision.spec);
            let mut specs = row.specs().map(|(.., spec)| spec).chain(earlier);
            specs.any(|spec| self.state.is_barred(tenant, Some(row), spec))
        })
    }
}
