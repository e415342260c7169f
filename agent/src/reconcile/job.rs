//! Plans the records and steps that bring one job in line with its order.

use std::sync::Arc;

use guard::state::{ExitReason, GuardPhase, ReleaseState};
use model::{JobKey, OnDisconnect, RestartPolicy, Workload};

use super::failure::{
    EXITED_UNREADY, count, earlier_failed, failure_of_exit, reason, reboot, was_terminated,
};
use super::idle::Idleness;
use super::report::{report, running};
use super::start_order::has_completed;
use super::stop_order::Endings;
use super::update::{Part, Parts, Role};
use super::{ActiveStep, LeaseState, ObservedJob, ReconcileInput, ReconcilePlan, Step};
use crate::agent_state::{AcceptedOrder, JobUpdate, Launch, RetryState, SavedJob, StateRecord};

/// After a job has run this long, earlier failures no longer delay its restart.
const FORGIVE_MS: u64 = 60_000;

/// Adds the records and steps of one job to `plan`.
pub(super) fn reconcile(
    input: &ReconcileInput<'_>,
    parts: &Parts<'_>,
    endings: &Endings<'_>,
    key: &JobKey,
    plan: &mut ReconcilePlan,
) {
    let Some(job) = input.agent_state.job(key) else {
        return reconcile_unknown(input, key, plan);
    };
    let mut reconciler = JobReconciler {
        input,
        parts,
        endings,
        key,
        job: job.clone(),
        found: input.found.get(key),
        busy: input.busy.get(key).copied(),
        idleness: Idleness::Idle,
        plan,
    };
    match reconciler.job.order.clone() {
        None => reconciler.remove(),
        Some(order)
            if reconciler.found.is_some_and(|found| found.assignment.0 > order.fence().order.0) =>
        {
            // The state file is older than the job, because it was lost. Control will send a newer
            // order.
        }
        Some(order) => match reconciler.part(&order) {
            Some(part) => reconciler.run(&order, part),
            None => reconciler.stop(&order),
        },
    }
}

/// Ends a copy without a record. For example, the guard was unreachable while its order was
/// withdrawn.
fn reconcile_unknown(input: &ReconcileInput<'_>, key: &JobKey, plan: &mut ReconcilePlan) {
    let Some(found) = input.found.get(key) else { return };
    let ended =
        input.agent_state.fence(key).is_some_and(|fence| fence.order.0 >= found.assignment.0);
    if input.busy.contains_key(key) || !(ended || input.orders_received) {
        return;
    }
    let (key, grace_ms) = (key.clone(), input.tuning.stop_grace_ms);
    plan.steps.push(if found.is_up() {
        Step::Stop { key, grace_ms }
    } else {
        Step::Forget { key }
    });
}

impl SavedJob {
    /// The persisted launch that the driver's job belongs to.
    pub(super) fn launch_of(&self, found: &ObservedJob) -> Option<&Launch> {
        self.launch.as_ref().filter(|launch| {
            launch.assignment == found.assignment
                && launch.workload.spec_revision == found.spec_revision
        })
    }

    /// Whether the driver's job is `goal` under the order's assignment.
    pub(super) fn runs(&self, found: &ObservedJob, order: &AcceptedOrder, goal: &Workload) -> bool {
        found.assignment == order.assignment
            && match self.launch_of(found) {
                Some(launch) => launch.workload.runs_like(goal),
                None => found.spec_revision == goal.spec_revision,
            }
    }
}

/// Plans for one job. `job` is its persisted state with the plan's records applied.
pub(super) struct JobReconciler<'a> {
    pub(super) input: &'a ReconcileInput<'a>,
    pub(super) parts: &'a Parts<'a>,
    pub(super) endings: &'a Endings<'a>,
    pub(super) key: &'a JobKey,
    pub(super) job: SavedJob,
    pub(super) found: Option<&'a ObservedJob>,
    pub(super) busy: Option<ActiveStep>,
    /// Whether it may be stopped, if its order is inactive.
    pub(super) idleness: Idleness,
    pub(super) plan: &'a mut ReconcilePlan,
}

