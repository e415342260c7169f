//! The index of tasks, the functions that write their rows, and queries.

use super::database::change::ChangeTurn;
use super::{Task, TaskCounts, TaskKey, TaskOrder, TaskOwner, TaskRun, TaskState, TaskTarget};
use crate::{
    DueItem, HostState, Name, Object, ObjectKind, ObjectSpec, Revision, State, VolumeKey,
    state::counted::{OrdMap, OrdSet},
    state::index::ScopedName,
};
use std::sync::Arc;

/// Derived from the rows of tasks.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct TaskIndex {
    /// Targets that follow changes of their cluster, by (tenant, cluster).
    pub(crate) live: OrdMap<ScopedName, OrdSet<TaskKey>>,
    /// Targets with an order, by (tenant, host).
    pub(crate) by_host: OrdMap<ScopedName, OrdSet<TaskKey>>,
    pub(crate) counts: OrdMap<(Name, TaskOwner), TaskCounts>,
    pub(crate) queued: OrdSet<TaskKey>,
    /// Schedules whose change waits for the end of a freeze.
    pub(crate) frozen: OrdSet<TaskKey>,
    /// The targets of each database that have an unfinished change.
    pub(crate) changing: OrdMap<(Name, TaskOwner), OrdSet<(ChangeTurn, TaskKey)>>,
    /// Migrations that keep their cluster from running its spec.
    pub(crate) blocking: OrdSet<TaskKey>,
    /// The runs with output of each tenant, oldest first, and the bytes of it.
    pub(crate) outputs: OrdMap<Name, OrdSet<(Revision, TaskKey, u64)>>,
    pub(crate) output_bytes: OrdMap<Name, usize>,
    /// The runs of each tenant that no decision needs, oldest first.
    pub(crate) spare_runs: OrdMap<Name, OrdSet<(Revision, TaskKey, u64)>>,
}

fn mark<T: Ord + Clone>(set: &mut OrdSet<T>, item: &T, holds: bool) {
    drop(if holds { set.insert(item.clone()) } else { set.remove(item) });
}

fn mark_in<K: Ord + Clone, T: Ord + Clone>(
    map: &mut OrdMap<K, OrdSet<T>>,
    at: K,
    item: &T,
    holds: bool,
) {
    let set = map.entry(at.clone()).or_default();
    mark(set, item, holds);
    if set.is_empty() {
        map.remove(&at);
    }
}

impl TaskTarget {
    /// Whether a migration keeps its cluster from running its spec until somebody acts.
    pub(crate) fn blocks(&self) -> bool {
        self.needed_by.is_some() && !self.succeeded && (self.overdue || self.state.is_failure())
    }

    /// The host that has its order.
    pub fn holder(&self) -> Option<&Name> {
        self.order.as_ref().and(self.host.as_ref())
    }
}

impl TaskIndex {
    /// Adds a row, or takes it out.
    fn count(&mut self, key: &TaskKey, row: &TaskTarget, holds: bool) {
        let tenant = &key.tenant;
        if !row.state.is_final() || matches!(key.owner, TaskOwner::Database(_)) {
            mark_in(&mut self.live, (tenant.clone(), key.cluster.clone()), key, holds);
        }
        if let Some(host) = row.holder() {
            mark_in(&mut self.by_host, (tenant.clone(), host.clone()), key, holds);
        }
        mark(&mut self.queued, key, holds && row.state == TaskState::Queued);
        if row.frozen.is_some() {
            mark(&mut self.frozen, key, holds);
        }
        mark(&mut self.blocking, key, holds && row.blocks());
        let owner = (tenant.clone(), key.owner.clone());
        if let Some(turn) = row.change_turn() {
            mark_in(&mut self.changing, owner.clone(), &(turn, key.clone()), holds);
        }
        let counts = self.counts.entry(owner.clone()).or_default();
        counts.count(row, holds);
        if counts.total() == 0 {
            self.counts.remove(&owner);
        }
    }
}

impl State {
    /// Writes or removes a target, and notes what depends on it.
    pub(crate) fn put_task(&mut self, key: &TaskKey, row: Option<Arc<TaskTarget>>) {
        let (before, tenant) = (self.tasks.get_arc(key).cloned(), &key.tenant);
        for (row, holds) in [(&before, false), (&row, true)] {
            let Some(row) = row else { continue };
            Arc::make_mut(&mut self.index.tasks).count(key, row, holds);
            self.dirty.hosts.extend(row.holder().map(|host| (tenant.clone(), host.clone())));
            if let Some(at) = row.due_at {
                mark(&mut self.index.due, &(tenant.clone(), at, DueItem::Task(key.clone())), holds);
            }
        }
        self.dirty.task_clusters.insert((tenant.clone(), key.cluster.clone()));
        match &key.owner {
            TaskOwner::Deployment(name) => {
                self.dirty.deployment_clusters.insert((
                    tenant.clone(),
                    name.clone(),
                    key.cluster.clone(),
                ));
                self.dirty.deployments.insert((tenant.clone(), name.clone()));
            }
            owner => _ = self.dirty.task_owners.insert((tenant.clone(), owner.clone())),
        }
        match row {
            Some(row) => {
                let (was, is) = (before.map(|before| before.run), row.run);
                self.tasks.put_arc(key.clone(), row);
                if was != Some(is) {
                    was.into_iter()
                        .chain([is])
                        .for_each(|number| self.index_run(key, number, true));
                }
            }
            None => {
                self.tasks.remove(key);
                let runs: Vec<u64> = self.task_runs_of(key).map(|(number, _)| number).collect();
                runs.into_iter().for_each(|number| self.put_task_run(key, number, None));
            }
        }
    }

