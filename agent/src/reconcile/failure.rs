//! Counts failures, schedules retries and decides on the fallback.

use guard::network::HostPort;
use guard::state::{ExitReason, JobExit};
use model::{JobError, JobKey, RESTARTS_HERE, RestartPolicy, ScheduledState, Workload};
use planner::retry as backoff;

use super::{ActiveStep, ObservedJob};
use crate::agent_state::{
    AcceptedOrder, AgentState, Backoff, JobUpdate, RetryState, SavedJob, Stage, StateRecord,
};
use crate::config::Tuning;
use crate::driver::Cause;

/// Reason of a failure to fetch, verify or unpack an image.
pub(crate) const IMAGE: &str = "IMAGE";

/// Maximum length of an error text in a report, in bytes.
const TEXT_BYTES_MAX: usize = 1_024;

/// The reason for an exit with code 0 that is no completion, because the program was never ready.
pub(super) const EXITED_UNREADY: &str = "EXITED_UNREADY";

const NO_RETRY: &str = "no retry until the order changes";
const AT_ONCE: &str = "tried again at once";
const FALLS_BACK: &str = "the previous workload starts again";

/// A start without enough lease waits at most as long as this attempt does: 8 s.
const LEASE_ATTEMPT_MAX: u32 = 4;

/// After this many attempts of an update, a reboot counts as its failure: the update may be the cause.
const REBOOTS_EXCUSED: u32 = 5;

const SIGKILL: i32 = 9;
const SIGTERM: i32 = 15;

/// The stage at which an attempt failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureStage {
    /// Downloading the image. The running copy was not touched.
    Fetch,
    /// Before the start: too little of the lease was left. Does not count as a failure of the job.
    Lease,
    /// Before the start: the order changed. Does not count against the new order.
    Withdrawn,
    /// Preparing or starting the job.
    Start,
    /// The program ran and ended.
    Run,
}

/// One failed attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Where it failed.
    pub stage: FailureStage,
    /// A reason code, as in [`JobError::reason`].
    pub reason: String,
    /// One line for people.
    pub text: String,
    /// Whether the same order will always fail on this host.
    pub permanent: bool,
}

/// The records for a failed step: write, sync and apply them. Empty for a job that should not run,
/// and for a failed stop, which the next plan repeats.
pub fn failed(
    agent_state: &AgentState,
    key: &JobKey,
    step: ActiveStep,
    failure: &Failure,
    now_boot_ms: u64,
    tuning: &Tuning,
) -> Vec<StateRecord> {
    let mut records = Vec::new();
    if let Some(job) = agent_state.job(key) {
        if failure.stage != FailureStage::Fetch {
            records.push(StateRecord::Ended { key: key.clone() });
        }
        // A download can fail just before a rollback replaces its order, and must not count against the rollback.
        let is_outdated = matches!(step, ActiveStep::Fetching(image) if !job.needs(image));
        let tried = failure.stage != FailureStage::Withdrawn && !is_outdated;
        // The image of an earlier version may have been deleted, which says nothing about the ordered one.
        let is_earlier = matches!(step, ActiveStep::Fetching(image) if !job.is_ordered(image));
        let failure = &Failure { permanent: failure.permanent && !is_earlier, ..failure.clone() };
        if let Some(order) = job.running_order().filter(|_| tried) {
            let is_download = matches!(step, ActiveStep::Fetching(_))
                || failure.stage == FailureStage::Fetch && failure.reason == IMAGE;
            let launched = job.launch.as_ref().filter(|_| !is_download).map(|last| &last.workload);
            records.push(if order.asks_for(launched.unwrap_or(&order.scheduled.workload)) {
                let retry = count(key, job, &order.scheduled, failure, (now_boot_ms, tuning));
                StateRecord::AttemptFailed { key: key.clone(), retry }
            } else {
                earlier_failed(key, job, false, now_boot_ms)
            });
        }
    }
    records
}

/// The records that end a job's wait, because its host has changed. The counts stay, so a bad update falls back as
/// soon as otherwise. An update that was taken back stays so, and a program that must not restart does not.
pub fn retry_now(key: &JobKey, job: &SavedJob, now_boot_ms: u64) -> Vec<StateRecord> {
    let mut records = Vec::new();
    let Some(order) = job.running_order() else { return records };
    let waits = |retry: &&RetryState| {
        if !retry.permanent {
            return retry.next_at_boot_ms > now_boot_ms;
        }
        let causes = [Cause::NoDriver, Cause::Isolation, Cause::Program, Cause::Unknown];
        causes.iter().any(|cause| retry.error.reason == cause.code())
            && !matches!(job.stage(), Some(Stage::Restored { .. }))
    };
    if let Some(retry) = job.retry_of(order).filter(waits) {
        let mut retry = RetryState { next_at_boot_ms: 0, permanent: false, ..retry.clone() };
        retry.error.retryable = !retry.fell_back;
        retry.error.text = retry.error.text.replace(NO_RETRY, AT_ONCE);
        records.push(StateRecord::AttemptFailed { key: key.clone(), retry });
    }
    if job.update.earlier.next_at_boot_ms > now_boot_ms {
        let earlier = Backoff { next_at_boot_ms: 0, ..job.update.earlier };
        records.push(JobUpdate { earlier, ..job.update.clone() }.record(key));
    }
    records
}

