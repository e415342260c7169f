//! Kubernetes that muster has installed on a host.
//!
//! The cluster has no identity of its own: the host's agent offers the driver `helm` beside its others, and describes
//! the installation in its facts. A distribution is a tag in the tenant's repository [`KUBERNETES_REPOSITORY`].

use super::{HostAction, HostRunState, KubernetesVersion, Operation, invalid};
use crate::{
    Component, Digest, DriverKind, Host, Name, ObjectKind, ObjectSpec, Rejection, Repository, State,
};

/// The repository of a tenant's distributions.
pub const KUBERNETES_REPOSITORY: &str = "muster-kubernetes";

/// The kind of the component with the version as its name, and the id as its detail.
const INSTALLATION: &str = "kubernetes";
/// Its name while it has no version.
const INCOMPLETE: &str = "incomplete";
/// The kind of the components that name volume claims.
const CLAIM: &str = "volume-claim";
/// Most releases that a text names.
const NAMED_MAX: usize = 20;

/// An installation, as its agent reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InstalledKubernetes {
    /// Differs for each installation, so that a removal cannot hit a later one.
    pub id: String,
    /// The version that its API server reported last; `None` until it is installed, and while it is removed.
    pub version: Option<KubernetesVersion>,
    /// Its volume claims, as `NAMESPACE/NAME`. The last entry may count further ones.
    pub claims: Vec<String>,
}

impl InstalledKubernetes {
    /// Its entries in the facts of a host.
    pub fn components(&self) -> Vec<Component> {
        let part = |kind: &str, name: &str, detail: &str| Component {
            kind: kind.to_owned(),
            name: name.to_owned(),
            detail: detail.to_owned(),
        };
        let version = self.version.as_ref().map_or(INCOMPLETE.to_owned(), ToString::to_string);
        let claims = self.claims.iter().map(|claim| part(CLAIM, claim, ""));
        std::iter::once(part(INSTALLATION, &version, &self.id)).chain(claims).collect()
    }
}

impl Component {
    /// The kind of the components of an agent that `cluster import` has installed. One has this name too.
    pub const IMPORTED: &str = "imported";
    /// The name of the one that says that it serves images to its node.
    pub const IMPORTED_MIRROR: &str = "mirror";
    /// The name of those whose detail is a folder of the node that it has for backups.
    pub const IMPORTED_FOLDER: &str = "node-folder";
}

impl Host {
    /// The Kubernetes that muster has installed on it.
    pub fn kubernetes(&self) -> Option<InstalledKubernetes> {
        let parts = &self.facts.components;
        let own = parts.iter().find(|part| part.kind == INSTALLATION)?;
        let claims = parts.iter().filter(|part| part.kind == CLAIM).map(|part| part.name.clone());
        let (id, version) = (own.detail.clone(), own.name.parse().ok());
        Some(InstalledKubernetes { id, version, claims: claims.collect() })
    }

    /// The version of that installation, if it is complete.
    pub fn kubernetes_version(&self) -> Option<KubernetesVersion> {
        self.kubernetes()?.version
    }
}

impl Operation {
    /// Rejects fields that do not go with the action.
    pub(super) fn check_kubernetes_fields(&self) -> Result<(), Rejection> {
        let removes = self.action == HostAction::RemoveKubernetes;
        if self.version.is_some() != (self.action.is_of_kubernetes() && !removes) {
            return invalid(
                "version",
                "only install_kubernetes and upgrade_kubernetes have a version, and they need one",
            );
        }
        if removes && (self.hosts.is_empty() || !self.selector.is_empty()) {
            return invalid(
                "hosts",
                "a removal of Kubernetes names each of its hosts, and has no selector",
            );
        }
        if self.delete_data.keys().any(|host| !removes || !self.hosts.contains(host)) {
            return invalid(
                "delete_data",
                "deleteData names only the hosts of a remove_kubernetes",
            );
        }
        Ok(())
    }
}

impl State {
    /// The digest of the manifest of a distribution.
    pub fn distribution(&self, tenant: &Name, version: &KubernetesVersion) -> Option<Digest> {
        let repository = Repository::new(KUBERNETES_REPOSITORY).ok()?;
        let (_, manifest) = self.tagged(tenant, &repository, &version.tag())?;
        manifest.blob().map(|blob| blob.digest)
    }

    /// The versions of a tenant's distributions, in the order of their tags.
    pub fn distributions(&self, tenant: &Name) -> Vec<KubernetesVersion> {
        let Ok(repository) = Repository::new(KUBERNETES_REPOSITORY) else { return Vec::new() };
        self.tags_after(tenant, &repository, "").filter_map(KubernetesVersion::of_tag).collect()
    }

