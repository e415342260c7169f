//! Carries out the steps of a plan through the driver, one task per step.
//!
//! Steps of one job run in sequence, because a plan never adds one while another is in progress.
//! Steps of different jobs run in parallel, with separate limits for starts, stops and kills: a
//! stop may wait for its whole grace period and must not delay a start or kill. A start that had to
//! wait checks its validity again. Each finished step carries the driver's new state, so that the
//! next plan is current.

pub(crate) mod start_validity;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use model::{Assignment, ChartCleanup, DriverKind, GuardTimes, JobKey, Name, Revision, Workload};
use storage::{Disk, Failpoint};
use tokio::sync::Semaphore;

use crate::config::WorkConfig;
use crate::credentials::host_secrets::HostSecrets;
use crate::driver::{Cause, ChartStep, Driver, DriverError, JobId, JobState};
use crate::executor::start_validity::{StaleStart, StartValidity};
use crate::host::naming::{self, DataFolder};
use crate::images::HostImages;
use crate::logs::last_lines::attempt::JobLog;
use crate::reconcile::{ActiveStep, Failure, FailureStage, ObservedJob, Step};

mod failures;
mod fetch;
mod job_spec;
mod log_label;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use failures::failure_of_driver;
use failures::{StartError, failure_of_image, failure_of_stale_start};

/// Jobs that are stopped at once.
const STOPS_MAX: usize = 256;
/// Jobs that are killed or removed at once.
const KILLS_MAX: usize = 16;
/// Guards that are polled at once.
const PROBES_MAX: usize = 8;
/// The time that is reserved for killing a job before the lease ends.
pub(crate) const KILL_MARGIN_MS: u64 = 500;
/// The pause after a failed stop or a failed check of all jobs.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The driver's answer about a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    /// The job's state.
    Known(Box<JobState>),
    /// The driver does not know the job.
    Gone,
    /// No answer. The previously known state stands.
    Unclear,
}

/// The result of a step.
#[derive(Debug)]
pub(crate) struct FinishedStep {
    pub(crate) key: JobKey,
    /// How the job was busy during the step.
    pub(crate) busy: ActiveStep,
    pub(crate) result: Result<(), Failure>,
    /// Assignment and spec that the step prepared, if it prepared any.
    pub(crate) placed: Option<(Assignment, Revision)>,
    /// The driver's state after the step; `Unclear` for a download.
    pub(crate) probe: ProbeResult,
    /// The workload whose images the step was to pull.
    pub(crate) pulled: Option<Arc<Workload>>,
}

/// Carries out steps, within the limits of `WorkConfig`.
pub(crate) struct Executor<D: Disk> {
    pub(crate) driver: Arc<dyn Driver>,
    pub(crate) images: Arc<dyn HostImages>,
    disk: D,
    pub(crate) data: PathBuf,
    tenant: Name,
    config: WorkConfig,
    pub(crate) secrets: HostSecrets<D>,
    /// Validity of planned starts.
    pub(crate) start_validity: StartValidity,
    /// Whether this host has log sinks.
    pub(crate) labels_logs: std::sync::atomic::AtomicBool,
    starts: Semaphore,
    stops: Semaphore,
    kills: Semaphore,
    fetches: Semaphore,
    probes: Semaphore,
    chart_probes: Semaphore,
}

impl<D: Disk> Executor<D> {
    pub(crate) fn new(
        (driver, images): (Arc<dyn Driver>, Arc<dyn HostImages>),
        (disk, secrets): (D, HostSecrets<D>),
        data: PathBuf,
        tenant: Name,
        config: WorkConfig,
    ) -> Self {
        let permits = |max: usize| Semaphore::new(max.clamp(1, Semaphore::MAX_PERMITS));
        driver.hide(&mut secrets.values().iter().map(|value| &value.expose()[..]));
        Self {
            driver,
            images,
            disk,
            data,
            tenant,
            secrets,
            start_validity: StartValidity::default(),
            labels_logs: false.into(),
            starts: permits(config.steps_max),
            stops: permits(STOPS_MAX),
            kills: permits(KILLS_MAX),
            fetches: permits(config.fetches_max),
            probes: permits(PROBES_MAX),
            chart_probes: permits(PROBES_MAX),
            config,
        }
    }

    /// Carries out a step after its job has had `drain` to finish its requests.
    pub(crate) async fn carry_out_after(
        self: Arc<Self>,
        drain: Duration,
        step: Step,
    ) -> FinishedStep {
        if !drain.is_zero() {
            // Without its secrets the new copy cannot start, and the running one stays.
            if let Step::Replace { workload, .. } = &step
                && let Err(error) = self.secrets(workload).await
            {
                let failure = failure_of_driver(FailureStage::Fetch, &error);
                let probe = self.probe(step.key()).await;
                let (key, busy) = (step.key().clone(), step.busy());
                return FinishedStep {
                    key,
                    busy,
                    result: Err(failure),
                    placed: None,
                    probe,
                    pulled: None,
                };
            }
            tokio::time::sleep(drain).await;
        }
        self.carry_out(step).await
    }

