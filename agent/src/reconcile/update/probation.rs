//! Judges an update that has proved healthy, for as long as it is on probation.
//!
//! If a changed job keeps crashing, the earlier version becomes the good one again. That reopens the trial as a failed one,
//! so the group returns as after any other failure. Control learns of a regression only once the earlier version has done
//! better. If it fails too, the update is not the cause or has converted the data, and the newer version runs again.

use std::sync::Arc;

use model::{DriverKind, REGRESSION, UNSTABLE, Workload};

use super::{Member, Unit};
use crate::agent_state::{
    Backoff, JobUpdate, KeptBecause, Probation, ProbationStage, RetryState, SavedJob, Stage,
    StateRecord, Trial,
};
use crate::reconcile::ReconcilePlan;
use crate::reconcile::crashes::REPEATED_CRASHES;
use crate::reconcile::failure::taken_back;

impl Member<'_> {
    fn probation(&self) -> Option<&Probation> {
        self.job.update.probation.as_deref()
    }

    fn with_probation(&self, probation: Option<Probation>) -> StateRecord {
        JobUpdate { probation: probation.map(Box::new).into(), ..self.job.update.clone() }
            .record(self.key)
    }

    /// Its state with another good version, which has no failures yet.
    fn with_good(&self, last_good: Option<Arc<Workload>>) -> SavedJob {
        let mut job = SavedJob { last_good, retry: None, ..self.job.clone() };
        (job.update.earlier, job.update.probation.0) = (Backoff::default(), None);
        job
    }

    /// Marks it as the job for whose sake the earlier version runs.
    fn blame(&self, reason: &str, probation: &Probation) -> RetryState {
        let Probation { crashes, cause, .. } = probation;
        let text = format!("crashed {crashes} times soon after the update: {cause}");
        taken_back(self.job, self.order, reason.to_owned(), &text)
    }

    /// The probation of a version that has stayed despite its crashes, if the next order leaves its program as it is.
    fn another_chance(&self, failed: &Probation, now: u64) -> Option<Probation> {
        let ProbationStage::Kept(because) = failed.stage else { return None };
        self.job.last_good.as_ref()?.is_same_program(self.ordered()).then(|| Probation {
            revision: failed.revision,
            since: now,
            has_migrated: failed.has_migrated,
            was_kept: Some(because),
            ..Probation::default()
        })
    }

    /// Whether the earlier version, to which it has returned, fails.
    fn fails_as_before(&self) -> bool {
        let is_unhealthy = self.found().is_some_and(|found| found.is_up() && found.is_unhealthy());
        *self.job.update.crashes >= REPEATED_CRASHES
            // These attempts include starts that have failed only because another member was not back yet.
            || self.job.update.earlier.attempt >= 2 * self.input.tuning.fallback_after
            || self.is_pending() && is_unhealthy
    }
}

