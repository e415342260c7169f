//! Turns schedules into runs by this host's clock, with the rules for missed runs, overlaps and clocks that jump.

use std::collections::VecDeque;

use api::schedule::CronSchedule;
use model::{ConcurrencyPolicy, TaskOrder, TaskState, Timestamp, limits::TASK_RUNS_KEPT};
use serde::{Deserialize, Serialize};

use super::journal::TaskJournal;

/// Most runs of one schedule at a time.
const OVERLAP_MAX: usize = 8;

/// A clock that goes back further than this was wrong. After a smaller step, a schedule waits until it has caught up.
const WRONG_CLOCK_MS: u64 = 86_400_000;

/// Planned times that stay known, so that none runs again after a wrong clock or a change of the time zone.
const RECENT_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct SavedSchedule {
    pub(super) order: TaskOrder,
    planned: PlannedTimes,
}

/// The place of a schedule among its times. Tasks and backups use it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct PlannedTimes {
    /// All planned times up to this one are dealt with.
    done_until: Timestamp,
    /// The first planned time after that.
    next: Option<Timestamp>,
    recent: VecDeque<Timestamp>,
}

fn times_of(order: &TaskOrder) -> Option<CronSchedule> {
    let schedule =
        order.schedule.as_ref().filter(|schedule| !schedule.suspended && !order.release)?;
    CronSchedule::of(schedule)
        .inspect_err(
            |error| tracing::error!(%error, "this agent cannot evaluate a schedule: upgrade it"),
        )
        .ok()
}

impl SavedSchedule {
    /// Keeps the last run from being repeated when its local time comes again in a new time zone.
    fn follow_zone(&mut self, before: &Self) {
        let zones = self.order.schedule.as_ref().zip(before.order.schedule.as_ref());
        if let Some((new, old)) = zones.filter(|(new, old)| new.time_zone != old.time_zone)
            && let (Ok(new), Ok(old)) = (CronSchedule::of(new), CronSchedule::of(old))
        {
            let repetition =
                self.planned.recent.back().and_then(|last| new.same_local_time(&old, *last));
            self.planned.recent.extend(repetition);
        }
    }
}

impl PlannedTimes {
    pub(crate) fn next(&self) -> Option<Timestamp> {
        self.next
    }

    /// Follows new times after `time`, or after the last one that is dealt with.
    pub(crate) fn begin_at(&mut self, times: Option<CronSchedule>, time: Timestamp) {
        self.skip_to(times, time.max(self.done_until));
    }

    fn skip_to(&mut self, times: Option<CronSchedule>, time: Timestamp) {
        (self.done_until, self.next) = (time, times.and_then(|times| times.after(time)));
    }

    /// The first and the last planned time that have come.
    pub(crate) fn take_due(
        &mut self,
        times: impl Fn() -> Option<CronSchedule>,
        now: Timestamp,
        ordered_at: Timestamp,
    ) -> Option<(Timestamp, Timestamp)> {
        // A clock that is before the order, as after a start without a battery, is the wrong one.
        if self.done_until.since_ms(now) > WRONG_CLOCK_MS && now >= ordered_at {
            self.skip_to(times(), now);
        }
        let first = self.next.filter(|next| *next <= now)?;
        let last = times().and_then(|times| times.until(now)).unwrap_or(first).max(first);
        self.skip_to(times(), last);
        if self.recent.contains(&last) {
            return None;
        }
        self.recent.push_back(last);
        self.recent.drain(..self.recent.len().saturating_sub(RECENT_MAX));
        Some((first, last))
    }
}

impl TaskJournal {
    /// A new or changed schedule begins now: it has missed nothing.
    pub(super) fn accept_schedules(&mut self, orders: &[TaskOrder], now: Timestamp) {
        let before = std::mem::take(&mut self.schedules);
        for order in orders.iter().filter(|order| order.schedule.is_some()) {
            let new = SavedSchedule { order: order.clone(), planned: PlannedTimes::default() };
            let known = before.iter().find(|saved| saved.order.uid == order.uid);
            let mut saved =
                known.map_or(new, |saved| SavedSchedule { order: order.clone(), ..saved.clone() });
            if let Some(known) = known {
                saved.follow_zone(known);
            }
            let times =
                |order: &TaskOrder| (order.assignment, order.release, order.schedule.clone());
            if known.is_none_or(|saved| times(&saved.order) != times(order)) {
                saved.planned.begin_at(times_of(order), now.max(Timestamp(order.run)));
            }
            self.schedules.push(saved);
        }
    }

    /// Adds the runs that are due. Returns the next planned time.
    pub(super) fn begin_due_runs(&mut self, now: Timestamp) -> Option<Timestamp> {
        for at in 0..self.schedules.len() {
            let SavedSchedule { order, planned } = &mut self.schedules[at];
            if let Some((first, last)) =
                planned.take_due(|| times_of(order), now, Timestamp(order.run))
            {
                self.begin_run(&self.schedules[at].order.clone(), first, last, now);
            }
        }
        self.schedules.iter().filter_map(|schedule| schedule.planned.next).min()
    }

    fn begin_run(&mut self, order: &TaskOrder, first: Timestamp, last: Timestamp, now: Timestamp) {
        let Some(schedule) = &order.schedule else { return };
        // An earlier cancellation names a time, which a wrong clock may have put into the future.
        let order = &TaskOrder { cancel: 0, ..order.clone() };
        let is_late = now.since_ms(last) > schedule.catch_up_ms;
        if is_late || first < last {
            let message = "missed, possibly with other runs: the agent was not running at that time, or the clock jumped";
            self.add_run(order, if is_late { last.0 } else { first.0 }, now).end(
                TaskState::Expired,
                message,
                now,
            );
        }
        let open = self
            .runs
            .iter_mut()
            .filter(|run| run.order.uid == order.uid && !run.progress.state.is_final());
        let open: Vec<_> = open.filter(|_| !is_late).collect();
        let is_blocked =
            open.len() >= if schedule.overlap == ConcurrencyPolicy::Skip { 1 } else { OVERLAP_MAX };
        if schedule.overlap == ConcurrencyPolicy::Replace {
            open.into_iter().for_each(|run| run.order.cancel = u64::MAX);
        }
        if !is_late {
            let run = self.add_run(order, last.0, now);
            if is_blocked {
                run.end(TaskState::Skipped, "the previous run is still active", now);
            }
        }
        // Control would drop the older ones too.
        let ended = self
            .runs
            .iter()
            .rev()
            .filter(|run| run.order.uid == order.uid && run.progress.state.is_final());
        for claim in ended.skip(TASK_RUNS_KEPT).map(|run| run.claim).collect::<Vec<_>>() {
            self.forget(claim);
        }
    }
}
