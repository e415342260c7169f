//! `deploy --stopped`: the clusters that a deploy adds, or that join its selector later, wait for `muster start`.

use api::{convert, v1};
use model::{Name, Rejection, State, StoppedOn, Targets};

/// Stops a deployment on the clusters that only its new targets include. Returns what an operator may not expect.
pub(super) fn stop_new_targets(
    state: &State,
    (tenant, name): (&Name, &Name),
    spec: &mut v1::DeploymentSpec,
    is_asked: bool,
) -> Result<Vec<v1::Warning>, Rejection> {
    // The log would stop the clusters of a wider selector too, but one at a time.
    let is_standing = spec.stopped_on.contains_key(StoppedOn::LATER);
    if !is_asked && !is_standing {
        return Ok(Vec::new());
    }
    let targets = convert::deployment::targets_from_proto(spec.targets.clone())?;
    let before = state.deployment(tenant, name).map(|row| &row.spec.targets);
    let is_selector = targets.is_by_labels();
    let mut has_new = false;
    for row in state.clusters_of(tenant) {
        let cluster = &row.meta.name;
        // It also runs where others require it, and where its removal has not arrived yet.
        let part = state.deployment_clusters.get(&(tenant.clone(), name.clone(), cluster.clone()));
        let was_target = part.is_some_and(|part| part.targeted)
            || before.is_some_and(|before| before.includes(cluster, row));
        if targets.includes(cluster, row) && !was_target && (is_asked || is_selector) {
            spec.stopped_on.insert(cluster.to_string(), true);
            has_new = true;
        }
    }
    if is_selector {
        spec.stopped_on.insert(StoppedOn::LATER.to_owned(), true);
    }
    let (code, message) = match targets {
        _ if !is_asked => return Ok(Vec::new()),
        _ if !has_new && before.is_some() => (
            "NOTHING_STOPPED",
            "--stopped stops no cluster, because none is new; stop one with `muster stop --cluster`",
        ),
        Targets::Required => (
            "LATER_CLUSTERS_START",
            "--stopped applies to the present clusters; one that becomes a target later starts at once",
        ),
        _ => return Ok(Vec::new()),
    };
    Ok(vec![v1::Warning {
        resource: format!("tenants/{tenant}/deployments/{name}"),
        code: code.to_owned(),
        message: message.to_owned(),
    }])
}
