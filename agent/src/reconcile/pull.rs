//! Decides whether a chart returns to an earlier version, and whether it waits for the images of its pods.

use model::{DriverKind, JobKey, Value, Workload};

use super::{ObservedJob, ReconcileInput};
use crate::agent_state::{AcceptedOrder, SavedJob};

/// Whether the ordered version of a chart waits until its cluster has the images. A return waits only for images that
/// its package carries and that this host has deleted since.
pub(super) fn awaits_pull(
    input: &ReconcileInput<'_>,
    (key, job): (&JobKey, &SavedJob),
    order: &AcceptedOrder,
) -> bool {
    let ordered = &order.scheduled.workload;
    let Some(pulled) = input.pulled.filter(|_| ordered.driver == DriverKind::Helm) else {
        return false;
    };
    let launched = job.launch.as_ref().map(|launch| &launch.workload);
    let has_images =
        || ordered.process.chart.pod_images().all(|(_, image)| input.images.contains(&image));
    let is_ready =
        launched.into_iter().chain(pulled.get(key)).any(|workload| workload.runs_like(ordered))
            || is_return((job, input.found.get(key)), order, ordered) && has_images();
    !is_ready
}

/// A chart returns if its last good version, or a rollback of a version that this host has had, is to run. A site that
/// has missed the version to which the fleet returns still needs that version's migrations.
pub(super) fn is_return(
    (job, found): (&SavedJob, Option<&ObservedJob>),
    order: &AcceptedOrder,
    workload: &Workload,
) -> bool {
    let (rules, good) = (&job.update.rules, job.last_good.as_ref());
    // A version that has not proved healthy may have failed before its migrations.
    let tried = found.filter(|_| good.is_none_or(|good| is_same_version(good, workload)));
    let mut had = (good.map(|good| good.spec_revision).into_iter())
        .chain(tried.map(|found| found.spec_revision));
    let is_taken_back = |revision| {
        revision > workload.spec_revision
            || rules.rolls_back.as_ref().is_some_and(|revisions| revisions.contains(&revision))
    };
    !order.asks_for(workload)
        || good.is_some_and(|good| good.runs_like(workload))
        || had.any(is_taken_back)
        // The rollback brings a changed secret to a site that has fallen back by itself.
        || good.zip(rules.rolls_back.as_ref()).is_some_and(|(good, revisions)| {
            is_same_version(good, workload) && good.spec_revision < revisions.end
        })
}

/// Whether two workloads differ at most in secrets and restarts. Values alone may bring a chart's next version.
fn is_same_version(one: &Workload, other: &Workload) -> bool {
    let plain = |workload: &Workload| {
        let mut plain = workload.clone();
        plain.env.retain(|name, value| {
            matches!(value, Value::Literal(_)) && !name.starts_with("MUSTER_RESTART")
        });
        plain
    };
    plain(one).runs_like(&plain(other))
}
