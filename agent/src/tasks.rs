//! Runs the tasks of this host: one-time runs, and schedules, which need no link.
//!
//! `journal` and `schedule` decide, without I/O. This file saves the journal, and only then starts what it says and
//! tells control. `attempt` talks to the driver. Each attempt is a job with a number that is never used again, and the
//! journal has that number before the job starts. So a restarted agent looks for the job, and never starts it again.

mod attempt;
mod copies;
mod download;
pub(crate) mod input;
pub(crate) mod journal;
pub(crate) mod schedule;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::v1::agent_message::Message;
use model::{
    Digest, JobKey, Revision, Slot, TaskOrder, TaskProgress, TaskReport, Timestamp, Uid, Workload,
};
use storage::{Disk, Fault};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::attempt::TaskAttempt;
use self::journal::{AttemptOutcome, TaskJournal};
use crate::control::{OutboundQueues, message};
use crate::download_watch::DownloadWatch;
use crate::executor::Executor;
use crate::host_files::reserve::Need;
use crate::reconcile::{CopyRules, Failure};

/// Time for which the log of an attempt stays, for a reader that follows it.
const KEEP_LOGS: Duration = Duration::from_secs(30);

/// Pause before a failed download or removal is repeated.
const AGAIN: Duration = Duration::from_secs(10);

/// The result of work in the background. Runs are named by their claims.
pub(crate) enum TaskWorkResult {
    Prepared { claim: u64, job: JobKey, slot: u64, result: Result<(), Failure> },
    Ended { claim: u64, outcome: AttemptOutcome },
    Fetched,
    NotRemoved(JobKey),
    Nothing,
}

/// This process's present work on a run.
enum Activity {
    Pause(Instant),
    /// Dropping the sender ends its download.
    Preparing(
        #[expect(dead_code, reason = "only its drop counts")] oneshot::Sender<()>,
        DownloadWatch,
    ),
    Prepared(u64),
    /// The sender asks for a stop.
    Running(watch::Sender<bool>),
}

/// Carries out the journal.
pub(crate) struct TaskRunner<D: Disk> {
    executor: Arc<Executor<D>>,
    disk: D,
    path: PathBuf,
    boot_id: String,
    journal: TaskJournal,
    saved: TaskJournal,
    /// Whether the journal has the orders of the current session.
    is_current: bool,
    /// Whether one of those orders has a standard input.
    has_inputs: bool,
    /// Inputs lie beside the volumes, so a host without them has none.
    pub(crate) volumes: Option<Arc<crate::volumes::VolumeStore>>,
    /// The copies of data that migrations wait for.
    pub(crate) copy_rules: CopyRules,
    activities: BTreeMap<u64, Activity>,
    work: JoinSet<TaskWorkResult>,
    /// The reports that control has answered in this session, by target, assignment and run.
    told: BTreeMap<(Uid, Revision, u64), TaskProgress>,
    in_flight: Option<TaskReport>,
    /// The claims of the runs that are older than this session. Control may still have the figures of their downloads.
    earlier: Vec<u64>,
    /// Jobs of past attempts, with the time of their removal.
    leftovers: Vec<(Instant, JobKey)>,
    /// When the images of schedules are checked next; `None` while they are.
    fetch_at: Option<Instant>,
    /// The images of the last check. Dropping the sender ends it.
    fetching: Option<(Vec<Digest>, oneshot::Sender<()>)>,
}

impl<D: Disk> TaskRunner<D> {
    /// Reads the journal.
    pub(crate) async fn open(
        executor: Arc<Executor<D>>,
        disk: D,
        path: PathBuf,
        boot_id: String,
    ) -> Result<Self, Fault> {
        let journal = TaskJournal::read(&disk, &path).await?;
        let (is_current, activities, work, told, in_flight, leftovers) = Default::default();
        let (saved, fetch_at) = (journal.clone(), Some(Instant::now()));
        let earlier = journal.runs.iter().map(|run| run.claim).collect();
        Ok(Self {
            executor,
            disk,
            path,
            boot_id,
            journal,
            saved,
            is_current,
            has_inputs: false,
            volumes: None,
            copy_rules: CopyRules::new(),
            activities,
            work,
            told,
            in_flight,
            earlier,
            leftovers,
            fetch_at,
            fetching: None,
        })
    }

    /// Takes over a job that the driver found. Unless the journal waits for it, it is removed once it has ended.
    pub(crate) fn found(&mut self, job: JobKey) {
        let Slot::Run(slot) = job.slot else { return };
        self.journal.numbers = self.journal.numbers.max(slot);
        if !self.journal.runs.iter().any(|run| run.boot_id.is_some() && run.progress.slot == slot) {
            self.leftovers.push((Instant::now() + KEEP_LOGS, job));
        }
    }

    /// Starts anew with the reports, because a session began or ended.
    pub(crate) fn reset(&mut self) {
        (self.is_current, self.told, self.in_flight) = Default::default();
        self.earlier = self.journal.runs.iter().map(|run| run.claim).collect();
    }

