//! The network of a container: its default, and the settings of a request.
//!
//! A new container gets a private network, and one that uses the host's keeps that. A port that only its image exposes is
//! not published: it gets a free number on the host, which accepts only the cluster, so that routes and databases work.

mod sidecars;

pub(crate) use sidecars::add_sidecars;
pub(super) use sidecars::{join_lead, settle_sidecars};

use super::{invalid, stored};
use api::v1;
use model::{Name, Rejection, State};
use std::collections::{BTreeMap, BTreeSet};

/// Another name of `port` for `unset`, which the CLI of release 0.17 sends.
pub(super) const PUBLISH: &str = "publish";
const PRIVATE: &str = "private";

/// Rejects a request that names no network, or ports that its network cannot have.
pub(super) fn check(settings: &v1::ApplicationSettings) -> Result<(), Rejection> {
    let (message, remedy) = match settings.network.as_str() {
        "host" if !settings.publish.is_empty() => (
            "a port in the host's network cannot lead to another one",
            "give only the port that the program listens on, as in --port 8080",
        ),
        "none" if !settings.ports.is_empty() => {
            ("a container without a network has no ports", "omit --port")
        }
        "" | PRIVATE | "host" | "none" => return Ok(()),
        _ => ("there is no such network", "write private, host or none"),
    };
    Err(invalid("settings.network", message, remedy))
}

fn network_of(application: &v1::Application) -> Option<&v1::Network> {
    application.process.as_ref()?.network.as_ref()
}

/// The containers of a package that use the host's network.
fn users_of_host(package: &v1::Package) -> BTreeSet<String> {
    let containers =
        package.applications.iter().filter(|own| own.driver() == v1::DriverKind::Container);
    containers.filter(|own| network_of(own).is_none()).map(|own| own.name.clone()).collect()
}

/// The containers that keep the host's network in a new version of a package: those of its deployed versions. A package
/// that only other tenants deploy goes by its newest version.
fn kept_users_of_host(state: &State, (tenant, package): (&Name, &Name)) -> BTreeSet<String> {
    let specs = state.deployments_of(tenant).map(|row| &row.spec);
    let versions: BTreeSet<&String> =
        specs.filter(|spec| spec.package == *package).map(|spec| &spec.version).collect();
    if versions.is_empty() {
        return newest(state, tenant, package).as_ref().map(users_of_host).unwrap_or_default();
    }
    let deployed =
        versions.into_iter().filter_map(|version| stored(state, tenant, package.as_str(), version));
    deployed.flat_map(|own| users_of_host(&own)).collect()
}

/// The version of a package that was stored last.
pub(crate) fn newest(state: &State, tenant: &Name, name: &Name) -> Option<v1::Package> {
    let versions = state.packages.range((tenant.clone(), name.clone(), String::new())..);
    let versions = versions.take_while(|((of, package, _), _)| (of, package) == (tenant, name));
    let (_, row) = versions.max_by_key(|(_, row)| row.meta.uid)?;
    Some(api::convert::package::to_proto(tenant, row))
}

/// Gives each container of a draft that names no network its default. Returns the applications that use the host's.
pub(crate) fn set_defaults(
    state: &State,
    tenant: &Name,
    package: &Name,
    version: &str,
    applications: &mut [v1::Application],
) -> BTreeSet<String> {
    let mut in_host_network = match stored(state, tenant, package.as_str(), version) {
        Some(same) => users_of_host(&same),
        None => kept_users_of_host(state, (tenant, package)),
    };
    let with_sidecars = sidecars::with_sidecars(state, tenant, applications);
    for application in applications {
        let process = application.process.as_mut();
        if process.and_then(|process| process.network.take_if(|network| network.host)).is_some() {
            application.process.take_if(|process| *process == v1::Process::default());
            in_host_network.insert(application.name.clone());
        } else if lacks_network(state, application) && !in_host_network.contains(&application.name)
        {
            let host_loopback = with_sidecars.contains(&application.name);
            let network = v1::Network { host_loopback, ..Default::default() };
            application.process.get_or_insert_default().network = Some(network);
        }
    }
    in_host_network
}

