//! Rules up to feature level 15.

use crate::{
    DataConflict, JobKey, Name, Process, State, VolumeKey, Workload,
    decide::{Decision, NewValues},
    volume::{binding, marks::doubt_about},
};

/// The remedy of a binding for CI jobs that names no owner.
pub(crate) const OWNER_CLAIM_REMEDY: &str =
    "add repository_id or repository_owner_id for GitHub, or project_id or namespace_id for GitLab";

/// The resources that a Git source could delete.
pub(crate) const SOURCE_DELETES: &str = "only deployments, routes and tasks";

/// A changed secret restarted all applications of a deployment.
pub(crate) fn restart_users(decision: &mut Decision<'_>, tenant: &Name, new: &NewValues) {
    for (row, _, mut spec) in decision.specs_to_restart(tenant, new) {
        let earlier = row.revisions.iter().map(|revision| *revision.spec.restarts);
        let known = row.specs().map(|(.., spec)| *spec.restarts).chain(earlier);
        spec.restarts.0 = known.max().unwrap_or_default().saturating_add(1);
        decision.apply_restart(tenant, row, spec);
    }
}

/// One volume in use ended the doubt about all data of a job.
pub(crate) fn data_doubt(
    state: &State,
    key: &JobKey,
    workload: &Workload,
    is_in_use: impl Fn(&VolumeKey) -> bool,
) -> Option<DataConflict> {
    let doubt = doubt_about(state, key, workload)?;
    let copies = binding::current_copies(state, key, workload);
    (!copies.into_iter().any(|(volume, _)| is_in_use(volume))).then_some(doubt)
}

/// Every device was a path.
pub(crate) fn device_error(process: &Process, is_wrong: impl Fn(&&str) -> bool) -> Option<String> {
    let path = process.devices.iter().map(String::as_str).find(is_wrong)?;
    Some(format!("{path:?} is no path below /dev"))
}
