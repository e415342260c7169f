//! Metered hosts: users set and remove the label, and the host begins a session of the other kind.
//!
//! A metered session renews at the ordinary pace here. The full-stack simulation has the slower one.

use super::features::{Feature, TENANT, connected_hosts, some_host};
use crate::{
    model_only::simulation::ModelSimulation,
    names::{draft, name},
    rng::Rng,
};
use model::{Command, Host, Name, State, Timestamp};

pub(super) const FEATURE: Feature =
    Feature { name: "metered hosts", request, work, unfinished, ..Feature::EMPTY };

fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let host = some_host(rng, state)?;
    let mut draft = draft(host.meta.name.as_str());
    if !host.has_metered_label() && rng.permille(500) {
        draft.labels.insert(Host::METERED_LABEL.to_owned(), "true".to_owned());
    }
    let (site, zone) = (host.site.clone(), host.zone.clone());
    Some(Command::ApplyHost { tenant: name(TENANT), draft, site, zone })
}

fn has_wrong_session(state: &State, tenant: &Name, host: &Host) -> bool {
    state.wants_metered_session(tenant, &host.meta.name) != *host.metered
}

/// Only a new session becomes metered, or ordinary again.
fn work(world: &mut ModelSimulation, node: usize, host: usize) {
    let ((tenant, named), state) = (&world.hosts[host].at, &world.nodes[node].state);
    if state.host(tenant, named).is_some_and(|row| has_wrong_session(state, tenant, row)) {
        world.hang_up(host, 200);
    }
}

fn unfinished(state: &State, _: Timestamp) -> Option<String> {
    connected_hosts(state)
        .find(|(tenant, host)| has_wrong_session(state, tenant, host))
        .map(|(_, host)| format!("host {} has the wrong kind of session", host.meta.name))
}