    /// The operations that have yet to bring a version to a host, each with that version.
    pub(crate) fn planned_versions<'a>(
        &'a self,
        tenant: &Name,
        host: &'a Host,
    ) -> Vec<(&'a Name, &'a KubernetesVersion)> {
        let open = host.runs.iter().filter(|run| run.state <= HostRunState::Running);
        let planned = open.filter_map(|run| {
            let ObjectSpec::Operation(operation) =
                self.object(tenant, ObjectKind::Operation, &run.operation)?
            else {
                return None;
            };
            Some((&run.operation, operation.version.0.as_ref()?))
        });
        planned.collect()
    }

    /// The wait of an upgrade for the one that has to come first: a site may have been away for both.
    pub(super) fn earlier_upgrade(
        &self,
        tenant: &Name,
        operation: &Operation,
        host: &Host,
    ) -> Option<String> {
        let upgrades = operation.action == HostAction::UpgradeKubernetes;
        let wanted = operation.version.0.as_ref().filter(|_| upgrades)?;
        if host.kubernetes_version().is_some_and(|own| own.obstacle_to(wanted).is_none()) {
            return None;
        }
        let mut planned = self.planned_versions(tenant, host).into_iter();
        let (first, _) = planned.find(|(_, version)| version.compare(wanted).is_lt())?;
        Some(format!("waiting for operation {first}"))
    }

    /// The reason why charts could not reach the Kubernetes of a host.
    pub(crate) fn import_obstacle(&self, tenant: &Name, host: &Host) -> Option<String> {
        let name = &host.meta.name;
        let Some(cluster) = self.cluster_of(tenant, name) else {
            return self
                .cluster(tenant, name)
                .map(|_| format!("cluster {name} exists without host {name}"));
        };
        let has_helm = |host: &Host| host.drivers.contains(&DriverKind::Helm);
        let mut members =
            self.cluster(tenant, cluster).filter(|_| !has_helm(host))?.spec.members.iter();
        let other = members.find(|other| self.host(tenant, other).is_some_and(has_helm))?;
        Some(format!("the charts of cluster {cluster} already go to host {other}, not to {name}"))
    }

    /// The way in which the facts of a host still differ from the result of an operation.
    pub(super) fn kubernetes_shortfall(
        &self,
        (tenant, host): (&Name, &Host),
        operation: &Operation,
    ) -> Option<String> {
        if operation.action == HostAction::RemoveKubernetes {
            let confirmed = operation.delete_data.get(&host.meta.name);
            let remains = host.kubernetes().filter(|found| Some(&found.id) == confirmed);
            return remains.map(|_| "the host still reports Kubernetes".to_owned());
        }
        let wanted = operation.version.0.as_ref()?;
        let installs = operation.action == HostAction::InstallKubernetes;
        if !host.kubernetes_version().is_some_and(|own| wanted.is_met_by(&own)) {
            Some(format!("the host does not report Kubernetes {wanted}"))
        } else if !host.drivers.contains(&DriverKind::Helm) {
            Some("the host does not take charts".to_owned())
        } else if installs && self.cluster_of(tenant, &host.meta.name).is_none() {
            Some("the host is in no cluster".to_owned())
        } else {
            let is_down = |part: &Component| {
                part.kind == Component::PROBLEM && part.name == Component::KUBERNETES_DOWN
            };
            host.facts.components.iter().any(is_down).then(|| Component::KUBERNETES_DOWN.to_owned())
        }
    }

    /// The sentence that names the data which a removal of Kubernetes from a host deletes.
    pub fn kubernetes_loss(&self, tenant: &Name, host: &Host) -> String {
        let charts = self.jobs_on(tenant, &host.meta.name);
        let charts = charts.filter(|(_, job)| job.workload.driver == DriverKind::Helm);
        let mut data: Vec<String> = charts
            .map(|(key, job)| {
                let (deployment, application) = (key.deployment.as_str(), key.application.as_str());
                let (release, namespace) = job.workload.process.release_of(deployment, application);
                format!("release {namespace}/{release} of deployment {deployment}")
            })
            .collect();
        if data.len() > NAMED_MAX {
            let others = data.split_off(NAMED_MAX).len();
            data.push(format!("{others} more releases"));
        }
        let claims = host.kubernetes().unwrap_or_default().claims;
        data.extend(
            (!claims.is_empty()).then(|| format!("the volume claims {}", claims.join(", "))),
        );
        let named = if data.is_empty() {
            String::new()
        } else {
            format!(", including {}", data.join(", "))
        };
        format!(
            "this permanently deletes the Kubernetes of host {} with all its data{named}",
            host.meta.name
        )
    }
}
