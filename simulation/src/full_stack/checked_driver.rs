//! The driver between an agent and its simulated machine, with checks. A job starts only after the agent has
//! synced that start, while no other step of the job is under way, and while it runs on no other host. No
//! lease is longer than control can have granted.

use super::{
    backups::VolumeDisk,
    control::SimContext,
    edge::{EdgeMachine, FOLDER},
    net::{Endpoint, Net},
    observe::Observers,
    recorder::Recorder,
};
use agent::{
    agent_state::log::AgentStateLog,
    config::AgentStateConfig,
    driver::{
        Capability, Driver, DriverError, JobId, JobSpec, JobState, LogChunk, LogPosition,
        LogStream, RecoveredJob, SecretVariable,
    },
    drivers::fake::FakeDriver,
    host::naming::{is_task, job_id},
};
use futures::{FutureExt as _, future::BoxFuture};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};
use storage::disk::simulated::SimulatedDisk;

/// The driver of one incarnation of an agent.
pub(super) struct CheckedDriver {
    driver: FakeDriver,
    disk: SimulatedDisk,
    volumes: Option<VolumeDisk>,
    net: Net,
    recorder: Recorder,
    place: Endpoint,
    observers: Observers,
    /// The longest lease that control grants.
    ttl_ms: u64,
    /// Jobs with a start or stop under way.
    moving: Mutex<BTreeSet<JobId>>,
}

/// A step of a job; dropping it ends the step.
struct StepInProgress<'a>(&'a CheckedDriver, &'a JobId);

impl Drop for StepInProgress<'_> {
    fn drop(&mut self) {
        self.0.moving.lock().unwrap_or_else(PoisonError::into_inner).remove(self.1);
    }
}

impl CheckedDriver {
    /// The checked driver of an edge machine.
    pub(super) fn new(edge: &EdgeMachine, common: &SimContext) -> Self {
        let (driver, disk) = (edge.host.driver(), edge.disk.clone());
        let (net, recorder) = (common.net.clone(), common.recorder.clone());
        let (observers, lease) = (common.observers.clone(), &common.config.lease);
        let ttl_ms =
            if lease.follows_fleet() { super::settings::LONGER_TTL_MS } else { lease.ttl_ms };
        let (volumes, place, moving) = (edge.volumes.clone(), edge.endpoint(), Mutex::default());
        Self { driver, disk, volumes, net, recorder, place, observers, ttl_ms, moving }
    }

    /// Begins a step of a job, and checks that no other is under way.
    fn moves<'a>(&'a self, job: &'a JobId) -> StepInProgress<'a> {
        if !self.moving.lock().unwrap_or_else(PoisonError::into_inner).insert(job.clone()) {
            let place = self.place;
            self.recorder.fail("single", format!("{place} has two steps of {job} under way"));
        }
        StepInProgress(self, job)
    }

    /// Checks that the start is on the agent's disk, as a power cut would leave the disk now.
    fn judge_start(&self, job: &JobId) {
        let (disk, recorder) = (self.disk.fork_durable(), self.recorder.clone());
        let (place, job) = (self.place, job.clone());
        tokio::spawn(async move {
            let path = PathBuf::from(FOLDER).join("memory");
            let log = match AgentStateLog::open(disk, &path, AgentStateConfig::default()).await {
                Ok(log) => log,
                Err(fault) => {
                    return recorder.fail("memory", format!("{place} starts {job}: {fault}"));
                }
            };
            let mut jobs = log.state().jobs();
            let known = jobs.any(|(key, row)| {
                job_id(key).as_ref() == Some(&job)
                    && row.launch.as_ref().is_some_and(|launch| !launch.ended)
            });
            if !known {
                recorder.fail(
                    "memory",
                    format!("{place} starts {job}, of which its disk knows nothing"),
                );
            }
        });
    }
}

