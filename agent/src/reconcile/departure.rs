//! Holds the stop of a busy job that an update removes or moves to another host.

use model::JobKey;

use super::idle::{Deferrer, IdleWait, Idleness};
use super::job::JobReconciler;
use crate::agent_state::{AcceptedOrder, Deferral, DeferralEnd, JobUpdate, SavedJob};

impl JobReconciler<'_> {
    /// Asks the idle probes of the job's group, if its inactive order says so.
    pub(super) fn await_idle(&mut self, order: &AcceptedOrder) -> Idleness {
        let (input, now) = (self.input, self.input.now_boot_ms);
        let is_asked = *self.job.update.rules.stops_when_idle && self.is_up();
        let Some(answers) = input.idle.filter(|_| is_asked) else {
            // On standby the wait belongs to its group.
            if !self.job.update.rules.standby {
                self.note_deferral(None);
            }
            return Idleness::Idle;
        };
        let stored = self.job.update.deferral.0.clone().unwrap_or_default();
        if stored.end.is_some_and(|end| end.order == order.scheduled.revision) {
            return Idleness::Idle;
        }
        let members =
            input.agent_state.jobs().filter(|(key, job)| self.leaves_with(order, key, job));
        let deferrers = Vec::from_iter(members.filter_map(|(key, job)| {
            Deferrer::of(key, job, input.found.get(key), input.busy.get(key).copied())
        }));
        let since = stored.since.map_or(now, |since| since.min(now));
        let wait = IdleWait::new(&deferrers, answers, stored.waited_ms + (now - since));
        self.plan.idle_questions.extend(wait.question);
        wait.changes_in_ms.into_iter().for_each(|ms| self.plan.wake_at(now + ms));
        let is_over = matches!(wait.idleness, Idleness::Idle | Idleness::Overdue(_));
        let end = DeferralEnd { at: now, order: order.scheduled.revision, overdue: None };
        let (since, end) = if is_over { (None, Some(end)) } else { (Some(since), None) };
        self.note_deferral(Some(Deferral {
            since,
            end,
            waited_ms: stored.waited_ms,
            resumed_at: 0,
        }));
        wait.idleness
    }

    /// Whether another job has to be idle at the same time.
    fn leaves_with(&self, order: &AcceptedOrder, key: &JobKey, job: &SavedJob) -> bool {
        let group = &order.scheduled.workload.process.group;
        let is_member = |other: &AcceptedOrder| other.scheduled.workload.process.group == *group;
        key == self.key
            || *job.update.rules.stops_when_idle
                && (&key.deployment, &key.cluster) == (&self.key.deployment, &self.key.cluster)
                && group.is_some()
                && job.order.as_ref().is_some_and(is_member)
    }

    fn note_deferral(&mut self, deferral: Option<Deferral>) {
        if *self.job.update.deferral != deferral {
            let update = JobUpdate { deferral: deferral.into(), ..self.job.update.clone() };
            self.note(update.record(self.key));
        }
    }
}
