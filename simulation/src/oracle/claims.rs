//! No order deletes the claims of a chart unasked, and no loss or restore of a claim uninstalls its chart.
//!
//! The oracle `volumes` checks the deletions of single claims, and `orphans` that none outlives its tenant.

use super::{
    OracleResult,
    volumes::{is_deleted_with_owner, is_given_up},
};
use model::{
    ApplyResult, ChartCleanup, Command, DriverKind, Job, JobKey, Key, OnDisconnect, Placement, Row,
    State, VolumeCommand,
};

/// Checks the orders that an entry has changed.
pub(super) fn kept(state: &State, command: &Command, applied: &ApplyResult) -> OracleResult {
    for change in applied.changes.iter() {
        let (Key::Job(key), Some(Row::Job(before)), Some(Row::Job(job))) =
            (&change.key, &change.before, &change.after)
        else {
            continue;
        };
        for old in before.placements.iter().filter(|_| job.workload.driver == DriverKind::Helm) {
            let new = job.placements.iter().find(|copy| copy.assignment == old.assignment);
            if new.is_some_and(deletes_claims)
                && !deletes_claims(old)
                && !is_deleted_with_owner(state, &key.tenant, &key.deployment)
            {
                return Err(format!("the claims of {key} are deleted by {command:?}"));
            }
            // The agent also uninstalls a release that has no order.
            if old.scheduled.active
                && new.is_none_or(|copy| !copy.scheduled.active)
                && awaits_data(state, key, old)
                && !may_end(state, command, (key, job.as_ref()), old)
            {
                return Err(format!("{key} is uninstalled on {} by {command:?}", old.host));
            }
        }
    }
    Ok(())
}

fn deletes_claims(copy: &Placement) -> bool {
    matches!(*copy.scheduled.ending, ChartCleanup::Uninstall { delete_claims: true, .. })
}

/// Whether a claim of this copy is lost or being restored.
fn awaits_data(state: &State, key: &JobKey, copy: &Placement) -> bool {
    state.volumes_on(&key.tenant, &copy.host).any(|(claim, row)| {
        (&claim.deployment, &claim.cluster) == (&key.deployment, &key.cluster)
            && (row.is_lost() || row.restore.is_some())
    })
}

/// Whether a copy has a reason to end that is not its data.
fn may_end(
    state: &State,
    command: &Command,
    (key, job): (&JobKey, &Job),
    copy: &Placement,
) -> bool {
    let is_gone = match command {
        // The removal of Kubernetes, or the return to a backup of the control plane.
        Command::Infrastructure(_) => true,
        Command::Volume(command) => matches!(&**command, VolumeCommand::ReportData(report)
            if !report.running.iter().any(|running| running.key == *key && running.assignment == copy.assignment)),
        _ => false,
    };
    is_gone
        || !job.active
        || job.placements.iter().any(|other| other.scheduled.active)
        || is_given_up(state, key, &copy.host, OnDisconnect::Stop)
        || state
            .host(&key.tenant, &copy.host)
            .is_none_or(|host| !host.drivers.contains(&DriverKind::Helm))
}
