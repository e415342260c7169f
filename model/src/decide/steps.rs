//! Decides which work a command does at once, and which it leaves to later steps. `crate::steps` has the rules.

mod chunk;
mod visit;

use super::{Decided, Decision};
use crate::{
    Command, DeploymentState, DeploymentWork, Event, InfrastructureCommand, Name, ObjectKind,
    Revision, RolloutStep, Work, WorkEvent, rejection::Code, steps::SINCE_DETAIL,
};
use std::cell::Cell;

/// Work of at most this part of a step is never deferred: it grows with the command's input, not with the fleet.
const SMALL_PART: usize = 16;

/// The rows that the present command may still write.
#[derive(Default)]
pub(super) struct StepBudget {
    /// The rows of one step; `None`: all work is done at once.
    rows: Option<usize>,
    left: Cell<usize>,
    /// Whether the command is rejected if it meets earlier work. Otherwise it finishes that work first.
    may_wait: bool,
    /// The begin of such work.
    waits_for: Option<Revision>,
}

impl StepBudget {
    fn limit(&mut self, rows: u32) {
        let rows = rows.max(1) as usize;
        (self.rows, self.left) = (Some(rows), Cell::new(rows));
    }

    /// Whether the command defers work, and is not about to be rejected.
    pub(super) fn may_defer(&self) -> bool {
        self.rows.is_some() && self.waits_for.is_none()
    }

    /// The rows of one step, or `most` if that is less.
    pub(super) fn at_most(&self, most: usize) -> usize {
        self.rows.map_or(most, |rows| rows.min(most))
    }
}

