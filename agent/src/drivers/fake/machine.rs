//! The state of a fake host, and its changes over time.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::time::Instant;

use crate::driver::{
    Cause, Containment, DriverError, ExitReason, GuardPhase, Isolation, JobExit, JobId, JobSpec,
    JobState,
};
use crate::drivers::fake::JobScript;

pub(super) struct FakeMachine {
    pub(super) booted: Instant,
    pub(super) boots: u64,
    pub(super) lease: u64,
    pub(super) next_pid: u32,
    pub(super) starts: u32,
    pub(super) stop_job_starts: u32,
    pub(super) lease_stops: u32,
    pub(super) scripts: BTreeMap<String, JobScript>,
    pub(super) jobs: BTreeMap<JobId, FakeJob>,
    pub(super) data_removed: Vec<PathBuf>,
}

pub(super) struct FakeJob {
    pub(super) spec: Arc<JobSpec>,
    pub(super) state: JobState,
    pub(super) output: Vec<u8>,
    /// Time and kind of its exit, if known.
    pub(super) ends: Option<(u64, JobExit)>,
}

impl FakeJob {
    pub(super) fn is_up(&self) -> bool {
        !matches!(self.state.phase, GuardPhase::Prepared | GuardPhase::Exited)
    }

    pub(super) fn lose_guard(&mut self, message: &str) -> bool {
        let was_up = self.is_up();
        if was_up {
            self.ends = None;
            self.state = self.state.clone().guard_lost(message);
        }
        was_up
    }

    /// Schedules an exit, unless an earlier one is scheduled.
    pub(super) fn ends_at(&mut self, at: u64, exit: JobExit) {
        if self.ends.as_ref().is_none_or(|(known, _)| at < *known) {
            self.ends = Some((at, exit));
        }
    }

    /// Schedules the exit for a stop requested at `at`.
    pub(super) fn stop(&mut self, at: u64, grace_ms: u64, stop_ms: u64, reason: ExitReason) {
        let killed = stop_ms > grace_ms || grace_ms == 0;
        let mut exit = JobExit::because(reason, "it was told to stop");
        exit.killed = killed;
        self.ends_at(at.saturating_add(if killed { grace_ms } else { stop_ms }), exit);
    }
}

