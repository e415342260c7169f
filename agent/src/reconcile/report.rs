//! Builds a job's report to control. A report is recorded only if it differs from the last one.

use guard::state::{Checks, ExitReason, GuardPhase, ReleaseState};
use model::{Digest, JobError, OnDisconnect, Phase, Report, Revision};

use super::failure::reason;
use super::idle::Idleness;
use super::job::JobReconciler;
use super::{ActiveStep, ObservedJob};
use crate::agent_state::{AcceptedOrder, StateRecord};
use crate::download_watch::DownloadState;

/// Records a new report, if anything changed. `running` is the spec and image that ran before this
/// plan.
pub(super) fn report(
    reconciler: &mut JobReconciler<'_>,
    order: &AcceptedOrder,
    running: (Revision, Digest),
) {
    let (spec_revision, image) = running;
    let launch = reconciler.job.launch.as_ref().filter(|last| last.assignment == order.assignment);
    let phase = phase(reconciler, order);
    let is_awaited = order.scheduled.active && !matches!(phase, Phase::Running | Phase::Failed);
    let download = reconciler.input.downloads.get(reconciler.key).copied().filter(|_| is_awaited);
    let has_ordered_ports = ready_copy(reconciler, order).filter(|_| phase != Phase::Running);
    let error = (download.and_then(stall).or_else(|| error(reconciler, order)))
        .or_else(|| pull(reconciler, order, download?));
    let error = with_left_version(reconciler, order, error);
    let report = Report {
        key: reconciler.key.clone(),
        assignment: order.assignment,
        order: order.scheduled.revision,
        phase,
        spec_revision,
        image,
        restarts: launch.map_or(0, |last| last.starts.saturating_sub(1)),
        data_left_behind: launch.is_some_and(|last| last.data_left_behind),
        error: if order.scheduled.active { reconciler.job.with_probation(error) } else { error },
        download: download.and_then(DownloadState::figures).into(),
        completed: (phase == Phase::Running
            && reconciler.has_completed(order, &order.scheduled.workload))
        .into(),
        still_ready: (has_ordered_ports == Some(true)).into(),
        ready_on_other_ports: (has_ordered_ports == Some(false)).into(),
    };
    if reconciler.job.reported.as_ref() != Some(&report) {
        reconciler.note(StateRecord::Reported { report });
    }
}

/// Adds the reason why no version of a chart runs while its rollback with data cannot start.
fn with_left_version(
    reconciler: &JobReconciler<'_>,
    order: &AcceptedOrder,
    error: Option<JobError>,
) -> Option<JobError> {
    const WHY: &str =
        "stays down, because the version before the rollback would change the restored data";
    let launch = reconciler.job.launch.as_ref().filter(|_| order.scheduled.active);
    if reconciler.is_up() || !launch.is_some_and(|last| reconciler.is_left(order, &last.workload)) {
        return error;
    }
    let explained = error.map(|error| JobError { text: format!("{WHY}; {}", error.text), ..error });
    explained.or_else(|| Some(wait(WHY.to_owned())))
}

/// Whether the copy that is ready has the order's ports; `None` if there is none.
fn ready_copy(reconciler: &JobReconciler<'_>, order: &AcceptedOrder) -> Option<bool> {
    let ports = &order.scheduled.workload.serving.ports;
    if !reconciler.defers_stop() {
        reconciler.part(order)?;
    }
    let found = reconciler.found.filter(|found| found.is_ready(reconciler.busy))?;
    Some(reconciler.launch_of(found).is_none_or(|launch| launch.workload.serving.ports == *ports))
}

