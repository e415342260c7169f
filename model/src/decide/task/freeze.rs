//! Keeps the targets of a changed schedule as they are until their freeze ends.

use crate::{
    FrozenSchedule, Maintenance, Name, ScheduleChange, Task, TaskKey, TaskOwner, TaskState,
    TaskTarget, WindowWait, decide::Decision,
};
use std::sync::Arc;

impl Decision<'_> {
    /// The freeze on the cluster of a schedule's target.
    pub(in crate::decide) fn freeze_of_schedule(&self, key: &TaskKey) -> Option<WindowWait> {
        self.task_of(key)?.schedule.as_ref()?;
        let cluster = self.state.cluster(&key.tenant, &key.cluster)?;
        Maintenance::new(&self.state, &key.tenant, self.context.time).of_cluster(cluster, false)
    }

    /// The earlier spec that the cluster of a new target has, if its hosts leave that target out.
    fn spec_without(&self, key: &TaskKey) -> Option<Arc<Task>> {
        let owner = self.state.task_owner(&key.tenant, &key.owner)?;
        let cluster = self.state.cluster(&key.tenant, &key.cluster)?;
        let is_changing = owner.meta.spec_revision >= self.command_revision(&key.tenant);
        let replaced = owner.control.change.before.as_ref().filter(|_| is_changing);
        let mut all = self.state.frozen_spec_beside(key).into_iter().chain(replaced);
        all.find(|spec| {
            !spec.has_part(&key.part)
                && spec.targets.as_ref().is_none_or(|own| own.includes(&key.cluster, cluster))
        })
        .cloned()
    }

    /// Holds or releases the change of a target. Returns whether its work has to be derived again.
    pub(super) fn follow_freeze(&self, key: &TaskKey, row: &mut TaskTarget) -> bool {
        if self.is_before(16) || !matches!(key.owner, TaskOwner::Task(_)) {
            return false;
        }
        let owner = self.state.task_owner(&key.tenant, &key.owner);
        let change = owner.filter(|own| own.meta.uid == row.of).map(|own| &own.control.change);
        let (before, had_pins) = (row.frozen.take(), !row.kept_labels.pinned.is_empty());
        let mut spec = before.as_ref().and_then(|frozen| frozen.spec.clone());
        if !self.state.tasks.contains(key) {
            spec = self.spec_without(key);
        }
        // A first installation does not wait, unless a change of the hosts brings it.
        let is_added = spec.as_ref().is_some_and(|spec| !spec.has_part(&key.part));
        let mut may_wait = change.is_some() && (row.host.is_some() || is_added);
        if let Some(change) = change.filter(|change| change.number != *row.change) {
            row.change.0 = change.number;
            may_wait &= change.before.is_some();
            spec = spec.or_else(|| change.before.clone());
        }
        let spec = spec.and_then(|spec| {
            let newest = self.task_of(key)?;
            let kept = spec.with_reach_of(newest);
            (kept != *newest).then(|| if kept == *spec { spec } else { Arc::new(kept) })
        });
        if let Some(before) = &before {
            row.due_at = None;
            if row.reason == before.text {
                row.reason.clear();
            }
        }
        let waits = may_wait && (spec.is_some() || had_pins);
        let Some(wait) = waits.then(|| self.freeze_of_schedule(key)).flatten() else {
            row.kept_labels.pinned.clear();
            return before.is_some() || had_pins;
        };
        // A freeze whose times are not known yet has no end; its calendar leads here again.
        row.due_at = Some(wait.until).filter(|until| *until > self.context.time);
        let text = format!("its change is {}", wait.text);
        if row.reason.is_empty() && row.state == TaskState::Scheduled {
            row.reason.clone_from(&text);
            row.classify_reason(self.context.feature_level, false);
        }
        row.frozen.0 = Some(Box::new(FrozenSchedule { spec, text }));
        *row.frozen != before
    }

    /// Follows a change of windows or regions, which may have ended a freeze.
    pub(in crate::decide) fn review_frozen_schedules(&mut self, tenant: &Name) {
        let state = &self.state;
        if state.index.tasks.frozen.is_empty() {
            return;
        }
        let owners = state.task_owners(tenant).map(|(owner, _)| owner);
        let owners = owners.filter(|owner| state.frozen_targets(tenant, owner).next().is_some());
        for owner in owners.collect::<Vec<_>>() {
            self.sync_owner(tenant, &owner, false);
        }
    }

    /// Gives all targets of a schedule its newest spec and labels, despite freezes. Returns whether any may have waited.
    pub(in crate::decide) fn hurry_schedule(&mut self, tenant: &Name, name: &Name) -> bool {
        let (state, owner) = (&self.state, TaskOwner::Task(name.clone()));
        let Some(row) = state.task_owner(tenant, &owner) else { return false };
        let mut control = row.control.0.clone();
        let waits = state.frozen_targets(tenant, &owner).next().is_some()
            || control.change.before.is_some() && state.is_task_in_steps(tenant, &owner);
        if waits {
            control.change.0 = ScheduleChange { number: control.change.number + 1, before: None };
            self.control(tenant, &owner, control);
            self.sync_owner(tenant, &owner, false);
        }
        waits
    }
}