impl<'a> JobReconciler<'a> {
    /// The decision about the job, unless it has to stop permanently. On standby it waits for a possible fallback.
    pub(super) fn part(&self, order: &AcceptedOrder) -> Option<&'a Part> {
        let may_return = self.job.update.trial.is_some() && self.job.last_good.is_some();
        let is_kept =
            |part: &&Part| order.scheduled.active || may_return || part.role != Role::Leaving;
        self.parts.get(self.key).filter(is_kept)
    }

    pub(super) fn is_up(&self) -> bool {
        self.found.is_some_and(ObservedJob::is_up)
    }

    /// Removes a job without an order.
    fn remove(&mut self) {
        if self.is_starting_or_stopping() {
            return;
        }
        let key = self.key.clone();
        match self.found {
            Some(found) if found.is_up() => self.plan.steps.extend(self.stop_in_order()),
            Some(_) => self.step(Step::Forget { key }),
            None => self.note(StateRecord::Forgotten { key }),
        }
    }

    /// Stops a job whose order is inactive.
    fn stop(&mut self, order: &AcceptedOrder) {
        let up = self.is_up();
        if !up
            && !self.is_starting_or_stopping()
            && self.job.launch.as_ref().is_some_and(|last| !last.ended)
        {
            self.note(StateRecord::Ended { key: self.key.clone() });
        }
        self.idleness = self.await_idle(order);
        let running = running(self, order);
        report(self, order, running);
        if self.is_starting_or_stopping() || self.defers_stop() {
            return;
        }
        if !up && self.job.update.rules.standby && self.job.launch.is_some() {
            self.job.without_versions(self.key).into_iter().for_each(|record| self.note(record));
        }
        if self.must_end_release(order) {
            self.step(Step::EndRelease { key: self.key.clone(), ending: *order.scheduled.ending });
        } else if up {
            self.plan.steps.extend(self.stop_in_order());
        }
    }

    /// Whether the stop of the job waits for an idle probe.
    pub(super) fn defers_stop(&self) -> bool {
        matches!(self.idleness, Idleness::Unknown | Idleness::Busy(_))
    }

    /// Whether the job has a Helm release that has not ended as its inactive order says.
    pub(super) fn must_end_release(&self, order: &AcceptedOrder) -> bool {
        let release = self.found.and_then(|found| found.release.as_ref());
        release.is_some_and(|release| *release != ReleaseState::Ended(*order.scheduled.ending))
    }

    /// Runs a job whose order is active, or that is on standby.
    fn run(&mut self, order: &AcceptedOrder, part: &Part) {
        let has_failed = |job: &SavedJob| job.retry_of(order).is_some_and(|retry| retry.fell_back);
        let had_failed = (has_failed(&self.job), self.fails_probation());
        self.count_exit(order, part);
        if (has_failed(&self.job), self.fails_probation()) != had_failed {
            // The next plan decides for its whole group.
            return;
        }
        if order.scheduled.active {
            self.note_stable_run(order);
            self.note_completion(order);
        }
        let step = match () {
            () if self.is_starting_or_stopping() => None,
            () if self.is_up() && self.must_be_killed(&self.goal(order)) => {
                Some(Step::Kill { key: self.key.clone() })
            }
            () => self.next_step(order, part),
        };
        // Read before the launch is recorded: nothing of the new launch runs yet.
        let running = running(self, order);
        if let Some(Step::Start { workload, .. } | Step::Replace { workload, .. }) = &step {
            let data_left_behind = order.data_elsewhere && !self.input.data.contains(self.key);
            self.note(StateRecord::Launched {
                key: self.key.clone(),
                assignment: order.assignment,
                workload: workload.clone(),
                data_left_behind,
            });
        }
        // The report announces the planned step, not the state before it.
        self.busy = step.as_ref().map(Step::busy).or(self.busy);
        report(self, order, running);
        if let Some(step) = step {
            self.step(step);
        }
    }

    /// Records the end of the last launch, and a failure if it was one.
    fn count_exit(&mut self, order: &AcceptedOrder, part: &Part) {
        let Some(found) = self.found.filter(|found| found.phase == GuardPhase::Exited) else {
            return;
        };
        let Some(Launch { workload, ended, .. }) = self.launch_of(found).cloned() else { return };
        if self.is_starting_or_stopping() || has_completed(&self.job, found) {
            return;
        }
        if !ended {
            self.count_crash(order, found);
        }
        let (key, policy) = (self.key.clone(), *workload.process.restart);
        if !order.asks_for(&workload) {
            // The end of an earlier version says nothing about the ordered one.
            if !ended {
                self.note(StateRecord::Ended { key });
                if part.role == Role::Held || failure_of_exit(found, policy).is_some() {
                    self.back_off_earlier(found);
                } else if self.job.update.earlier.attempt > 0 {
                    // The switch has stopped it, so it must not resume because of an earlier crash.
                    let update =
                        JobUpdate { earlier: Default::default(), ..self.job.update.clone() };
                    self.note(update.record(self.key));
                }
            }
            return;
        }
        let failure = if ended {
            // The agent may have seen a shutdown end the program, and taken that for its last word.
            let is_void = policy == RestartPolicy::Never
                && found.rebooted_at_boot_ms.is_some()
                && self.retry(order).is_some_and(|retry| {
                    retry.error.reason == EXITED_UNREADY
                        || retry.error.reason == reason(ExitReason::Crashed)
                            && found.exit.as_ref().is_some_and(was_terminated)
                });
            is_void.then(reboot)
        } else {
            self.note(StateRecord::Ended { key: key.clone() });
            if self.input.suspended.contains_key(self.key) {
                // An update may be ordered meanwhile, and this version has to run until that is downloaded.
                self.note(earlier_failed(self.key, &self.job, true, self.input.now_boot_ms));
            }
            // The final exit under an earlier assignment says nothing about the ordered one.
            failure_of_exit(found, policy)
                .filter(|failure| !failure.permanent || self.runs(order, &order.scheduled.workload))
        };
        if let Some(failure) = failure {
            let at = (self.input.now_boot_ms, self.input.tuning);
            let retry = count(self.key, &self.job, &order.scheduled, &failure, at);
            self.note(StateRecord::AttemptFailed { key, retry });
        }
    }

    fn back_off_earlier(&mut self, found: &ObservedJob) {
        let now = self.input.now_boot_ms;
        let was_stable = now.saturating_sub(found.started_at_boot_ms) >= FORGIVE_MS;
        self.note(earlier_failed(self.key, &self.job, was_stable, now));
    }

    /// Records that the ordered program has completed, which proves it as a stable run does.
    fn note_completion(&mut self, order: &AcceptedOrder) {
        if !self.has_completed(order, &order.scheduled.workload) {
            return;
        }
        if self.job.update.trial.is_none()
            && self.job.last_good.as_ref() != self.job.launch.as_ref().map(|last| &last.workload)
        {
            self.note_good();
        }
        if self.job.retry.is_some() {
            self.note(StateRecord::RetriesReset { key: self.key.clone() });
        }
    }

    /// Records that the running program has been stable for long enough.
    fn note_stable_run(&mut self, order: &AcceptedOrder) {
        let runs =
            |found: &&ObservedJob| found.phase == GuardPhase::Running && found.unready.is_none();
        let Some(found) = self.found.filter(runs) else { return };
        self.note_start_time(found.started_at_boot_ms);
        self.forget_crashes(found);
        self.note_migrations(order);
        let Some(launch) = self.launch_of(found) else { return };
        let trusted = self.job.last_good.as_ref().is_some_and(|good| *good == launch.workload);
        let settled_at = found.started_at_boot_ms.saturating_add(self.input.tuning.settle_ms);
        let forgiven_at = found.started_at_boot_ms.saturating_add(FORGIVE_MS);
        // A copy under an earlier assignment may belong to another deployment. It is replaced
        // anyway. A job on trial becomes good together with its group.
        let is_alone =
            self.job.update.trial.is_none() || model::PlantedBug::ProveAlone.is_planted();
        // A version that a rollback is about to replace must not become its fallback.
        let is_wanted = self.job.last_good.is_none() || order.asks_for(&launch.workload);
        if !trusted && is_wanted && is_alone && found.assignment == order.assignment {
            if settled_at <= self.input.now_boot_ms {
                self.note_good()
            } else {
                self.plan.wake_at(settled_at)
            }
        }
        let tried = self.job.retry.as_ref().is_some_and(|retry| !retry.fell_back);
        if tried && self.runs(order, &order.scheduled.workload) {
            let settled = settled_at <= self.input.now_boot_ms;
            if forgiven_at <= self.input.now_boot_ms {
                self.note(StateRecord::RetriesReset { key: self.key.clone() })
            } else {
                self.plan.wake_at(if settled { forgiven_at } else { settled_at })
            }
        }
    }

    /// The workload that reports name: the ordered one, or the last good one after a fallback.
    pub(super) fn goal(&self, order: &AcceptedOrder) -> Arc<Workload> {
        let fell_back = self.retry(order).is_some_and(|retry| retry.fell_back);
        match self.job.fallback(&order.scheduled.workload).filter(|_| fell_back) {
            Some(good) => good.clone(),
            None => order.scheduled.workload.clone(),
        }
    }

    /// Whether `goal` is running under the order's assignment.
    pub(super) fn runs(&self, order: &AcceptedOrder, goal: &Workload) -> bool {
        self.found.is_some_and(|found| self.job.runs(found, order, goal))
    }

    /// Failures of the order in force.
    pub(super) fn retry(&self, order: &AcceptedOrder) -> Option<&RetryState> {
        self.job.retry_of(order)
    }

    /// The persisted launch that the driver's job belongs to.
    pub(super) fn launch_of(&self, found: &ObservedJob) -> Option<&Launch> {
        self.job.launch_of(found)
    }

    /// Whether a start or stop is in progress, which no other step may overlap.
    pub(super) fn is_starting_or_stopping(&self) -> bool {
        matches!(self.busy, Some(ActiveStep::Starting | ActiveStep::Stopping))
    }

    /// Whether the job must not run any longer. Normally its guard has already killed it.
    fn must_be_killed(&self, goal: &Workload) -> bool {
        let running = self.found.and_then(|found| self.launch_of(found));
        let workload: &Workload = match running {
            Some(launch) => &launch.workload,
            None => goal,
        };
        // Only the guard knows the end of a `stopAfter`: it keeps the last deadline.
        workload.on_disconnect == OnDisconnect::Stop
            && *workload.process.stop_after_ms == 0
            && self.input.lease != LeaseState::Never
            && !self.input.has_live_lease()
    }

    pub(super) fn grace_ms(&self) -> u64 {
        let launch = self.found.and_then(|found| self.launch_of(found));
        launch.map_or(self.input.tuning.stop_grace_ms, |launch| launch.workload.stop_grace_ms)
    }

    /// Adds a record to the plan and applies it to `job`.
    pub(super) fn note(&mut self, record: StateRecord) {
        self.job.apply(&record);
        self.plan.records.push(record);
    }

    fn step(&mut self, step: Step) {
        self.plan.steps.push(step);
    }
}
