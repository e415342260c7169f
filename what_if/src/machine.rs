//! A simulated edge machine: its clock, its guards with their jobs, and its disk.
//!
//! Guards act without the agent, as real ones do: the guard of a `stop` job stops it in time for
//! the end of the lease. Such effects are applied by the next call of [`SimulatedMachine::settle`],
//! in the order of their times.

use agent::{
    agent_state::StateRecord,
    guard::state::{ExitReason, GuardPhase, JobExit},
    reconcile::{Failure, FailureStage, ObservedJob},
};
use model::{Assignment, Digest, JobKey, OnDisconnect, Resources, Workload};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Time reserved for the kill at the end of a lease, in ms.
const KILL_MARGIN_MS: u64 = 500;

/// A guard and its job.
#[derive(Clone, Debug)]
pub struct SimulatedGuard {
    /// The assignment under which the job runs.
    pub assignment: Assignment,
    /// The job's workload.
    pub workload: Arc<Workload>,
    /// The guard's phase.
    pub phase: GuardPhase,
    /// Start time since boot; 0 if the start was before the last boot.
    pub started_at: u64,
    /// How the job ended.
    pub exit: Option<JobExit>,
    /// The time and reason of the next known end.
    ends: Option<(u64, JobExit)>,
    /// How long the programs need to stop.
    stop_ms: u64,
    is_never_ready: bool,
}

impl SimulatedGuard {
    /// Whether the guard is running.
    pub fn is_up(&self) -> bool {
        matches!(self.phase, GuardPhase::Starting | GuardPhase::Running | GuardPhase::Stopping)
    }

    fn ends_at(&mut self, at: u64, exit: JobExit) {
        if self.ends.as_ref().is_none_or(|(known, _)| at < *known) {
            self.ends = Some((at, exit));
        }
    }

    fn stop(&mut self, at: u64, grace_ms: u64, reason: ExitReason) {
        let killed = self.stop_ms > grace_ms;
        let mut exit = JobExit::because(reason, "it was told to stop");
        exit.killed = killed;
        self.ends_at(at.saturating_add(if killed { grace_ms } else { self.stop_ms }), exit);
        self.phase = GuardPhase::Stopping;
    }

    /// Returns the guard as `reconcile` sees it.
    pub fn found(&self) -> ObservedJob {
        ObservedJob {
            assignment: self.assignment,
            spec_revision: self.workload.spec_revision,
            phase: self.phase,
            started_at_boot_ms: self.started_at,
            exit: self.exit.clone(),
            unready: self.is_never_ready.then(|| "it does not answer".to_owned()),
            checks: Default::default(),
            drift: None,
            image_flaw: None,
            loopback: None,
            release: None,
            rebooted_at_boot_ms: None,
        }
    }
}

/// The simulated behaviour of a started program.
#[derive(Clone, Debug, Default)]
pub struct ProgramBehaviour {
    /// It exits after this many ms, for this reason.
    pub ends_after: Option<(u64, ExitReason)>,
    /// It needs this many ms to stop.
    pub stop_ms: u64,
    /// It fails to start.
    pub cannot_start: bool,
    /// Its readiness probe never succeeds.
    pub is_never_ready: bool,
}

/// A machine.
#[derive(Debug)]
pub struct SimulatedMachine {
    /// Time of the last boot, in simulated time.
    pub booted_at: u64,
    /// Speed of its clock, in millionths of real time.
    pub rate: u64,
    /// Guards by job.
    pub guards: BTreeMap<JobKey, SimulatedGuard>,
    /// End of the lease that the guards know, on the clock since boot.
    pub lease: u64,
    /// Guards ignore the end of the lease: a planted bug.
    pub ignores_lease_end: bool,
    /// The agent's stored records.
    pub records: Vec<StateRecord>,
    /// Stored images.
    pub images: BTreeSet<Digest>,
    /// Jobs with data on this machine.
    pub data: BTreeSet<JobKey>,
    /// Resources for jobs.
    pub capacity: Resources,
}

impl SimulatedMachine {
    /// Creates an unused machine whose clock has this speed.
    pub fn new(rate: u64, capacity: Resources) -> Self {
        Self {
            booted_at: 0,
            rate,
            guards: BTreeMap::new(),
            lease: 0,
            ignores_lease_end: false,
            records: Vec::new(),
            images: BTreeSet::new(),
            data: BTreeSet::new(),
            capacity,
        }
    }

    /// Returns the clock since boot, in ms.
    pub fn boot_ms(&self, now: u64) -> u64 {
        let passed = u128::from(now - self.booted_at);
        (passed * u128::from(self.rate) / 1_000_000) as u64
    }

    /// Returns the simulated time at which the clock since boot has passed `boot_ms`.
    pub fn world_ms(&self, boot_ms: u64) -> u64 {
        let passed = u128::from(boot_ms) * 1_000_000 / u128::from(self.rate);
        self.booted_at.saturating_add(passed as u64 + 1)
    }

    /// Returns when a `stop` job begins to stop because of its lease.
    fn bound(&self, workload: &Workload) -> Option<u64> {
        let reserve = workload.stop_grace_ms.saturating_add(KILL_MARGIN_MS);
        let fenced = workload.on_disconnect == OnDisconnect::Stop && !self.ignores_lease_end;
        let longer = if self.lease == 0 { 0 } else { *workload.process.stop_after_ms };
        fenced.then(|| self.lease.saturating_add(longer).saturating_sub(reserve))
    }