    /// Takes all orders of the host.
    pub(crate) fn order(&mut self, orders: &[TaskOrder], now: Timestamp) {
        let had_inputs = !self.is_current || self.has_inputs;
        self.has_inputs = orders.iter().any(|order| *order.has_input);
        if let Some(store) = self.volumes.clone().filter(|_| had_inputs) {
            let targets = orders.iter().map(|order| order.uid.to_string()).collect();
            self.work.spawn(async move {
                let remove = move || {
                    input::keep_only(store.root(), &targets);
                    Ok(())
                };
                drop(crate::host_files::blocking(remove).await);
                TaskWorkResult::Nothing
            });
        }
        for run in self.journal.accept(orders, now) {
            if let Some(Activity::Prepared(slot)) = self.activities.remove(&run.claim) {
                self.leftovers.push((Instant::now(), run.job(slot)));
            }
        }
        self.told.retain(|(uid, assignment, _), _| {
            orders.iter().any(|order| (order.uid, order.assignment) == (*uid, *assignment))
        });
        self.is_current = true;
        self.end_unwanted_fetch();
        self.fetch_at = self.fetch_at.map(|_| Instant::now());
    }

    /// The workloads whose images and secrets have to stay.
    pub(crate) fn workloads(&self) -> impl Iterator<Item = &Arc<Workload>> {
        self.orders().map(|order| &order.workload)
    }

    /// The orders of its schedules and open runs.
    pub(crate) fn orders(&self) -> impl Iterator<Item = &model::TaskOrder> {
        let schedules = self.journal.schedules.iter().map(|schedule| &schedule.order);
        schedules.chain(self.journal.runs.iter().map(|run| &run.order))
    }

    /// Whether no run is open, and the disk has the journal.
    pub(crate) fn is_idle(&self) -> bool {
        self.journal.runs.is_empty() && self.journal == self.saved
    }

    /// Whether a run may use the data folder of this job.
    pub(crate) fn uses(&self, job: &JobKey) -> bool {
        self.journal
            .runs
            .iter()
            .any(|run| run.order.job == *job || run.job(run.progress.slot) == *job)
    }

    /// Begins all due work. Returns when there is more.
    pub(crate) async fn advance(&mut self, now: Timestamp) -> Result<Option<Instant>, Fault> {
        let due = self.journal.begin_due_runs(now);
        let starts: Vec<usize> =
            (0..self.journal.runs.len()).filter(|at| self.step(*at, now)).collect();
        let unstarted = (!starts.is_empty()).then(|| self.journal.clone());
        for at in &starts {
            let run = &mut self.journal.runs[*at];
            if let Some(Activity::Prepared(slot)) = self.activities.get(&run.claim) {
                run.begin_attempt(*slot, &self.boot_id, now);
            }
        }
        if self.journal != self.saved {
            match self.journal.write(&self.disk, &self.path).await {
                Ok(()) => self.saved = self.journal.clone(),
                Err(Fault::Full { .. }) => {
                    self.journal = unstarted.unwrap_or_else(|| self.journal.clone());
                    let reserve = self.executor.driver.reserve();
                    let has_room = reserve.is_some_and(|reserve| reserve.release(Need::State));
                    return Ok(Some(
                        Instant::now() + if has_room { Duration::ZERO } else { AGAIN },
                    ));
                }
                Err(fault) => return Err(fault),
            }
        }
        starts.into_iter().for_each(|at| self.follow(at, true));
        self.clean_up();
        let pauses = self.activities.values().filter_map(|activity| {
            if let Activity::Pause(until) = activity { Some(*until) } else { None }
        });
        let due = due.map(|at| Instant::now() + Duration::from_millis(at.since_ms(now)));
        let fetch = self.fetch_at.filter(|_| !self.journal.schedules.is_empty());
        Ok(pauses.chain(due).chain(fetch).chain(self.leftovers.iter().map(|(at, _)| *at)).min())
    }

    /// Takes the next step of a run. Returns whether that is the start of an attempt, which the journal needs first.
    fn step(&mut self, at: usize, now: Timestamp) -> bool {
        let may_start =
            self.journal.may_start(at, self.is_current) && self.awaited_copy(at).is_none();
        let run = &mut self.journal.runs[at];
        let (claim, is_cancelled) = (run.claim, run.is_cancelled());
        match self.activities.get(&claim) {
            _ if run.progress.state.is_final() => {}
            Some(Activity::Running(stop)) => drop(
                stop.send_if_modified(|stop| std::mem::replace(stop, is_cancelled) != is_cancelled),
            ),
            _ if run.boot_id.is_some() => self.follow(at, false),
            _ if is_cancelled => {
                run.cancel(now);
                if let Some(Activity::Prepared(slot)) = self.activities.remove(&claim) {
                    self.leftovers.push((Instant::now(), run.job(slot)));
                }
            }
            Some(Activity::Prepared(_)) => return may_start,
            Some(Activity::Preparing(..)) => {}
            Some(Activity::Pause(until)) if *until > Instant::now() => {}
            Some(Activity::Pause(_)) | None => {
                let slot = self.journal.number(now);
                let attempt = TaskAttempt::new(&self.executor, &self.journal.runs[at], slot);
                let ((wanted, unwanted), watch) =
                    (oneshot::channel(), DownloadWatch::new(Instant::now()));
                self.activities.insert(claim, Activity::Preparing(wanted, watch));
                let job = self.journal.runs[at].job(slot);
                self.work.spawn(async move {
                    TaskWorkResult::Prepared {
                        claim,
                        job,
                        slot,
                        result: attempt.prepare(unwanted).await,
                    }
                });
            }
        }
        false
    }