/// Whether an application could have a private network, and has none.
pub(super) fn lacks_network(state: &State, application: &v1::Application) -> bool {
    application.driver() == v1::DriverKind::Container
        && network_of(application).is_none()
        && !state.is_before(18)
}

/// Whether a port has the name that `EXPOSE` gives it.
pub(super) fn is_exposed(name: &str, number: u32) -> bool {
    name == format!("tcp-{number}")
}

/// In a private network, keeps those ports of `EXPOSE` to the cluster whose names are `wanted`.
pub(crate) fn keep_to_cluster(application: &mut v1::Application, wanted: impl Fn(&str) -> bool) {
    let network = application.process.as_mut().and_then(|own| own.network.as_mut());
    let Some(network) = network else { return };
    for (name, number) in &mut application.ports {
        if is_exposed(name, *number) && wanted(name) && !network.publish.contains_key(name) {
            // The host's loopback has each number once, so it stays reserved.
            let target = if network.host_loopback { *number } else { std::mem::take(number) };
            let port = v1::PublishedPort { target, cluster_only: true, ..Default::default() };
            network.publish.insert(name.clone(), port);
        }
    }
}

/// Undoes [`keep_to_cluster`], so that the ports can be compared with those of an image. Returns their names.
pub(super) fn restore_exposed(application: &mut v1::Application) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let network = application.process.as_mut().and_then(|own| own.network.as_mut());
    let Some(network) = network else { return names };
    for (name, number) in &mut application.ports {
        if *number != 0 && !(network.host_loopback && is_exposed(name, *number)) {
            continue;
        }
        let port = network.publish.get(name).filter(|port| port.address.is_empty());
        let target = port.filter(|port| port.cluster_only).map(|port| port.target);
        if let Some(target) = target.filter(|target| is_exposed(name, *target)) {
            *number = target;
            network.publish.remove(name);
            names.insert(name.clone());
        }
    }
    names
}

/// Replaces the published ports of earlier requests, which `given` notes. With an entry the network becomes private.
pub(super) fn publish(
    application: &mut v1::Application,
    given: &mut BTreeSet<String>,
    ports: &BTreeMap<String, v1::PublishedPort>,
) {
    let process = application.process.get_or_insert_default();
    if given.remove(PUBLISH) {
        process.network.iter_mut().for_each(|network| network.publish.clear());
    }
    if !ports.is_empty() {
        given.insert(PUBLISH.to_owned());
        process.network.get_or_insert_default().publish.clone_from(ports);
    }
}

/// Sets the network that a request names. A container that `is_new` gets a private one by default.
pub(super) fn choose(
    application: &mut v1::Application,
    given: &mut BTreeSet<String>,
    (choice, is_new): (&str, bool),
) {
    let choice = if choice.is_empty() && is_new { PRIVATE } else { choice };
    if choice.is_empty() {
        return;
    }
    let process = application.process.get_or_insert_default();
    // Earlier releases added a group to the network of a published port.
    if given.remove("group") {
        process.group.clear();
    }
    match choice {
        "host" => {
            // The program then listens on the host itself.
            for (name, port) in process.network.take().into_iter().flat_map(|own| own.publish) {
                if port.target > 0 {
                    application.ports.insert(name, port.target);
                }
            }
            given.remove(PUBLISH);
        }
        "none" => process.network = Some(v1::Network { disabled: true, ..Default::default() }),
        _ => process.network.get_or_insert_default().disabled = false,
    }
}

