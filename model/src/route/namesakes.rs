//! Keeps a short name to the caller's own deployment, also while that application has no copy.

use super::Access;
use crate::{IDLE_SERVICES_ANNOTATION, Name, State};
use std::collections::BTreeSet;

/// The shared networks and the short names in the spec that a deployment has on a cluster.
pub(super) struct DeclaredNames<'a> {
    deployment: &'a Name,
    shared: BTreeSet<String>,
    names: BTreeSet<String>,
}

fn spelled(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

impl State {
    /// Whether one of a deployment's specs has a shared network, so that it can change a table without a job.
    pub fn shares_networks(&self, tenant: &Name, deployment: &Name) -> bool {
        let specs = self.deployment(tenant, deployment).into_iter().flat_map(|row| row.specs());
        let mut workloads =
            specs.flat_map(|(revision, ..)| self.workloads_of(tenant, deployment, revision));
        workloads.any(|(_, workload)| workload.process.shares_network())
    }

    /// `None` for a deployment without a shared network.
    pub(super) fn declared_names<'a>(
        &self,
        tenant: &Name,
        deployment: &'a Name,
        cluster: &Name,
    ) -> Option<DeclaredNames<'a>> {
        let row = self.deployment(tenant, deployment)?;
        let at = (tenant.clone(), deployment.clone(), cluster.clone());
        let part = self.deployment_clusters.get(&at)?;
        let (mut shared, mut names) = (BTreeSet::<String>::new(), BTreeSet::<String>::new());
        let workloads = self.workloads_of(tenant, deployment, row.revision_on(part));
        for ((.., application), workload) in workloads {
            names.insert(spelled(application.as_str()));
            if let Some(network) = workload.process.network.as_ref() {
                shared.extend(network.shared.iter().cloned());
                names.extend(network.aliases.iter().map(|alias| spelled(alias)));
            }
        }
        let package = self.package_of(tenant, row.spec_on(part));
        let idle = package.and_then(|row| row.meta.annotations.get(IDLE_SERVICES_ANNOTATION));
        names.extend(idle.into_iter().flat_map(|text| text.split(',')).map(spelled));
        (!shared.is_empty()).then_some(DeclaredNames { deployment, shared, names })
    }
}

impl Access {
    /// Notes the other deployments in its networks that have one of its short names.
    pub(super) fn add_namesakes(
        &mut self,
        deployment: &Name,
        application: &Name,
        all: &[DeclaredNames<'_>],
    ) {
        for other in all {
            if other.deployment == deployment || other.shared.is_disjoint(&self.shared) {
                continue;
            }
            let names = self.aliases.iter().map(String::as_str).chain([application.as_str()]);
            let common = names.map(spelled).filter(|name| other.names.contains(name));
            self.namesakes.extend(common.map(|name| format!("{}/{name}", other.deployment)));
        }
    }
}
