//! Deadlines: the next time at which a row changes without a command about it. Each is a function
//! of the row, so the index of deadlines can be rebuilt.

use crate::{
    Contact, Deployment, Host, Job, JobKey, Phase, Placement, PlantedBug, RolloutPhase, State,
    Timestamp, Workload,
    job::counts,
    limits::{ANTI_FLAP_MS, NO_TARGET_GRACE_MS, PROGRESS_DEADLINE_MS, REPLACE_GRACE_MS},
};

/// `JobProblem::reason` of a job that missed its progress deadline.
pub(crate) const PROGRESS_DEADLINE: &str = "PROGRESS_DEADLINE";

/// The end of a running copy's anti-flap time; `None` if the copy is stable or not running.
pub(crate) fn of_placement(placement: &Placement) -> Option<Timestamp> {
    let current = placement.current.as_ref()?;
    let waits = placement.scheduled.active && current.phase == Phase::Running && !current.stable;
    let flaps_ms = if PlantedBug::SettleTooEarly.is_planted() { 0 } else { ANTI_FLAP_MS };
    waits.then(|| current.since.plus_ms(flaps_ms))
}

/// The progress deadline that the spec of a workload states, in ms. That of an update does not judge the version before.
pub(crate) fn of_strategy(state: &State, key: &JobKey, workload: &Workload) -> Option<u64> {
    let (_, spec) = state.deployment(&key.tenant, &key.deployment)?.spec_at(workload.spec_revision);
    *spec.strategy.progress_deadline_ms
}

/// The progress deadline of an active job that neither runs its current spec nor has failed or
/// stalled.
pub(crate) fn of_progress(job: &Job) -> Option<Timestamp> {
    let stalled =
        counts::is_stalled(job) || counts::has_failed(job) || counts::runs_current_spec(job);
    let limit_ms = job.progress_deadline_ms.unwrap_or(PROGRESS_DEADLINE_MS);
    let limit_ms = limit_ms.saturating_add(job.workload.process.chart.timeout_ms);
    // A new job waits for its migrations.
    let migrations = job.workload.process.migrations.iter().filter(|_| job.placements.is_empty());
    let limit_ms = limit_ms + migrations.map(|migration| migration.rules.timeout_ms).sum::<u64>();
    (job.active && !stalled).then(|| job.progress_since.plus_ms(limit_ms))
}

/// The next deadline of the job.
pub(crate) fn of_job(job: &Job) -> Option<Timestamp> {
    job.placements.iter().filter_map(of_placement).chain(of_progress(job)).min()
}

/// When a deployment without target clusters stops waiting for one.
pub(crate) fn of_grace(deployment: &Deployment) -> Option<Timestamp> {
    let waits = deployment.in_progress && deployment.meta.deletion.is_none();
    let since = deployment.targetless_since.filter(|_| waits)?;
    Some(since.plus_ms(NO_TARGET_GRACE_MS))
}

/// The next deadline of the deployment: the end of that grace, or of the time for which the clusters of a
/// wave are watched.
pub(crate) fn of_deployment(deployment: &Deployment) -> Option<Timestamp> {
    let soaks = deployment.rollout.as_ref().filter(|_| deployment.meta.deletion.is_none());
    let soaks =
        soaks.filter(|_| !*deployment.spec.stopped).and_then(|rollout| match rollout.phase {
            RolloutPhase::Soaking(until) => Some(until),
            _ => None,
        });
    let restart = deployment.restart.as_ref().and_then(|restart| restart.soaks_until);
    of_grace(deployment).into_iter().chain(soaks).chain(restart).min()
}

/// When the `replace` jobs of a lost host may get a second copy.
pub(crate) fn of_host(host: &Host) -> Option<Timestamp> {
    match host.contact {
        Contact::Lost { since, .. } if !host.replaceable => Some(since.plus_ms(REPLACE_GRACE_MS)),
        Contact::Lost { .. } | Contact::Connected { .. } | Contact::Never => None,
    }
}
