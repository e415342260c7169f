//! Fails an update whose health check has no start period, and keeps failing.
//!
//! Docker calls such a service unhealthy after its retries, but only shows that. A fallback interrupts it, so it gets a
//! minimum time too, and twice the time that the earlier version has needed on this host.

use model::{Probe, RestartPolicy};

use super::{Member, Unit};
use crate::agent_state::{JobUpdate, LastStart};
use crate::reconcile::ReconcilePlan;
use crate::reconcile::job::JobReconciler;

/// The time in which a probe uses up its retries, in ms.
fn retries_ms(probe: &Probe) -> u64 {
    let checks = u64::from(probe.period_seconds) * u64::from(probe.failure_threshold);
    (u64::from(probe.initial_delay_seconds) + checks) * 1_000
}

impl Member<'_> {
    /// Since when it is well. Its start stands in for that if it has no health check.
    fn well_since(&self) -> Option<u64> {
        let found = self.found_as_ordered().filter(|_| self.is_well())?;
        let is_measured = *self.job.update.rules.min_start_ms > 0 && found.is_up();
        Some(match self.job.update.last_start.0 {
            Some(start) if start.at == found.started_at_boot_ms => start.at + start.took_ms,
            _ if is_measured => self.input.now_boot_ms,
            _ => found.started_at_boot_ms,
        })
    }

    /// The time at which it has been unready for too long, if the members that it may need were well at `others_well_at`.
    fn unready_limit(&self, others_well_at: u64) -> Option<u64> {
        let (update, probes) = (&self.job.update, &self.ordered().serving.probes);
        let has_own_limit = update.rules.times.start_period_ms > 0 || probes.startup.is_some();
        let probe = probes
            .readiness
            .as_ref()
            .filter(|_| *update.rules.min_start_ms > 0 && !has_own_limit)?;
        let found =
            self.found_as_ordered().filter(|found| found.is_up() && found.unready.is_some())?;
        let earlier_ms = update.last_start.0.map_or(0, |start| start.took_ms);
        let start_ms = earlier_ms.saturating_mul(2).max(*update.rules.min_start_ms);
        let retried_at = found.started_at_boot_ms.max(others_well_at) + retries_ms(probe);
        Some(retried_at.max(found.started_at_boot_ms.saturating_add(start_ms)))
    }
}

impl<'a> Unit<'a> {
    /// A changed member that has had its time. It may need the others that have started `since` the switch or a reboot, so
    /// all of them that run unready must have had theirs.
    pub(super) fn too_slow<'m>(
        &self,
        (changed, unchanged): (&[&'m Member<'a>], &[&'m Member<'a>]),
        since: u64,
        plan: &mut ReconcilePlan,
    ) -> Option<&'m Member<'a>> {
        // A member whose order waits for a migration may be what the others need.
        if !self.is_complete() && self.input.orders_received {
            return None;
        }
        let restarted = unchanged
            .iter()
            .filter(|member| member.found().is_some_and(|found| found.started_at_boot_ms >= since));
        let started = Vec::from_iter(changed.iter().chain(restarted).copied());
        let others_well_at = started.iter().filter_map(|member| member.well_since()).max();
        let unready = started.iter().filter(|member| {
            !member.is_well() && member.found_as_ordered().is_some_and(|found| found.is_up())
        });
        let limits = unready
            .map(|member| Some((member.unready_limit(others_well_at.unwrap_or(0))?, *member)));
        let limits: Vec<_> = limits.collect::<Option<_>>()?;
        let limit = limits.iter().map(|(limit, _)| *limit).max()?;
        let new = limits.into_iter().filter(|(_, member)| member.is_new());
        let (_, member) = new.max_by_key(|(limit, _)| *limit)?;
        // It may have waited for a one-shot that has run beside it, and whose end the host does not record.
        let runs_beside = |other: &&Member<'_>| {
            *other.ordered().process.restart == RestartPolicy::Never
                && other.ordered().serving.probes.readiness.is_none()
                && !member.ordered().process.depends_on.contains_key(&other.key.application)
        };
        if changed.iter().any(runs_beside) {
            return None;
        }
        self.is_due(limit, plan).then_some(member)
    }
}

impl JobReconciler<'_> {
    /// Records how long the running program has taken to get ready. An agent that sees this late allows more time.
    pub(in crate::reconcile) fn note_start_time(&mut self, at: u64) {
        let update = &self.job.update;
        let launch = self.job.launch.as_ref();
        if *update.rules.min_start_ms > 0
            && launch.is_some_and(|last| last.workload.serving.probes.readiness.is_some())
            && update.last_start.0.is_none_or(|last| last.at != at)
        {
            let start = LastStart { at, took_ms: self.input.now_boot_ms.saturating_sub(at) };
            let update = JobUpdate { last_start: Some(start).into(), ..update.clone() };
            self.note(update.record(self.key));
        }
    }
}
