//! Begins the probation of a job, and counts the crashes that speak against its version. `update::probation` judges them.

use std::sync::Arc;

use guard::state::ExitReason;
use model::{JobError, RestartPolicy, UNSTABLE, Workload};

use super::ObservedJob;
use super::failure::{shortened, was_asked_to_end};
use super::job::JobReconciler;
use super::start_order::has_completed;
use super::update::differ;
use crate::agent_state::{
    AcceptedOrder, JobUpdate, KeptBecause, Probation, ProbationStage, SavedJob, StateRecord,
};

/// A good version with this many recent crashes counts as failing.
pub(super) const REPEATED_CRASHES: u32 = 2;
/// After a power cut, the things that a job needs may return later than it does.
const AFTER_REBOOT_MS: u64 = 120_000;
/// Failed starts count at most this often, so that a short outage of something on another host is one crash.
const OUTAGE_MS: u64 = 30_000;

impl SavedJob {
    /// The state of its update once its last launch has become the good version.
    pub(super) fn update_after_proof(&self, found: Option<&ObservedJob>, now: u64) -> JobUpdate {
        let (mut update, earlier) = (self.update.clone(), self.last_good.as_ref());
        let Some(new) = self.launch.as_ref().map(|last| &last.workload) else { return update };
        let mark = *update.rules.migrations_mark;
        let migrates = std::mem::replace(&mut update.good_migrations.0, mark) != mark && mark != 0;
        if let Some(good) = earlier.filter(|good| !differ(good, new) || good.is_same_program(new)) {
            // A restart, a secret or the update of another member says nothing about this version.
            let is_over = self.update.trial.is_some() || differ(good, new);
            update.probation.take_if(|probation| is_over && probation.failed_order.is_some());
            match update.probation.as_deref_mut() {
                Some(probation) => {
                    probation.has_migrated |= migrates;
                    probation.earlier.iter_mut().for_each(|earlier| follow(earlier, good, new));
                }
                None if differ(good, new) => update.crashes.0 = 0,
                None => {}
            }
            return update;
        }
        // A version that somebody has rolled back must not return.
        let is_update = match earlier {
            Some(earlier) => earlier.spec_revision < new.spec_revision,
            None => update.trial.is_some_and(|trial| !trial.was_unwell),
        };
        let begins = is_update && *update.rules.probation_ms > 0 && !*update.rules.is_rollback;
        // The crashes of an overtaken update have not been reported as its failure, so they must not hide those of this one.
        let overtakes = update
            .probation
            .as_deref()
            .is_some_and(|open| open.stage == ProbationStage::Watching && !open.is_excused);
        let is_excused = std::mem::take(&mut update.crashes.0) >= REPEATED_CRASHES && !overtakes;
        // Members that prove healthy together return together, even if an overtaken order has launched one of them.
        let ordered = self.order.as_ref().map(|order| order.scheduled.workload.spec_revision);
        update.probation.0 = begins.then(|| {
            Box::new(Probation {
                revision: ordered.unwrap_or(new.spec_revision),
                earlier: earlier.cloned(),
                since: now,
                is_excused,
                has_migrated: migrates || found.is_some_and(|found| has_completed(self, found)),
                ..Probation::default()
            })
        });
        update
    }

    /// The error to report in place of `error` while a version stays that has failed its probation.
    pub(super) fn with_probation(&self, error: Option<JobError>) -> Option<JobError> {
        let Some(Probation { stage: ProbationStage::Kept(because), cause, .. }) =
            self.update.probation.as_deref()
        else {
            return error;
        };
        let why = match because {
            KeptBecause::Migration => "stays because of a migration",
            KeptBecause::EarlierFails => "stays because the earlier version fails too",
            KeptBecause::Chosen => "stays because a pin or a rollback asks for it",
            KeptBecause::EarlierIsIncomplete => "stays until `muster rollback`",
        };
        let (last, retryable, attempt) = match &error {
            Some(error) => (&error.text, error.retryable, error.attempt),
            None => (cause, true, 0),
        };
        let text = shortened(&format!("the update keeps crashing, and {why}: {last}"));
        Some(JobError { reason: UNSTABLE.to_owned(), text, retryable, attempt })
    }
}

/// Gives the version before an update the passwords and the number of replicas that have changed from `good` to `new`.
fn follow(earlier: &mut Arc<Workload>, good: &Workload, new: &Workload) {
    for (variable, value) in &new.env {
        let is_like = |own: &model::Value| own.without_keys() == value.without_keys();
        if good.env.get(variable) != Some(value) && earlier.env.get(variable).is_some_and(is_like) {
            Arc::make_mut(earlier).env.insert(variable.clone(), value.clone());
        }
    }
    if good.num_partitions != new.num_partitions {
        Arc::make_mut(earlier).num_partitions = new.num_partitions;
    }
}

