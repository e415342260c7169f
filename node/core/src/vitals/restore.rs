//! The problem that lists the access which a restore has brought back, until an admin confirms it.

use api::{convert::time_to_proto, v1};
use model::{HostState, Revision, RoleBinding, Scope, State, Timestamp};

/// Most role bindings, and most hosts, that the problem names.
const NAMED_MAX: usize = 10;

/// The id of the problem. Only admins may read its text.
pub fn restore_key() -> String {
    format!("{}/restore", model::CONTROL_KEY)
}

pub(super) fn problem(state: &State, now: Timestamp) -> Option<v1::Problem> {
    if *state.globals.unconfirmed_restore == Revision(0) {
        return None;
    }
    let bindings = state.bindings.iter().filter(|(_, row)| state.is_unconfirmed(&row.meta));
    let mut bindings = Vec::from_iter(bindings.map(|(_, row)| row));
    bindings.sort_by_key(|row| !row.includes(model::Role::Admin));
    let bindings = listed(bindings.into_iter(), described);
    let hosts = state.hosts.iter().filter(|(_, row)| {
        state.is_unconfirmed(&row.meta)
            && row.agent_key.is_some()
            && row.state != HostState::Untrusted
    });
    let hosts = listed(hosts.map(|(at, _)| at), |(tenant, host)| format!("{tenant}/{host}"));
    // The first revision after a restore is its time in microseconds.
    let since = Timestamp(state.globals.restored_at.0.0 / 1_000).min(now);
    Some(v1::Problem {
        id: restore_key(),
        health: v1::Health::Degraded.into(),
        title: "Tokens are off until you confirm the restored access".to_owned(),
        text: format!(
            "Remove again what was revoked after the backup, and then run `muster token confirm`. \
             `muster role list`, `muster token list` and `muster get hosts` show all. \
             Restored role bindings: {bindings}. Restored hosts: {hosts}."
        ),
        since: time_to_proto(since),
        ..v1::Problem::default()
    })
}

fn described(row: &RoleBinding) -> String {
    let roles = Vec::from_iter(row.roles().map(model::Role::as_str)).join(" and ");
    let people = row.selector().map(|own| format!(", for people of {}", own.provider));
    let (name, people) = (&row.meta.name, people.unwrap_or_default());
    let limit = row.limit.as_deref().map(|limit| format!(" for {limit}")).unwrap_or_default();
    match &row.scope {
        Scope::Cluster => format!("{name} ({roles}{people})"),
        Scope::Tenant(tenant) => format!("{name} ({roles} in {tenant}{limit}{people})"),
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
