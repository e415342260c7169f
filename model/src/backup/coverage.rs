//! The host folders that backups save, and the data that they leave out.

use super::{BackupPolicy, policy::invalid};
use crate::{
    ClaimObstacle, DriverKind, Job, JobKey, Name, Rejection, State, VolumeKey, Workload,
    catalog::volume::is_plain,
    decide::check::{self, CheckResult},
    limits::PATH_MAX_BYTES,
    rejection::Code,
    volume::host_folder::is_within,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// Most paths in each list of a policy.
const PATHS_MAX: usize = 256;
/// Most claims of a deployment that a policy lists. Their names may differ from site to site.
const CLAIMS_MAX: usize = 32;
/// Paths that a rejection names.
const NAMED_MAX: usize = 8;

/// A policy's choices for the host folders of its deployments. A path stands for all below it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HostPathChoices {
    /// The paths that backups have.
    pub saved: BTreeSet<String>,
    /// The paths that they leave out on purpose.
    pub omitted: BTreeSet<String>,
}

impl HostPathChoices {
    fn saves(&self, path: &str) -> bool {
        self.saved.iter().any(|top| is_within(path, top))
    }

    pub(super) fn check(&self, repository: &str) -> CheckResult {
        for (field, paths) in
            [("saved_host_paths", &self.saved), ("omitted_host_paths", &self.omitted)]
        {
            if paths.len() > PATHS_MAX {
                return Err(check::too_many(&format!("spec.{field}"), paths.len(), PATHS_MAX));
            }
            if paths
                .iter()
                .any(|path| path.len() > PATH_MAX_BYTES || path != "/" && !is_plain(path))
            {
                return invalid(
                    field,
                    "a host path begins with /, does not end with one, and has no ..",
                );
            }
        }
        if let Some(path) = self.omitted.iter().find(|path| self.saves(path)) {
            return invalid(
                "omitted_host_paths",
                format!("{path} is within a path that is saved whole"),
            );
        }
        if self.saves(repository)
            || self.saved.iter().any(|path| is_within(path, repository)) && !repository.is_empty()
        {
            return invalid(
                "saved_host_paths",
                "a saved path must not overlap the repository, which a restore would replace",
            );
        }
        Ok(())
    }
}

/// Data of an application that no backup has.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unprotected {
    /// The deployment.
    pub deployment: Name,
    /// The application.
    pub application: Name,
    /// The data in words, such as `the host path /srv/media`.
    pub data: String,
    /// The reason, if it is a claim that its agent cannot copy.
    pub obstacle: Option<ClaimObstacle>,
}

/// A claim on one host that no backup has. For an agent that reports none it stands for all of a chart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsavedClaim<'a> {
    /// The host.
    pub host: &'a Name,
    /// The claim.
    pub data: Unprotected,
}

impl fmt::Display for Unprotected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}/{}", self.data, self.deployment, self.application)?;
        self.obstacle.map_or(Ok(()), |obstacle| write!(f, " ({})", obstacle.cause()))
    }
}

impl Unprotected {
    pub(super) fn host_paths<'a>(
        deployment: &'a Name,
        application: &'a Name,
        workload: &'a Workload,
        policy: Option<&'a BackupPolicy>,
    ) -> impl Iterator<Item = Self> {
        let paths = workload.process.host_folders().into_iter();
        let paths = paths.filter(move |path| !policy.is_some_and(|own| own.host_paths.saves(path)));
        paths.map(move |path| Self {
            deployment: deployment.clone(),
            application: application.clone(),
            data: format!("the host path {path}"),
            obstacle: None,
        })
    }
}

