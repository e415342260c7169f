//! The driver for simulation: a host in memory, in simulated time, without processes.
//!
//! A `FakeHost` is the machine. It keeps its jobs when one `FakeDriver` is dropped and another
//! opened, as guards do for a restarted agent, and loses them when it restarts itself. A script
//! defines a job's behaviour by the name of its application. There are no background tasks: each
//! call first computes what has happened since the last one, so equal calls at equal times give
//! equal answers. `conformance` checks it against the same contract as the real driver.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use self::machine::{FakeMachine, isolation, running};
use crate::driver::{
    Capability, Cause, Driver, DriverError, DriverKind, JobId, JobSpec, JobState, LogChunk,
    LogPosition, LogStream, RecoveredJob, SecretVariable,
};

mod machine;

/// Behaviour of an application's jobs.
#[derive(Clone, Debug, Default)]
pub struct JobScript {
    /// Makes `prepare` fail: whether the error is transient, and its cause.
    pub prepare_fails: Option<(bool, Cause)>,
    /// Duration of `prepare`.
    pub prepare_ms: u64,
    /// Whether the program cannot be started.
    pub cannot_start: bool,
    /// Duration of a start.
    pub start_ms: u64,
    /// The job ends by itself after this time, with this exit code.
    pub ends_after: Option<(u64, i32)>,
    /// Time to end after a stop request. The job is killed if its grace period is shorter.
    pub stop_ms: u64,
    /// Output of each start.
    pub output: Vec<u8>,
}

/// A simulated machine with guards.
#[derive(Clone)]
pub struct FakeHost {
    machine: Arc<Mutex<FakeMachine>>,
}

impl Default for FakeHost {
    fn default() -> Self {
        Self::new()
    }
}

impl FakeHost {
    /// A freshly booted machine without jobs. Needs a tokio runtime for its clock.
    pub fn new() -> Self {
        let machine = FakeMachine {
            booted: Instant::now(),
            boots: 1,
            lease: 0,
            next_pid: 100,
            starts: 0,
            stop_job_starts: 0,
            lease_stops: 0,
            scripts: BTreeMap::new(),
            jobs: BTreeMap::new(),
            data_removed: Vec::new(),
        };
        Self { machine: Arc::new(Mutex::new(machine)) }
    }

    /// Sets the behaviour of an application's jobs from their next start on. By default they run
    /// until stopped.
    pub fn script(&self, app: impl Into<String>, script: JobScript) {
        self.machine().scripts.insert(app.into(), script);
    }

    /// Opens a driver on this machine, as a starting agent does.
    pub fn driver(&self) -> FakeDriver {
        FakeDriver { host: self.clone() }
    }

    /// Cuts the power and boots again: the jobs are gone, their files stay.
    pub fn restart(&self) {
        let mut machine = self.machine();
        machine.advance();
        for job in machine.jobs.values_mut() {
            job.lose_guard("the host was restarted");
        }
        machine.booted = Instant::now();
        machine.boots += 1;
        machine.lease = 0;
    }

    /// Kills a guard. Returns `false` if the job was not running.
    pub fn kill_guard(&self, job: &JobId) -> bool {
        let mut machine = self.machine();
        machine.advance();
        machine
            .jobs
            .get_mut(job)
            .is_some_and(|job| job.lose_guard("the job's guard died and took the job with it"))
    }

    /// Deleted data directories, in order.
    pub fn data_removed(&self) -> Vec<PathBuf> {
        self.machine().data_removed.clone()
    }

    /// All running jobs, for an oracle that counts copies.
    pub fn running(&self) -> Vec<(JobId, Arc<JobSpec>)> {
        let mut machine = self.machine();
        machine.advance();
        let up = machine.jobs.iter().filter(|(_, job)| job.is_up());
        up.map(|(name, job)| (name.clone(), job.spec.clone())).collect()
    }

    /// The specification of a running job, for an oracle.
    pub fn runs(&self, job: &JobId) -> Option<Arc<JobSpec>> {
        let mut machine = self.machine();
        machine.advance();
        machine.jobs.get(job).filter(|job| job.is_up()).map(|job| job.spec.clone())
    }

    /// Number of starts of jobs so far.
    pub fn starts(&self) -> u32 {
        self.machine().starts
    }

    /// Those of [`FakeHost::starts`] that were of `stop` jobs.
    pub fn stop_job_starts(&self) -> u32 {
        self.machine().stop_job_starts
    }

    /// Number of jobs that were stopped for their lease so far.
    pub fn lease_stops(&self) -> u32 {
        let mut machine = self.machine();
        machine.advance();
        machine.lease_stops
    }

