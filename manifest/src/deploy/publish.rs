//! The private network that a request gives a container, so that a port of the host can lead to another number.

use super::invalid;
use api::v1;
use model::Rejection;
use std::collections::{BTreeMap, BTreeSet};

/// Another name of `port` for `unset`, which only control nodes with this module accept.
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

/// Checks what a request changes about the application at this position.
pub(super) fn check(
    request: &v1::DeployRequest,
    (package, position): (&v1::Package, usize),
    spec: &v1::DeploymentSpec,
) -> Result<(), Rejection> {
    let application = &package.applications[position];
    if request.settings.as_ref().is_some_and(|own| !own.publish.is_empty()) {
        check_sidecars(package, &application.name)?;
    } else if request.partitions.is_none() {
        return Ok(());
    }
    check_replicas(package, application, spec)
}

/// Rejects a private network that would part an application from its sidecars.
fn check_sidecars(package: &v1::Package, name: &str) -> Result<(), Rejection> {
    let mut processes = package.applications.iter().filter_map(|own| own.process.as_ref());
    if !processes.any(|process| process.sidecar_of == name) {
        return Ok(());
    }
    let message = format!("{name} would no longer reach its sidecars in a private network");
    Err(invalid(
        "settings.publish",
        message,
        "give the port that the program listens on, as in --port 8080",
    ))
}

/// Rejects replicas that could never start: those in a private network share a host, and so cannot share a fixed port.
pub(super) fn check_replicas(
    package: &v1::Package,
    application: &v1::Application,
    spec: &v1::DeploymentSpec,
) -> Result<(), Rejection> {
    let name = &application.name;
    let replicas = spec.overrides.get(name).and_then(|own| own.num_partitions);
    let is_private = application.process.as_ref().is_some_and(|own| own.network.is_some());
    let fixed = application.ports.values().find(|number| **number > 0);
    match fixed.filter(|_| is_private && check_sidecars(package, name).is_ok()) {
        Some(port) if replicas.unwrap_or(application.num_partitions) > 1 => {
            let message =
                format!("the replicas of {name} share one host, so only one can have port {port}");
            let remedy = "use --port NAME=auto:PORT, or spread the replicas in the host's network with --port PORT";
            Err(invalid("replicas", message, remedy))
        }
        _ => Ok(()),
    }
}