    pub(crate) fn put_task_run(&mut self, key: &TaskKey, number: u64, run: Option<Arc<TaskRun>>) {
        self.index_run(key, number, false);
        let (at, index) = ((key.clone(), number), Arc::make_mut(&mut self.index.tasks));
        for (run, holds) in [(self.task_runs.get(&at), false), (run.as_deref(), true)] {
            let Some(run) = run.filter(|run| !run.progress.output.is_empty()) else { continue };
            mark_in(
                &mut index.outputs,
                key.tenant.clone(),
                &(run.revision, key.clone(), number),
                holds,
            );
            let (all, own) =
                (index.output_bytes.remove(&key.tenant).unwrap_or(0), run.progress.output.len());
            let all = if holds { all + own } else { all - own };
            index.output_bytes.extend((all > 0).then(|| (key.tenant.clone(), all)));
        }
        match run {
            Some(run) => self.task_runs.put_arc(at, run),
            None => drop(self.task_runs.remove(&at)),
        }
        self.index_run(key, number, true);
    }

    /// Notes whether a run is spare: it has ended, and the state of its target is about another. Those of migrations
    /// never are, because they show which versions have touched the data.
    fn index_run(&mut self, key: &TaskKey, number: u64, stays: bool) {
        let Some(run) = self.task_runs.get(&(key.clone(), number)) else { return };
        let is_spare = stays
            && run.progress.state.is_final()
            && !matches!(key.owner, TaskOwner::Deployment(_))
            && self.tasks.get(key).is_none_or(|row| row.run != number);
        let entry = (run.revision, key.clone(), number);
        let index = Arc::make_mut(&mut self.index.tasks);
        mark_in(&mut index.spare_runs, key.tenant.clone(), &entry, is_spare);
    }

    /// A task.
    pub fn task(&self, tenant: &Name, name: &Name) -> Option<&Task> {
        match self.object(tenant, ObjectKind::Task, name)? {
            ObjectSpec::Task(task) => Some(task),
            _ => None,
        }
    }

    /// The row of a task or database.
    pub fn task_owner(&self, tenant: &Name, owner: &TaskOwner) -> Option<&Object> {
        self.objects.get(&(tenant.clone(), owner.kind()?, owner.name().clone()))
    }

    /// The tasks and databases of a tenant.
    pub fn task_owners<'a>(
        &'a self,
        tenant: &'a Name,
    ) -> impl Iterator<Item = (TaskOwner, &'a Object)> {
        let rows = self.objects.range((tenant.clone(), ObjectKind::Task, Name::first())..);
        rows.map_while(move |((of, kind, name), row)| {
            Some((TaskOwner::of(*kind, name).filter(|_| of == tenant)?, row))
        })
    }

    /// The targets of an owner, on all clusters or on one.
    pub fn targets_of<'a>(
        &'a self,
        tenant: &'a Name,
        owner: &'a TaskOwner,
        cluster: Option<&'a Name>,
    ) -> impl Iterator<Item = (&'a TaskKey, &'a TaskTarget)> {
        self.tasks.range(TaskKey::first(tenant, owner, cluster)..).take_while(move |(key, _)| {
            (&key.tenant, &key.owner) == (tenant, owner)
                && cluster.is_none_or(|cluster| key.cluster == *cluster)
        })
    }

    /// The runs of a target by number.
    pub fn task_runs_of(
        &self,
        key: &TaskKey,
    ) -> impl DoubleEndedIterator<Item = (u64, &TaskRun)> + use<'_> {
        let runs = self.task_runs.range((key.clone(), 0)..=(key.clone(), u64::MAX));
        runs.map(|((_, number), run)| (*number, run))
    }

    /// The targets for which a host has an order.
    pub fn tasks_on(
        &self,
        tenant: &Name,
        host: &Name,
    ) -> impl Iterator<Item = (&TaskKey, &TaskTarget)> + use<'_> {
        let keys = self.index.tasks.by_host.get(&(tenant.clone(), host.clone()));
        keys.into_iter().flatten().filter_map(|key| Some((key, self.tasks.get(key)?)))
    }

    /// All orders of a host for tasks. The agent stops every other task.
    pub fn task_orders(&self, tenant: &Name, host: &Name) -> Vec<Arc<TaskOrder>> {
        let is_trusted =
            self.host(tenant, host).is_some_and(|row| row.state != HostState::Untrusted);
        self.tasks_on(tenant, host)
            .filter(|_| is_trusted)
            .filter_map(|(_, row)| row.order.clone())
            .collect()
    }

    /// A task whose order mounts this copy of a volume.
    pub fn task_with_volume(&self, volume: &VolumeKey) -> Option<&TaskKey> {
        self.tasks_on(&volume.tenant, &volume.host).find_map(|(key, row)| {
            let TaskOrder { job, workload, .. } = row.order.as_deref()?;
            let uses = (&job.deployment, &job.cluster) == (&volume.deployment, &volume.cluster)
                && self.volumes_of_job(job, workload).contains(&volume.id);
            uses.then_some(key)
        })
    }
}