    /// Applies all effects that were due by now.
    pub fn settle(&mut self, now: u64) {
        let boot = self.boot_ms(now);
        let bounds: Vec<Option<u64>> =
            self.guards.values().map(|guard| self.bound(&guard.workload)).collect();
        for (guard, bound) in self.guards.values_mut().zip(bounds) {
            if !guard.is_up() {
                continue;
            }
            if let Some(bound) = bound.filter(|bound| boot >= *bound) {
                let grace = guard.workload.stop_grace_ms;
                if guard.ends.as_ref().is_none_or(|(at, _)| *at > bound) {
                    guard.stop(bound, grace, ExitReason::LeaseExpired);
                }
            }
            if guard.ends.as_ref().is_some_and(|(at, _)| *at <= boot)
                && let Some((_, exit)) = guard.ends.take()
            {
                guard.phase = GuardPhase::Exited;
                guard.exit = Some(exit);
            }
        }
    }

    /// Returns the time of the next effect: a job ends, or begins to stop because of its lease.
    /// Call `settle` first.
    pub fn next_change(&self) -> Option<u64> {
        let of_guard = |guard: &SimulatedGuard| {
            let ends = guard.ends.as_ref().map(|(at, _)| *at);
            let bound = self.bound(&guard.workload).filter(|_| guard.phase != GuardPhase::Stopping);
            ends.into_iter().chain(bound).min()
        };
        let next = self.guards.values().filter(|guard| guard.is_up()).filter_map(of_guard).min()?;
        Some(self.world_ms(next))
    }

    /// Extends the lease that the guards know.
    pub fn renew(&mut self, now: u64, until_boot_ms: u64) {
        self.settle(now);
        self.lease = until_boot_ms;
    }

    /// Starts a job that is not running.
    pub fn start(
        &mut self,
        now: u64,
        key: &JobKey,
        (assignment, workload): (Assignment, &Arc<Workload>),
        behaviour: ProgramBehaviour,
    ) -> Result<(), Failure> {
        self.settle(now);
        let boot = self.boot_ms(now);
        if let Some(guard) = self.guards.get(key).filter(|guard| guard.is_up()) {
            let same = guard.assignment == assignment && guard.workload == *workload;
            return if same && guard.phase == GuardPhase::Running {
                Ok(())
            } else {
                Err(failure(FailureStage::Start, "STILL_RUNNING", false))
            };
        }
        if self.bound(workload).is_some_and(|bound| boot >= bound) {
            return Err(failure(FailureStage::Lease, "NO_LEASE", false));
        }
        let mut guard = SimulatedGuard {
            assignment,
            workload: workload.clone(),
            phase: GuardPhase::Running,
            started_at: boot,
            exit: None,
            ends: None,
            stop_ms: behaviour.stop_ms,
            is_never_ready: behaviour.is_never_ready,
        };
        if let Some((after, reason)) = behaviour.ends_after {
            guard.ends_at(boot + after, JobExit::because(reason, "it ended by itself"));
        }
        if behaviour.cannot_start {
            guard.phase = GuardPhase::Exited;
            guard.exit = Some(JobExit::because(ExitReason::StartFailed, "it does not start"));
        }
        self.guards.insert(key.clone(), guard);
        if behaviour.cannot_start {
            return Err(failure(FailureStage::Start, "PROGRAM", true));
        }
        self.data.insert(key.clone());
        Ok(())
    }

    /// Stops a job, and returns the time at which it has stopped.
    pub fn stop(&mut self, now: u64, key: &JobKey, grace_ms: u64) -> u64 {
        self.settle(now);
        let boot = self.boot_ms(now);
        let Some(guard) = self.guards.get_mut(key).filter(|guard| guard.is_up()) else {
            return now;
        };
        guard.stop(boot, grace_ms, ExitReason::Stopped);
        let ends = guard.ends.as_ref().map_or(boot, |(at, _)| *at);
        self.world_ms(ends)
    }

    /// Removes a job that is not running.
    pub fn forget(&mut self, now: u64, key: &JobKey) -> Result<(), Failure> {
        self.settle(now);
        if self.guards.get(key).is_some_and(SimulatedGuard::is_up) {
            return Err(failure(FailureStage::Start, "STILL_RUNNING", false));
        }
        self.guards.remove(key);
        Ok(())
    }

    /// Kills a guard, and its job with it.
    pub fn kill_guard(&mut self, now: u64, key: &JobKey) {
        self.settle(now);
        if let Some(guard) = self.guards.get_mut(key).filter(|guard| guard.is_up()) {
            guard.phase = GuardPhase::Exited;
            guard.ends = None;
            guard.exit = Some(JobExit::because(ExitReason::GuardLost, "the guard is gone"));
        }
    }

    /// Cancels the planned exits of all running programs.
    pub fn calm(&mut self, now: u64) {
        self.settle(now);
        for guard in self.guards.values_mut().filter(|guard| guard.phase == GuardPhase::Running) {
            guard.ends = None;
        }
    }

    /// Reboots the machine: all jobs end, and the clock since boot restarts.
    pub fn reboot(&mut self, now: u64) {
        self.settle(now);
        let keys: Vec<JobKey> = self.guards.keys().cloned().collect();
        for key in keys {
            self.kill_guard(now, &key);
        }
        self.booted_at = now;
        self.lease = 0;
        for guard in self.guards.values_mut() {
            guard.started_at = 0;
        }
    }
}

/// Returns the failure of a step. `permanent` failures are not retried.
pub fn failure(stage: FailureStage, reason: &str, permanent: bool) -> Failure {
    Failure { stage, reason: reason.to_owned(), text: format!("it failed: {reason}"), permanent }
}
