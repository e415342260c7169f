//! Rejects changes that would uninstall a Helm release unasked.

use super::{Decision, check::CheckResult};
use crate::{
    Deployment, DeploymentSpec, DriverKind, Job, JobKey, Name, Package, Rejection,
    deployment::workload, job::ending::is_always_uninstalled, rejection::Code,
};

impl Decision<'_> {
    /// Rejects another name or namespace of a release, and a stop that an agent would carry out as an uninstall.
    pub(super) fn check_releases(
        &self,
        tenant: &Name,
        before: Option<&Deployment>,
        spec: &DeploymentSpec,
        package: &Package,
    ) -> CheckResult {
        if self.is_before(10) {
            return Ok(());
        }
        let Some(row) = before else {
            return Ok(());
        };
        let name = &row.meta.name;
        if *spec.stopped && !*row.spec.stopped {
            self.check_agents(tenant, self.state.jobs_of(tenant, name))
                .map_err(|rejection| rejection.at("spec.stopped"))?;
        }
        for cluster in spec.stopped_on.difference(&row.spec.stopped_on) {
            self.check_agents(tenant, self.state.jobs_of_deployment_cluster(tenant, name, cluster))
                .map_err(|rejection| rejection.at("spec.stopped_on"))?;
        }
        let charts = |spec: &DeploymentSpec| -> Vec<_> {
            let all = workload::applications(&self.state, tenant, spec).into_iter();
            let charts = all.filter(|(_, workload)| workload.driver == DriverKind::Helm);
            charts
                .map(|(own, workload)| {
                    (workload.process.release_of(name.as_str(), own.as_str()), own)
                })
                .collect()
        };
        let wanted = charts(spec);
        // The way back is open, also if an earlier release accepted the move.
        if row.specs().any(|(.., known)| known.has_version_of(spec) && charts(known) == wanted) {
            return Ok(());
        }
        for (new, application) in wanted {
            let earlier =
                row.specs().flat_map(|(at, ..)| self.state.workloads_of(tenant, name, at));
            for ((.., own), workload) in
                earlier.filter(|(_, workload)| workload.driver == DriverKind::Helm)
            {
                let old = workload.process.release_of(name.as_str(), own.as_str());
                let is_gone =
                    || package.applications.iter().all(|application| application.name != *own);
                if *own != application && old.0 == new.0 && is_gone() {
                    let message = format!(
                        "release {} would be uninstalled, because application {own} becomes {application}",
                        old.0
                    );
                    let remedy = format!("keep the name {own} for the application");
                    return Err(Rejection {
                        remedy,
                        ..Code::ReleaseMoved.reject(message).at("spec.package")
                    });
                }
                if *own != application || old == new {
                    continue;
                }
                let (release, namespace) = old;
                let message = format!(
                    "release {release} in namespace {namespace} cannot become {} in namespace {}: its volume claims would not follow",
                    new.0, new.1
                );
                return Err(Code::ReleaseMoved.reject(message).at("spec.package"));
            }
        }
        Ok(())
    }

    /// Returns whether a deletion of a cluster begins to keep its releases.
    pub(super) fn check_kept_releases(
        &self,
        tenant: &Name,
        cluster: &Name,
        force: bool,
        keep: bool,
    ) -> Result<bool, Rejection> {
        let earlier =
            self.state.cluster(tenant, cluster).and_then(|row| row.meta.deletion.as_ref());
        let is_kept = earlier.is_some_and(|deletion| *deletion.keep_releases);
        let rejected = |message: &str| Err(Code::KeepReleases.reject(message).at("keep_releases"));
        if force && (keep || is_kept) {
            return rejected(
                "an agent that does not learn of the deletion would uninstall the releases",
            );
        }
        if keep && earlier.is_some() && !is_kept {
            return rejected("an earlier request is uninstalling the releases already");
        }
        if keep {
            self.check_agents(tenant, self.state.jobs_in(tenant, cluster))
                .map_err(|rejection| rejection.at("keep_releases"))?;
        }
        Ok(keep && !is_kept)
    }

    fn check_agents<'a>(
        &self,
        tenant: &Name,
        jobs: impl Iterator<Item = (&'a JobKey, &'a Job)>,
    ) -> CheckResult {
        let mut copies = jobs.flat_map(|(_, job)| &job.placements);
        match copies.find(|copy| is_always_uninstalled(&self.state, tenant, copy)) {
            Some(copy) => Err(Code::AgentTooOld.reject(format!(
                "the agent of host {} would uninstall a chart with its volume claims",
                copy.host
            ))),
            None => Ok(()),
        }
    }
}