/// Whether the host lacks something that both versions need, so that a fallback would not help.
fn hits_both(failure: &Failure, good: &Workload, ordered: &Workload) -> bool {
    let is = |cause: Cause| failure.reason == cause.code();
    let ports = |own: &Workload| HostPort::all_of(&own.serving, &own.process);
    is(Cause::NoDriver) && good.driver == ordered.driver
        || is(Cause::Address) && ports(good) == ports(ordered)
        || is(Cause::Device) && good.process.cdi_devices().eq(ordered.process.cdi_devices())
        || is(Cause::Mount)
            && good.process.guarded_host_paths().eq(ordered.process.guarded_host_paths())
}

/// The record about a failure of the version that runs in place of the ordered one. Its first restart comes at once.
pub(super) fn earlier_failed(
    key: &JobKey,
    job: &SavedJob,
    was_stable: bool,
    now_boot_ms: u64,
) -> StateRecord {
    let before = if was_stable { 0 } else { job.update.earlier.attempt };
    let delay = if before == 0 { 0 } else { backoff::next_delay_ms(backoff::hash_of(key), before) };
    let earlier = Backoff {
        attempt: before.saturating_add(1),
        next_at_boot_ms: now_boot_ms.saturating_add(delay),
    };
    JobUpdate { earlier, ..job.update.clone() }.record(key)
}

/// The retry state of the job for whose sake an update is taken back.
pub(super) fn taken_back(
    job: &SavedJob,
    order: &AcceptedOrder,
    reason: String,
    text: &str,
) -> RetryState {
    let attempt = job.retry_of(order).map_or(1, |retry| retry.attempt.max(1));
    let text = shortened(&format!("{text}; {FALLS_BACK}"));
    RetryState {
        order: order.scheduled.revision,
        attempt,
        failed_runs: attempt,
        next_at_boot_ms: 0,
        permanent: false,
        fell_back: true,
        error: JobError { reason, text, retryable: false, attempt },
    }
}

/// The retry state after one more failure.
pub(super) fn count(
    key: &JobKey,
    job: &SavedJob,
    order: &ScheduledState,
    failure: &Failure,
    (now_boot_ms, tuning): (u64, &Tuning),
) -> RetryState {
    let before = job.retry.as_ref().filter(|retry| retry.order == order.revision);
    let is_slow = failure.reason == Cause::NoAnswer.code();
    let is_untried = matches!(failure.stage, FailureStage::Lease | FailureStage::Withdrawn);
    let tried = u32::from(!is_untried && !is_slow);
    let is_added = job.last_good.is_none() && job.update.trial.is_some_and(|own| !own.was_unwell);
    // A restart that fails has to halt its waves. A new password of a database leaves nothing to return to.
    let can_return = is_added
        || job.fallback(&order.workload).is_some_and(|good| {
            super::update::differ(good, &order.workload)
                || good.env.get(RESTARTS_HERE) != order.workload.env.get(RESTARTS_HERE)
        });
    let is_reboot = *failure == reboot();
    let attempt = before.map_or(0, |retry| retry.attempt);
    let attempt =
        if is_reboot && !can_return { attempt.max(1) } else { attempt.saturating_add(tried) };
    // A few reboots or a missing secret say nothing about the program.
    let ran = matches!(failure.stage, FailureStage::Start | FailureStage::Run)
        && (!is_reboot || can_return && attempt > REBOOTS_EXCUSED)
        && !job.last_good.as_ref().is_some_and(|good| hits_both(failure, good, &order.workload))
        && failure.reason != Cause::Secret.code()
        && !is_slow;
    let failed_runs = before.map_or(0, |retry| retry.failed_runs).saturating_add(ran.into());
    let fell_back = before.is_some_and(|retry| retry.fell_back)
        || (failure.permanent || failed_runs >= tuning.fallback_after) && can_return;
    let permanent = failure.permanent && !fell_back;
    // A killed guard or a reboot says nothing about the job, so it restarts at once.
    let at_once = is_reboot || attempt == 1 && failure.reason == reason(ExitReason::GuardLost);
    let newly_back = fell_back && !before.is_some_and(|retry| retry.fell_back);
    let delay = if at_once || newly_back {
        0
    } else if failure.stage == FailureStage::Lease {
        backoff::next_delay_ms(backoff::hash_of(key), attempt.min(LEASE_ATTEMPT_MAX))
    } else {
        backoff::next_delay_ms(backoff::hash_of(key), attempt)
    };
    let next = match (permanent, newly_back, delay) {
        (true, ..) => NO_RETRY.to_owned(),
        (false, true, _) => FALLS_BACK.to_owned(),
        (false, false, 0) => AT_ONCE.to_owned(),
        (false, false, delay) => {
            format!("next attempt in {}.{} s", delay / 1_000, delay / 100 % 10)
        }
    };
    let error = match (before, fell_back && !newly_back) {
        // Keep the reason why the update failed. Later failures of the old workload matter less.
        (Some(before), true) => JobError { attempt, ..before.error.clone() },
        _ => JobError {
            reason: failure.reason.clone(),
            text: shortened(&format!("{}; {next}", failure.text)),
            retryable: !permanent && !fell_back,
            attempt,
        },
    };
    RetryState {
        order: order.revision,
        attempt,
        failed_runs,
        next_at_boot_ms: now_boot_ms.saturating_add(delay),
        permanent,
        fell_back,
        error,
    }
}

