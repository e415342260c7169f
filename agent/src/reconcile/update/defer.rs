//! Holds the switch or the restart of a group while one of its jobs is busy.
//!
//! The question comes last, after the downloads and the first pass of a copy of the data, so that the answer is fresh.

use guard::state::ExitReason;
use model::StartCondition;

use super::{Member, Unit};
use crate::agent_state::{Deferral, DeferralEnd, Stage};
use crate::reconcile::ReconcilePlan;
use crate::reconcile::idle::{Deferrer, IdleWait, Idleness};

/// The time for which a job reports that its limit has passed, in ms.
const NOTICE_MS: u64 = 3_000;
/// The time for which an answer counts, in ms.
const FRESH_MS: u64 = 3_000;

/// The state of a group's wait for its idle probes.
#[derive(Default)]
pub(super) struct Deferring {
    /// The state to store.
    pub(super) record: Option<Deferral>,
    /// The reason why no job may be stopped.
    pub(super) holdup: Option<String>,
    /// Whether a probe has answered so.
    pub(super) is_busy: bool,
    /// Whether a question is still to come or open.
    pub(super) is_open: bool,
}

impl<'a> Member<'a> {
    fn deferrer(&self) -> Option<Deferrer<'a>> {
        let busy = self.input.busy.get(self.key).copied();
        let is_exempt = self.is_urgent() && self.is_interrupted();
        Deferrer::of(self.key, self.job, self.found(), busy).filter(|_| !is_exempt)
    }

    pub(super) fn is_urgent(&self) -> bool {
        *self.job.update.rules.is_urgent
    }

    fn was_stopped(&self) -> bool {
        let exit = self.found().and_then(|found| found.exit.as_ref());
        exit.is_some_and(|exit| exit.reason == ExitReason::Stopped)
    }

    /// Whether its order stops the program that runs.
    fn is_interrupted(&self) -> bool {
        let last = self.job.launch.as_ref().filter(|_| self.is_up());
        last.is_some_and(|last| {
            self.is_standby()
                || last.assignment != self.order.assignment
                || !last.workload.runs_like(self.ordered())
        })
    }

    /// Whether it does so only to start the same version again.
    pub(super) fn only_restarts(&self) -> bool {
        self.is_interrupted() && !self.is_pending() && !self.is_standby()
    }

    /// The text about its limit, if that has just passed while it was busy.
    pub(super) fn overdue_notice(&self) -> Option<String> {
        let end = self.job.update.deferral.as_ref()?.end.as_ref()?;
        (end.overdue.as_ref() == Some(&self.key.application)
            && self.input.now_boot_ms.saturating_sub(end.at) < NOTICE_MS)
            .then(|| {
                "it was still busy at the end of its maxDefer, so the change went ahead".into()
            })
    }
}

