//! Carries out one attempt of a run through the driver.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use model::limits::TASK_OUTPUT_MAX_BYTES;
use model::{
    Assignment, JobKey, OWN_PROGRAM, Slot, TaskOrder, TaskProgress, TaskState, named_secrets,
};
use storage::{Disk, with_causes};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

use super::journal::{AttemptOutcome, SavedRun};
use crate::driver::{
    Cause, DriverError, ExitReason, GuardPhase, JobExit, JobId, JobSpec, JobState,
};
use crate::executor::{Executor, id_of};
use crate::host::naming::DataFolder;
use crate::logs::last_output;
use crate::reconcile::{Failure, FailureStage};

const POLL_FIRST: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(500);

/// Time after which a guard that an earlier agent started has shown itself.
const GUARD_APPEARS: Duration = Duration::from_secs(2);

/// Time after which a run tells control that it waits for its standard input.
const INPUT_PATIENCE: Duration = Duration::from_secs(60);

/// The output of a one-time run is its result, so this much of each stream stays for a reader that is slower than it.
const OUTPUT_BYTES_MAX: u64 = 256 << 20;
const OUTPUT_FILES_MAX: u32 = 64;

const WITHHELD: &str =
    "[muster: output withheld: the agent restarted and can no longer mask the secrets in it]\n";

pub(super) struct TaskAttempt<D: Disk> {
    executor: Arc<Executor<D>>,
    order: TaskOrder,
    job: JobKey,
}

fn ended(state: TaskState, message: impl Into<String>) -> TaskProgress {
    TaskProgress { state, message: message.into(), ..TaskProgress::default() }
}

/// The reason why a run is prepared again later.
fn waits(text: String) -> Failure {
    let (stage, reason) = (FailureStage::Fetch, Cause::Program.code().to_owned());
    Failure { stage, reason, text, permanent: false }
}

impl<D: Disk> TaskAttempt<D> {
    pub(super) fn new(executor: &Arc<Executor<D>>, run: &SavedRun, slot: u64) -> Self {
        Self { executor: executor.clone(), order: run.order.clone(), job: run.job(slot) }
    }

    /// Fetches the image and puts everything in place. The download ends when the run is `unwanted`.
    pub(super) async fn prepare(self, mut unwanted: oneshot::Receiver<()>) -> Result<(), Failure> {
        let TaskOrder { job, deployment, workload, assignment, .. } = &self.order;
        let images = crate::agent_state::needed_by(workload).filter(|image| *image != OWN_PROGRAM);
        for image in images.collect::<Vec<_>>() {
            tokio::select! {
                biased;
                fetched = self.executor.fetch(image) => fetched?,
                _ = &mut unwanted => return Err(waits("it is no longer needed".to_owned())),
            }
        }
        for (host, port) in self.order.servers.iter() {
            let checked = self.executor.driver.check_server(host, *port).await;
            checked.map_err(|error| {
                waits(format!("waiting for the database server {host}:{port}: {error}"))
            })?;
        }
        let input = self.input().await?;
        let own = DataFolder { key: self.job.clone(), deployment: None };
        let shared = (!matches!(job.slot, Slot::Run(_)))
            .then(|| DataFolder { key: job.clone(), deployment: *deployment });
        let adjust = |spec: &mut JobSpec| {
            spec.input = input;
            if self.order.schedule.is_none() {
                let files = u32::try_from(OUTPUT_BYTES_MAX / spec.logs.file_bytes_max.max(1));
                spec.logs.files_max =
                    spec.logs.files_max.max(files.unwrap_or(u32::MAX).min(OUTPUT_FILES_MAX));
            }
        };
        self.executor.prepare_task((&own, shared), Assignment(assignment.0), workload, adjust).await
    }

    /// The file with its standard input, if it has one.
    async fn input(&self) -> Result<Option<PathBuf>, Failure> {
        if !*self.order.has_input {
            return Ok(None);
        }
        let (path, began) =
            (super::input::path(&self.executor.data, self.order.uid), Instant::now());
        while !path.exists() {
            if began.elapsed() >= INPUT_PATIENCE {
                return Err(waits("waiting for standard input".to_owned()));
            }
            tokio::time::sleep(POLL_FIRST * 5).await;
        }
        Ok(Some(path))
    }

