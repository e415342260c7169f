//! Decides when the images of a failing job are checked: after its second failure, then ever more rarely, and at once
//! when it gets a new order, as from `muster retry`.

use std::collections::BTreeMap;
use std::time::Duration;

use guard::state::ExitReason;
use model::{Digest, JobKey, retry::Backoff};
use storage::Disk;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::AgentLoop;
use crate::agent_state::{Stage, needed_by};
use crate::driver::Cause;
use crate::reconcile::{Step, reason};

/// The longest a start waits for a check. The check then goes on beside the job.
pub(super) const START_DELAY_MAX: Duration = Duration::from_secs(10);
const MINUTE_MS: u64 = 60_000;

/// The checks of all jobs.
#[derive(Default)]
pub(super) struct Repairs {
    jobs: BTreeMap<(JobKey, Digest), Pace>,
    /// Each task returns whether it has left the images intact, and whether the start went ahead without it.
    running: JoinSet<((JobKey, Digest), bool, bool)>,
}

impl Repairs {
    fn take_results(&mut self) {
        while let Some(Ok((id, is_intact, was_late))) = self.running.try_join_next() {
            self.jobs.entry(id).or_default().end(is_intact, was_late);
        }
    }

    /// Lets the next start of a job check its images, if it has failed.
    pub(super) fn hurry(&mut self, key: &JobKey) {
        self.take_results();
        for (_, pace) in self.jobs.iter_mut().filter(|(id, _)| id.0 == *key) {
            (pace.passed, pace.unfinished) = (0, 0);
        }
    }

    /// Whether a job's wait ends, because its repair has ended or can go on. True once for each check.
    pub(super) fn take_due_start(&mut self, key: &JobKey, now_ms: u64, has_link: bool) -> bool {
        self.take_results();
        self.jobs.iter_mut().any(|(id, pace)| id.0 == *key && pace.take_due_start(now_ms, has_link))
    }
}

/// The checks of one job with one image.
#[derive(Default)]
struct Pace {
    has_failed: bool,
    is_running: bool,
    /// Whether the last start did not get checked images.
    owes_start: bool,
    begun_at_ms: u64,
    passed: u32,
    /// Repairs in a row that have not succeeded.
    unfinished: u32,
}

impl Pace {
    fn is_due(&self, now_ms: u64, has_link: bool) -> bool {
        // Each pause is four times as long as the one before.
        let growing = |first_ms, longest_ms, count: u32| {
            Backoff::from_millis(first_ms, longest_ms).pause_ms(2 * (count - 1))
        };
        let waited_ms = now_ms.saturating_sub(self.begun_at_ms);
        match (self.passed, self.unfinished) {
            (0, 0) => self.has_failed,
            (count, 0) => waited_ms >= growing(10 * MINUTE_MS, 24 * 60 * MINUTE_MS, count),
            (_, count) => has_link && waited_ms >= growing(5_000, 6 * 60 * MINUTE_MS, count),
        }
    }

    fn take_due_start(&mut self, now_ms: u64, has_link: bool) -> bool {
        !self.is_running
            && (self.unfinished == 0 || self.is_due(now_ms, has_link))
            && std::mem::take(&mut self.owes_start)
    }

    /// Notes a start after a failure. Returns whether a check begins.
    fn begin(&mut self, now_ms: u64, is_requested: bool, has_link: bool) -> bool {
        let is_due = self.is_due(now_ms, has_link);
        self.has_failed = true;
        let begins = !self.is_running && (is_due || is_requested);
        if begins {
            (self.is_running, self.begun_at_ms) = (true, now_ms);
        }
        begins
    }

    /// Like `begin`, for an update. Its fallback must not wait, so only a new order for a failed image is checked.
    fn begin_in_update(&mut self, now_ms: u64, is_requested: bool) -> bool {
        let begins = is_requested && self.has_failed && self.begin(now_ms, true, true);
        self.has_failed = !is_requested;
        begins
    }

    fn end(&mut self, is_intact: bool, was_late: bool) {
        self.owes_start = was_late || !is_intact;
        self.is_running = false;
        self.passed += u32::from(is_intact);
        self.unfinished = if is_intact { 0 } else { self.unfinished + 1 };
    }
}

