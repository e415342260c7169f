//! The network of sidecars and their lead. They meet on the host's loopback, because the lead may be no container.

use super::{keep_to_cluster, lacks_network, network_of, restore_exposed, users_of_host};
use crate::deploy::completed;
use api::v1;
use model::{Name, State};
use std::collections::BTreeSet;

fn lead_of(application: &v1::Application) -> &str {
    application.process.as_ref().map_or("", |process| process.sidecar_of.as_str())
}

/// The sidecars and their leads. They reach each other at 127.0.0.1.
pub(super) fn with_sidecars(
    state: &State,
    tenant: &Name,
    applications: &[v1::Application],
) -> BTreeSet<String> {
    let brings_sidecars = |application: &v1::Application| {
        let digest = application.artifacts.get("main")?.parse().ok()?;
        let image = state.images.get(&(tenant.clone(), digest))?;
        Some(!image.parts.containers.as_deref()?.sidecars.is_empty())
    };
    let mut names = BTreeSet::new();
    for application in applications {
        let lead = lead_of(application);
        if !lead.is_empty() {
            names.extend([lead.to_owned(), application.name.clone()]);
        } else if brings_sidecars(application) == Some(true) {
            names.insert(application.name.clone());
        }
    }
    names
}

/// Gives a sidecar a private network, in which the ports of its image accept only the cluster.
fn make_private(sidecar: &mut v1::Application) {
    let network = v1::Network { host_loopback: true, ..Default::default() };
    sidecar.process.get_or_insert_default().network = Some(network);
    keep_to_cluster(sidecar, |_| true);
}

/// Adds the containers of the applications' images. They follow a lead that is `in_host_network`.
pub(crate) fn add_sidecars(
    state: &State,
    tenant: &Name,
    applications: &mut Vec<v1::Application>,
    in_host_network: &BTreeSet<String>,
) {
    let Some(mut all) = completed(state, tenant, applications) else { return };
    for sidecar in all.iter_mut().skip(applications.len()) {
        if lacks_network(state, sidecar)
            && !in_host_network.contains(&sidecar.name)
            && !in_host_network.contains(lead_of(sidecar))
        {
            make_private(sidecar);
        }
    }
    *applications = all;
}

/// Lets the application at `position` reach its sidecars if it has just got them, or its private network.
pub(crate) fn join_lead(
    state: &State,
    tenant: &Name,
    current: Option<&v1::Package>,
    package: &mut v1::Package,
    position: usize,
) {
    let name = package.applications[position].name.clone();
    let has_both = |package: &v1::Package| {
        let all = &package.applications;
        all.iter().any(|lead| lead.name == name && network_of(lead).is_some())
            && with_sidecars(state, tenant, all).contains(&name)
    };
    if state.is_before(18) || !has_both(&*package) || current.is_some_and(has_both) {
        return;
    }
    let lead = &mut package.applications[position];
    let exposed = restore_exposed(lead);
    if let Some(network) = lead.process.as_mut().and_then(|process| process.network.as_mut()) {
        network.host_loopback = !network.disabled && !network.internal;
    }
    keep_to_cluster(lead, |port| exposed.contains(port));
}

/// Sets the networks of the sidecars of `lead` after a request with the network `choice`. Without one, only new sidecars
/// change, and they follow a container in the host's network.
pub(crate) fn settle_sidecars(
    state: &State,
    current: Option<&v1::Package>,
    applications: &mut [v1::Application],
    lead: &str,
    choice: &str,
) {
    let kept = current.map(users_of_host).unwrap_or_default();
    let is_lead_on_host =
        applications.iter().any(|other| other.name == lead && lacks_network(state, other));
    for sidecar in applications.iter_mut().filter(|other| lead_of(other) == lead) {
        let is_private = match choice {
            "" => !is_lead_on_host && !kept.contains(&sidecar.name),
            choice => choice != "host",
        };
        let is_shared = network_of(sidecar).is_some_and(|network| network.host_loopback);
        if is_private && lacks_network(state, sidecar) {
            make_private(sidecar);
        } else if is_shared && choice == "host" {
            super::choose(sidecar, &mut BTreeSet::new(), (choice, false));
        }
    }
}
