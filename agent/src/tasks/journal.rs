//! The durable state of this host's tasks, and the rules for their attempts.

use std::collections::VecDeque;
use std::path::Path;

use model::limits::RETRY_ATTEMPTS;
use model::{
    EXIT_UNREACHABLE, JobKey, OWN_PROGRAM, PlantedBug, Slot, TaskOrder, TaskProgress, TaskReport,
    TaskState, Timestamp, Uid, retry::next_delay_ms,
};
use serde::{Deserialize, Serialize};
use storage::codec::Versioned;
use storage::{Disk, Fault};

use super::schedule::SavedSchedule;
use crate::host_files::{read_checked, write_checked};
use crate::reconcile::Failure;

/// Results of one-time runs that stay after control has them.
const RESULTS_KEPT: usize = 256;

/// An idempotent run is repeated this often after attempts with an unknown outcome.
const REPEATS_MAX: u32 = 3;

/// Format of the file, after its checksum. Append versions, never change one.
#[derive(Serialize, Deserialize)]
enum Stored {
    V1(TaskJournal),
}

impl Versioned for Stored {
    type Latest = TaskJournal;

    fn upgrade(self) -> TaskJournal {
        let Self::V1(journal) = self;
        journal
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct TaskJournal {
    /// The last number that a claim or an attempt got.
    pub(super) numbers: u64,
    /// Runs whose end control does not know yet, oldest first.
    pub(super) runs: Vec<SavedRun>,
    pub(super) schedules: Vec<SavedSchedule>,
    /// Control asks for these again after it was restored from a backup.
    results: VecDeque<(Uid, u64, TaskProgress)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct SavedRun {
    pub(super) order: TaskOrder,
    pub(super) number: u64,
    /// Identifies this record.
    pub(super) claim: u64,
    pub(super) progress: TaskProgress,
    /// The boot in which the attempt `progress.slot` was handed to the driver, until its end is known.
    pub(super) boot_id: Option<String>,
    failures: u32,
    repeats: u32,
}

/// The end of an attempt.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum AttemptOutcome {
    /// The agent ended before the driver started it.
    NotStarted,
    /// State, exit code, message and output.
    Ended(TaskProgress),
}

impl TaskJournal {
    /// A damaged file counts as none: control has the claims, so no run is repeated.
    pub(super) async fn read<D: Disk>(disk: &D, path: &Path) -> Result<Self, Fault> {
        read_checked::<Stored, D>(disk, path).await
    }

    pub(super) async fn write<D: Disk>(&self, disk: &D, path: &Path) -> Result<(), Fault> {
        write_checked(disk, path, &Stored::V1(self.clone())).await
    }

    /// A new number. It follows the clock, so that it is new even after the file was lost.
    pub(super) fn number(&mut self, now: Timestamp) -> u64 {
        self.numbers = (self.numbers + 1).max(now.0);
        self.numbers
    }

    pub(super) fn run_mut(&mut self, claim: u64) -> Option<&mut SavedRun> {
        self.runs.iter_mut().find(|run| run.claim == claim)
    }

    pub(super) fn add_run(
        &mut self,
        order: &TaskOrder,
        number: u64,
        now: Timestamp,
    ) -> &mut SavedRun {
        let progress = TaskProgress { state: TaskState::Pending, ..TaskProgress::default() };
        let (order, claim) = (order.clone(), self.number(now));
        self.runs.push_mut(SavedRun {
            order,
            number,
            claim,
            progress,
            boot_id: None,
            failures: 0,
            repeats: 0,
        })
    }

    /// Takes all orders of the host. Returns the runs that it drops.
    pub(super) fn accept(&mut self, orders: &[TaskOrder], now: Timestamp) -> Vec<SavedRun> {
        let dropped: Vec<SavedRun> = self.runs.extract_if(.., |run| !run.follow(orders)).collect();
        dropped.iter().for_each(|run| self.keep_result(run));
        self.accept_schedules(orders, now);
        for order in orders.iter().filter(|order| order.schedule.is_none()) {
            if self.runs.iter().any(|run| (run.order.uid, run.number) == (order.uid, order.run)) {
                continue;
            }
            let result = self
                .results
                .iter()
                .find(|(uid, number, _)| (*uid, *number) == (order.uid, order.run));
            let result = result.map(|(.., progress)| progress.clone());
            let run = self.add_run(order, order.run, now);
            match result {
                Some(progress) => run.progress = progress,
                None if order.claim == 0 => {}
                None if order.rules.idempotent => {
                    (run.claim, run.progress.state) = (order.claim, TaskState::Running)
                }
                None => {
                    run.end(TaskState::Unknown, "its host has lost the record of this run", now)
                }
            }
        }
        dropped
    }

    fn keep_result(&mut self, run: &SavedRun) {
        if run.order.schedule.is_none() && run.progress.state.is_final() && run.progress.attempt > 0
        {
            self.results.retain(|(uid, number, _)| (*uid, *number) != (run.order.uid, run.number));
            let output_cut = run.progress.output_cut || !run.progress.output.is_empty();
            self.results.push_back((
                run.order.uid,
                run.number,
                TaskProgress { output: String::new(), output_cut, ..run.progress.clone() },
            ));
            self.results.drain(..self.results.len().saturating_sub(RESULTS_KEPT));
        }
    }

    /// Drops a run whose end control knows.
    pub(super) fn forget(&mut self, claim: u64) {
        for run in self.runs.extract_if(.., |run| run.claim == claim).collect::<Vec<_>>() {
            self.keep_result(&run);
        }
    }

    /// Whether the next attempt of a run may start. The first one of a one-time run needs its claim in an order of the
    /// current session: an operator may have given the host up since an older one.
    pub(super) fn may_start(&self, at: usize, is_current: bool) -> bool {
        let run = &self.runs[at];
        let is_stopping = self.runs[..at].iter().any(|older| {
            older.order.uid == run.order.uid && older.is_cancelled() && older.boot_id.is_some()
        });
        let is_claimed = run.order.claim == run.claim && (is_current || run.progress.attempt > 0);
        !is_stopping && (is_claimed || run.order.schedule.is_some())
    }

    /// All that control should know, in the order in which it has to learn it.
    pub(super) fn reports(&self) -> impl Iterator<Item = TaskReport> {
        let report = |order: &TaskOrder, run, claim, progress| TaskReport {
            uid: order.uid,
            assignment: order.assignment,
            run,
            claim,
            progress,
        };
        let has_news = |run: &&SavedRun| {
            run.progress.state != TaskState::Pending || !run.progress.message.is_empty()
        };
        let runs = self
            .runs
            .iter()
            .filter(has_news)
            .map(move |run| report(&run.order, run.number, run.claim, run.progress.clone()));
        let schedules = self.schedules.iter().map(|schedule| &schedule.order);
        let released = schedules.filter(|order| {
            order.release && self.runs.iter().all(|run| run.order.uid != order.uid)
        });
        runs.chain(released.map(move |order| report(order, 0, 0, TaskProgress::default())))
    }
}

impl SavedRun {
    /// The job of one attempt.
    pub(super) fn job(&self, slot: u64) -> JobKey {
        JobKey { slot: Slot::Run(slot), ..self.order.job.clone() }
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.order.cancel >= self.number
    }

    /// Takes over the changes of its order. Returns whether the record is still needed.
    fn follow(&mut self, orders: &[TaskOrder]) -> bool {
        let is_own = |order: &&TaskOrder| {
            order.uid == self.order.uid && (order.schedule.is_some() || order.run == self.number)
        };
        let Some(order) = orders.iter().find(is_own) else {
            self.order.cancel = u64::MAX;
            return self.boot_id.is_some();
        };
        if order.schedule.is_none()
            && order.assignment != self.order.assignment
            && self.progress.attempt == 0
        {
            return false;
        }
        (self.order.assignment, self.order.claim) = (order.assignment, order.claim);
        self.order.cancel = self.order.cancel.max(order.cancel);
        true
    }

    pub(super) fn end(&mut self, state: TaskState, message: &str, now: Timestamp) {
        (self.progress.state, self.progress.finished_at) = (state, Some(now));
        message.clone_into(&mut self.progress.message);
    }

    /// Ends a run while no attempt runs.
    pub(super) fn cancel(&mut self, now: Timestamp) {
        let when = if self.progress.attempt == 0 { "it started" } else { "its next attempt" };
        self.end(TaskState::Cancelled, &format!("cancelled before {when}"), now);
    }

    /// Notes that an attempt could start now. For a one-time run the report of this is its claim.
    pub(super) fn prepared(&mut self) {
        if self.progress.state == TaskState::Pending {
            (self.progress.state, self.progress.message, self.failures) =
                (TaskState::Running, String::new(), 0);
        }
    }

    /// Returns the pause before the next try, in ms. A run that control can still take back has its deadline there.
    pub(super) fn not_prepared(&mut self, failure: &Failure, now: Timestamp) -> Option<u64> {
        let can_wait = self.order.schedule.is_none() && self.progress.state == TaskState::Pending;
        self.failures += 1;
        if failure.permanent
            || !can_wait && self.failures > self.order.rules.retries.max(REPEATS_MAX)
        {
            self.end(TaskState::Failed, &failure.text, now);
            return None;
        }
        self.progress.message.clone_from(&failure.text);
        Some(self.pause_ms(self.failures))
    }

    pub(super) fn begin_attempt(&mut self, slot: u64, boot_id: &str, now: Timestamp) {
        let progress = &mut self.progress;
        (progress.attempt, progress.slot, self.boot_id) =
            (progress.attempt + 1, slot, Some(boot_id.to_owned()));
        progress.started_at.get_or_insert(now);
    }

    /// Returns the pause before the next attempt, in ms, if there is one.
    pub(super) fn end_attempt(&mut self, outcome: AttemptOutcome, now: Timestamp) -> Option<u64> {
        self.boot_id = None;
        let AttemptOutcome::Ended(end) = outcome else {
            self.progress.attempt -= 1;
            return Some(0);
        };
        let is_unreachable =
            self.order.workload.image == OWN_PROGRAM && end.exit_code == Some(EXIT_UNREACHABLE);
        let may_repeat = self.order.rules.idempotent || PlantedBug::RepeatLostTask.is_planted();
        let goes_on = match end.state {
            _ if self.is_cancelled() => false,
            TaskState::Failed if is_unreachable => true,
            TaskState::Failed => {
                self.failures += 1;
                self.failures <= self.order.rules.retries
            }
            TaskState::Unknown => {
                self.repeats += 1;
                may_repeat && self.repeats <= REPEATS_MAX
            }
            _ => false,
        };
        let TaskProgress { attempt, slot, started_at, .. } = self.progress;
        self.progress = TaskProgress { attempt, slot, started_at, finished_at: Some(now), ..end };
        if !goes_on {
            return None;
        }
        (self.progress.state, self.progress.finished_at) = (TaskState::Running, None);
        self.progress.message = format!("attempt {attempt}: {}", self.progress.message);
        Some(self.pause_ms(attempt))
    }

    fn pause_ms(&self, attempt: u32) -> u64 {
        next_delay_ms(self.claim, attempt.min(RETRY_ATTEMPTS))
    }
}
