//! Chooses the next step of a job that may run. Keeping a version running comes before downloading the next.

use std::sync::Arc;

use guard::spec::ChartStep;
use guard::state::ExitReason;
use model::{DriverKind, RestartPolicy, Value, Workload};

use super::failure::count;
use super::job::JobReconciler;
use super::start_order::has_completed;
use super::stop_order::hands_over;
use super::update::{Part, Role};
use super::{ActiveStep, Step};
use crate::agent_state::{AcceptedOrder, Stage, StateRecord, needed_by};

impl JobReconciler<'_> {
    /// The next step, or `None` while the job has to wait.
    pub(super) fn next_step(&mut self, order: &AcceptedOrder, part: &Part) -> Option<Step> {
        if self.is_up() && (part.role == Role::Leaving || self.endings.must_stop(self.key)) {
            return self.stop_in_order();
        }
        if self.input.agent_state.is_disk_full() {
            return None;
        }
        let goal = part.goal.as_ref().filter(|goal| !self.has_arrived(order, goal));
        let exit = self.found.and_then(|found| found.exit.as_ref());
        let resumes =
            part.may_resume && exit.is_some_and(|exit| exit.reason == ExitReason::Stopped);
        let start = goal.and_then(|goal| match part.role {
            // The jobs of a switch that is half done may exclude each other. A crash leads to the fallback.
            Role::Held if matches!(self.job.stage(), Some(Stage::Overtaken { .. })) => None,
            Role::Held if !self.is_up() && !resumes && !self.is_due_again(goal) => None,
            Role::Ordered => self.start(order, goal).or_else(|| self.resume(order, goal)),
            _ => self.start(order, goal),
        });
        start.or_else(|| self.prepare(order, part))
    }

    /// Stops the job once those that depend on it have ended.
    pub(super) fn stop_in_order(&self) -> Option<Step> {
        let step = Step::Stop { key: self.key.clone(), grace_ms: self.grace_ms() };
        (!self.endings.has_dependent(self.key)).then_some(step)
    }

    /// Whether this workload runs or has completed.
    pub(super) fn has_arrived(&self, order: &AcceptedOrder, workload: &Workload) -> bool {
        self.is_up() && self.runs(order, workload) || self.has_completed(order, workload)
    }

    fn start(&mut self, order: &AcceptedOrder, workload: &Arc<Workload>) -> Option<Step> {
        let is_ordered = order.asks_for(workload);
        if !self.has_backed_off(order, is_ordered)
            || !self.input.has_images(workload)
            || is_ordered && self.input.unusable_secrets.contains_key(self.key)
        {
            return None;
        }
        if let Some(wait) = self.wait_of(order, workload) {
            if let Some(until) = wait.until_boot_ms {
                self.plan.wake_at(until);
            }
            self.plan.probe_soon |= wait.is_short;
            return None;
        }
        let chart = self.chart_step(order, workload);
        let (key, workload, times) =
            (self.key.clone(), workload.clone(), self.job.update.rules.times);
        let (assignment, deployment, grace_ms) =
            (order.assignment, order.deployment, self.grace_ms());
        self.input.may_start(&workload).then(|| {
            if self.is_up() {
                Step::Replace { key, grace_ms, assignment, workload, deployment, times, chart }
            } else {
                Step::Start { key, assignment, workload, deployment, times, chart }
            }
        })
    }

    /// A chart returns if its last good version, or a rollback of a version that this host has had, is to run. A site that
    /// has missed the version to which the fleet returns still needs that version's migrations.
    fn chart_step(&self, order: &AcceptedOrder, workload: &Workload) -> Option<ChartStep> {
        let (rules, good) = (&self.job.update.rules, self.job.last_good.as_ref());
        // A version that has not proved healthy may have failed before its migrations.
        let tried = self.found.filter(|_| good.is_none_or(|good| is_same_version(good, workload)));
        let mut had = (good.map(|good| good.spec_revision).into_iter())
            .chain(tried.map(|found| found.spec_revision));
        let is_taken_back = |revision| {
            revision > workload.spec_revision
                || rules.rolls_back.as_ref().is_some_and(|revisions| revisions.contains(&revision))
        };
        let is_return = !order.asks_for(workload)
            || good.is_some_and(|good| good.runs_like(workload))
            || had.any(is_taken_back)
            // The rollback brings a changed secret to a site that has fallen back by itself.
            || good.zip(rules.rolls_back.as_ref()).is_some_and(|(good, revisions)| {
                is_same_version(good, workload) && good.spec_revision < revisions.end
            });
        (workload.driver == DriverKind::Helm).then_some(ChartStep {
            is_return,
            is_on_trial: self.job.update.trial.is_some() && !is_return,
            deadline_ms: rules.deadline(),
        })
    }

    /// Restarts the version before while `goal` cannot start.
    fn resume(&mut self, order: &AcceptedOrder, goal: &Workload) -> Option<Step> {
        let last = self.job.launched_under(order)?.clone();
        let is_due = !self.is_up()
            && order.asks_for(goal)
            && !last.runs_like(goal)
            && self.job.last_good.as_ref().is_none_or(|good| !good.runs_like(goal))
            && self.is_due_again(&last)
            && !hands_over(self.input, self.parts, self.key, &last, goal);
        is_due.then(|| self.start(order, &last))?
    }

    /// Whether the last launch has ended in a way after which its restart policy starts it again.
    fn is_due_again(&self, workload: &Workload) -> bool {
        if self.job.last_good.is_none() && self.job.retry.as_ref().is_some_and(|own| own.permanent)
        {
            return false;
        }
        let may_restart = *workload.process.restart != RestartPolicy::Never;
        let Some(found) = self.found else { return may_restart };
        match found.exit.as_ref().map(|exit| exit.reason) {
            Some(ExitReason::Crashed | ExitReason::Oom | ExitReason::Unhealthy) => may_restart,
            _ if found.rebooted_at_boot_ms.is_some() => true,
            Some(ExitReason::Completed) => may_restart && !has_completed(&self.job, found),
            // Its guard can also get a signal from outside.
            Some(ExitReason::Stopped) => may_restart && self.job.update.earlier.attempt > 0,
            _ => true,
        }
    }

    /// Whether the next attempt at the order, or at an earlier version, is due.
    fn has_backed_off(&mut self, order: &AcceptedOrder, is_ordered: bool) -> bool {
        let at = match self.retry(order) {
            _ if !is_ordered => self.job.update.earlier.next_at_boot_ms,
            Some(retry) if retry.permanent => return false,
            Some(retry) => retry.next_at_boot_ms,
            None => 0,
        };
        if at > self.input.now_boot_ms {
            self.plan.wake_at(at);
        }
        at <= self.input.now_boot_ms
    }

    /// Downloads what the job and its group lack, and reports a secret that is missing.
    fn prepare(&mut self, order: &AcceptedOrder, part: &Part) -> Option<Step> {
        let (input, key, active) = (self.input, self.key.clone(), order.scheduled.active);
        let has_failed = self.retry(order).is_some_and(|retry| retry.fell_back);
        let ordered = Some(&order.scheduled.workload).filter(|_| active && !has_failed);
        // The earlier image comes second, because control may have deleted it.
        let due = ordered.into_iter().chain(&part.goal).filter(|own| !self.has_arrived(order, own));
        let late = part.images.iter().copied().filter(|_| !has_failed);
        let image = (due.flat_map(|workload| needed_by(workload)).chain(late))
            .find(|image| !input.images.contains(image));
        let secret = ordered.and(input.unusable_secrets.get(&key));
        if image.is_none() && secret.is_none() || !self.has_backed_off(order, active) {
            return None;
        }
        if let Some(image) = image {
            let waits =
                self.busy == Some(ActiveStep::Fetching(image)) || input.agent_state.is_on_reserve();
            return (!waits).then_some(Step::FetchImage { key, image });
        }
        let at = (input.now_boot_ms, input.tuning);
        let retry = count(&key, &self.job, &order.scheduled, secret?, at);
        self.note(StateRecord::AttemptFailed { key, retry });
        None
    }
}

/// Whether two workloads differ at most in secrets and restarts. Values alone may bring a chart's next version.
fn is_same_version(one: &Workload, other: &Workload) -> bool {
    let plain = |workload: &Workload| {
        let mut plain = workload.clone();
        plain.env.retain(|name, value| {
            matches!(value, Value::Literal(_)) && !name.starts_with("MUSTER_RESTART")
        });
        plain
    };
    plain(one).runs_like(&plain(other))
}
