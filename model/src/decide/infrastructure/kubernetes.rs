//! The rules of operations that install, upgrade and remove Kubernetes, and their effects on clusters and jobs.

use crate::{
    ClusterSpec, ContentName, ContentValue, Draft, DriverKind, Event, Host, HostAction,
    KUBERNETES_REPOSITORY, KubernetesVersion, Name, ObjectKind, ObjectSpec, Operation, Rejection,
    Repository,
    decide::{Decision, check::CheckResult, package::in_use},
    event::RemovalReason,
    rejection::Code,
};
use std::collections::BTreeMap;

impl Decision<'_> {
    /// Rejects a new operation that one of its hosts could not carry out, as far as their facts tell.
    pub(super) fn check_kubernetes(&self, tenant: &Name, operation: &Operation) -> CheckResult {
        if !operation.action.is_of_kubernetes() {
            return Ok(());
        }
        let hosts: Vec<&Host> = self.state.hosts_for(tenant, operation).collect();
        let Some(version) = &operation.version.0 else {
            return hosts
                .into_iter()
                .try_for_each(|host| self.check_removal(tenant, operation, host));
        };
        if self.state.distribution(tenant, version).is_none() {
            let remedy = "store it with `muster kubernetes push`; `muster kubernetes versions` lists the stored ones";
            let message = format!("there is no distribution of Kubernetes {version}");
            let rejection = Code::UnknownContent.reject(message).at("spec.version");
            return Err(Rejection { remedy: remedy.to_owned(), ..rejection });
        }
        if self.state.lacks_admins_choice(tenant, operation) {
            let remedy = "an admin stores it again with `muster kubernetes push`".to_owned();
            let message =
                format!("no admin has chosen Kubernetes {version}, which hosts would run as root");
            return Err(Rejection {
                remedy,
                ..Code::AdminPrograms.reject(message).at("spec.version")
            });
        }
        if operation.action == HostAction::InstallKubernetes {
            return self.check_installation(tenant, version, &hosts);
        }
        if hosts.is_empty() {
            return Err(lacks_kubernetes("no matching host has Kubernetes from muster".to_owned()));
        }
        hosts.into_iter().try_for_each(|host| self.check_upgrade(tenant, version, host))
    }

    fn check_installation(
        &self,
        tenant: &Name,
        version: &KubernetesVersion,
        hosts: &[&Host],
    ) -> CheckResult {
        let mut chosen = BTreeMap::new();
        for host in hosts {
            let name = &host.meta.name;
            if let Some(own) = host.kubernetes_version().filter(|own| !version.is_met_by(own)) {
                let remedy = "use `muster kubernetes upgrade`, or leave the host out".to_owned();
                let message = format!("host {name} already has Kubernetes {own}");
                let rejection = Code::KubernetesVersion.reject(message).at("spec.version");
                return Err(Rejection { remedy, ..rejection });
            }
            let shared = self.state.cluster_of(tenant, name).and_then(|cluster| {
                let other = chosen.insert(cluster, name)?;
                Some(format!(
                    "hosts {other} and {name} are both in cluster {cluster}, whose charts go to only one host"
                ))
            });
            if let Some(message) = shared.or_else(|| self.state.import_obstacle(tenant, host)) {
                return Err(Code::KubernetesHost.reject(message).at("spec.hosts"));
            }
        }
        Ok(())
    }

    /// The version may also follow one that the host is still to get, or one absent site would hold up the fleet.
    fn check_upgrade(
        &self,
        tenant: &Name,
        version: &KubernetesVersion,
        host: &Host,
    ) -> CheckResult {
        let (name, own) = (&host.meta.name, host.kubernetes_version());
        let mut planned = self.state.planned_versions(tenant, host).into_iter();
        let is_downgrade = own.as_ref().is_some_and(|own| version.compare(own).is_lt());
        if !is_downgrade && planned.any(|(_, earlier)| earlier.obstacle_to(version).is_none()) {
            return Ok(());
        }
        let own = own.ok_or_else(|| lacks_kubernetes(without_kubernetes(name)))?;
        own.obstacle_to(version).map_or(Ok(()), |obstacle| {
            Err(Code::KubernetesVersion
                .reject(format!("host {name} {obstacle}"))
                .at("spec.version"))
        })
    }

    /// The confirmation names the installation, so an old manifest cannot remove a new one.
    fn check_removal(&self, tenant: &Name, operation: &Operation, host: &Host) -> CheckResult {
        let name = &host.meta.name;
        let id = host.kubernetes().ok_or_else(|| lacks_kubernetes(without_kubernetes(name)))?.id;
        if operation.delete_data.get(name) == Some(&id) {
            return Ok(());
        }
        let remedy = format!("to confirm it, add `{name}: {id}` to deleteData");
        let loss = self.state.kubernetes_loss(tenant, host);
        Err(Rejection { remedy, ..Code::RemovalUnconfirmed.reject(loss).at("spec.delete_data") })
    }

    /// Gives a host without a cluster one with its name and labels. Returns the reason if that is not possible.
    pub(super) fn import_kubernetes(
        &mut self,
        tenant: &Name,
        host: &Name,
    ) -> Result<Option<String>, Rejection> {
        if self.state.cluster_of(tenant, host).is_some() {
            return Ok(None);
        }
        let row = self.need_host(tenant, host)?;
        let deleting = row.meta.deletion.as_ref().map(|_| "the host is being deleted".to_owned());
        if let Some(obstacle) = deleting.or_else(|| self.state.import_obstacle(tenant, row)) {
            return Ok(Some(obstacle));
        }
        let draft = Draft {
            name: host.clone(),
            labels: row.meta.labels.clone(),
            annotations: Default::default(),
            if_revision: None,
        };
        let spec = ClusterSpec::of([host.clone()].into());
        self.apply_cluster(tenant, &draft, &spec).map(|_| None)
    }

    /// Ends the copies of charts that have gone with their Kubernetes. Their jobs wait for a host again.
    pub(super) fn drop_charts(&mut self, tenant: &Name, host: &Name) {
        let mut events = Vec::new();
        for (key, job) in self.state.jobs_on(tenant, host) {
            let charts = job.placements.iter().filter(|copy| {
                copy.host == *host && copy.scheduled.workload.driver == DriverKind::Helm
            });
            events.extend(charts.map(|copy| Event::PlacementRemoved {
                key: key.clone(),
                assignment: copy.assignment,
                why: RemovalReason::Dropped,
            }));
        }
        events.into_iter().for_each(|event| self.emit(event));
        self.forget_claims_on(tenant, host);
    }

    /// Rejects every change of the distributions by others than admins, because hosts run their files as root.
    pub(in crate::decide) fn check_distributor(
        &self,
        tenant: &Name,
        repository: &Repository,
    ) -> CheckResult {
        if !self.state.is_admins_repository(repository)
            || self.state.may_choose_programs(&self.context.caller, tenant)
        {
            return Ok(());
        }
        let message = "only an admin stores and deletes distributions of Kubernetes";
        Err(Code::AdminPrograms.reject(message).at("repository"))
    }

    /// Rejects another `value` for the tag of a distribution that an operation names, or with `None` its removal. All
    /// hosts have to get the files that the first one has proved.
    pub(in crate::decide) fn check_distribution_stays(
        &self,
        (tenant, repository): (&Name, &Repository),
        name: &ContentName,
        value: Option<&ContentValue>,
    ) -> CheckResult {
        let ContentName::Tag(tag) = name else { return Ok(()) };
        if repository.as_str() != KUBERNETES_REPOSITORY {
            return Ok(());
        }
        let stored = self.state.contents.get(&(tenant.clone(), repository.clone(), name.clone()));
        if stored.map(|row| &row.value) == value {
            return Ok(());
        }
        for row in self.state.objects_of(tenant, ObjectKind::Operation) {
            if let ObjectSpec::Operation(operation) = &row.spec
                && let Some(version) = &operation.version.0
                && version.tag() == *tag
            {
                let user = format!("operations/{}", row.meta.name);
                return Err(in_use(&format!("Kubernetes {version}"), &user).at("name"));
            }
        }
        Ok(())
    }
}

fn without_kubernetes(host: &Name) -> String {
    format!("host {host} has no Kubernetes from muster")
}

fn lacks_kubernetes(message: String) -> Rejection {
    let remedy = "name hosts on which `muster kubernetes install` has succeeded".to_owned();
    Rejection { remedy, ..Code::KubernetesHost.reject(message).at("spec.hosts") }
}
