//! Judges an update on trial: it proves healthy, fails, or stays open.

use guard::state::{Checks, ExitReason};

use super::{Member, Unit};
use crate::agent_state::{Stage, StateRecord};
use crate::reconcile::ReconcilePlan;
use crate::reconcile::failure::{failure_of_exit, reason, taken_back};

const PROGRESS_DEADLINE: &str = "PROGRESS_DEADLINE";
/// How long a switch that is half done waits for the next version, in ms.
const HALF_SWITCHED_MS: u64 = 15_000;
/// The longest wait for the answer to a health check of an unchanged job.
const CHECK_SECONDS_MAX: u32 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Open(Stage),
    /// The new version becomes the last good one.
    Proved,
}

/// A reason code and a line for people.
type Complaint = (String, String);

impl<'a> Unit<'a> {
    /// The member that has failed the update.
    pub(super) fn culprit(&self) -> Option<&Member<'a>> {
        self.current().find(|member| {
            member.retry().is_some_and(|retry| retry.fell_back || retry.permanent)
                && member.counts()
        })
    }

    pub(super) fn judge(&self, is_prepared: bool, plan: &mut ReconcilePlan) -> Verdict {
        let now = self.input.now_boot_ms;
        let stage = self.members.iter().find_map(|member| member.job.stage());
        let (stage, has_failed) = (stage.unwrap_or(Stage::Preparing), self.culprit().is_some());
        Verdict::Open(match stage {
            // Jobs could stop, but none could start.
            _ if self.input.agent_state.is_disk_full() => stage,
            Stage::Restored { .. } if has_failed => stage,
            _ if has_failed => Stage::Restored { since: now },
            Stage::Switched { since, is_whole, .. } if !is_prepared => {
                Stage::Overtaken { since: if is_whole { since } else { now }, is_whole }
            }
            Stage::Overtaken { since, is_whole } if !is_prepared => {
                self.judge_overtaken(since.min(now), is_whole, plan)
            }
            Stage::Switched { since, healthy_since, .. } if !self.begins_anew(since) => {
                return self.judge_health(since, healthy_since, plan);
            }
            Stage::Preparing | Stage::Restored { .. }
                if !is_prepared || !self.can_start() || self.current().next().is_none() =>
            {
                stage
            }
            _ => Stage::Switched { since: now, healthy_since: None, is_whole: false },
        })
    }

    /// Whether a new order or a reboot restarts the deadline.
    fn begins_anew(&self, since: u64) -> bool {
        since > self.input.now_boot_ms
            || self.members.iter().filter(|member| member.takes_part()).any(|member| {
                let rebooted_at = member.found().and_then(|found| found.rebooted_at_boot_ms);
                let order = member.job.update.trial.map(|trial| trial.order);
                order != Some(member.order.scheduled.revision) || rebooted_at > Some(since)
            })
    }

    /// Whether a time has come. Otherwise the plan wakes then.
    pub(super) fn is_due(&self, at: u64, plan: &mut ReconcilePlan) -> bool {
        if at > self.input.now_boot_ms {
            plan.wake_at(at);
        }
        at <= self.input.now_boot_ms
    }

    /// The stage of an unproved version while the next one is being prepared, which can take days.
    fn judge_overtaken(&self, since: u64, is_whole: bool, plan: &mut ReconcilePlan) -> Stage {
        let unwell = self.members.iter().filter(|member| member.counts() && !member.is_well());
        let unwell: Vec<_> = unwell.filter_map(Member::found).collect();
        let is_broken = unwell.iter().any(|found| {
            // The switch itself has stopped some jobs.
            let has_failed =
                found.exit.as_ref().is_some_and(|exit| exit.reason != ExitReason::Stopped);
            has_failed || found.is_unhealthy() || found.rebooted_at_boot_ms.is_some()
        });
        // The switch of a chart takes nothing down, and its start may end long after the next order has come.
        let are_charts = self.members.iter().all(|member| member.job.is_chart());
        let is_up = |member: &Member<'_>| member.found().is_some_and(|found| found.is_up());
        let is_whole = is_whole || are_charts && matches!(&self.members[..], [one] if is_up(one));
        let patience_ms =
            if is_whole || are_charts { self.rules.deadline() } else { HALF_SWITCHED_MS };
        let is_well = is_whole && !unwell.iter().any(|found| found.is_up());
        if is_broken || !is_well && self.is_due(since.saturating_add(patience_ms), plan) {
            Stage::Restored { since: self.input.now_boot_ms }
        } else {
            Stage::Overtaken { since, is_whole }
        }
    }

    fn judge_health(
        &self,
        mut since: u64,
        healthy_since: Option<u64>,
        plan: &mut ReconcilePlan,
    ) -> Verdict {
        let (now, settle_ms) = (self.input.now_boot_ms, self.input.tuning.settle_ms);
        // A later time is one of an earlier boot.
        let deferral = self.stored_deferral().filter(|own| own.resumed_at <= now);
        since = deferral.map_or(since, |own| since.max(own.resumed_at));
        let (changed, unchanged): (Vec<_>, Vec<_>) =
            (self.current().filter(|own| own.counts())).partition(|member| member.is_new());
        let is_healthy = changed.iter().all(|member| member.is_healthy())
            && !self.members.iter().any(|own| own.is_standby() && own.is_up());
        let healthy_since = is_healthy.then(|| healthy_since.unwrap_or(now).min(now));
        let has_all_orders = self.is_complete()
            && self.members.iter().all(|member| member.is_current() || member.is_standby());
        let is_whole = has_all_orders
            && self.current().all(|own| {
                own.found_as_ordered().is_some_and(|found| found.is_up() || own.is_well())
                    || !own.counts()
            });
        if let Some(at) = healthy_since.filter(|_| has_all_orders)
            && unchanged.iter().all(|member| member.is_healthy())
        {
            let starts = unchanged.iter().filter_map(|own| Some(own.found()?.started_at_boot_ms));
            if self.unconfirmed(at, 0, plan).is_none()
                && self.is_due(starts.fold(at, u64::max).saturating_add(settle_ms), plan)
            {
                return Verdict::Proved;
            }
            return Verdict::Open(Stage::Switched { since, healthy_since, is_whole });
        }
        let mut failure =
            changed.iter().find_map(|own| Some((*own, unhealthy(own)?))).or_else(|| {
                unchanged
                    .iter()
                    .find_map(|own| Some((*own, self.broken_by_others(own, healthy_since?, plan)?)))
            });
        failure = failure.or_else(|| {
            let member = self.too_slow((changed.as_slice(), unchanged.as_slice()), since, plan)?;
            let text = member.found()?.unready.clone()?;
            Some((member, (reason(ExitReason::Unhealthy).to_owned(), text)))
        });
        if failure.is_none() && self.is_due(since.saturating_add(self.rules.deadline()), plan) {
            since = now;
            failure = self.overdue(&changed, &unchanged);
        }
        let Some((member, (code, text))) = failure else {
            return Verdict::Open(Stage::Switched { since, healthy_since, is_whole });
        };
        let retry = taken_back(member.job, member.order, code, &text);
        plan.records.push(StateRecord::AttemptFailed { key: member.key.clone(), retry });
        Verdict::Open(Stage::Restored { since: now })
    }

    /// An unchanged member that has yet to pass a health check beside the changed ones, and will not within `ahead_ms`.
    /// It counts as ready while it has retries left, so it would otherwise fail only after the update has succeeded.
    pub(super) fn unconfirmed(
        &self,
        healthy_since: u64,
        ahead_ms: u64,
        plan: &mut ReconcilePlan,
    ) -> Option<&Member<'a>> {
        self.current().find(|member| {
            let probe = member.ordered().serving.probes.readiness.as_ref();
            let probe = probe.filter(|_| member.job.update.rules.times.start_period_ms > 0);
            let Some((probe, found)) = probe.zip(member.found()) else { return false };
            let seconds = probe.period_seconds + probe.timeout_seconds.min(CHECK_SECONDS_MAX);
            // Half of the deadline is left for the download and the start.
            let check_ms = (u64::from(seconds) * 1_000).min(self.rules.deadline() / 2);
            let checked_at = healthy_since.saturating_add(check_ms.saturating_sub(ahead_ms));
            member.counts()
                && member.job.last_good.is_some()
                && !member.is_changed()
                && found.is_up()
                && (found.checks != Checks::Passing || !self.is_due(checked_at, plan))
        })
    }

    /// The failure of an unchanged job. It counts only once the changed ones are healthy, because it may need them.
    fn broken_by_others(
        &self,
        member: &Member<'_>,
        healthy_since: u64,
        plan: &mut ReconcilePlan,
    ) -> Option<Complaint> {
        let found = member.found_as_ordered().filter(|_| !member.is_well())?;
        if !found.is_up() {
            let keeps_failing = found.started_at_boot_ms > healthy_since
                && member.retry()?.failed_runs >= self.input.tuning.fallback_after;
            let failure = failure_of_exit(found, *member.ordered().process.restart)?;
            return keeps_failing.then_some((failure.reason, failure.text));
        }
        let probe = member.ordered().serving.probes.readiness.as_ref()?;
        let check_ms = u64::from(probe.period_seconds.max(probe.timeout_seconds)) * 1_000;
        let recovery_ms = member.job.update.rules.times.start_period_ms
            + check_ms * u64::from(probe.failure_threshold + probe.success_threshold);
        unhealthy(member).filter(|_| self.is_due(healthy_since.saturating_add(recovery_ms), plan))
    }

    /// The job that has missed the deadline. Control judges the time of orders that it holds back, while it can.
    fn overdue<'m>(
        &self,
        changed: &[&'m Member<'a>],
        unchanged: &[&'m Member<'a>],
    ) -> Option<(&'m Member<'a>, Complaint)> {
        let seconds = self.rules.deadline() / 1_000;
        let unwell = changed.iter().chain(unchanged).filter(|member| !member.is_healthy());
        let (member, text) = match unwell.min_by_key(|member| member.is_pending()) {
            _ if !self.can_start() || self.members.iter().any(Member::is_unanswered) => {
                return None;
            }
            // A new member that does not get healthy may be the reason why a probe fails.
            Some(member) if member.is_pending() && self.is_asking() => return None,
            Some(member) => {
                let unready = member.found_as_ordered().and_then(|found| found.unready.as_ref());
                let why = unready.map(|text| format!(": {text}")).unwrap_or_default();
                (member, format!("was not healthy within {seconds} s{why}"))
            }
            None if self.input.orders_received => return None,
            None => {
                let text =
                    format!("the rest of its group's update did not arrive within {seconds} s");
                (changed.first()?, text)
            }
        };
        Some((member, (PROGRESS_DEADLINE.to_owned(), text)))
    }
}

fn unhealthy(member: &Member<'_>) -> Option<Complaint> {
    let found = member.found_as_ordered().filter(|found| found.is_unhealthy() && found.is_up())?;
    Some((reason(ExitReason::Unhealthy).to_owned(), found.unready.clone()?))
}
