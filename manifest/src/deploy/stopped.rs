//! `deploy --stopped`: the clusters that a deploy adds wait for `muster start`.

use api::{convert, v1};
use model::{Name, Rejection, State, Targets};

/// Stops a deployment on the clusters that only its new targets include. Returns what an operator may not expect.
pub(super) fn stop_new_targets(
    state: &State,
    (tenant, name): (&Name, &Name),
    spec: &mut v1::DeploymentSpec,
) -> Result<Option<v1::Warning>, Rejection> {
    let targets = convert::deployment::targets_from_proto(spec.targets.clone())?;
    let before = state.deployment(tenant, name).map(|row| &row.spec.targets);
    let mut has_new = false;
    for row in state.clusters_of(tenant) {
        let cluster = &row.meta.name;
        // It also runs where others require it, and where its removal has not arrived yet.
        let part = state.deployment_clusters.get(&(tenant.clone(), name.clone(), cluster.clone()));
        let was_target = part.is_some_and(|part| part.targeted)
            || before.is_some_and(|before| before.includes(cluster, row));
        if targets.includes(cluster, row) && !was_target {
            spec.stopped_on.insert(cluster.to_string(), true);
            has_new = true;
        }
    }
    let warning = |code: &str, message: &str| v1::Warning {
        resource: format!("tenants/{tenant}/deployments/{name}"),
        code: code.to_owned(),
        message: message.to_owned(),
    };
    Ok(match targets {
        _ if !has_new && before.is_some() => Some(warning(
            "NOTHING_STOPPED",
            "--stopped stops no cluster, because none is new; stop one with `muster stop --cluster`",
        )),
        Targets::Clusters(_) => None,
        _ => Some(warning(
            "LATER_CLUSTERS_START",
            "--stopped applies to the present clusters; one that becomes a target later, as by a label, starts at once",
        )),
    })
}