impl Driver for CheckedDriver {
    fn capabilities(&self) -> Vec<Capability> {
        self.driver.capabilities()
    }

    fn boottime_ms(&self) -> u64 {
        self.driver.boottime_ms()
    }

    fn boot_id(&self) -> String {
        self.driver.boot_id()
    }

    fn renew(&self, deadline_boot_ms: u64) -> BoxFuture<'_, Result<(), DriverError>> {
        let left_ms = deadline_boot_ms.saturating_sub(self.boottime_ms());
        let sent_at = match self.place {
            Endpoint::Edge(number) => self.net.sent_at(number),
            Endpoint::Node(_) => None,
        };
        // A lease counts from the sending of its renewal, and the last message was not sent before that.
        let passed_ms = sent_at.map_or(0, |at| at.elapsed().as_millis() as u64);
        // An expired deadline is no lease.
        if left_ms > 0 && left_ms + passed_ms > self.ttl_ms {
            let place = self.place;
            let detail =
                format!("{place} has a lease of {left_ms} ms, {passed_ms} ms after its renewal");
            self.recorder.fail("lease", detail);
        }
        self.driver.renew(deadline_boot_ms)
    }

    fn prepare<'a>(
        &'a self,
        job: &'a JobId,
        spec: JobSpec,
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        match self.volumes.as_ref().map_or(Ok(()), |volumes| volumes.prepare(&spec)) {
            Ok(()) => self.driver.prepare(job, spec),
            refused => std::future::ready(refused).boxed(),
        }
    }

    fn check_fit<'a>(&'a self, _: &'a model::Workload) -> BoxFuture<'a, Result<(), DriverError>> {
        std::future::ready(self.volumes.as_ref().map_or(Ok(()), VolumeDisk::check_fit)).boxed()
    }

    fn start<'a>(
        &'a self,
        job: &'a JobId,
        secrets: &'a [SecretVariable],
    ) -> BoxFuture<'a, Result<JobState, DriverError>> {
        if !is_task(job) {
            self.judge_start(job);
        }
        async move {
            let _moving = self.moves(job);
            if is_task(job) {
                let known = self.driver.recover().await?;
                for recovered in known.iter().filter(|recovered| recovered.job == *job) {
                    self.observers.judge_task_start(self.place, job, &recovered.spec);
                }
            }
            if let Some(volumes) = &self.volumes {
                let known = self.driver.recover().await?;
                known.iter().filter(|own| own.job == *job).for_each(|own| volumes.start(&own.spec));
            }
            let started = self.driver.start(job, secrets).await;
            self.observers.judge_start(job);
            started
        }
        .boxed()
    }

    fn probe<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Result<JobState, DriverError>> {
        self.driver.probe(job)
    }

    fn stop<'a>(
        &'a self,
        job: &'a JobId,
        grace_ms: u64,
    ) -> BoxFuture<'a, Result<JobState, DriverError>> {
        async move {
            let _moving = self.moves(job);
            self.driver.stop(job, grace_ms).await
        }
        .boxed()
    }

    fn logs<'a>(
        &'a self,
        job: &'a JobId,
        stream: LogStream,
        from: LogPosition,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<LogChunk, DriverError>> {
        self.driver.logs(job, stream, from, bytes_max)
    }

    fn log_ends<'a>(
        &'a self,
        job: &'a JobId,
        stream: LogStream,
    ) -> BoxFuture<'a, Result<Vec<LogPosition>, DriverError>> {
        self.driver.log_ends(job, stream)
    }

    fn remove<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Result<(), DriverError>> {
        self.driver.remove(job)
    }

    fn remove_data<'a>(&'a self, data_dir: &'a Path) -> BoxFuture<'a, Result<(), DriverError>> {
        self.driver.remove_data(data_dir)
    }

    fn recover(&self) -> BoxFuture<'_, Result<Vec<RecoveredJob>, DriverError>> {
        self.driver.recover()
    }
}