    /// Follows the attempt in the journal to its end. Only the process that put it there starts it.
    fn follow(&mut self, at: usize, is_new: bool) {
        let run = &self.journal.runs[at];
        let (claim, attempt) =
            (run.claim, TaskAttempt::new(&self.executor, run, run.progress.slot));
        let is_same_boot = run.boot_id.as_ref() == Some(&self.boot_id);
        let (stop, stopped) = watch::channel(run.is_cancelled());
        self.activities.insert(claim, Activity::Running(stop));
        self.work.spawn(async move {
            TaskWorkResult::Ended {
                claim,
                outcome: attempt.run(is_new, is_same_boot, stopped).await,
            }
        });
    }

    /// Removes the jobs of past attempts, and fetches the images that schedules will need without a link.
    fn clean_up(&mut self) {
        let now = Instant::now();
        for (_, job) in self.leftovers.extract_if(.., |(at, _)| *at <= now) {
            let executor = self.executor.clone();
            self.work.spawn(async move {
                if attempt::remove(&executor, &job).await {
                    TaskWorkResult::Nothing
                } else {
                    TaskWorkResult::NotRemoved(job)
                }
            });
        }
        if !self.journal.schedules.is_empty() && self.fetch_at.take_if(|at| *at <= now).is_some() {
            self.fetch_for_schedules();
        }
    }

    /// Waits for work in the background, if there is any.
    pub(crate) async fn finished(&mut self) -> Option<TaskWorkResult> {
        self.work.join_next().await?.ok()
    }

    /// Takes a result. Returns whether an attempt has ended.
    pub(crate) fn take(&mut self, finished: TaskWorkResult, now: Timestamp) -> bool {
        let pause = |ms| Activity::Pause(Instant::now() + Duration::from_millis(ms));
        match finished {
            TaskWorkResult::Prepared { claim, job, slot, result } => {
                let is_awaited =
                    matches!(self.activities.remove(&claim), Some(Activity::Preparing(..)));
                let Some(run) = self.journal.run_mut(claim).filter(|_| is_awaited) else {
                    self.leftovers.push((Instant::now(), job));
                    return false;
                };
                let next = match result {
                    Ok(()) => {
                        run.prepared();
                        Some(Activity::Prepared(slot))
                    }
                    Err(failure) => {
                        self.leftovers.push((Instant::now(), job));
                        run.not_prepared(&failure, now).map(pause)
                    }
                };
                self.activities.extend(next.map(|next| (claim, next)));
            }
            TaskWorkResult::Ended { claim, outcome } => {
                self.activities.remove(&claim);
                let Some(run) = self.journal.run_mut(claim) else { return true };
                self.leftovers.push((Instant::now() + KEEP_LOGS, run.job(run.progress.slot)));
                self.activities.extend(run.end_attempt(outcome, now).map(|ms| (claim, pause(ms))));
                return true;
            }
            TaskWorkResult::Fetched => self.fetch_at = Some(Instant::now() + AGAIN),
            TaskWorkResult::NotRemoved(job) => self.leftovers.push((Instant::now() + AGAIN, job)),
            TaskWorkResult::Nothing => {}
        }
        false
    }

    /// Sends the next report, if the journal on the disk has it.
    pub(crate) fn report(&mut self, out: &OutboundQueues) {
        if !self.is_current || self.in_flight.is_some() {
            return;
        }
        let is_new = |report: &TaskReport| {
            self.told.get(&(report.uid, report.assignment, report.run)) != Some(&report.progress)
        };
        let Some(report) = self.reports().find(is_new) else { return };
        if out
            .urgent
            .try_send(message(Message::TaskReport(api::convert::task::report_to_proto(&report))))
            .is_ok()
        {
            self.in_flight = Some(report);
        }
    }

    /// Notes that the log has answered the last report.
    pub(crate) fn taken(&mut self) {
        let Some(report) = self.in_flight.take() else { return };
        if report.progress.state.is_final() {
            self.journal.forget(report.claim);
            self.told.remove(&(report.uid, report.assignment, report.run));
        } else {
            self.told.insert((report.uid, report.assignment, report.run), report.progress);
        }
    }
}

/// Succeeds if this program can read the state of tasks in a file.
pub(crate) async fn check_journal<D: Disk>(disk: &D, path: &std::path::Path) -> Result<(), Fault> {
    TaskJournal::read(disk, path).await.map(drop)
}