    /// Carries out one step to its end or failure.
    pub(crate) async fn carry_out(self: Arc<Self>, step: Step) -> FinishedStep {
        let (key, busy) = (step.key().clone(), step.busy());
        let (mut placed, mut pulled) = (None, None);
        let result = match &step {
            Step::FetchImage { image, .. } => self.fetch(*image).await,
            Step::PullImages { assignment, workload, .. } => {
                Box::pin(self.pull(&key, *assignment, pulled.insert(workload.clone()))).await
            }
            Step::Start { assignment, workload, deployment, times, chart, .. } => {
                let folder = DataFolder { key: key.clone(), deployment: *deployment };
                self.start(&folder, (*assignment, workload), (*times, *chart), &mut placed).await
            }
            Step::Replace { grace_ms, assignment, workload, deployment, times, chart, .. } => {
                let folder = DataFolder { key: key.clone(), deployment: *deployment };
                let stopped = match (self.check_start(&key, workload), self.secrets(workload).await)
                {
                    // A chart is upgraded in place.
                    (Ok(()), Ok(_)) if workload.driver == DriverKind::Helm => Ok(()),
                    (Ok(()), Ok(_)) => self.stop(&key, *grace_ms).await,
                    (Err(stale), _) => Err(failure_of_stale_start(&key, stale)),
                    // The running copy is not touched.
                    (_, Err(error)) => Err(failure_of_driver(FailureStage::Fetch, &error)),
                };
                match stopped {
                    Ok(()) => {
                        self.start(&folder, (*assignment, workload), (*times, *chart), &mut placed)
                            .await
                    }
                    Err(failure) => Err(failure),
                }
            }
            Step::Stop { grace_ms, .. } => self.stop(&key, *grace_ms).await,
            Step::EndRelease { ending, .. } => self.end_release(&key, *ending).await,
            Step::Kill { .. } => self.stop(&key, 0).await,
            Step::Forget { .. } => self.forget(&key).await,
        };
        if let Err(failure) = &result {
            tracing::warn!(job = %key, ?busy, error = failure.text, "a reconciliation step failed");
            if busy == ActiveStep::Stopping {
                // The next plan repeats the stop. Wait before that.
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        let probe = match busy {
            ActiveStep::Fetching(_) => ProbeResult::Unclear,
            ActiveStep::Starting | ActiveStep::Stopping => self.probe(&key).await,
        };
        FinishedStep { key, busy, result, placed, probe, pulled }
    }

    /// Asks the driver for a job's state.
    pub(crate) async fn probe(&self, key: &JobKey) -> ProbeResult {
        self.probe_as(key, false).await
    }

    /// Charts take turns of their own, because their cluster may hang.
    pub(crate) async fn probe_as(&self, key: &JobKey, is_chart: bool) -> ProbeResult {
        let Some(id) = naming::job_id(key) else { return ProbeResult::Gone };
        let turns = if is_chart { &self.chart_probes } else { &self.probes };
        let _turn = turns.acquire().await;
        match self.driver.probe(&id).await {
            Ok(state) => ProbeResult::Known(Box::new(state)),
            Err(error) if error.cause() == Cause::Unknown => ProbeResult::Gone,
            Err(error) => {
                tracing::debug!(job = %key, %error, "the driver did not report a job's state");
                ProbeResult::Unclear
            }
        }
    }

    /// Whether a planned start is still valid.
    fn check_start(&self, key: &JobKey, workload: &Workload) -> Result<(), StaleStart> {
        self.start_validity.check(key, workload.on_disconnect, self.driver.boottime_ms())
    }

    async fn start(
        &self,
        folder: &DataFolder,
        (assignment, workload): (Assignment, &Workload),
        (times, chart): (GuardTimes, Option<ChartStep>),
        placed: &mut Option<(Assignment, Revision)>,
    ) -> Result<(), Failure> {
        let (key, id) = (&folder.key, id_of(&folder.key)?);
        let _turn = self.starts.acquire().await;
        let started = async {
            self.check_start(key, workload)?;
            let fits = self.start_validity.fits(workload, KILL_MARGIN_MS);
            fits.map_err(|why| DriverError::transient(Cause::Lease, format!("{key} {why}")))?;
            let mut spec = self.spec(folder, assignment, workload).await?;
            (spec.times, spec.chart_step) = (times, chart);
            let secrets = self.secrets(workload).await?;
            Box::pin(self.secrets.keep_for_log(&id, workload, &*self.images)).await;
            self.point(Failpoint::DriverBeforePrepare).await?;
            self.driver.prepare(&id, spec).await?;
            *placed = Some((assignment, workload.spec_revision));
            Box::pin(self.log_of(&id).note_start((assignment, workload.spec_revision))).await;
            self.point(Failpoint::DriverBeforeStart).await?;
            Box::pin(self.label_log(key, workload)).await;
            // Preparing may have compiled a module, which takes long.
            self.check_start(key, workload)?;
            self.driver.start(&id, &secrets).await?;
            Ok::<_, StartError>(self.point(Failpoint::DriverAfterStart).await?)
        };
        started.await.map_err(|error| error.failure(key))
    }

    fn log_of<'a>(&'a self, job: &'a JobId) -> JobLog<'a, D> {
        JobLog { driver: &*self.driver, disk: &self.disk, data: &self.data, job }
    }

    /// A failpoint: simulation can fail or delay the driver here.
    async fn point(&self, at: Failpoint) -> Result<(), DriverError> {
        let passed = self.disk.failpoints().attempt(at).await;
        passed.map_err(|fault| DriverError::transient(Cause::Guard, fault.to_string()))
    }

    async fn stop(&self, key: &JobKey, grace_ms: u64) -> Result<(), Failure> {
        let slots = if grace_ms == 0 { &self.kills } else { &self.stops };
        let _turn = slots.acquire().await;
        let id = id_of(key)?;
        let stopped = async {
            self.point(Failpoint::DriverBeforeStop).await?;
            self.driver.stop(&id, grace_ms).await?;
            self.point(Failpoint::DriverAfterStop).await
        };
        match stopped.await {
            Ok(()) => Ok(()),
            Err(error) if error.cause() == Cause::Unknown => Ok(()),
            Err(error) => Err(failure_of_driver(FailureStage::Start, &error)),
        }
    }

    async fn end_release(&self, key: &JobKey, ending: ChartCleanup) -> Result<(), Failure> {
        let _turn = self.stops.acquire().await;
        let ended = self.driver.end_release(&id_of(key)?, ending).await;
        ended.map_err(|error| failure_of_driver(FailureStage::Start, &error))
    }

    async fn forget(&self, key: &JobKey) -> Result<(), Failure> {
        let _turn = self.kills.acquire().await;
        let id = id_of(key)?;
        self.log_of(&id).forget().await;
        let removed = self.driver.remove(&id).await;
        removed.map_err(|error| failure_of_driver(FailureStage::Start, &error))
    }

    /// Deletes the data of a job that is gone. Reported as a step, so that new orders wait for it.
    pub(crate) async fn forget_data(self: Arc<Self>, folder: DataFolder) -> FinishedStep {
        let _turn = self.kills.acquire().await;
        tracing::info!(%folder, "deleting the data of a stateless job that is gone");
        if let Err(error) = self.driver.remove_data(&folder.path(&self.data)).await {
            // The next scan retries it.
            tracing::warn!(%folder, %error, "could not delete the data of a job that is gone");
        }
        let key = folder.key;
        FinishedStep {
            key,
            busy: ActiveStep::Stopping,
            result: Ok(()),
            placed: None,
            probe: ProbeResult::Gone,
            pulled: None,
        }
    }

    /// Whether the job finds data in its folder.
    pub(crate) async fn has_data(&self, folder: &DataFolder) -> bool {
        let unowned = DataFolder { deployment: None, ..folder.clone() };
        for folder in [folder, &unowned] {
            // A missing or unreadable folder holds no usable data.
            if let Ok(names) = self.disk.list(&folder.path(&self.data)).await {
                return !names.is_empty();
            }
        }
        false
    }
}

pub(crate) fn id_of(key: &JobKey) -> Result<JobId, Failure> {
    naming::job_id(key).ok_or_else(|| Failure {
        stage: FailureStage::Start,
        reason: Cause::Spec.code().to_owned(),
        text: format!("{key} cannot be used as a folder name"),
        permanent: true,
    })
}

/// Combines a driver's state with its assignment and spec, for `reconcile`.
pub(crate) fn observed_job(placed: (Assignment, Revision), state: &JobState) -> ObservedJob {
    ObservedJob {
        assignment: placed.0,
        spec_revision: placed.1,
        phase: state.phase,
        started_at_boot_ms: state.started_at_boot_ms,
        exit: state.exit.clone(),
        unready: state.unready.clone(),
        checks: state.checks,
        drift: state.drift.clone(),
        image_flaw: state.image_flaw.clone(),
        loopback: None,
        release: state.release.clone(),
        rebooted_at_boot_ms: None,
    }
}