impl Decision<'_> {
    /// Decides a command with or without the wrapper, after the work that has to come before it.
    pub(super) fn in_steps(&mut self, command: &Command) -> Decided {
        if let Command::InSteps { rows, .. } = command {
            self.steps.limit(*rows);
            self.steps.may_wait = true;
        }
        let events = self.events.len();
        for tenant in command.members().iter().filter_map(Command::changed_tenant) {
            self.after_earlier_work(tenant);
        }
        if self.events.len() > events {
            self.derive();
        }
        self.check_not_waiting()?;
        let reply = self.whole(command.unwrapped());
        self.check_not_waiting().and(reply)
    }

    fn check_not_waiting(&self) -> super::check::CheckResult {
        self.steps.waits_for.map_or(Ok(()), |since| {
            let message = "an earlier change has not reached all clusters yet";
            Err(Code::WorkPending.reject(message).with(SINCE_DETAIL, since.0))
        })
    }

    /// Finishes the work that earlier commands have left in a tenant, or has this command rejected.
    pub(super) fn after_earlier_work(&mut self, tenant: &Name) {
        let since = self.state.pending_work(tenant).map(|pending| pending.since);
        match since.filter(|since| *since < self.context.revision) {
            Some(since) if self.steps.may_wait => self.steps.waits_for = Some(since),
            Some(_) => self.at_once(tenant),
            None => {}
        }
    }

    /// Whether the work on these items is done now. If so, it is taken from the command's budget.
    pub(super) fn fits(&self, items: impl Iterator) -> bool {
        let Some(rows) = self.steps.rows else { return true };
        let left = self.steps.left.get();
        let most = left.max(rows / SMALL_PART);
        let count = items.take(most.saturating_add(1)).count();
        if count <= most {
            self.steps.left.set(left.saturating_sub(count));
        }
        count <= most
    }

    /// Leaves work to later steps.
    pub(super) fn defer(&mut self, tenant: &Name, work: Work) {
        if !self.state.pending_work(tenant).is_some_and(|pending| pending.has_ahead(&work)) {
            self.emit(Event::Work(Box::new(WorkEvent::Added { tenant: tenant.clone(), work })));
        }
    }

    /// Puts a large deployment in steps before an event that may change many of its clusters. `evolve` then records these
    /// changes instead of making them. After the step of a rollout, any other deployment has all its clusters checked.
    pub(super) fn prepare_steps(&mut self, event: &Event) {
        let rows = self.steps.rows;
        let (tenant, name, step) = match event {
            Event::DeploymentApplied { tenant, written, .. } => (tenant, &written.name, None),
            Event::DeploymentRelabelled { tenant, deployment }
            | Event::Redeployed { tenant, deployment } => (tenant, deployment, None),
            Event::RolloutStepped { tenant, deployment, step } => {
                (tenant, deployment, Some(&**step))
            }
            Event::RestartStepped { tenant, deployment, step }
                if rows.is_some_and(|rows| step.clusters.len() > rows) =>
            {
                (tenant, deployment, None)
            }
            _ => return,
        };
        let is_large = rows.is_some_and(|rows| {
            self.state.deployment_clusters_of(tenant, name).nth(rows).is_some()
        });
        if is_large && !step.is_some_and(|step| self.step_fits(tenant, name, step)) {
            self.defer(tenant, Work::of(name, DeploymentWork::Summaries));
        } else if !is_large && step.is_some() {
            self.state.dirty.all_clusters_of.insert((tenant.clone(), name.clone()));
        }
    }

    /// Whether the clusters that a step of a rollout may change are written now. The status of the others stays, unless
    /// the rollout ends. A pass would hold up all jobs of the deployment, and with them the rollback of a first wave.
    fn step_fits(&self, tenant: &Name, name: &Name, step: &RolloutStep) -> bool {
        let parts = self.state.deployment_clusters_of(tenant, name).map(|(_, part)| part);
        match step {
            RolloutStep::Begin { clusters, .. } => self.fits(clusters.iter()),
            RolloutStep::Queue { clusters, .. } => self.fits(clusters.iter()),
            RolloutStep::Withdraw(clusters) => self.fits(clusters.iter()),
            RolloutStep::Fail { .. } => {
                let row = self.state.deployment(tenant, name);
                let Some(rollout) = row.and_then(|row| row.rollout.as_deref()) else { return true };
                self.fits(parts.filter(|part| {
                    part.queued.is_some()
                        || *part.runs != rollout.stable
                        || (1..=rollout.wave).contains(&*part.wave)
                }))
            }
            RolloutStep::Resume => {
                self.fits(parts.filter(|part| part.state == DeploymentState::Error))
            }
            RolloutStep::Finish => false,
            RolloutStep::Soak { .. }
            | RolloutStep::Interrupt
            | RolloutStep::Pause
            | RolloutStep::AwaitApproval { .. }
            | RolloutStep::Promote
            | RolloutStep::RenewStable
            | RolloutStep::HurrySecrets
            | RolloutStep::Halt { .. }
            | RolloutStep::TakeBack { .. }
            | RolloutStep::IgnoreWindows => true,
        }
    }

    /// Finishes a wave before its update is replaced, or its clusters would get the new spec without any wave. A
    /// deployment that follows its product can update a provider between two steps.
    pub(super) fn finish_wave(&mut self, tenant: &Name, deployment: &Name) {
        let is_wave =
            |work: &DeploymentWork| matches!(work, DeploymentWork::Parts { is_wave: true, .. });
        let pending = self.state.pending_work(tenant);
        if pending.is_some_and(|pending| pending.of_deployment(deployment).any(is_wave)) {
            self.at_once(tenant);
        }
    }

    /// Finishes the work that a batch has deferred so far, if its next command depends on the result.
    pub(super) fn finish_work_before(&mut self, command: &Command) {
        // Nothing may follow the step of a rollout before its clusters have changed.
        if let Command::AdvanceRollout { tenant, .. } | Command::AdvanceTime { tenant } = command
            && self.steps.may_defer()
        {
            self.at_once(tenant);
            self.derive();
        }
        let Some(tenant) = command.changed_tenant() else { return };
        if self.depends_on_work(tenant, command) {
            self.at_once(tenant);
            self.derive();
        }
    }

    fn depends_on_work(&self, tenant: &Name, command: &Command) -> bool {
        let state = &self.state;
        let Some(pending) = state.pending_work(tenant) else { return false };
        let relabels = pending.has(&Work::Labels);
        // The steps may end a deletion.
        let is_deleting = |name: &Name| {
            state.deployment(tenant, name).is_some_and(|row| row.meta.deletion.is_some())
        };
        match command {
            Command::ApplyDeployment { draft, spec, .. } => {
                let row = state.deployment(tenant, &draft.name);
                let is_same = row.is_some_and(|row| row.spec == **spec);
                let moves = pending.of_deployment(&draft.name).any(|work| {
                    !matches!(work, DeploymentWork::Summaries | DeploymentWork::Rollout)
                });
                is_deleting(&draft.name) || !is_same && (relabels || moves)
            }
            Command::PauseRollout { deployment, .. }
            | Command::RetryDeployment { deployment, .. } => state.is_in_steps(tenant, deployment),
            Command::Infrastructure(command) => matches!(
                &**command,
                InfrastructureCommand::UpdateNow { deployment, .. }
                | InfrastructureCommand::AcceptBackup { deployment, .. }
                | InfrastructureCommand::Promote { deployment, .. }
                | InfrastructureCommand::Pin(crate::PinRequest { deployment, .. })
                | InfrastructureCommand::Restart { deployment, .. }
                    if state.is_in_steps(tenant, deployment)
            ),
            // The gate has to see all that runs on a cluster that becomes production.
            _ if super::flag::changes_clusters(command) => self.has_barred_version(tenant),
            Command::ApplyObject { draft, spec, .. } => {
                relabels
                    && spec.kind() != ObjectKind::Secret
                    && state.object(tenant, spec.kind(), &draft.name) != Some(&**spec)
            }
            Command::DeleteDeployment { deployment, .. } => is_deleting(deployment),
            Command::DeleteObject { .. } => false,
            _ => relabels,
        }
    }
}