impl JobReconciler<'_> {
    /// Makes the last launch of a job that is not on trial its good version.
    pub(super) fn note_good(&mut self) {
        self.note_update(self.job.update_after_proof(self.found, self.input.now_boot_ms));
        self.note(StateRecord::BecameGood { key: self.key.clone() });
    }

    /// Whether the job has crashed often enough to fail its probation.
    pub(super) fn fails_probation(&self) -> bool {
        let probation = self.job.update.probation.as_deref();
        probation.is_some_and(|probation| probation.crashes >= self.input.tuning.fallback_after)
    }

    /// Counts the end of the last launch, if it is a crash of the good version.
    pub(super) fn count_crash(&mut self, order: &AcceptedOrder, found: &ObservedJob) {
        let crash = found.exit.as_ref().filter(|exit| {
            matches!(exit.reason, ExitReason::Crashed | ExitReason::Oom | ExitReason::Unhealthy)
                && found.rebooted_at_boot_ms.is_none()
                // The agent may see a shutdown end the program.
                && !was_asked_to_end(exit)
        });
        let Some((exit, good)) = crash.zip(self.good_launch()) else { return };
        let now = self.input.now_boot_ms;
        let run_ms = now.saturating_sub(found.started_at_boot_ms);
        let is_start = run_ms < self.input.tuning.settle_ms;
        if self.may_lack_others(good, is_start) {
            return;
        }
        let is_ordered = order.asks_for(good) && self.job.update.trial.is_none();
        let mut update = self.job.update.clone();
        update.crashes.0 = REPEATED_CRASHES.min(*update.crashes + 1);
        if let Some(probation) = update.probation.as_deref_mut() {
            let is_same_outage =
                is_start && probation.crashes > 0 && now.abs_diff(probation.crashed_at) < OUTAGE_MS;
            match probation.stage {
                ProbationStage::Watching
                    if is_ordered && !probation.is_excused && !is_same_outage =>
                {
                    (probation.crashes, probation.crashed_at) = (probation.crashes + 1, now);
                    probation.longest_run_ms = probation.longest_run_ms.max(run_ms);
                    probation.cause = shortened(&exit.message);
                }
                ProbationStage::Kept(_) => {
                    (probation.since, probation.follows_reboot) = (now, false);
                }
                _ => {}
            }
        }
        self.note_update(update);
    }

    /// Forgets the crashes of a good version that has since run for as long as a probation lasts.
    pub(super) fn forget_crashes(&mut self, found: &ObservedJob) {
        let calm_at = found.started_at_boot_ms.saturating_add(*self.job.update.rules.probation_ms);
        if *self.job.update.crashes > 0
            && calm_at <= self.input.now_boot_ms
            && self.good_launch().is_some()
        {
            self.note_update(JobUpdate { crashes: 0.into(), ..self.job.update.clone() });
        }
    }

    /// Records the migrations of an order that has left the good version running, so that they excuse no later update.
    pub(super) fn note_migrations(&mut self, order: &AcceptedOrder) {
        let mark = *self.job.update.rules.migrations_mark;
        if mark != *self.job.update.good_migrations
            && self.good_launch().is_some_and(|good| order.asks_for(good))
        {
            let mut update = JobUpdate { good_migrations: mark.into(), ..self.job.update.clone() };
            if let Some(probation) = update.probation.as_deref_mut() {
                probation.has_migrated |= mark != 0;
            }
            self.note_update(update);
        }
    }

    /// The workload of the last launch, if it is the good version and control asks for probations.
    fn good_launch(&self) -> Option<&Workload> {
        let (last, good) = self.job.launch.as_ref().zip(self.job.last_good.as_ref())?;
        let counts = *self.job.update.rules.probation_ms > 0 && !differ(good, &last.workload);
        counts.then_some(&*last.workload)
    }

    /// Whether a crash may be due to a dependency that is away. A failed start may also be due to a reboot, or to any other
    /// application that is not back yet.
    fn may_lack_others(&self, workload: &Workload, is_start: bool) -> bool {
        let (input, now) = (self.input, self.input.now_boot_ms);
        let follows_reboot = self.job.update.probation.as_deref().is_some_and(|probation| {
            probation.follows_reboot && now < probation.since.saturating_add(AFTER_REBOOT_MS)
        });
        // A service that stays broken must not excuse all others.
        let is_broken = |key: &model::JobKey, job: &SavedJob| {
            let is_stuck = |found: &ObservedJob| {
                found.unready.is_some()
                    && found.started_at_boot_ms.saturating_add(AFTER_REBOOT_MS) <= now
            };
            *job.update.crashes >= REPEATED_CRASHES || input.found.get(key).is_some_and(is_stuck)
        };
        let mut others = input.agent_state.jobs().filter(|(key, job)| {
            (&key.deployment, &key.cluster) == (&self.key.deployment, &self.key.cluster)
                && key.application != self.key.application
                && (is_start && !is_broken(key, job)
                    || workload.process.depends_on.contains_key(&key.application))
                && job.running_order().is_some()
                && job
                    .last_good
                    .as_ref()
                    .is_some_and(|good| *good.process.restart != RestartPolicy::Never)
        });
        is_start && follows_reboot
            || others.any(|(key, job)| {
                // Two jobs that crash because of the same update must not excuse each other.
                let is_unchanged = job.update.probation.is_none();
                match input.found.get(key) {
                    Some(found) if found.is_up() => {
                        let settled_at =
                            found.started_at_boot_ms.saturating_add(input.tuning.settle_ms);
                        !found.is_ready(None) || is_unchanged && now < settled_at
                    }
                    Some(found) if has_completed(job, found) => false,
                    _ => is_unchanged || input.suspended.contains_key(key),
                }
            })
    }

    pub(super) fn note_update(&mut self, update: JobUpdate) {
        if update != self.job.update {
            self.note(update.record(self.key));
        }
    }
}