    /// Remaining lease in ms by this machine's clock, for an oracle.
    pub fn lease_left_ms(&self) -> u64 {
        let machine = self.machine();
        machine.lease.saturating_sub(machine.now())
    }

    fn machine(&self) -> MutexGuard<'_, FakeMachine> {
        storage::lock(&self.machine)
    }
}

/// A driver on a `FakeHost`. Dropping it does not affect the jobs.
#[derive(Clone)]
pub struct FakeDriver {
    host: FakeHost,
}

impl Driver for FakeDriver {
    fn capabilities(&self) -> Vec<Capability> {
        [DriverKind::Exec, DriverKind::Wasm]
            .map(|kind| Capability { kind, isolation: isolation(), stop_jobs: true })
            .into()
    }

    fn boot_id(&self) -> String {
        self.host.machine().boot_id()
    }

    fn boottime_ms(&self) -> u64 {
        self.host.machine().now()
    }

    fn renew(&self, deadline_boot_ms: u64) -> BoxFuture<'_, Result<(), DriverError>> {
        let mut machine = self.host.machine();
        machine.advance();
        machine.lease = machine.lease.max(deadline_boot_ms);
        futures::future::ready(Ok(())).boxed()
    }

    fn prepare<'a>(
        &'a self,
        job: &'a JobId,
        spec: JobSpec,
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        async move {
            let wait_ms = self.host.machine().script_of(&spec).prepare_ms;
            if wait_ms > 0 {
                sleep(Duration::from_millis(wait_ms)).await;
            }
            self.host.machine().prepare(job, spec)
        }
        .boxed()
    }

    fn start<'a>(
        &'a self,
        job: &'a JobId,
        _secrets: &'a [SecretVariable],
    ) -> BoxFuture<'a, Result<JobState, DriverError>> {
        async move {
            let wait_ms = self.host.machine().start(job)?;
            if wait_ms > 0 {
                sleep(Duration::from_millis(wait_ms)).await;
            }
            Ok(self.host.machine().job(job)?.state.clone())
        }
        .boxed()
    }

    fn probe<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Result<JobState, DriverError>> {
        async move { Ok(self.host.machine().job(job)?.state.clone()) }.boxed()
    }

    fn stop<'a>(
        &'a self,
        job: &'a JobId,
        grace_ms: u64,
    ) -> BoxFuture<'a, Result<JobState, DriverError>> {
        async move {
            let wait_ms = self.host.machine().stop(job, grace_ms)?;
            if wait_ms > 0 {
                sleep(Duration::from_millis(wait_ms)).await;
            }
            Ok(self.host.machine().job(job)?.state.clone())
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
        async move {
            let mut machine = self.host.machine();
            let job = machine.job(job)?;
            let output = if stream == LogStream::Stdout { &job.output[..] } else { &[] };
            let begin = usize::try_from(from.offset).unwrap_or(usize::MAX).min(output.len());
            let end = begin.saturating_add(bytes_max).min(output.len());
            let next = LogPosition { file: from.file, offset: end as u64 };
            let bytes = output[begin..end].to_vec();
            Ok(LogChunk { start: from, skipped: false, bytes, next, times: Vec::new() })
        }
        .boxed()
    }

    fn log_ends<'a>(
        &'a self,
        job: &'a JobId,
        stream: LogStream,
    ) -> BoxFuture<'a, Result<Vec<LogPosition>, DriverError>> {
        async move {
            let mut machine = self.host.machine();
            let bytes = machine.job(job)?.output.len() as u64;
            let end = LogPosition { file: 0, offset: bytes };
            Ok((stream == LogStream::Stdout).then_some(end).into_iter().collect())
        }
        .boxed()
    }

    fn remove<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Result<(), DriverError>> {
        async move {
            let mut machine = self.host.machine();
            match machine.job(job) {
                Ok(found) if found.is_up() => return Err(running(job)),
                Ok(_) | Err(_) => {}
            }
            machine.jobs.remove(job);
            Ok(())
        }
        .boxed()
    }

    fn remove_data<'a>(&'a self, data_dir: &'a Path) -> BoxFuture<'a, Result<(), DriverError>> {
        self.host.machine().data_removed.push(data_dir.to_owned());
        futures::future::ready(Ok(())).boxed()
    }

    fn recover(&self) -> BoxFuture<'_, Result<Vec<RecoveredJob>, DriverError>> {
        async move {
            let mut machine = self.host.machine();
            machine.advance();
            let all = machine.jobs.iter().map(|(name, job)| RecoveredJob {
                job: name.clone(),
                spec: JobSpec::clone(&job.spec),
                state: job.state.clone(),
            });
            Ok(all.collect())
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests;