/// Keeps the networks of a Compose project joined while a control node or one of its hosts cannot separate or share
/// them, so that the project still takes updates. Returns the warning.
pub(super) fn join_for_earlier_hosts(
    state: &State,
    (tenant, deployment): (&Name, &Name),
    draft: &mut v1::PackageDraft,
) -> Option<v1::Warning> {
    let processes = draft.applications.iter_mut().flat_map(|own| &mut own.process);
    let networks = processes.flat_map(|process| &mut process.network);
    let separate = Vec::from_iter(networks.filter(|network| {
        network.disabled || !network.networks.is_empty() || !network.shared.is_empty()
    }));
    if separate.is_empty() {
        return None;
    }
    let earlier = if state.is_before(18) {
        "the control plane".to_owned()
    } else {
        let parts = state.deployment_clusters_of(tenant, deployment);
        let jobs = parts.flat_map(|((.., cluster), _)| {
            state.jobs_of_deployment_cluster(tenant, deployment, cluster)
        });
        // A project that is separated already stays so.
        let copies = Vec::from_iter(jobs.flat_map(|(_, job)| &job.placements));
        let is_separate = |network: &model::Network| {
            *network.disabled || !network.networks.is_empty() || !network.shared.is_empty()
        };
        if copies.iter().any(|copy| copy.scheduled.workload.process.network.iter().any(is_separate))
        {
            return None;
        }
        let mut hosts = copies.iter().filter_map(|copy| state.host(tenant, &copy.host));
        let host = hosts.find(|host| (1..18).contains(&host.agent.feature_level))?;
        format!("host {}", host.meta.name)
    };
    let effect = if separate.iter().any(|network| !network.shared.is_empty()) {
        "the project has one network, which it shares with no other"
    } else {
        "all services still reach each other"
    };
    for network in separate {
        network.internal |= std::mem::take(&mut network.disabled);
        network.networks.clear();
        network.shared.clear();
    }
    Some(v1::Warning {
        resource: format!("tenants/{tenant}/deployments/{deployment}"),
        code: "COMPOSE_DIFFERS".to_owned(),
        message: format!(
            "{effect}, because {earlier} has not been upgraded to 0.18; \
             deploy the project again after the upgrade"
        ),
    })
}

/// The present image of the application whose network, user or values a request changes without naming an image.
pub(super) fn present_image(
    state: &State,
    (tenant, name): (&Name, &Name),
    request: &v1::DeployRequest,
) -> Result<Option<v1::Application>, Rejection> {
    let is_set = |own: &v1::ApplicationSettings| !own.network.is_empty() || own.user.is_some();
    let is_changed = request.settings.iter().any(is_set)
        || super::values_go_to_package(state, request, &super::Source::Present);
    let row = state.deployment(tenant, name).filter(|_| is_changed);
    let Some(package) = row.and_then(|row| state.package_of(tenant, &row.spec)) else {
        return Ok(None);
    };
    if super::compose::is_generated(package) {
        let message = format!("the settings of {name} come from its Compose file");
        return Err(invalid("settings", message, "change that file, and deploy it"));
    }
    let is_meant = |own: &&model::Application| {
        if request.app.is_empty() {
            package.applications.len() == 1
        } else {
            own.name.as_str() == request.app
        }
    };
    let digest =
        package.applications.iter().find(is_meant).and_then(|own| Some((own, own.image()?)));
    let found =
        digest.and_then(|(own, digest)| Some((own, state.images.get(&(tenant.clone(), digest))?)));
    let Some((own, image)) = found else {
        return Err(invalid("app", "no application is selected", "name one of them with --app"));
    };
    let image = api::convert::package::application_to_proto(&image.application);
    Ok(Some(v1::Application { version: own.version.clone(), ..image }))
}

/// Whether an application has only its loopback interface.
pub(super) fn is_disabled(application: &v1::Application) -> bool {
    network_of(application).is_some_and(|network| network.disabled)
}

/// Rejects replicas that could never start: those in the group of an earlier request share a host, and so a fixed port.
pub(super) fn check_replicas(
    package: &v1::Package,
    spec: &v1::DeploymentSpec,
) -> Result<(), Rejection> {
    for application in &package.applications {
        let name = &application.name;
        let replicas = spec.overrides.get(name).and_then(|own| own.num_partitions);
        if let Some(port) = application.ports.values().find(|number| **number > 0)
            && replicas.unwrap_or(application.num_partitions) > 1
            && super::package::given_to(package, name).others.contains("group")
        {
            let message =
                format!("the replicas of {name} share one host, so only one can have port {port}");
            let remedy = "use --port NAME=auto:PORT, or spread the replicas with --network private";
            return Err(invalid("replicas", message, remedy));
        }
    }
    Ok(())
}
