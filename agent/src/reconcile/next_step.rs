//! Chooses the next step of a job that may run. Keeping a version running comes before downloading the next.

use std::sync::Arc;

use guard::spec::ChartStep;
use guard::state::{ExitReason, GuardPhase};
use model::{ChartCleanup, DriverKind, RestartPolicy, Workload};

use super::failure::{count, earlier_failed};
use super::job::JobReconciler;
use super::pull::{awaits_pull, is_return};
use super::start_order::has_completed;
use super::stop_order::hands_over;
use super::update::{Part, Role};
use super::{ActiveStep, ObservedJob, Step};
use crate::agent_state::{AcceptedOrder, Stage, StateRecord, needed_by};

impl JobReconciler<'_> {
    /// The next step, or `None` while the job has to wait.
    pub(super) fn next_step(&mut self, order: &AcceptedOrder, part: &Part) -> Option<Step> {
        if self.input.suspended.contains_key(self.key)
            && self.found.is_some_and(ObservedJob::has_pods)
        {
            let step = Step::EndRelease { key: self.key.clone(), ending: ChartCleanup::Suspend };
            return (!self.endings.has_dependent(self.key)).then_some(step);
        }
        if self.is_up() && (part.role == Role::Leaving || self.endings.must_stop(self.key)) {
            return self.stop_in_order();
        }
        if self.input.agent_state.is_disk_full() {
            return None;
        }
        if self.input.suspended.contains_key(self.key)
            && self.is_at_zero()
            && self.job.update.earlier.attempt == 0
        {
            // A new order has erased the note that this version is due again.
            self.note(earlier_failed(self.key, &self.job, true, self.input.now_boot_ms));
        }
        let goal = part.goal.as_ref().filter(|goal| !self.has_arrived(order, goal));
        let exit = self.found.and_then(|found| found.exit.as_ref());
        let resumes =
            part.may_resume && exit.is_some_and(|exit| exit.reason == ExitReason::Stopped);
        let start = goal.and_then(|goal| match part.role {
            // The jobs of a switch that is half done may exclude each other. A crash leads to the fallback.
            Role::Held if matches!(self.job.stage(), Some(Stage::Overtaken { .. })) => None,
            Role::Held if !self.is_up() && !resumes && !self.is_due_again(goal) => None,
            Role::Ordered if self.resumes_first(order, goal) => {
                self.resume(order, goal).or_else(|| self.start(order, goal))
            }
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
            || self.is_left(order, workload)
            || is_ordered && self.input.unusable_secrets.contains_key(self.key)
            || is_ordered && self.awaits_pull(order)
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

    fn chart_step(&self, order: &AcceptedOrder, workload: &Workload) -> Option<ChartStep> {
        (workload.driver == DriverKind::Helm).then(|| {
            let is_return = is_return((&self.job, self.found), order, workload);
            let is_on_trial = self.job.update.trial.is_some() && !is_return;
            ChartStep { is_return, is_on_trial, deadline_ms: self.job.update.rules.deadline() }
        })
    }

    pub(super) fn awaits_pull(&self, order: &AcceptedOrder) -> bool {
        awaits_pull(self.input, (self.key, &self.job), order)
    }

    fn is_at_zero(&self) -> bool {
        self.found.is_some_and(ObservedJob::is_at_zero)
    }

    /// Whether a good chart that the agent has kept down gets one start before its update, whose hooks may need its pods.
    fn resumes_first(&self, order: &AcceptedOrder, goal: &Workload) -> bool {
        let versions = self.job.launched_under(order).zip(self.job.last_good.as_ref());
        self.is_at_zero()
            && self.job.update.earlier.attempt == 1
            && versions.is_some_and(|(last, good)| last.runs_like(good))
            && !is_return((&self.job, self.found), order, goal)
    }

    /// Whether this is the version of a chart that a rollback with data has left.
    pub(super) fn is_left(&self, order: &AcceptedOrder, workload: &Workload) -> bool {
        if workload.driver != DriverKind::Helm {
            return false;
        }
        let place = (self.key.deployment.clone(), self.key.cluster.clone());
        let rule = self.input.copy_rules.get(&place);
        let Some(left) = rule.and_then(|rule| rule.left.as_ref()) else { return false };
        let (ordered, rules) = (order.scheduled.workload.spec_revision, &self.job.update.rules);
        let is_plain_restore =
            ordered == left.end && !*rules.is_rollback && rules.rolls_back.is_none();
        left.contains(&workload.spec_revision)
            && !is_plain_restore
            && (left.contains(&ordered) || !order.asks_for(workload))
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
        // A chart that was never installed would only run its hooks again, and hold up the download of its successor.
        if found.release.is_some()
            && found.phase == GuardPhase::Prepared
            && self.job.last_good.as_ref().is_none_or(|good| !good.runs_like(workload))
            && self.job.order.as_ref().is_some_and(|order| !order.asks_for(workload))
        {
            return false;
        }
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
        let ordered = (active && !has_failed).then_some(&order.scheduled.workload);
        // The earlier image comes second, because control may have deleted it.
        let due = ordered.into_iter().chain(&part.goal).filter(|own| !self.has_arrived(order, own));
        let late = part.images.iter().copied().filter(|_| !has_failed);
        let image = (due.flat_map(|workload| needed_by(workload)).chain(late))
            .find(|image| !input.images.contains(image));
        let secret = ordered.and(input.unusable_secrets.get(&key));
        let pull = ordered
            .filter(|workload| !self.has_arrived(order, workload) && self.awaits_pull(order));
        if image.is_none() && secret.is_none() && pull.is_none()
            || !self.has_backed_off(order, active)
        {
            return None;
        }
        if let Some(image) = image {
            let waits =
                self.busy == Some(ActiveStep::Fetching(image)) || input.agent_state.is_on_reserve();
            return (!waits).then_some(Step::FetchImage { key, image });
        }
        if let Some(workload) = pull.filter(|_| secret.is_none()).cloned() {
            let lacks = |(_, image)| !input.images.contains(&image);
            let waits = self.busy == Some(ActiveStep::Fetching(workload.image))
                || input.agent_state.is_on_reserve()
                    && workload.process.chart.pod_images().any(lacks);
            return (!waits).then_some(Step::PullImages {
                key,
                assignment: order.assignment,
                workload,
            });
        }
        let at = (input.now_boot_ms, input.tuning);
        let retry = count(&key, &self.job, &order.scheduled, secret?, at);
        self.note(StateRecord::AttemptFailed { key, retry });
        None
    }
}
