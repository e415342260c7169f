//! Brings a change of a task or database to its targets: at once, or in steps if it has many.

use super::sync::is_open;
use crate::{
    Name, ObjectKind, Revision, TaskKey, TaskOwner, TaskPass, Work,
    decide::{Decision, check::CheckResult},
    rejection::Code,
    task::desired::{candidates, targets_on},
};
use std::collections::BTreeSet;

impl Decision<'_> {
    /// Updates all targets of an owner. A one-time task gets its targets only when it `is_new`.
    pub(crate) fn sync_owner(&mut self, tenant: &Name, owner: &TaskOwner, is_new: bool) {
        if !self.fits(self.due_keys(tenant, owner, is_new)) {
            let pass = if is_new { TaskPass::Create } else { TaskPass::Update };
            return self.defer(tenant, Work::Task(owner.clone(), pass));
        }
        let keys: BTreeSet<TaskKey> = self.due_keys(tenant, owner, is_new).collect();
        keys.iter().for_each(|key| self.sync_target(key));
    }

    /// The revision of the command that is carried out. Its steps have later ones.
    pub(super) fn command_revision(&self, tenant: &Name) -> Revision {
        self.state.pending_work(tenant).map_or(self.context.revision, |work| work.since)
    }

    /// The targets that an owner has, and then those that it should have.
    fn due_keys<'a>(
        &'a self,
        tenant: &'a Name,
        owner: &'a TaskOwner,
        is_new: bool,
    ) -> impl Iterator<Item = TaskKey> {
        let present = self.state.targets_of(tenant, owner, None).map(|(key, _)| key.clone());
        present.chain(self.matching_keys(tenant, owner, is_new))
    }

    fn matching_keys<'a>(
        &'a self,
        tenant: &'a Name,
        owner: &'a TaskOwner,
        is_new: bool,
    ) -> impl Iterator<Item = TaskKey> {
        let state = &self.state;
        let row = state.task_owner(tenant, owner).filter(|row| is_new || is_open(row));
        row.into_iter().flat_map(move |row| {
            let clusters = candidates(state, tenant, row);
            clusters.flat_map(move |cluster| targets_on(tenant, owner, row, cluster))
        })
    }

    /// Rejects a new or changed task that has too few or too many targets.
    pub(super) fn check_number_of_targets(
        &self,
        tenant: &Name,
        owner: &TaskOwner,
        is_new: bool,
    ) -> CheckResult {
        let TaskOwner::Task(name) = owner else { return Ok(()) };
        let Some(task) = self.state.task(tenant, name) else { return Ok(()) };
        let targets = if self.state.has_work(tenant, &Work::Task(owner.clone(), TaskPass::Create)) {
            self.matching_keys(tenant, owner, true).take(2).count() as u64
        } else {
            self.state.task_counts(tenant, owner).total()
        };
        if is_new && !task.is_open() && targets == 0 {
            return Err(Code::NoTargets.reject("no cluster or host matches").at("spec.targets"));
        }
        if *task.has_input && targets > 1 {
            let message = "a task with a standard input has only one target";
            return Err(Code::TaskInvalid.reject(message).at("spec.targets"));
        }
        Ok(())
    }

    /// Ends the steps of an earlier command of this batch, before a resource of the same name is applied.
    pub(in crate::decide) fn finish_task_steps(
        &mut self,
        tenant: &Name,
        kind: ObjectKind,
        name: &Name,
    ) {
        if TaskOwner::of(kind, name)
            .is_some_and(|owner| self.state.is_task_in_steps(tenant, &owner))
        {
            self.at_once(tenant);
        }
    }

    /// One step of a change.
    pub(in crate::decide) fn pass_task(
        &mut self,
        (tenant, owner): (&Name, &TaskOwner),
        pass: TaskPass,
        clusters: &[Name],
    ) {
        for cluster in clusters {
            if pass == TaskPass::Retry {
                self.restart_targets(tenant, owner, Some(cluster));
                continue;
            }
            let mut keys = BTreeSet::from_iter(self.target_keys(tenant, owner, Some(cluster)));
            let row = self.state.task_owner(tenant, owner);
            let row = row.filter(|row| pass == TaskPass::Create || is_open(row));
            if let Some((row, here)) = row.zip(self.state.cluster(tenant, cluster)) {
                keys.extend(targets_on(tenant, owner, row, here));
            }
            keys.iter().for_each(|key| self.sync_target(key));
        }
    }

    /// The end of a change. It reaches the targets on removed clusters, and the owner may be finished now.
    pub(in crate::decide) fn end_task_pass(
        &mut self,
        (tenant, owner): (&Name, &TaskOwner),
        pass: TaskPass,
    ) {
        let clusters = self.state.targets_of(tenant, owner, None).map(|(key, _)| &key.cluster);
        let removed = clusters.filter(|name| self.state.cluster(tenant, name).is_none());
        let mut removed: Vec<Name> = removed.cloned().collect();
        removed.dedup();
        self.pass_task((tenant, owner), pass, &removed);
        self.state.dirty.task_owners.insert((tenant.clone(), owner.clone()));
    }

    /// One step of [`Decision::review_tasks`].
    pub(in crate::decide) fn review_tasks_in(&mut self, tenant: &Name, clusters: &[Name]) {
        let clusters = clusters.iter().map(|cluster| (tenant.clone(), cluster.clone())).collect();
        self.sync_tasks_in(&clusters, &BTreeSet::new());
    }

    /// Brings the tasks of a host up to date ahead of their step, so that it cannot start one that was cancelled, deleted
    /// or barred.
    pub(super) fn catch_up_tasks(&mut self, tenant: &Name, host: &Name) {
        let state = &self.state;
        let is_behind = state.has_work(tenant, &Work::TaskReview)
            || state
                .tasks_on(tenant, host)
                .any(|(key, _)| state.is_task_in_steps(tenant, &key.owner));
        if is_behind {
            self.sync_tasks_on(tenant, host);
        }
    }
}