/// The failure behind an exit. A requested stop and an expired lease are none.
pub(super) fn failure_of_exit(found: &ObservedJob, policy: RestartPolicy) -> Option<Failure> {
    let (why, text) = match &found.exit {
        // The shutdown may have caused the exit, so it must not be final.
        _ if found.rebooted_at_boot_ms.is_some() && policy != RestartPolicy::Always => {
            return Some(reboot());
        }
        Some(exit)
            if found.rebooted_at_boot_ms.is_some()
                && (was_terminated(exit)
                    || matches!(exit.reason, ExitReason::GuardLost | ExitReason::Completed)) =>
        {
            return Some(reboot());
        }
        Some(exit) => (exit.reason, exit.message.clone()),
        None => (ExitReason::GuardLost, "the job's exit status is unknown".to_owned()),
    };
    if let Some(unready) = &found.unready
        && why == ExitReason::Completed
        && policy != RestartPolicy::Always
    {
        return Some(Failure {
            stage: FailureStage::Run,
            reason: EXITED_UNREADY.to_owned(),
            text: format!("{text}, but its health check never passed ({unready})"),
            permanent: policy == RestartPolicy::Never,
        });
    }
    match why {
        ExitReason::Stopped | ExitReason::LeaseExpired => None,
        ExitReason::Completed
        | ExitReason::Crashed
        | ExitReason::Oom
        | ExitReason::Unhealthy
        | ExitReason::StartFailed
        | ExitReason::GuardLost => Some(Failure {
            stage: FailureStage::Run,
            reason: reason(why).to_owned(),
            text,
            permanent: policy == RestartPolicy::Never
                && !matches!(why, ExitReason::StartFailed | ExitReason::GuardLost),
        }),
    }
}

/// The failure behind an exit, if the output of the program may explain it. A lost guard, a shutdown and an expected
/// completion say nothing about the program.
pub(crate) fn failure_of_program(found: &ObservedJob, policy: RestartPolicy) -> Option<Failure> {
    let exit = found.exit.as_ref()?;
    let was_shut_down = found.rebooted_at_boot_ms.is_some()
        && (was_terminated(exit) || exit.reason == ExitReason::Completed);
    failure_of_exit(found, policy).filter(|failure| {
        let has_completed =
            failure.reason == reason(ExitReason::Completed) && policy != RestartPolicy::Always;
        !was_shut_down && !has_completed && failure.reason != reason(ExitReason::GuardLost)
    })
}

/// The end of a job by a reboot.
pub(super) fn reboot() -> Failure {
    Failure {
        stage: FailureStage::Run,
        reason: reason(ExitReason::GuardLost).to_owned(),
        text: "the host was restarted".to_owned(),
        permanent: false,
    }
}

/// Whether the program ended by a signal that a shutdown sends, or passed one on as a shell does.
pub(super) fn was_terminated(exit: &JobExit) -> bool {
    let signal = exit.signal.or(exit.code.map(|code| code.saturating_sub(128)));
    exit.reason == ExitReason::Crashed && matches!(signal, Some(SIGKILL | SIGTERM))
}

/// Like [`was_terminated`], but without the signal that also ends a program which has failed.
pub(super) fn was_asked_to_end(exit: &JobExit) -> bool {
    was_terminated(exit) && (exit.signal == Some(SIGTERM) || exit.code == Some(128 + SIGTERM))
}

/// An exit's reason code in reports.
pub(crate) fn reason(exit: ExitReason) -> &'static str {
    match exit {
        ExitReason::Completed => "COMPLETED",
        ExitReason::Crashed => "CRASHED",
        ExitReason::Oom => "OOM",
        ExitReason::Unhealthy => "UNHEALTHY",
        ExitReason::Stopped => "STOPPED",
        ExitReason::LeaseExpired => "LEASE_EXPIRED",
        ExitReason::StartFailed => "DRIVER",
        ExitReason::GuardLost => "GUARD_LOST",
    }
}

pub(super) fn shortened(text: &str) -> String {
    let end = text.floor_char_boundary(TEXT_BYTES_MAX);
    text.get(..end).unwrap_or_default().to_owned()
}