impl FakeMachine {
    pub(super) fn now(&self) -> u64 {
        u64::try_from(self.booted.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    pub(super) fn boot_id(&self) -> String {
        format!("boot-{}", self.boots)
    }

    pub(super) fn script_of(&self, spec: &JobSpec) -> JobScript {
        self.scripts.get(&spec.app).cloned().unwrap_or_default()
    }

    /// When a `stop` job must begin to stop for its lease to be enough.
    pub(super) fn lease_bound(&self, spec: &JobSpec) -> Option<u64> {
        spec.lease_bound(self.lease)
    }

    /// Applies everything that has happened up to now.
    pub(super) fn advance(&mut self) {
        let now = self.now();
        let Self { jobs, scripts, lease, lease_stops, .. } = self;
        for job in jobs.values_mut().filter(|job| job.is_up()) {
            if let Some(bound) = job.spec.lease_bound(*lease)
                && now >= bound
            {
                let ends_anyway = job.ends.as_ref().is_some_and(|(at, _)| *at <= bound);
                *lease_stops += u32::from(job.state.phase != GuardPhase::Stopping && !ends_anyway);
                let script = scripts.get(&job.spec.app);
                let stop_ms =
                    script.map_or_else(|| JobScript::default().stop_ms, |script| script.stop_ms);
                let grace_ms = job.spec.stop_grace_ms.min(job.spec.stop_lead_ms());
                job.stop(bound, grace_ms, stop_ms, ExitReason::LeaseExpired);
                job.state.phase = GuardPhase::Stopping;
            }
            if job.ends.as_ref().is_some_and(|(at, _)| *at <= now)
                && let Some((_, exit)) = job.ends.take()
            {
                job.state.phase = GuardPhase::Exited;
                job.state.pids.clear();
                job.state.exit = Some(exit);
            }
        }
    }

    pub(super) fn job(&mut self, job: &JobId) -> Result<&mut FakeJob, DriverError> {
        self.advance();
        let unknown =
            || DriverError::permanent(Cause::Unknown, format!("no job {job} on this host"));
        self.jobs.get_mut(job).ok_or_else(unknown)
    }

    pub(super) fn prepare(&mut self, name: &JobId, spec: JobSpec) -> Result<(), DriverError> {
        self.advance();
        if spec.modules.is_empty() {
            let message = format!("the application {} has no module", spec.app);
            return Err(DriverError::permanent(Cause::Spec, message));
        }
        if let Some((transient, cause)) = self.script_of(&spec).prepare_fails {
            let message = format!("{name} cannot be prepared, as scripted");
            return Err(if transient {
                DriverError::transient(cause, message)
            } else {
                DriverError::permanent(cause, message)
            });
        }
        match self.jobs.get(name) {
            Some(job) if *job.spec == spec => Ok(()),
            Some(job) if job.is_up() => Err(running(name)),
            Some(_) | None => {
                let (spec, state) = (Arc::new(spec), JobState::prepared());
                // Another specification appends to the same log.
                let output = self.jobs.remove(name).map(|job| job.output).unwrap_or_default();
                self.jobs.insert(name.clone(), FakeJob { spec, state, output, ends: None });
                Ok(())
            }
        }
    }

    /// Starts a job. Returns the duration of the start in ms.
    pub(super) fn start(&mut self, name: &JobId) -> Result<u64, DriverError> {
        let (now, boot_id, pid) = (self.now(), self.boot_id(), self.next_pid);
        let spec = self.job(name)?.spec.clone();
        let (script, bound) = (self.script_of(&spec), self.lease_bound(&spec));
        let job = self.job(name)?;
        match job.state.phase {
            GuardPhase::Starting | GuardPhase::Running => return Ok(0),
            GuardPhase::Stopping => return Err(running(name)),
            GuardPhase::Prepared | GuardPhase::Exited => {}
        }
        if bound.is_some_and(|bound| now >= bound) {
            let message =
                format!("{name} needs a lease to run, and too little of the lease is left");
            return Err(DriverError::transient(Cause::Lease, message));
        }
        job.state = JobState {
            phase: GuardPhase::Running,
            guard_pid: pid,
            pids: vec![pid + 1],
            started_at_boot_ms: now,
            restarts: if job.state.guard_pid == 0 { 0 } else { job.state.restarts + 1 },
            boot_id,
            isolation: isolation(),
            exit: None,
            unready: None,
            checks: Default::default(),
            drift: None,
            image_flaw: None,
            release: None,
            can_pause: true,
        };
        job.ends = None;
        job.output.extend(&script.output);
        if let Some((after, code)) = script.ends_after {
            let reason = if code == 0 { ExitReason::Completed } else { ExitReason::Crashed };
            let mut exit = JobExit::because(reason, format!("it ended with code {code}"));
            exit.code = Some(code);
            job.ends_at(now.saturating_add(after), exit);
        }
        if script.cannot_start {
            let message = format!("{name} cannot be started, as scripted");
            job.state.phase = GuardPhase::Exited;
            job.state.pids.clear();
            job.state.exit = Some(JobExit::because(ExitReason::StartFailed, message.clone()));
            return Err(DriverError::permanent(Cause::Program, message));
        }
        self.next_pid += 2;
        self.starts += 1;
        self.stop_job_starts += u32::from(bound.is_some());
        Ok(script.start_ms)
    }

    /// Requests a job's stop. Returns the time until its end in ms.
    pub(super) fn stop(&mut self, name: &JobId, grace_ms: u64) -> Result<u64, DriverError> {
        let now = self.now();
        let spec = self.job(name)?.spec.clone();
        let stop_ms = self.script_of(&spec).stop_ms;
        let job = self.job(name)?;
        if !job.is_up() {
            return Ok(0);
        }
        job.stop(now, grace_ms, stop_ms, ExitReason::Stopped);
        job.state.phase = GuardPhase::Stopping;
        Ok(job.ends.as_ref().map_or(0, |(at, _)| at.saturating_sub(now)))
    }
}

pub(super) fn isolation() -> Isolation {
    Isolation {
        containment: Containment::PidNamespace,
        memory_limited: true,
        cpu_limited: true,
        pids_limited: true,
        shortfalls: Vec::new(),
    }
}

pub(super) fn running(job: &JobId) -> DriverError {
    DriverError::transient(Cause::Running, format!("{job} is still running"))
}
