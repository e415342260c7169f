//! The problem that lists the access which a restore has brought back, until an admin confirms it.

use api::{convert::time_to_proto, v1};
use model::{HostState, Revision, RoleBinding, Scope, State, Timestamp};

/// Most role bindings, and most hosts, that the problem names.
const NAMED_MAX: usize = 10;

pub(super) fn problem(state: &State, now: Timestamp) -> Option<v1::Problem> {
    if *state.globals.unconfirmed_restore == Revision(0) {
        return None;
    }
    let bindings = state.bindings.iter().filter(|(_, row)| state.is_unconfirmed(&row.meta));
    let bindings = listed(bindings.map(|(_, row)| row), described);
    let hosts = state.hosts.iter().filter(|(_, row)| {
        state.is_unconfirmed(&row.meta)
            && row.agent_key.is_some()
            && row.state != HostState::Untrusted
    });
    let hosts = listed(hosts.map(|(at, _)| at), |(tenant, host)| format!("{tenant}/{host}"));
    // The first revision after a restore is its time in microseconds.
    let since = Timestamp(state.globals.restored_at.0.0 / 1_000).min(now);
    Some(v1::Problem {
        id: format!("{}/restore", model::CONTROL_KEY),
        health: v1::Health::Degraded.into(),
        title: "Tokens are off until you confirm the restored access".to_owned(),
        text: format!(
            "Remove again what was revoked after the backup, and then run `muster token confirm`. \
             Restored role bindings: {bindings}. Restored hosts: {hosts}."
        ),
        since: time_to_proto(since),
        ..v1::Problem::default()
    })
}

fn described(row: &RoleBinding) -> String {
    let roles = Vec::from_iter(row.roles().map(model::Role::as_str)).join(" and ");
    match &row.scope {
        Scope::Cluster => format!("{} ({roles})", row.meta.name),
        Scope::Tenant(tenant) => format!("{} ({roles} in {tenant})", row.meta.name),
    }
}

fn listed<T>(mut all: impl Iterator<Item = T>, name: impl FnMut(T) -> String) -> String {
    let named = Vec::from_iter(all.by_ref().take(NAMED_MAX).map(name)).join(", ");
    if named.is_empty() {
        return "none".to_owned();
    }
    match all.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
