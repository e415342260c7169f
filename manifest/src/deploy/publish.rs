//! The private network that a request gives a container, so that a port of the host can lead to another number.

use super::invalid;
use api::v1;
use model::Rejection;
use std::collections::{BTreeMap, BTreeSet};

/// Another name of `port` for `unset`, which the CLI of release 0.17 sends.
pub(super) const SETTING: &str = "publish";

/// Replaces the published ports of earlier requests. `given` notes what came with them, so that a manifest's own network
/// and group stay when they go.
pub(super) fn replace(
    application: &mut v1::Application,
    given: &mut BTreeSet<String>,
    ports: &BTreeMap<String, v1::PublishedPort>,
) {
    let process = application.process.get_or_insert_default();
    if given.remove(SETTING) {
        process.network.iter_mut().for_each(|network| network.publish.clear());
    }
    if given.remove("network") {
        process.network = None;
    }
    if given.remove("group") {
        process.group.clear();
    }
    if ports.is_empty() {
        return;
    }
    given.insert(SETTING.to_owned());
    given.extend(process.network.is_none().then(|| "network".to_owned()));
    process.network.get_or_insert_default().publish.clone_from(ports);
    if process.group.is_empty() {
        given.insert("group".to_owned());
        process.group.clone_from(&application.name);
    }
}

fn has_sidecars(package: &v1::Package, name: &str) -> bool {
    let mut processes = package.applications.iter().filter_map(|own| own.process.as_ref());
    processes.any(|process| process.sidecar_of == name)
}

/// Rejects a private network of a request that would part an application from its sidecars.
pub(super) fn check_sidecars(
    package: &v1::Package,
    name: &str,
    given: &BTreeSet<String>,
) -> Result<(), Rejection> {
    if !given.contains("network") || !has_sidecars(package, name) {
        return Ok(());
    }
    let message = format!("{name} would not reach its sidecars from a private network");
    let remedy = "give only the port that the program listens on, as in --port 8080";
    Err(invalid("settings.publish", message, remedy))
}

/// Rejects replicas that could never start: those in the network of a request share a host, and so a fixed port.
pub(super) fn check_replicas(
    package: &v1::Package,
    spec: &v1::DeploymentSpec,
) -> Result<(), Rejection> {
    for application in &package.applications {
        let name = &application.name;
        let replicas = spec.overrides.get(name).and_then(|own| own.num_partitions);
        if let Some(port) = application.ports.values().find(|number| **number > 0)
            && replicas.unwrap_or(application.num_partitions) > 1
            && super::package::given_to(package, name).others.contains("network")
        {
            let message =
                format!("the replicas of {name} share one host, so only one can have port {port}");
            let remedy = "use --port NAME=auto:PORT, or spread the replicas in the host's network with --port PORT";
            return Err(invalid("replicas", message, remedy));
        }
    }
    Ok(())
}