/// Whether a damaged image could explain a failure with this reason.
fn may_be_damage(code: &str) -> bool {
    let of_host = [Cause::Mount, Cause::Device, Cause::Address, Cause::NoDriver, Cause::Secret];
    !of_host.iter().any(|cause| code == cause.code())
        && code != reason(ExitReason::GuardLost)
        && code != reason(ExitReason::Oom)
}

impl<D: Disk> AgentLoop<D> {
    /// Begins a check of the images that a step starts, if one is due. The channel closes when it has ended.
    pub(super) fn begin_repair(&mut self, step: &Step) -> Option<oneshot::Receiver<()>> {
        let (Step::Start { key, workload, .. } | Step::Replace { key, workload, .. }) = step else {
            return None;
        };
        let (state, present) = (self.log.state(), &self.images);
        let job = state.job(key)?;
        let order = job.order.as_ref()?;
        let (has_failed, is_requested) = if order.asks_for(workload) {
            let retry = job.retry.as_ref()?;
            let is_rollback = retry.fell_back
                && job.last_good.as_ref().is_some_and(|good| good.runs_like(workload));
            let is_suspect = may_be_damage(&retry.error.reason);
            (retry.failed_runs > 0 && is_suspect && !is_rollback, job.retry_of(order).is_none())
        } else {
            (job.update.earlier.attempt > 0, false)
        };
        if !has_failed || state.is_on_reserve() {
            return None;
        }
        self.repairs.take_results();
        self.repairs
            .jobs
            .retain(|(key, image), _| state.job(key).is_some() && present.contains(image));
        let id = (key.clone(), workload.image);
        let pace = self.repairs.jobs.entry(id.clone()).or_default();
        let now_ms = self.deps.driver.boottime_ms();
        let is_update = matches!(job.stage(), Some(Stage::Switched { .. }))
            && job.fallback(workload).is_some_and(|good| !good.runs_like(workload));
        let begins = if is_update {
            pace.begin_in_update(now_ms, is_requested)
        } else {
            pace.begin(now_ms, is_requested, self.orders_received)
        };
        if !begins {
            return None;
        }
        let (images, tenant) = (self.deps.images.clone(), self.deps.tenant.clone());
        let needed: Vec<Digest> = needed_by(workload).collect();
        let (open, ended) = oneshot::channel::<()>();
        self.repairs.running.spawn(async move {
            let (mut is_intact, begun) = (true, tokio::time::Instant::now());
            for image in needed {
                if let Err(error) = images.repair(&tenant, image).await {
                    tracing::warn!(%image, %error, "could not check or repair an image");
                    is_intact = false;
                }
            }
            drop(open);
            (id, is_intact, begun.elapsed() >= START_DELAY_MAX)
        });
        Some(ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_that_keeps_crashing_is_checked_rarely() {
        let (mut pace, mut minutes) = (Pace::default(), Vec::new());
        for minute in 0..3_000 {
            if pace.begin(minute * MINUTE_MS, false, true) {
                pace.end(true, false);
                minutes.push(minute);
            }
        }
        assert_eq!(minutes, [1, 11, 51, 211, 851, 2_291]);
        assert!(pace.begin(3_000 * MINUTE_MS, true, true), "a retry does not wait");
    }

    #[test]
    fn update_is_checked_only_when_it_is_retried() {
        let mut pace = Pace::default();
        assert!(!pace.begin_in_update(0, true), "an earlier version has failed");
        assert!((1..4).all(|now_ms| !pace.begin_in_update(now_ms, false)));
        assert!(pace.begin_in_update(4, true));
        pace.end(true, false);
        assert!(!pace.begin_in_update(5, true), "it has not failed since");
    }

    #[test]
    fn unfinished_repair_waits_for_the_link() {
        let mut pace = Pace::default();
        assert!(pace.begin(0, true, false));
        assert!(!pace.begin(1, true, false), "it is still running");
        pace.end(false, false);
        assert!(!pace.begin(MINUTE_MS, false, false));
        assert!(!pace.take_due_start(MINUTE_MS, false));
        assert!(pace.take_due_start(MINUTE_MS, true));
        assert!(pace.begin(MINUTE_MS, false, true));
        pace.end(true, true);
        assert!(pace.take_due_start(2 * MINUTE_MS, true), "the start did not wait for the repair");
        assert!(!pace.take_due_start(3 * MINUTE_MS, true));
    }
}
