//! The warnings that tell an operator what a theft has cost.

use api::v1;
use model::{Exposure, HostState, Name, State, Timestamp};

fn warning((tenant, host): (&Name, &Name), code: &str, message: String) -> v1::Warning {
    let resource = format!("tenants/{tenant}/hosts/{host}");
    v1::Warning { resource, code: code.to_owned(), message }
}

/// One warning for each credential that the machine of a host knew, and that still works.
pub(super) fn exposures(state: &State, at: (&Name, &Name), now: Timestamp) -> Vec<v1::Warning> {
    let is_distrusted = state.host(at.0, at.1).is_some_and(|row| row.state == HostState::Untrusted);
    if is_distrusted && state.theft(at.0, at.1).is_none() {
        let message = "muster has no record of what the machine knew: distrust it again, and change the secrets of its jobs";
        return vec![warning(at, "EXPOSED", message.to_owned())];
    }
    let text = |exposure| node_fleet::exposure_text(state, at.0, exposure);
    let open = state.open_exposures(at.0, at.1, now).into_iter();
    open.map(|exposure| warning(at, "EXPOSED", format!("the machine knew {}", text(exposure))))
        .collect()
}

/// All warnings of a distrust, from the state after it.
pub(super) fn of_distrust(state: &State, at: (&Name, &Name), now: Timestamp) -> Vec<v1::Warning> {
    let mut all = exposures(state, at, now);
    let Some(theft) = state.theft(at.0, at.1) else {
        return all;
    };
    all.extend(theft.exposures.iter().filter_map(|exposure| {
        let Exposure::Repository { cluster, address } = exposure else { return None };
        let number = state.thefts(at.0)?.retired_repositories.get(cluster)? + 1;
        let message = format!(
            "later backups go to the new repository {cluster}.{number}, with a new password; those in {address} stay restorable"
        );
        Some(warning(at, "NEW_REPOSITORY", message))
    }));
    all.extend(theft.cluster.as_ref().and_then(|cluster| lost_data(state, at, cluster)));
    all
}

/// Warns of the data that jobs lose with the host.
fn lost_data(state: &State, at: (&Name, &Name), cluster: &Name) -> Option<v1::Warning> {
    let (tenant, host) = at;
    let mut volumes = state.volumes_on(tenant, host);
    let (volume, _) = volumes.find(|(key, copy)| {
        key.cluster == *cluster && !copy.deleting && state.is_current_copy(key)
    })?;
    let message = format!(
        "the data of {cluster} stays on that machine, such as {volume}: `muster host replace {host}` restores the backups"
    );
    Some(warning(at, "DATA_STAYS", message))
}