    /// Starts the job if it `is_new`, and waits for its end.
    pub(super) async fn run(
        self,
        is_new: bool,
        is_same_boot: bool,
        stop: watch::Receiver<bool>,
    ) -> AttemptOutcome {
        let id = match id_of(&self.job) {
            Ok(id) => id,
            Err(failure) => return AttemptOutcome::Ended(ended(TaskState::Failed, failure.text)),
        };
        if named_secrets(self.order.workload.env.values()).next().is_none() {
            self.keep_mask(&id).await;
        }
        let error = if is_new {
            self.start(&id).await.err().map(|error| with_causes(&error))
        } else {
            None
        };
        let mut end = match self.wait(&id, stop).await {
            Some(end) => end,
            None if is_new => ended(TaskState::Failed, error.unwrap_or_default()),
            None if is_same_boot => {
                self.executor.secrets.forget_attempt(&id).await;
                return AttemptOutcome::NotStarted;
            }
            None => ended(TaskState::Unknown, "the host was restarted"),
        };
        // The output goes into the log of the control nodes. The present values may be others than the attempt got.
        let Some(mask) = self.executor.secrets.mask_of(&id) else {
            let output = if is_new { String::new() } else { WITHHELD.to_owned() };
            return AttemptOutcome::Ended(TaskProgress { output, output_cut: !is_new, ..end });
        };
        let (output, is_cut) =
            last_output(&self.executor.driver, &id, mask, 2 * TASK_OUTPUT_MAX_BYTES).await;
        let text = String::from_utf8_lossy(&output);
        let start = text.ceil_char_boundary(text.len().saturating_sub(TASK_OUTPUT_MAX_BYTES));
        (end.output, end.output_cut) = (text[start..].to_owned(), start > 0 || is_cut);
        AttemptOutcome::Ended(end)
    }

    async fn keep_mask(&self, id: &JobId) {
        let Executor { secrets, images, .. } = &*self.executor;
        secrets.keep_for_attempt(id, &self.order.workload, &**images).await;
    }

    async fn start(&self, id: &JobId) -> Result<(), DriverError> {
        let secrets = self.executor.secrets(&self.order.workload).await?;
        self.keep_mask(id).await;
        self.executor.driver.start(id, &secrets).await.map(drop)
    }

    /// Waits for the job's end, and stops it on request or after its timeout. `None`: it never started, and no longer can.
    async fn wait(&self, id: &JobId, mut stop: watch::Receiver<bool>) -> Option<TaskProgress> {
        let (driver, began, mut poll) = (&self.executor.driver, Instant::now(), POLL_FIRST);
        let is_late = |state: &JobState| {
            driver.boottime_ms().saturating_sub(state.started_at_boot_ms)
                >= self.order.rules.timeout_ms
        };
        loop {
            let is_cancelled = *stop.borrow_and_update();
            match driver.probe(id).await {
                Ok(ref state @ JobState { exit: Some(ref exit), .. }) => {
                    return Some(self.end_of(exit, is_cancelled, is_late(state)));
                }
                Ok(state) if state.phase == GuardPhase::Prepared => {
                    if began.elapsed() >= GUARD_APPEARS && driver.remove(id).await.is_ok() {
                        return None;
                    }
                }
                Ok(state) if is_cancelled || is_late(&state) => {
                    // The next probe shows the result.
                    drop(driver.stop(id, self.order.workload.stop_grace_ms).await);
                }
                Err(error) if error.cause() == Cause::Unknown => {
                    return Some(ended(
                        TaskState::Unknown,
                        "its host has lost the files of this attempt",
                    ));
                }
                Ok(_) | Err(_) => {}
            }
            drop(timeout(poll, stop.changed()).await);
            poll = (poll + poll / 4).min(POLL_MAX);
        }
    }

    fn end_of(&self, exit: &JobExit, is_cancelled: bool, is_late: bool) -> TaskProgress {
        let code = exit.code.or(exit.signal.map(|signal| 128 + signal));
        let (state, exit_code, message) = match exit.reason {
            ExitReason::Completed => (TaskState::Succeeded, Some(0), String::new()),
            ExitReason::GuardLost => (TaskState::Unknown, None, exit.message.clone()),
            ExitReason::Stopped if is_cancelled => {
                (TaskState::Cancelled, None, "cancelled while running".to_owned())
            }
            ExitReason::Stopped if is_late => {
                let timeout = Duration::from_millis(self.order.rules.timeout_ms);
                (TaskState::Failed, None, format!("stopped after its timeout of {timeout:?}"))
            }
            ExitReason::Stopped => (TaskState::Failed, None, "stopped on its host".to_owned()),
            ExitReason::Oom => (TaskState::Failed, code, "it ran out of memory".to_owned()),
            ExitReason::Crashed if exit.code.is_some() => {
                (TaskState::Failed, code, api::job_reason::exit_message(code.unwrap_or_default()))
            }
            _ => (TaskState::Failed, code, exit.message.clone()),
        };
        TaskProgress { exit_code, ..ended(state, message) }
    }
}

/// Removes the job of a past attempt with its own data folder. Returns `false` if it still runs, or the disk fails.
pub(super) async fn remove<D: Disk>(executor: &Executor<D>, job: &JobKey) -> bool {
    let (Ok(id), driver) = (id_of(job), &executor.driver) else { return true };
    let is_over = match driver.probe(&id).await {
        Ok(state) => matches!(state.phase, GuardPhase::Prepared | GuardPhase::Exited),
        Err(error) => error.cause() == Cause::Unknown,
    };
    let folder = DataFolder { key: job.clone(), deployment: None }.path(&executor.data);
    let is_removed =
        is_over && driver.remove_data(&folder).await.is_ok() && driver.remove(&id).await.is_ok();
    if is_removed {
        executor.secrets.forget_attempt(&id).await;
    }
    is_removed
}