impl<'a> Unit<'a> {
    pub(super) fn stored_deferral(&self) -> Option<&'a Deferral> {
        self.members.iter().find_map(|member| member.job.update.deferral.as_ref())
    }

    /// `is_ready` says whether nothing else holds the switch.
    pub(super) fn defer(&self, is_ready: bool, plan: &mut ReconcilePlan) -> Deferring {
        let (now, stored) = (self.input.now_boot_ms, self.stored_deferral());
        let end = stored.and_then(|stored| stored.end.as_ref());
        let notice_until = end.filter(|end| end.overdue.is_some()).map(|end| end.at + NOTICE_MS);
        let notice_until = notice_until.filter(|until| (now + 1..=now + NOTICE_MS).contains(until));
        notice_until.into_iter().for_each(|until| plan.wake_at(until));
        let answers = self.input.idle.filter(|_| self.members.iter().any(Member::is_interrupted));
        let Some(answers) = answers.filter(|_| !self.is_urgent()) else {
            // The deadline of a switch begins with the end of the wait.
            let is_kept = notice_until.is_some() || end.is_some() && self.is_half_switched();
            return Deferring { record: stored.filter(|_| is_kept).cloned(), ..Default::default() };
        };
        // The clock begins anew with each boot.
        let since = stored.and_then(|stored| stored.since).map_or(now, |since| since.min(now));
        let earlier = stored.cloned().unwrap_or_default();
        let waited_ms = earlier.waited_ms + (now - since);
        let resumed_at = if now - since > FRESH_MS { now } else { earlier.resumed_at };
        let closed = |end| Deferral { since: None, waited_ms, resumed_at, end };
        let deferrers = Vec::from_iter(self.members.iter().filter_map(Member::deferrer));
        if !is_ready && !self.members.iter().any(Member::only_restarts) {
            let (record, is_open) = (stored.map(|_| closed(None)), !deferrers.is_empty());
            return Deferring { record, is_open, ..Default::default() };
        }
        let orders = self.members.iter().map(|member| member.order.scheduled.revision);
        let order = orders.max().unwrap_or_default();
        let holds = |end: &DeferralEnd| end.order == order && !self.is_stale(end);
        if end.is_some_and(holds) || stored.is_none() && deferrers.is_empty() {
            return Deferring { record: stored.cloned(), ..Default::default() };
        }
        // A wait would keep down the jobs that the switch has stopped.
        let wait = if self.is_half_switched() && self.current().any(Member::was_stopped) {
            IdleWait::default()
        } else {
            IdleWait::new(&deferrers, answers, waited_ms)
        };
        plan.idle_questions.extend(wait.question);
        wait.changes_in_ms.into_iter().for_each(|ms| plan.wake_at(now + ms));
        let ended = |overdue| {
            let record = Some(closed(Some(DeferralEnd { at: now, order, overdue })));
            Deferring { record, ..Default::default() }
        };
        let (holdup, is_busy) = match wait.idleness {
            Idleness::Idle => return ended(None),
            Idleness::Overdue(application) => return ended(Some(application)),
            Idleness::Unknown => ("waits for the answer of an idle probe".to_owned(), false),
            Idleness::Busy(text) => (text, true),
        };
        let record = Some(Deferral { since: Some(since), end: None, ..earlier });
        Deferring { record, holdup: Some(holdup), is_busy, is_open: true }
    }

    pub(super) fn is_asking(&self) -> bool {
        self.stored_deferral().is_some_and(|deferral| deferral.since.is_some())
    }

    /// Whether an answer is too old for a job whose turn has come only now, for example after a one-shot job.
    fn is_stale(&self, end: &DeferralEnd) -> bool {
        let is_down = |member: &Member<'_>| {
            self.input.suspended.contains_key(member.key)
                || self.input.is_moving(member.key)
                || member.was_stopped() && !member.is_standby()
        };
        let is_next = |member: &Member<'_>| {
            member.is_interrupted()
                && member.deferrer().is_some()
                && if member.is_standby() { self.is_complete() } else { self.may_start(member) }
        };
        end.overdue.is_none()
            && self.input.now_boot_ms.saturating_sub(end.at) > FRESH_MS
            && !self.members.iter().any(is_down)
            && self.members.iter().any(is_next)
    }

    /// Whether the members that a member depends on have reached their conditions in the new version.
    fn may_start(&self, member: &Member<'_>) -> bool {
        let needs = &member.ordered().process.depends_on;
        let is_met = |other: &Member<'_>| match needs.get(&other.key.application) {
            None => true,
            Some(StartCondition::Started) => other.found_as_ordered().is_some(),
            Some(StartCondition::Healthy) => other.is_healthy(),
            Some(StartCondition::Completed) => other.is_healthy() && !other.is_up(),
        };
        member.is_current() && self.members.iter().all(is_met)
    }

    /// Whether the orders ask nobody: control says so, or they return to an earlier version.
    fn is_urgent(&self) -> bool {
        let ordered = self.current().map(|member| member.ordered().spec_revision).max();
        let mut launches = self.members.iter().filter_map(|member| member.job.launch.as_ref());
        self.members.iter().filter(|member| member.is_interrupted()).all(Member::is_urgent)
            || self.culprit().is_some()
            || self.current().any(Member::has_fallen_back)
            || ordered.is_some_and(|at| launches.any(|last| last.workload.spec_revision > at))
    }

    /// Whether some jobs of the new version have been launched, and others not.
    pub(super) fn is_half_switched(&self) -> bool {
        self.members.iter().any(|member| {
            matches!(
                member.job.stage(),
                Some(
                    Stage::Switched { is_whole: false, .. }
                        | Stage::Overtaken { is_whole: false, .. }
                )
            )
        })
    }
}