/// The job's phase, from the driver's answer and the step in progress.
fn phase(reconciler: &JobReconciler<'_>, order: &AcceptedOrder) -> Phase {
    let up = reconciler.found.filter(|found| found.is_up());
    if !order.scheduled.active {
        return if up.is_some()
            || reconciler.part(order).is_some()
            || reconciler.is_starting_or_stopping()
            || reconciler.must_end_release(order)
        {
            Phase::Stopping
        } else {
            Phase::Stopped
        };
    }
    let retry = reconciler.retry(order);
    if retry.is_some_and(|retry| retry.permanent || retry.fell_back) {
        return Phase::Failed;
    }
    let goal = reconciler.goal(order);
    if reconciler.has_completed(order, &goal) {
        return Phase::Running;
    }
    match (reconciler.busy, up) {
        (Some(ActiveStep::Stopping), _) => Phase::Stopping,
        (Some(ActiveStep::Starting), _) => Phase::Starting,
        (busy, Some(found)) if reconciler.runs(order, &goal) => match (found.phase, busy) {
            // Control counts a copy as running once its health probes allow it.
            (GuardPhase::Running, _) if unready(reconciler, order).is_none() => Phase::Running,
            (GuardPhase::Stopping, _) => Phase::Stopping,
            _ => Phase::Starting,
        },
        (Some(ActiveStep::Fetching(_)), _) => Phase::Downloading,
        (None, _) if waiting(reconciler, order).is_some() => Phase::Accepted,
        (None, _) if retry.is_some() || lease_ended(reconciler) => Phase::Failing,
        (None, _) => Phase::Accepted,
    }
}

/// Spec and image of the running copy, or of the planned one if none runs.
pub(super) fn running(reconciler: &JobReconciler<'_>, order: &AcceptedOrder) -> (Revision, Digest) {
    let goal = reconciler.goal(order);
    let meant = (goal.spec_revision, goal.image);
    let Some(found) = reconciler.found.filter(|found| found.is_up()) else {
        return meant;
    };
    if let Some(launch) = reconciler.launch_of(found) {
        let adopted = found.assignment == order.assignment && launch.workload.runs_like(&goal);
        let spec_revision = if adopted { goal.spec_revision } else { found.spec_revision };
        return (spec_revision, launch.workload.image);
    }
    let spec_revision = found.spec_revision;
    let good = reconciler.job.last_good.as_ref().filter(|good| good.spec_revision == spec_revision);
    let reported =
        reconciler.job.reported.as_ref().filter(|reported| reported.spec_revision == spec_revision);
    match (good, reported) {
        (Some(good), _) => (spec_revision, good.image),
        (None, Some(reported)) => (spec_revision, reported.image),
        (None, None) => (spec_revision, meant.1),
    }
}

/// The last error, until the program has run for `tuning.settle_ms`.
fn error(reconciler: &JobReconciler<'_>, order: &AcceptedOrder) -> Option<JobError> {
    if !order.scheduled.active {
        if let Some(part) = reconciler.part(order) {
            let text = "the host keeps it until the update has proved healthy";
            return deferred(part).or_else(|| Some(wait(text.to_owned())));
        }
        if let Idleness::Busy(text) = &reconciler.idleness {
            return Some(JobError { reason: model::DEFERRED.to_owned(), ..wait(text.clone()) });
        }
        let Some(ReleaseState::NotEnded(text)) = reconciler.found?.release.clone() else {
            return None;
        };
        return Some(JobError {
            reason: "CHART_NOT_ENDED".to_owned(),
            text,
            retryable: true,
            attempt: 0,
        });
    }
    let settled = |found: &ObservedJob| {
        let age = reconciler.input.now_boot_ms.saturating_sub(found.started_at_boot_ms);
        let asked = reconciler.runs(order, &order.scheduled.workload);
        asked && found.phase == GuardPhase::Running && age >= reconciler.input.tuning.settle_ms
    };
    if let Some(error) = waiting(reconciler, order) {
        return Some(error);
    }
    let overdue = reconciler.part(order).and_then(|part| part.overdue.clone());
    if let Some(text) = overdue.filter(|_| reconciler.retry(order).is_none()) {
        return Some(JobError { reason: model::DEFER_EXPIRED.to_owned(), ..wait(text) });
    }
    match reconciler.retry(order) {
        Some(retry) if retry.fell_back => Some(retry.error.clone()),
        Some(_) if reconciler.found.is_some_and(settled) => {
            unready(reconciler, order).or_else(|| flaw(reconciler, order))
        }
        Some(retry) => Some(retry.error.clone()),
        None if unready(reconciler, order).is_some() => unready(reconciler, order),
        None if flaw(reconciler, order).is_some() => flaw(reconciler, order),
        None if lease_ended(reconciler) => Some(JobError {
            reason: reason(ExitReason::LeaseExpired).to_owned(),
            text: "stopped because the host's lease expired; starts again with a new lease"
                .to_owned(),
            retryable: true,
            attempt: 0,
        }),
        None => None,
    }
}