impl Unit<'_> {
    /// Adds the records of the first probation that changes.
    pub(super) fn review_probations(&self, plan: &mut ReconcilePlan) {
        // Jobs could stop, but none could start.
        if self.input.agent_state.is_disk_full() {
            return;
        }
        let changes = self.members.iter().find_map(|member| {
            let records = self.review(member, member.probation()?, plan);
            (!records.is_empty()).then_some(records)
        });
        plan.records.extend(changes.into_iter().flatten());
    }

    fn review(
        &self,
        member: &Member<'_>,
        probation: &Probation,
        plan: &mut ReconcilePlan,
    ) -> Vec<StateRecord> {
        let now = self.input.now_boot_ms;
        let is_taken_back =
            matches!(probation.stage, ProbationStage::Returning | ProbationStage::Returned);
        if probation.failed_order.is_some_and(|order| order != member.order.scheduled.revision)
            || is_taken_back && !member.has_fallen_back()
        {
            return vec![member.with_probation(member.another_chance(probation, now))];
        }
        // The clock begins anew with each boot.
        let rebooted_at = member.found().and_then(|found| found.rebooted_at_boot_ms);
        if let Some(since) = rebooted_at.or((probation.since > now).then_some(now))
            && (since, true) != (probation.since, probation.follows_reboot)
        {
            let anew = Probation { since, follows_reboot: true, ..probation.clone() };
            return vec![member.with_probation(Some(anew))];
        }
        let has_failed = probation.crashes >= self.input.tuning.fallback_after
            && member.is_current()
            && !member.is_changed()
            && !self.is_on_trial();
        let ends_at = probation.since.saturating_add(*member.job.update.rules.probation_ms);
        match probation.stage {
            ProbationStage::Watching if has_failed => self.fail_probation(member, probation),
            ProbationStage::Returning => self.judge_return(member, probation, plan),
            ProbationStage::Watching if self.protects_others(member, probation) => Vec::new(),
            ProbationStage::Watching | ProbationStage::Kept(_) if self.is_due(ends_at, plan) => {
                vec![member.with_probation(None)]
            }
            _ => Vec::new(),
        }
    }

    /// Whether it has to remember a migration for a job that has proved healthy later, or has had a reboot since.
    fn protects_others(&self, member: &Member<'_>, probation: &Probation) -> bool {
        probation.has_migrated
            && self.input.agent_state.jobs().any(|(key, job)| {
                (&key.deployment, &key.cluster) == (&member.key.deployment, &member.key.cluster)
                    && job.running_order().is_some()
                    && job.update.probation.as_deref().is_some_and(|other| {
                        other.stage == ProbationStage::Watching
                            && !other.has_migrated
                            && other.revision <= probation.revision
                    })
            })
    }

    /// The probation of `culprit` from now on.
    fn failed(&self, culprit: &Member<'_>, before: &Probation, stage: ProbationStage) -> Probation {
        Probation {
            stage,
            since: self.input.now_boot_ms,
            follows_reboot: false,
            earlier: None,
            failed_order: Some(culprit.order.scheduled.revision),
            ..before.clone()
        }
    }

    fn fail_probation(&self, culprit: &Member<'_>, probation: &Probation) -> Vec<StateRecord> {
        let members =
            self.current().filter(|member| !self.rules.pauses || member.key == culprit.key);
        let returning = members.filter_map(|member| {
            // The members that only an earlier update has changed keep it.
            let watched = member.probation().filter(|other| {
                other.failed_order.is_none()
                    && other.was_kept.is_none()
                    && other.revision >= probation.revision
            })?;
            Some((member, member.with_good(watched.earlier.clone())))
        });
        let returning = Vec::from_iter(returning);
        let reason =
            probation.was_kept.or_else(|| self.reason_to_keep(culprit, probation, &returning));
        if let Some(because) = reason {
            let kept = self.failed(culprit, probation, ProbationStage::Kept(because));
            return vec![culprit.with_probation(Some(kept))];
        }
        let mut records = Vec::new();
        for (member, mut job) in returning {
            job.update.crashes.0 = 0;
            job.update.trial = (!self.rules.pauses).then(|| Trial {
                order: member.order.scheduled.revision,
                was_unwell: false,
                stage: Stage::Restored { since: self.input.now_boot_ms },
                is_removed: false.into(),
            });
            if member.key == culprit.key {
                let failed = self.failed(culprit, probation, ProbationStage::Returning);
                job.update.probation.0 = Some(Box::new(failed));
                job.retry = Some(culprit.blame(UNSTABLE, probation));
            }
            records.extend(job.records(member.key));
        }
        records
    }

    /// `returning` has the state of each member that would return.
    fn reason_to_keep(
        &self,
        culprit: &Member<'_>,
        probation: &Probation,
        returning: &[(&Member<'_>, SavedJob)],
    ) -> Option<KeptBecause> {
        let has_migrated =
            self.input.agent_state.jobs().any(|(key, job)| {
                (&key.deployment, &key.cluster) == (&culprit.key.deployment, &culprit.key.cluster)
                    && job.update.probation.as_deref().is_some_and(|other| {
                        other.has_migrated && other.revision >= probation.revision
                    })
            });
        if has_migrated {
            return Some(KeptBecause::Migration);
        }
        if *culprit.job.update.rules.is_rollback {
            return Some(KeptBecause::Chosen);
        }
        let can_all_start = returning.iter().all(|(member, job)| {
            job.last_good.is_none()
                || job.fallback(member.ordered()).is_some_and(|good| {
                    // A member that a later update has changed again would return only half of the way.
                    self.input.has_images(good) && good.spec_revision < probation.revision
                })
        });
        // An update that has only added jobs leaves the others to return to.
        let has_earlier = returning.iter().any(|(_, job)| job.last_good.is_some())
            || !self.rules.pauses
                && self.members.iter().any(|member| {
                    let good = member.job.last_good.as_ref();
                    good.is_some_and(|good| good.spec_revision < probation.revision)
                });
        // The hooks and pods of a chart may have converted data without the host's knowledge.
        let has_chart =
            returning.iter().any(|(member, _)| member.ordered().driver == DriverKind::Helm);
        let is_whole = can_all_start && has_earlier && !probation.has_removed && !has_chart;
        (!is_whole).then_some(KeptBecause::EarlierIsIncomplete)
    }

    fn judge_return(
        &self,
        culprit: &Member<'_>,
        probation: &Probation,
        plan: &mut ReconcilePlan,
    ) -> Vec<StateRecord> {
        let changed = Vec::from_iter(self.current().filter(|member| member.is_changed()));
        if changed.iter().any(|member| member.fails_as_before()) {
            return self.keep_newer(culprit, probation);
        }
        if !changed.iter().all(|member| member.is_pending() && member.is_well()) {
            let deadline = probation.since.saturating_add(self.rules.deadline());
            let is_overdue = self.can_start() && self.is_due(deadline, plan);
            return if is_overdue { self.keep_newer(culprit, probation) } else { Vec::new() };
        }
        let starts = changed.iter().filter_map(|member| Some(member.found()?.started_at_boot_ms));
        let outlasts_ms = probation.longest_run_ms.saturating_add(self.input.tuning.settle_ms);
        if !self.is_due(starts.fold(probation.since, u64::max).saturating_add(outlasts_ms), plan) {
            return Vec::new();
        }
        let retry = culprit.blame(REGRESSION, probation);
        vec![
            culprit.with_probation(Some(self.failed(culprit, probation, ProbationStage::Returned))),
            StateRecord::AttemptFailed { key: culprit.key.clone(), retry },
        ]
    }

    /// Makes the ordered version the good one again.
    fn keep_newer(&self, culprit: &Member<'_>, probation: &Probation) -> Vec<StateRecord> {
        let has_returned = |member: &&Member<'_>| {
            member.key == culprit.key || !self.rules.pauses && member.is_new() && member.counts()
        };
        let jobs = self.current().filter(has_returned).flat_map(|member| {
            let mut job = member.with_good(Some(member.ordered().clone()));
            if member.key == culprit.key {
                let stage = ProbationStage::Kept(KeptBecause::EarlierFails);
                job.update.probation.0 = Some(Box::new(self.failed(culprit, probation, stage)));
            }
            job.records(member.key)
        });
        jobs.collect()
    }
}
