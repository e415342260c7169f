//! Finds the targets that a change concerns, and keeps the queue and the history of each owner.

use crate::{
    Event, ManagedKey, Name, Object, ObjectKind, ObjectSpec, Task, TaskKey, TaskOwner, TaskPass,
    TaskState, TaskTarget, Work,
    decide::Decision,
    limits::{MIGRATIONS_KEPT, TEMPORARY_TARGETS_KEPT, TEMPORARY_TASKS_KEPT},
    state::index::{DeploymentClusterKey, ScopedName},
    task::desired::{migrations_on, targets_on},
};
use std::collections::{BTreeMap, BTreeSet};

/// Whether an owner gets targets on clusters that begin to match.
pub(crate) fn is_open(row: &Object) -> bool {
    !row.control.cancelled && !matches!(&row.spec, ObjectSpec::Task(task) if !task.is_open())
}

impl Decision<'_> {
    /// Follows changes of clusters, their hosts, their jobs or their tasks. Only a cluster that is `written` can begin
    /// to match a task.
    pub(in crate::decide) fn sync_tasks_in(
        &mut self,
        clusters: &BTreeSet<ScopedName>,
        written: &BTreeSet<ScopedName>,
    ) {
        let matches_all = self.is_before(15);
        let mut open: BTreeMap<&Name, Vec<(TaskOwner, Object)>> = BTreeMap::new();
        for at @ (tenant, cluster) in clusters {
            let live = self.state.index.tasks.live.get(at);
            let mut keys: Vec<TaskKey> = live.into_iter().flatten().cloned().collect();
            if (matches_all || written.contains(at))
                && let Some(here) = self.state.cluster(tenant, cluster)
            {
                let open = open.entry(tenant).or_insert_with(|| {
                    let all = self.state.task_owners(tenant).filter(|(_, row)| is_open(row));
                    all.map(|(owner, row)| (owner, row.clone())).collect()
                });
                let targets =
                    open.iter().flat_map(|(owner, row)| targets_on(tenant, owner, row, here));
                keys.extend(targets.filter(|key| !self.state.tasks.contains(key)));
            }
            keys.iter().for_each(|key| self.sync_target(key));
        }
    }

    /// Follows a change of a tenant's releases or policy.
    pub(in crate::decide) fn review_tasks(&mut self, tenant: &Name) {
        if !self.fits(self.live_targets(tenant)) {
            return self.defer(tenant, Work::TaskReview);
        }
        let keys: Vec<TaskKey> = self.live_targets(tenant).cloned().collect();
        keys.iter().for_each(|key| self.sync_target(key));
    }

    fn live_targets<'a>(&'a self, tenant: &'a Name) -> impl Iterator<Item = &'a TaskKey> {
        let live = self.state.index.tasks.live.range((tenant.clone(), Name::first())..);
        live.take_while(move |((of, _), _)| of == tenant).flat_map(|(_, keys)| keys)
    }

    /// Follows a change of a host. It may have left the cluster of its tasks.
    pub(in crate::decide) fn sync_tasks_on(&mut self, tenant: &Name, host: &Name) {
        let keys: Vec<TaskKey> =
            self.state.tasks_on(tenant, host).map(|(key, _)| key.clone()).collect();
        keys.iter().for_each(|key| self.sync_target(key));
    }

    /// Gives the schedules that follow a site's time zone its present one. A frozen one may have left its freeze with the site.
    pub(super) fn sync_site_time(&mut self, tenant: &Name, site: &Name) {
        let follows_site = |key: &&TaskKey| {
            let schedule = self.task_of(key).and_then(|task| task.schedule.as_ref());
            schedule.is_some_and(|schedule| *schedule.site_time)
                || self.state.index.tasks.frozen.contains(*key)
        };
        let held =
            self.state.hosts_at(tenant, site).flat_map(|host| self.state.tasks_on(tenant, host));
        let keys: Vec<TaskKey> = held.map(|(key, _)| key).filter(follows_site).cloned().collect();
        keys.iter().for_each(|key| self.sync_target(key));
    }

    /// Follows a change of a deployment on a cluster.
    pub(in crate::decide) fn sync_migrations(
        &mut self,
        (tenant, deployment, cluster): &DeploymentClusterKey,
    ) {
        if self.is_before(12) {
            return;
        }
        let owner = TaskOwner::Deployment(deployment.clone());
        let mut keys = self.target_keys(tenant, &owner, Some(cluster));
        keys.extend(
            migrations_on(&self.state, tenant, deployment, cluster)
                .into_iter()
                .map(|(key, ..)| key),
        );
        keys.iter().for_each(|key| self.sync_target(key));
        let past = self.state.targets_of(tenant, &owner, Some(cluster));
        let past = past.filter(|(_, row)| row.needed_by.is_none() && row.state.is_final());
        let mut past: Vec<_> = past.map(|(key, row)| (row.uid, key.clone())).collect();
        past.sort_unstable();
        for (_, key) in past.into_iter().rev().skip(MIGRATIONS_KEPT) {
            self.emit(Event::TaskRemoved { key });
        }
    }

    /// Follows a change of one of an owner's targets: others may start or end, and the owner may be finished.
    pub(in crate::decide) fn sync_task_queue(&mut self, tenant: &Name, owner: &TaskOwner) {
        let Some(row) = self.state.task_owner(tenant, owner).cloned() else { return };
        let counts = self.state.task_counts(tenant, owner);
        let ObjectSpec::Task(task) = &row.spec else {
            self.begin_first_wave(tenant, owner);
            let is_dropped = |(_, row): (_, &TaskTarget)| {
                row.provision.as_ref().is_some_and(|provision| provision.drops)
            };
            if row.control.dropping
                && !counts.in_steps
                && counts.of(&[TaskState::Succeeded]) == counts.total()
                && self.state.targets_of(tenant, owner, None).all(is_dropped)
            {
                let generated = self
                    .state
                    .database(tenant, owner.name())
                    .filter(|database| database.passwords.is_none());
                let generated = generated.and_then(|database| database.secret(owner.name()));
                self.remove_owner(tenant, ObjectKind::Database, owner);
                let is_only_seed = |name: &Name| {
                    self.state
                        .secret(tenant, name)
                        .is_some_and(|secret| secret.values.keys().eq([crate::PASSWORD_SEED]))
                };
                if let Some(secret) = generated.filter(is_only_seed) {
                    // It stays if something else uses it.
                    drop(self.delete_object(tenant, ObjectKind::Secret, &secret));
                }
            }
            return;
        };
        let unstarted = counts.of(&[TaskState::Waiting, TaskState::Queued, TaskState::Pending]);
        if unstarted > 0 && self.is_halted(tenant, owner, task) {
            // The end of the steps leads here again.
            if !counts.in_steps {
                self.sync_owner(tenant, owner, false);
            }
            return;
        }
        self.advance_queue(tenant, owner, task);
        if task.temporary && counts.is_finished() {
            self.prune_temporary_tasks(tenant, owner, counts.total());
        }
    }

    /// Starts queued targets while there is room. A cancelled, expired or barred one takes no room, so a whole fleet may
    /// leave the queue.
    fn advance_queue(&mut self, tenant: &Name, owner: &TaskOwner, task: &Task) {
        let update = Work::Task(owner.clone(), TaskPass::Update);
        // These steps visit each queued target, and their end leads here again.
        if self.state.has_work(tenant, &update) {
            return;
        }
        let mut left = self.steps.at_most(usize::MAX);
        while let Some(key) = self.next_in_queue(tenant, owner, task) {
            if left == 0 {
                return self.defer(tenant, update);
            }
            left -= 1;
            self.sync_target(&key);
        }
    }

    /// Removes the oldest finished temporary tasks beyond the limits, after one with `targets` has finished.
    fn prune_temporary_tasks(&mut self, tenant: &Name, newest: &TaskOwner, mut targets: u64) {
        // A source would lose the result of its task, and could create it again.
        let has_source = |owner: &TaskOwner| {
            let key = ManagedKey::Object(ObjectKind::Task, owner.name().clone());
            self.state.managed_by(tenant, &key).is_some()
        };
        let temporary = self.state.task_owners(tenant).filter(|(owner, row)| {
            owner != newest
                && matches!(&row.spec, ObjectSpec::Task(task) if task.temporary)
                && !has_source(owner)
        });
        let finished = temporary.filter_map(|(owner, row)| {
            let counts = self.state.task_counts(tenant, &owner);
            counts.is_finished().then(|| (row.meta.uid, owner, counts.total()))
        });
        let mut others: Vec<_> = finished.collect();
        others.sort_unstable();
        let is_bounded = !self.is_before(15);
        for (position, (_, old, own)) in others.into_iter().rev().enumerate() {
            targets += own;
            if position + 1 >= TEMPORARY_TASKS_KEPT
                || is_bounded && targets > TEMPORARY_TARGETS_KEPT
            {
                self.remove_owner(tenant, ObjectKind::Task, &old);
            }
        }
    }

    fn remove_owner(&mut self, tenant: &Name, kind: ObjectKind, owner: &TaskOwner) {
        self.emit(Event::ObjectRemoved {
            tenant: tenant.clone(),
            kind,
            name: owner.name().clone(),
        });
        self.sync_owner(tenant, owner, false);
    }

    pub(super) fn is_full(&self, tenant: &Name, owner: &TaskOwner, task: &Task) -> bool {
        let active =
            || self.state.task_counts(tenant, owner).of(&[TaskState::Pending, TaskState::Running]);
        task.parallel > 0 && active() >= task.parallel.into()
    }

    pub(super) fn is_halted(&self, tenant: &Name, owner: &TaskOwner, task: &Task) -> bool {
        let failed =
            || self.state.task_counts(tenant, owner).of(&[TaskState::Failed, TaskState::Unknown]);
        // The failures that a retry has not reached yet must not halt it.
        task.max_failures.is_some_and(|most| failed() > most.into())
            && !self.state.has_work(tenant, &Work::Task(owner.clone(), TaskPass::Retry))
    }

    fn next_in_queue(&self, tenant: &Name, owner: &TaskOwner, task: &Task) -> Option<TaskKey> {
        let next =
            self.state.index.tasks.queued.range(TaskKey::first(tenant, owner, None)..).next()?;
        ((&next.tenant, &next.owner) == (tenant, owner) && !self.is_full(tenant, owner, task))
            .then(|| next.clone())
    }

    pub(crate) fn store_target(&mut self, key: &TaskKey, row: TaskTarget) -> bool {
        let is_new = self.state.tasks.get(key) != Some(&row);
        if is_new {
            self.emit(Event::TaskStored { key: key.clone(), target: Box::new(row) });
        }
        is_new
    }
}
