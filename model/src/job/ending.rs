//! Decides how the Helm release of an ending copy ends. Its agent confirms each change of that.

use crate::{
    Assignment, ChartCleanup, DriverKind, Job, JobKey, Meta, Name, Placement, State,
    decide::DELETES_VOLUMES, deployment::workload::keeps_place,
};

/// Whether a copy is a chart whose agent knows only one end: to uninstall it with its volume claims.
pub(crate) fn is_always_uninstalled(state: &State, tenant: &Name, copy: &Placement) -> bool {
    copy.scheduled.workload.driver == DriverKind::Helm
        && state.host(tenant, &copy.host).is_some_and(|host| host.agent.feature_level < 10)
}

/// The ending that an inactive copy needs, if its order has another.
pub(crate) fn due(state: &State, key: &JobKey, copy: &Placement) -> Option<ChartCleanup> {
    if copy.scheduled.active
        || copy.scheduled.workload.driver != DriverKind::Helm
        || state.is_before(10)
        || is_always_uninstalled(state, &key.tenant, copy)
    {
        return None;
    }
    let deletion = |meta: Option<&Meta>| meta.and_then(|meta| meta.deletion.clone());
    let row = state.deployment(&key.tenant, &key.deployment);
    let cluster = deletion(state.cluster(&key.tenant, &key.cluster).map(|row| &row.meta));
    let ending = if cluster.as_ref().is_some_and(|deletion| *deletion.keep_releases) {
        ChartCleanup::Keep
    } else if keeps_place(state, key, &copy.host) {
        ChartCleanup::Suspend
    } else {
        let host = deletion(state.host(&key.tenant, &copy.host).map(|row| &row.meta));
        let deletions = [deletion(row.map(|row| &row.meta)), cluster, host];
        ChartCleanup::Uninstall {
            skip_hooks: deletions.iter().flatten().any(|deletion| deletion.force),
            delete_claims: deletion(state.tenants.get(&key.tenant).map(|row| &row.meta)).is_some()
                || row.is_some_and(|row| {
                    row.conditions.iter().any(|condition| condition.kind == DELETES_VOLUMES)
                }),
        }
    };
    (ending != *copy.scheduled.ending).then_some(ending)
}

/// [`due`] for all copies of a job.
pub(crate) fn all_due(state: &State, key: &JobKey, job: &Job) -> Vec<(Assignment, ChartCleanup)> {
    let of = |copy: &Placement| Some((copy.assignment, due(state, key, copy)?));
    job.placements.iter().filter_map(of).collect()
}