/// Says which other job or hook keeps the ordered workload from starting, if nothing else does.
fn waiting(reconciler: &JobReconciler<'_>, order: &AcceptedOrder) -> Option<JobError> {
    let workload = &order.scheduled.workload;
    let input = reconciler.input;
    if let Some(text) = input.hook_waits.get(reconciler.key) {
        return Some(wait(text.clone()));
    }
    let is_due = reconciler.busy.is_none()
        && !reconciler.has_arrived(order, workload)
        && (input.has_images(workload) || input.agent_state.is_on_reserve())
        && !input.unusable_secrets.contains_key(reconciler.key)
        && input.may_start(workload)
        && !reconciler.retry(order).is_some_and(|retry| retry.permanent || retry.fell_back);
    let part = reconciler.part(order).filter(|_| is_due)?;
    let text = part.holdup.clone().or_else(|| Some(reconciler.wait_of(order, workload)?.text));
    deferred(part).or(text.map(wait))
}

fn deferred(part: &super::update::Part) -> Option<JobError> {
    let text = part.holdup.clone().filter(|_| part.is_busy)?;
    Some(JobError { reason: model::DEFERRED.to_owned(), ..wait(text) })
}

/// The error of a download that has stalled. It goes on, so this counts as no attempt.
fn stall(download: DownloadState) -> Option<JobError> {
    matches!(download, DownloadState::Stalled(_)).then(|| JobError {
        reason: "DOWNLOAD_STALLED".to_owned(),
        text: download.text(),
        retryable: true,
        attempt: 0,
    })
}

/// Explains a download without figures: Kubernetes tells none.
fn pull(
    reconciler: &JobReconciler<'_>,
    order: &AcceptedOrder,
    download: DownloadState,
) -> Option<JobError> {
    let is_pull = matches!(download, DownloadState::Advancing(own) if own.total_bytes == 0)
        && reconciler.input.has_images(&order.scheduled.workload)
        && reconciler.awaits_pull(order);
    is_pull.then(|| wait("Kubernetes is pulling the images of the new version".to_owned()))
}

fn wait(text: String) -> JobError {
    JobError { reason: "WAITING".to_owned(), text, retryable: true, attempt: 0 }
}

/// Says why a copy that runs as ordered does not count as running.
fn unready(reconciler: &JobReconciler<'_>, order: &AcceptedOrder) -> Option<JobError> {
    let found = reconciler.found.filter(|found| found.phase == GuardPhase::Running)?;
    let text = found.unready.clone().or_else(|| {
        let name = reconciler.part(order)?.awaits_check.as_ref()?;
        Some(format!("application {name} has yet to pass its health check beside this version"))
    })?;
    let asked = reconciler.runs(order, &order.scheduled.workload);
    let reason = match found.checks {
        Checks::Unanswered => model::NO_ANSWER,
        _ => "UNREADY",
    };
    let error = JobError { reason: reason.to_owned(), text, retryable: true, attempt: 0 };
    asked.then_some(error)
}

/// Says how a copy that runs as ordered was changed by others, which image is wrong, or why proxies cannot reach it.
fn flaw(reconciler: &JobReconciler<'_>, order: &AcceptedOrder) -> Option<JobError> {
    let found = reconciler.found.filter(|found| found.phase == GuardPhase::Running)?;
    let (of_images, text) = found.image_flaw.clone().unzip();
    let of_images = (of_images.as_deref().unwrap_or_default(), &text);
    let flaws = [("DRIFT", &found.drift), of_images, (model::LOOPBACK, &found.loopback)];
    let (reason, text) =
        flaws.into_iter().find_map(|(reason, text)| Some((reason, text.clone()?)))?;
    let asked = reconciler.runs(order, &order.scheduled.workload);
    asked.then(|| JobError { reason: reason.to_owned(), text, retryable: false, attempt: 0 })
}

/// Whether the job is down because its host's lease expired.
fn lease_ended(reconciler: &JobReconciler<'_>) -> bool {
    let ended = |found: &ObservedJob| {
        found.exit.as_ref().is_some_and(|exit| exit.reason == ExitReason::LeaseExpired)
    };
    let order = reconciler.job.order.as_ref();
    let fenced =
        order.is_some_and(|order| order.scheduled.workload.on_disconnect == OnDisconnect::Stop);
    fenced && reconciler.busy.is_none() && reconciler.found.is_some_and(ended)
}
