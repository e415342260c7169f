//! Changes a target, step by step, until it matches its owner, its cluster and its host.

use crate::{
    Event, HostState, Name, Task, TaskKey, TaskOrder, TaskOwner, TaskPart, TaskProgress, TaskState,
    TaskTarget,
    decide::{Decision, check},
    job::resolve::resolved_workload,
    limits::{PROGRESS_DEADLINE_MS, TEXT_MAX_BYTES},
    state::index::in_contact,
    task::{
        desired::{DesiredTask, TaskWork, wanted},
        place,
    },
};
use std::sync::Arc;

/// More steps than any target needs: a guard against an endless loop.
const STEPS_MAX: usize = 8;

impl TaskTarget {
    pub(super) fn set(&mut self, state: TaskState, reason: &str) {
        (self.state, self.reason) = (state, check::cut(reason, TEXT_MAX_BYTES).to_owned());
        self.download.0 = None;
        if state > TaskState::Pending {
            (self.due_at, self.overdue) = (None, false);
        }
    }
}

impl Decision<'_> {
    pub(in crate::decide) fn sync_target(&mut self, key: &TaskKey) {
        for _ in 0..STEPS_MAX {
            let (wanted, before) = (wanted(&self.state, key), self.state.tasks.get(key).cloned());
            let Some(mut row) = before.or_else(|| Some(self.new_target(key, wanted.as_ref()?)))
            else {
                return;
            };
            if self.follow_freeze(key, &mut row) {
                self.store_target(key, row);
                continue;
            }
            let mut wanted = wanted.filter(|wanted| wanted.owner_uid == row.of);
            self.hold_change(key, &mut row, wanted.as_mut());
            match (row.order.clone(), &wanted) {
                (Some(order), _) => self.follow_order(key, &mut row, &order, wanted.as_ref()),
                (None, Some(wanted)) => self.find_host(key, &mut row, wanted),
                (None, None) if row.state.is_final() && self.keeps_migrations(key, &row) => {}
                (None, None) => {
                    self.emit(Event::TaskRemoved { key: key.clone() });
                    continue;
                }
            }
            self.watch_change(key, &mut row);
            row.needed_by = wanted.and_then(|wanted| wanted.needed_by);
            if !self.store_target(key, row) {
                return;
            }
        }
        debug_assert!(false, "{key} takes more than {STEPS_MAX} steps");
    }

    fn new_target(&mut self, key: &TaskKey, wanted: &DesiredTask) -> TaskTarget {
        let mut row =
            TaskTarget { uid: self.next_uid(), of: wanted.owner_uid, ..TaskTarget::default() };
        self.await_run(key, &mut row);
        row
    }

    /// The spec of a target's owner, if that is a task.
    pub(super) fn task_of(&self, key: &TaskKey) -> Option<&Task> {
        let TaskOwner::Task(name) = &key.owner else { return None };
        self.state.task(&key.tenant, name)
    }

    /// Lets a target without an order wait for its next run.
    pub(super) fn await_run(&mut self, key: &TaskKey, row: &mut TaskTarget) {
        self.renew_uid(row);
        let deadline_ms = self.task_of(key).map(|task| task.deadline_ms).filter(|ms| *ms > 0);
        row.set(TaskState::Waiting, "");
        (row.run, row.overdue, row.may_repeat) = (row.run + 1, false, false);
        row.due_at = deadline_ms.map(|ms| self.context.time.plus_ms(ms));
    }

    /// Gives a target a new identity after a restore. Its host may have results of runs with its next numbers.
    fn renew_uid(&mut self, row: &mut TaskTarget) {
        if row.uid.revision < *self.state.globals.restored_at {
            row.uid = self.next_uid();
        }
    }

    /// Whether the deployment of a migration is still on its cluster, where it may return to that version.
    fn keeps_migrations(&self, key: &TaskKey, row: &TaskTarget) -> bool {
        let TaskOwner::Deployment(name) = &key.owner else { return false };
        self.state
            .deployment(&key.tenant, name)
            .is_some_and(|deployment| deployment.meta.uid == row.of)
            && self.state.deployment_clusters.contains(&(
                key.tenant.clone(),
                name.clone(),
                key.cluster.clone(),
            ))
    }

    /// The end of a one-time task that must not start any more.
    fn end_before_start(
        &self,
        key: &TaskKey,
        row: &TaskTarget,
    ) -> Option<(TaskState, &'static str)> {
        let (task, tenant) =
            (self.task_of(key).filter(|task| task.schedule.is_none())?, &key.tenant);
        let is_gone = match &key.part {
            TaskPart::Host(host) => self.state.cluster_of(tenant, host) != Some(&key.cluster),
            _ => self.state.cluster(tenant, &key.cluster).is_none(),
        };
        Some(if self.is_cancelled(key) {
            (TaskState::Cancelled, "cancelled before it started")
        } else if row.due_at.is_some_and(|at| at <= self.context.time) {
            (TaskState::Expired, "its deadline passed before it started")
        } else if self.is_halted(tenant, &key.owner, task) {
            (TaskState::Skipped, "too many other targets failed")
        } else if is_gone {
            (TaskState::Skipped, "its cluster or host was removed")
        } else {
            return None;
        })
    }

    fn is_cancelled(&self, key: &TaskKey) -> bool {
        self.state.task_owner(&key.tenant, &key.owner).is_some_and(|row| row.control.cancelled)
    }

    /// Counts the time of a migration that could start. Like a job, it has no deadline on a cluster that is out of contact.
    fn watch_progress(&self, key: &TaskKey, row: &mut TaskTarget, wanted: &DesiredTask) {
        if wanted.needed_by.is_none() {
            return;
        }
        let mut members = self
            .state
            .cluster(&key.tenant, &key.cluster)
            .into_iter()
            .flat_map(|cluster| &cluster.spec.members);
        let is_reachable =
            members.any(|host| self.state.host(&key.tenant, host).is_some_and(in_contact));
        let (now, counts) = (
            self.context.time,
            is_reachable && !wanted.is_in_line && row.needed_by == wanted.needed_by,
        );
        // During a download `AdvanceTime` renews the deadline.
        let is_missed = row.due_at.is_some_and(|at| at <= now)
            && !self.state.downloads_for((&key.tenant, key.owner.name(), &key.cluster), now);
        row.overdue = counts && (row.overdue || is_missed);
        let stated = match &key.owner {
            TaskOwner::Deployment(name) => self
                .state
                .deployment(&key.tenant, name)
                .and_then(|row| *row.spec.strategy.progress_deadline_ms),
            TaskOwner::Task(_) | TaskOwner::Database(_) => None,
        };
        row.due_at = (counts && !row.overdue)
            .then(|| row.due_at.unwrap_or(now.plus_ms(stated.unwrap_or(PROGRESS_DEADLINE_MS))));
    }

    /// The step of a target without an order.
    fn find_host(&mut self, key: &TaskKey, row: &mut TaskTarget, wanted: &DesiredTask) {
        if let Some(why) = wanted.skip_reason.as_ref().filter(|_| !row.succeeded) {
            row.succeeded = true;
            return row.set(TaskState::Skipped, why);
        }
        if row.state.is_final() {
            // A migration with an unknown outcome waits for an operator, unless it may be repeated.
            let may_repeat = row.state != TaskState::Unknown
                || row.may_repeat
                || wanted.work.as_ref().is_ok_and(|work| work.rules.idempotent);
            let is_asked_again = !row.succeeded
                && row.state.is_failure()
                && row.needed_by != wanted.needed_by
                && may_repeat;
            if is_asked_again || has_other_inputs(row, wanted) {
                self.await_run(key, row);
            }
            return;
        }
        if let Some((state, reason)) = self.end_before_start(key, row) {
            let has_waited = state == TaskState::Expired && !row.reason.is_empty();
            let why = if has_waited { format!(": {}", row.reason) } else { String::new() };
            return row.set(state, &format!("{reason}{why}"));
        }
        self.watch_progress(key, row, wanted);
        let placed =
            wanted.obstacle.clone().map_or(wanted.work.as_ref().map_err(Clone::clone), Err);
        let (host, work) =
            match placed.and_then(|work| Ok((place::choose(&self.state, key, work)?, work))) {
                Ok(placed) => placed,
                Err(reason) => {
                    row.classify_reason(self.context.feature_level, reason.lacks_label);
                    return row.set(TaskState::Waiting, &reason.text);
                }
            };
        let is_migration = matches!(key.part, crate::TaskPart::Migration { .. });
        if is_migration && self.await_data(&work.job, &work.workload, &host) {
            return row.set(TaskState::Waiting, "its volumes have no data yet");
        }
        if self.task_of(key).is_some_and(|task| self.is_full(&key.tenant, &key.owner, task)) {
            return row.set(TaskState::Queued, "");
        }
        if work.provision.is_some() {
            self.renew_uid(row);
        }
        let run = if work.schedule.is_some() { row.run.max(self.context.time.0) } else { row.run };
        let order = TaskOrder {
            uid: row.uid,
            assignment: self.context.revision,
            run,
            job: work.job.clone(),
            deployment: work.deployment,
            workload: resolved_workload(&self.state, (key, &work.job), &host, &work.workload),
            rules: work.rules,
            schedule: work.schedule_on(&self.state, &host),
            claim: 0,
            cancel: 0,
            release: false,
            servers: work.servers.clone().into(),
            has_input: work.has_input.into(),
        };
        if let Some(new) = work.provision.clone() {
            let before = row.provision.take().map(|before| (before.ready, before.outdated));
            let (ready, outdated) = before.unwrap_or_default();
            row.provision = Some(Box::new(crate::DatabaseSetup { ready, outdated, ..new }));
        }
        row.set(
            if work.schedule.is_some() { TaskState::Scheduled } else { TaskState::Pending },
            "",
        );
        (row.host, row.order) = (Some(host), Some(Arc::new(order)));
    }

    /// The order with the present work.
    fn updated(&self, key: &TaskKey, order: &TaskOrder, work: &TaskWork, host: &Name) -> TaskOrder {
        let workload = resolved_workload(&self.state, (key, &work.job), host, &work.workload);
        TaskOrder {
            job: work.job.clone(),
            workload,
            rules: work.rules,
            schedule: work.schedule_on(&self.state, host),
            servers: work.servers.clone().into(),
            ..order.clone()
        }
    }

    /// Returns whether the change of a schedule has to wait for a label, and says so unless its last run has failed.
    fn note_missing_labels(&self, key: &TaskKey, row: &mut TaskTarget, work: &TaskWork) -> bool {
        let host = row.host.as_ref();
        let missing =
            host.and_then(|host| self.state.task_label_obstacle(key, &work.workload, host));
        if row.reason.is_empty() || row.has_label_reason() {
            row.reason.clear();
            if let Some(missing) = &missing {
                row.reason = format!("its change waits, because {missing}");
                row.classify_reason(self.context.feature_level, true);
            }
        }
        missing.is_some()
    }

    /// The step of a target whose host has an order.
    fn follow_order(
        &mut self,
        key: &TaskKey,
        row: &mut TaskTarget,
        order: &TaskOrder,
        wanted: Option<&DesiredTask>,
    ) {
        let Some(name) = row.host.clone() else { return };
        let host = self.state.host(&key.tenant, &name);
        let is_seen = host.is_some_and(in_contact);
        let is_given_up = host.is_none_or(|host| {
            let is_forced = host.meta.deletion.as_ref().is_some_and(|deletion| deletion.force);
            host.state == HostState::Untrusted
                || !host.is_connected() && (host.declared_lost || is_forced)
        });
        let is_leaving = host.is_none_or(|host| host.meta.deletion.is_some());
        let work = wanted.and_then(|wanted| wanted.work.as_ref().ok());
        if row.state == TaskState::Pending {
            let fits = |work: &TaskWork| {
                place::may_keep(&self.state, key, work, &name)
                    && self.updated(key, order, work, &name) == *order
            };
            let stays =
                is_seen && work.is_some_and(fits) && self.end_before_start(key, row).is_none();
            match wanted.filter(|wanted| {
                stays && wanted.obstacle.is_none() && !has_other_inputs(row, wanted)
            }) {
                Some(wanted) => self.watch_progress(key, row, wanted),
                None => (row.order, row.state) = (None, TaskState::Waiting),
            }
        } else if is_given_up {
            let open =
                self.state.task_runs_of(key).filter(|(_, run)| !run.progress.state.is_final());
            for (number, run) in
                open.map(|(number, run)| (number, run.progress.clone())).collect::<Vec<_>>()
            {
                let message = format!("host {name} was given up while it ran");
                self.record_run(
                    key,
                    row,
                    number,
                    TaskProgress { state: TaskState::Unknown, message, ..run },
                );
            }
            row.order = None;
            if order.schedule.is_some() {
                row.state = TaskState::Waiting;
            } else if order.rules.idempotent && order.cancel < order.run {
                self.await_run(key, row);
            }
        } else if order.schedule.is_some() {
            let stays = wanted.is_some_and(|wanted| wanted.obstacle.is_none())
                && !is_leaving
                && work.is_none_or(|work| place::may_keep(&self.state, key, work, &name));
            let mut next = work
                .filter(|work| stays && !self.note_missing_labels(key, row, work))
                .map_or_else(|| order.clone(), |work| self.updated(key, order, work, &name));
            next.release |= !stays;
            next.cancel = if wanted.is_none() { u64::MAX } else { next.cancel };
            // A suspension must not wait for a database that the new spec needs.
            if let Some((old, new)) = next
                .schedule
                .as_mut()
                .zip(self.task_of(key).and_then(|task| task.schedule.as_ref()))
            {
                old.suspended = new.suspended;
            }
            row.order = Some(Arc::new(next));
        } else {
            // A migration goes on after a rollback: half of it would be worse than all of it.
            let is_unwanted = wanted.is_none() && !self.keeps_migrations(key, row);
            if is_unwanted
                || self.is_cancelled(key)
                || self.blocks_restore(order, &name)
                || wanted.is_some_and(|wanted| has_other_inputs(row, wanted))
            {
                row.order = Some(Arc::new(TaskOrder { cancel: order.run, ..order.clone() }));
            }
        }
    }
}

/// Whether a database has to be set up with other settings than in its newest run.
fn has_other_inputs(row: &TaskTarget, wanted: &DesiredTask) -> bool {
    let now = wanted.work.as_ref().ok().and_then(|work| work.provision.as_ref());
    now.zip(row.provision.as_deref()).is_some_and(|(now, then)| now.inputs != then.inputs)
}
