//! Finds the data that backups leave out.

use super::BackupPolicy;
use crate::{DriverKind, Name, State, Workload};
use std::{collections::BTreeSet, fmt};

/// Data of an application that no backup has.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unprotected {
    /// The deployment.
    pub deployment: Name,
    /// The application.
    pub application: Name,
    /// The data in words, such as `the host path /srv/media`.
    pub data: String,
}

impl fmt::Display for Unprotected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}/{}", self.data, self.deployment, self.application)
    }
}

impl Unprotected {
    pub(super) fn host_paths<'a>(
        deployment: &'a Name,
        application: &'a Name,
        workload: &'a Workload,
    ) -> impl Iterator<Item = Self> {
        // The kernel's files and sockets are no data, but desktops mount disks below /run.
        let is_data = |path: &str| {
            path.starts_with("/run/media")
                || !path.is_empty()
                    && !["dev", "proc", "run", "sys"]
                        .contains(&path.split('/').nth(1).unwrap_or_default())
        };
        let writable = workload.process.volumes.iter().filter(|volume| !volume.read_only);
        let paths = writable.filter(move |volume| is_data(&volume.host_path));
        let paths = paths.map(|volume| format!("the host path {}", volume.host_path));
        let claims =
            (workload.driver == DriverKind::Helm).then(|| "the Kubernetes volumes".to_owned());
        paths.chain(claims).map(move |data| Self {
            deployment: deployment.clone(),
            application: application.clone(),
            data,
        })
    }
}

impl State {
    /// The writable host paths of the jobs on a host.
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
            Unprotected::host_paths(&key.deployment, &key.application, &job.workload)
        })
        .collect()
    }

    /// The data of a policy's deployments that it leaves out.
    pub fn unprotected_by(&self, tenant: &Name, policy: &BackupPolicy) -> BTreeSet<Unprotected> {
        let mut all = BTreeSet::new();
        for deployment in policy.deployments.keys() {
            let Some(row) = self.deployment(tenant, deployment) else { continue };
            let specs = row.specs().flat_map(|(at, ..)| self.workloads_of(tenant, deployment, at));
            for ((.., application), workload) in specs {
                all.extend(Unprotected::host_paths(deployment, application, workload));
            }
            // The overrides of clusters show only in their jobs.
            for (key, job) in self.jobs_of(tenant, deployment) {
                all.extend(Unprotected::host_paths(deployment, &key.application, &job.workload));
            }
        }
        all
    }
}