impl State {
    /// The claims of a job's host that cannot be copied.
    fn unsaved_claims_of<'a>(&self, key: &JobKey, job: &'a Job) -> Vec<UnsavedClaim<'a>> {
        let host = job.last_host().filter(|_| job.workload.driver == DriverKind::Helm);
        let Some(host) = host else { return Vec::new() };
        let unsaved = |data: String, obstacle: Option<ClaimObstacle>| {
            let (deployment, application) = (key.deployment.clone(), key.application.clone());
            UnsavedClaim { host, data: Unprotected { deployment, application, data, obstacle } }
        };
        if !self.reports_claims(&key.tenant, host) {
            return vec![unsaved("the volume claims".to_owned(), None)];
        }
        let all = self.volumes_in(&key.tenant, &key.deployment, &key.cluster);
        let here = all.filter(|(at, copy)| at.host == *host && !copy.deleting);
        let claims = here.filter_map(|(at, copy)| {
            let (namespace, name) = at.id.claim().filter(|_| at.job().as_ref() == Some(key))?;
            let obstacle = copy.claim.filter(|facts| facts.has_data())?.obstacle?;
            Some(unsaved(format!("the volume claim {namespace}/{name}"), Some(obstacle)))
        });
        claims.collect()
    }

    /// Whether control learns of the claims on a host.
    pub fn reports_claims(&self, tenant: &Name, host: &Name) -> bool {
        !self.is_before(18) && self.host(tenant, host).is_none_or(|row| !row.agent_lacks(18))
    }

    /// The claims of a deployment's charts that cannot be copied.
    pub fn unsaved_claims<'a>(
        &'a self,
        tenant: &'a Name,
        deployment: &'a Name,
    ) -> Vec<UnsavedClaim<'a>> {
        let specs = self.deployment(tenant, deployment).into_iter().flat_map(|row| row.specs());
        let mut workloads = specs.flat_map(|(at, ..)| self.workloads_of(tenant, deployment, at));
        let has_chart = workloads.any(|(_, workload)| workload.driver == DriverKind::Helm);
        let jobs = self.jobs_of(tenant, deployment).take_while(|_| has_chart);
        jobs.flat_map(|(key, job)| self.unsaved_claims_of(key, job)).collect()
    }

    /// The data of the jobs on a host that no policy saves.
    pub fn unprotected_on(&self, tenant: &Name, host: &Name) -> BTreeSet<Unprotected> {
        // A declared loss has taken the jobs from the host.
        let cluster = self.cluster_to_take_over(tenant, host).into_iter();
        let near = cluster.flat_map(|cluster| {
            self.deployments_on(tenant, cluster).flat_map(move |deployment| {
                self.jobs_of_deployment_cluster(tenant, deployment, cluster)
            })
        });
        let jobs = self
            .jobs_on(tenant, host)
            .chain(near.filter(|(_, job)| job.data_on.as_ref() == Some(host)));
        jobs.flat_map(|(key, job)| {
            let policy = self.backup_policy_of(tenant, &key.deployment).map(|(_, policy)| policy);
            let claims = self.unsaved_claims_of(key, job).into_iter().map(|claim| claim.data);
            Unprotected::host_paths(&key.deployment, &key.application, &job.workload, policy)
                .chain(claims)
        })
        .collect()
    }

    /// The data of a policy's deployments that it leaves out.
    pub fn unprotected_by(&self, tenant: &Name, policy: &BackupPolicy) -> BTreeSet<Unprotected> {
        let claims = policy.deployments.keys().flat_map(|name| {
            let all = self.unsaved_claims(tenant, name).into_iter().map(|claim| claim.data);
            BTreeSet::from_iter(all).into_iter().take(CLAIMS_MAX)
        });
        let all = self.workloads_under(tenant, policy);
        all.flat_map(|(deployment, application, workload)| {
            Unprotected::host_paths(deployment, application, workload, Some(policy))
        })
        .chain(claims)
        .collect()
    }

    /// The workloads of a policy's deployments, each with its deployment and application.
    fn workloads_under<'a>(
        &'a self,
        tenant: &'a Name,
        policy: &'a BackupPolicy,
    ) -> impl Iterator<Item = (&'a Name, &'a Name, &'a Workload)> {
        policy.deployments.keys().flat_map(move |name| {
            let specs = self.deployment(tenant, name).into_iter().flat_map(|row| row.specs());
            let specs = specs.flat_map(move |(at, ..)| self.workloads_of(tenant, name, at));
            let first = (tenant.clone(), name.clone(), Name::first(), Name::first());
            let of_clusters = self.index.overridden.range(first..);
            let of_clusters =
                of_clusters.take_while(move |(at, _)| at.0 == *tenant && at.1 == *name);
            specs
                .map(move |((.., application), workload)| (name, application, &**workload))
                .chain(of_clusters.map(move |(at, workload)| (name, &at.3, &**workload)))
        })
    }

    /// Rejects a policy that has not chosen for each host folder of its deployments.
    ///
    /// # Errors
    /// The first folder without a choice, or a saved path that is only a part of a folder.
    pub fn check_host_paths(&self, tenant: &Name, policy: &BackupPolicy) -> Result<(), Rejection> {
        if self.is_before(18) {
            return Ok(());
        }
        let mut folders = BTreeMap::new();
        for (deployment, application, workload) in self.workloads_under(tenant, policy) {
            let paths = workload.process.host_folders().into_iter();
            folders.extend(paths.map(|path| (path, (deployment, application))));
        }
        let (choices, mut open) = (&*policy.host_paths, Vec::new());
        let reject = |message: String, remedy: &str| {
            let rejection = Code::ObjectField.reject(message).at("spec.saved_host_paths");
            Err(Rejection { remedy: remedy.to_owned(), ..rejection })
        };
        let is_unmounted = |top: &&String| !folders.keys().any(|path| is_within(path, top));
        let parts: Vec<&String> = choices.saved.iter().filter(is_unmounted).collect();
        for (path, (deployment, application)) in folders.iter().filter(|own| !choices.saves(own.0))
        {
            if let Some(part) = parts.iter().find(|part| is_within(part, path)) {
                let message = format!(
                    "{part} is only a part of the host path {path} of {deployment}/{application}"
                );
                return reject(message, "save the whole path, or mount the part by itself");
            } else if !choices.omitted.iter().any(|top| is_within(path, top)) {
                open.push(format!("{path} of {deployment}/{application}"));
            }
        }
        if open.is_empty() {
            return Ok(());
        }
        if open.len() > NAMED_MAX {
            open.splice(NAMED_MAX.., ["...".to_owned()]);
        }
        let message = format!(
            "the policy neither saves nor omits the writable host path {}",
            open.join(", ")
        );
        reject(message, "list each one under savedHostPaths or omittedHostPaths")
    }

    /// Whether this is a host folder that its deployment's policy saves.
    pub(crate) fn is_saved_folder(&self, key: &VolumeKey) -> bool {
        key.id.host_folder().is_some_and(|path| {
            let policy = self.backup_policy_of(&key.tenant, &key.deployment);
            policy.is_some_and(|(_, policy)| policy.host_paths.saves(path))
        })
    }

    /// Whether this is a host folder or a claim that backups and restores leave alone.
    pub fn is_left_out(&self, key: &VolumeKey) -> bool {
        key.id.host_folder().is_some() && !self.is_saved_folder(key)
            || self.claim_facts(key).is_some_and(|facts| facts.obstacle.is_some())
    }
}
