//! The state of one move on this host: its next work, and its report.

use std::sync::Arc;
use std::time::Duration;

use api::v1::{self, MoveStep};
use futures::future::BoxFuture;
use model::JobKey;
use model::retry::Backoff;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::{CopiedBytes, HostView, MoveError, VolumeMover};
use crate::driver::Driver;

/// The old host starts the jobs again after this long, unless it has sealed them.
const STOP_MAX: Duration = Duration::from_secs(300);
/// After a copy this short, another one would not shorten the stop.
const SHORT_COPY: Duration = Duration::from_secs(10);
/// Most copies that try to come closer to the volumes.
const COPIES_MAX: u32 = 5;
/// Time for which the jobs run between two stops, for each stop in vain.
const REST: Duration = Duration::from_secs(15);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// Breaks of the link in a row that control does not hear of.
const QUIET_FAILURES: u32 = 4;
/// Each report of progress is an entry in the log.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// Work in the background. It ends with this value.
struct Task(AbortHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The reason why a step has not succeeded.
pub(super) enum Setback {
    /// The jobs could not start on this host.
    Unfit(String),
    Failed(MoveError),
}

pub(super) struct OpenMove {
    pub(super) order: v1::MoveOrder,
    pub(super) jobs: Vec<JobKey>,
    is_sender: bool,
    /// The number and the end of the stop of its jobs.
    stop: Option<(u64, Instant)>,
    /// The time at which the old host asks for its sealed data back.
    overdue_at: Option<Instant>,
    task: Option<Task>,
    is_done: bool,
    lacks_images: bool,
    /// The failure for control. Only a first copy goes on after one.
    failure: Option<String>,
    is_unfit: bool,
    failures: u32,
    retry_at: Instant,
    progress: CopiedBytes,
    told: Option<(v1::MoveReport, Instant)>,
}

/// During a stop the hosts look at each file three times, so each adds a millisecond to [`STOP_MAX`].
pub(super) fn stop_max(mover: &dyn VolumeMover, order: &v1::MoveOrder) -> Duration {
    STOP_MAX + Duration::from_millis(mover.entries(order.id))
}

async fn check_fit(driver: &dyn Driver, order: &v1::MoveOrder) -> Result<(), Setback> {
    for workload in &order.checks {
        let workload = api::convert::job::workload_from_proto(Some(workload.clone()));
        let Ok(workload) = workload else { continue };
        driver.check_fit(&workload).await.map_err(|error| Setback::Unfit(error.to_string()))?;
    }
    Ok(())
}

/// Copies until the rest fits well into a stop.
async fn approach(
    mover: &dyn VolumeMover,
    order: &v1::MoveOrder,
    progress: CopiedBytes,
) -> Result<(), MoveError> {
    for number in 1..=COPIES_MAX {
        let began = Instant::now();
        mover.copy(order, progress.clone()).await?;
        if began.elapsed() < if number < 3 { SHORT_COPY } else { stop_max(mover, order) / 2 } {
            return Ok(());
        }
    }
    let message =
        "the data changes too fast to copy its last changes while the jobs are down".to_owned();
    Err(MoveError { message, is_of_link: false })
}

impl OpenMove {
    /// The state for an order. `number` and `stop_max` are those of a stop which it may begin.
    pub(super) fn follow(
        known: Option<Self>,
        order: v1::MoveOrder,
        is_sender: bool,
        (number, stop_max): (u64, Duration),
    ) -> Self {
        let stop = match known {
            Some(known) if known.order.stepped == order.stepped => return Self { order, ..known },
            known => known.and_then(|known| known.stop),
        };
        let now = Instant::now();
        let stop = match order.step() {
            MoveStep::Stop if is_sender => Some((number, now + stop_max)),
            MoveStep::Finish | MoveStep::Seal => stop.filter(|(own, _)| *own == order.stop),
            _ => None,
        };
        let key =
            |key: &v1::JobKey| api::convert::job::key_from_proto("jobs", Some(key.clone())).ok();
        let rests = if order.step() == MoveStep::Copy { order.interruptions } else { 0 };
        Self {
            overdue_at: (is_sender && order.step() == MoveStep::Place).then(|| now + STOP_MAX),
            jobs: order.jobs.iter().filter_map(key).collect(),
            order,
            is_sender,
            stop,
            task: None,
            is_done: false,
            lacks_images: false,
            failure: None,
            is_unfit: false,
            failures: 0,
            retry_at: now + REST * rests,
            progress: CopiedBytes::default(),
            told: None,
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stop.is_some()
    }

    pub(super) fn is_copying(&self) -> bool {
        self.task.is_some() && self.order.step() == MoveStep::Copy
    }

    pub(super) fn is_ready_to_seal(&self) -> bool {
        self.is_done && self.is_sender && self.order.step() == MoveStep::Seal
    }

    /// Ends the step, and lets the jobs run unless they are sealed.
    pub(super) fn give_up(&mut self, why: String) {
        tracing::warn!(id = self.order.id, step = ?self.order.step(), error = why, "a move failed");
        (self.stop, self.task, self.is_done, self.failure) = (None, None, false, Some(why));
    }

    pub(super) fn advance(&mut self, view: &HostView<'_>, is_sealed: bool) {
        let is_here = |text: &String| text.parse().is_ok_and(|image| view.images.contains(&image));
        self.lacks_images =
            self.order.step() == MoveStep::Copy && !self.order.images.iter().all(is_here);
        if self.is_done && self.order.step() == MoveStep::Copy {
            let failure = view.download_failure.filter(|_| self.lacks_images);
            self.failure = failure.map(|why| format!("an image cannot be downloaded: {why}"));
        }
        let (step, from) = (self.order.step(), &self.order.from);
        if step == MoveStep::Trial && self.failure.is_none() {
            let of_job = |job| Some(format!("job {job} is unhealthy: {}", (view.ailment)(job)?));
            self.failure = self.jobs.iter().find_map(of_job);
        }
        if !self.is_sender
            || self.failure.is_some()
            || matches!(step, MoveStep::Copy | MoveStep::Unspecified)
        {
            return;
        }
        match self.stop {
            _ if self.overdue_at.is_some_and(|at| at <= Instant::now()) => {
                self.give_up(format!("{} has not put the copy in place", self.order.to));
            }
            _ if is_sealed && step != MoveStep::Stop => {
                (self.stop, self.is_done) = (None, step == MoveStep::Seal)
            }
            None => self.give_up(format!("{from} has started the jobs again")),
            Some((_, until)) if until <= Instant::now() => {
                self.give_up("the last changes were not copied in time".to_owned());
            }
            Some(_) if step == MoveStep::Stop => self.is_done = self.jobs.iter().all(view.is_down),
            Some(_) => {}
        }
    }

    fn has_work(&self) -> bool {
        let is_own = match self.order.step() {
            MoveStep::Copy => !self.is_sender,
            MoveStep::Finish | MoveStep::Place => !self.is_sender && self.failure.is_none(),
            MoveStep::Seal => self.is_stopped(),
            MoveStep::Stop | MoveStep::Trial | MoveStep::Unspecified => false,
        };
        is_own && !self.is_done && self.task.is_none()
    }

    /// `may_copy` says whether a first copy may begin.
    pub(super) fn next_work(
        &self,
        (mover, driver): (&Arc<dyn VolumeMover>, &Arc<dyn Driver>),
        may_copy: &mut bool,
    ) -> Option<BoxFuture<'static, Result<(), Setback>>> {
        let step = self.order.step();
        if !self.has_work()
            || self.retry_at > Instant::now()
            || step == MoveStep::Copy && !std::mem::take(may_copy)
        {
            return None;
        }
        let (mover, order, progress) = (mover.clone(), self.order.clone(), self.progress.clone());
        let driver = driver.clone();
        Some(Box::pin(async move {
            check_fit(&*driver, &order).await?;
            let done = match step {
                MoveStep::Copy => approach(&*mover, &order, progress).await,
                MoveStep::Finish => mover.copy(&order, progress).await,
                MoveStep::Seal => mover.check_unchanged(&order).await,
                _ => mover.place(&order).await,
            };
            done.map_err(Setback::Failed)?;
            // A first copy can take hours.
            check_fit(&*driver, &order).await
        }))
    }

    pub(super) fn begin(&mut self, task: AbortHandle) {
        self.task = Some(Task(task));
    }

    pub(super) fn take(&mut self, result: Result<(), Setback>) {
        if self.task.take().is_none() {
            return;
        }
        self.is_unfit = matches!(result, Err(Setback::Unfit(_)));
        let (message, is_of_link) = match result {
            Ok(()) => {
                (self.is_done, self.failure) = (true, None);
                return;
            }
            Err(Setback::Unfit(message)) => (message, false),
            Err(Setback::Failed(error)) => (error.message, error.is_of_link),
        };
        let is_first_copy = self.order.step() == MoveStep::Copy;
        if !is_first_copy && !is_of_link {
            return self.give_up(message);
        }
        tracing::warn!(id = self.order.id, error = message, "the copy of a move failed");
        let has_advanced = std::mem::take(&mut *storage::lock(&self.progress)).0 > 0;
        self.failures = if is_of_link && has_advanced { 1 } else { self.failures + 1 };
        // The jobs are down during the last copy.
        self.retry_at =
            Instant::now() + BACKOFF.pause(if is_first_copy { self.failures } else { 0 });
        let is_loud = is_first_copy && (!is_of_link || self.failures > QUIET_FAILURES);
        self.failure = is_loud.then_some(message);
    }

    pub(super) fn wake_at(&self) -> Option<Instant> {
        let now = Instant::now();
        let retry_at = Some(self.retry_at).filter(|at| self.has_work() && *at > now);
        let progress_at = self.is_copying().then(|| now + PROGRESS_EVERY / 5);
        [
            self.stop.map(|(_, until)| until),
            self.overdue_at.filter(|at| *at > now),
            retry_at,
            progress_at,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    pub(super) fn reset(&mut self) {
        self.told = None;
    }

    /// The report that control lacks.
    pub(super) fn take_report(&mut self) -> Option<v1::MoveReport> {
        let (copied_bytes, total_bytes) = *storage::lock(&self.progress);
        let mut report = v1::MoveReport { stepped: self.order.stepped, ..Default::default() };
        let is_advancing = self.is_copying() && copied_bytes > 0;
        match &self.failure {
            Some(failure) if !is_advancing => {
                (report.failure, report.unfit) = (failure.clone(), self.is_unfit);
            }
            _ if self.is_done => {
                (report.done, report.lacks_images) = (!self.lacks_images, self.lacks_images);
                report.stop = self.stop.map_or(0, |(number, _)| number);
            }
            _ if is_advancing
                && self.told.as_ref().is_none_or(|(_, at)| at.elapsed() >= PROGRESS_EVERY) =>
            {
                (report.copied_bytes, report.total_bytes) =
                    (copied_bytes.min(total_bytes), total_bytes);
            }
            _ => return None,
        }
        let is_new = self.told.as_ref().is_none_or(|(told, _)| *told != report);
        is_new.then(|| self.told.insert((report, Instant::now())).0.clone())
    }
}
