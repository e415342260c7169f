//! States of tasks in words, and the status of a task or database over all its targets.

use super::{TaskOwner, TaskState, TaskTarget};
use crate::{Name, State};
use std::collections::BTreeMap;

impl TaskState {
    /// Its word in every interface.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "WAITING",
            Self::Queued => "QUEUED",
            Self::Pending => "PENDING",
            Self::Running => "RUNNING",
            Self::Scheduled => "SCHEDULED",
            Self::Succeeded => "SUCCEEDED",
            Self::Failed => "FAILED",
            Self::Unknown => "UNKNOWN",
            Self::Cancelled => "CANCELLED",
            Self::Expired => "EXPIRED",
            Self::Skipped => "SKIPPED",
        }
    }

    /// Whether it is the end of a run.
    pub fn is_final(self) -> bool {
        self >= Self::Succeeded
    }

    /// Whether it is any end but success.
    pub fn is_failure(self) -> bool {
        self > Self::Succeeded
    }
}

impl TaskTarget {
    /// Whether the last run of a schedule failed or was missed. An overlap is no failure.
    pub fn has_failed_last(&self) -> bool {
        matches!(self.last, Some(TaskState::Failed | TaskState::Unknown | TaskState::Expired))
    }
}

/// The targets of one owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskCounts {
    /// Their number by state.
    pub states: BTreeMap<TaskState, u64>,
    /// Schedules whose last run did not succeed.
    pub last_failed: u64,
    /// The schedules that hosts have, by time zone.
    pub zones: BTreeMap<String, u64>,
    /// Whether a change of the owner has yet to reach some clusters, so that targets may be missing or outdated.
    pub in_steps: bool,
}

impl TaskCounts {
    pub(super) fn count(&mut self, row: &TaskTarget, holds: bool) {
        let step = |number: u64| if holds { number + 1 } else { number - 1 };
        let number = step(self.states.remove(&row.state).unwrap_or(0));
        self.states.extend((number > 0).then_some((row.state, number)));
        if row.has_failed_last() {
            self.last_failed = step(self.last_failed);
        }
        if let Some(schedule) = row.order.as_ref().and_then(|order| order.schedule.as_ref()) {
            let number = step(self.zones.remove(&schedule.time_zone).unwrap_or(0));
            self.zones.extend((number > 0).then(|| (schedule.time_zone.clone(), number)));
        }
    }

    /// The number of targets.
    pub fn total(&self) -> u64 {
        self.states.values().sum()
    }

    /// The number of targets in one of these states.
    pub fn of(&self, states: &[TaskState]) -> u64 {
        states.iter().filter_map(|state| self.states.get(state)).sum()
    }

    /// The number of schedules whose order names no time zone.
    pub fn without_zone(&self) -> u64 {
        self.zones.get("").copied().unwrap_or(0)
    }

    /// Whether all targets have ended.
    pub fn is_finished(&self) -> bool {
        !self.in_steps && self.states.keys().all(|state| state.is_final())
    }
}

/// The status of a task or database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskStatus {
    /// The state that matters most.
    pub state: TaskState,
    /// Its targets.
    pub counts: TaskCounts,
    /// One line for a person.
    pub text: String,
}

impl State {
    /// The numbers of an owner's targets.
    pub fn task_counts(&self, tenant: &Name, owner: &TaskOwner) -> TaskCounts {
        let counts = self.index.tasks.counts.get(&(tenant.clone(), owner.clone()));
        let in_steps = self.is_task_in_steps(tenant, owner);
        TaskCounts { in_steps, ..counts.cloned().unwrap_or_default() }
    }

    /// The deleted tasks of a tenant that still have targets.
    pub fn deleted_tasks<'a>(&'a self, tenant: &'a Name) -> impl Iterator<Item = &'a Name> {
        let all = self.index.tasks.counts.range((tenant.clone(), TaskOwner::Task(Name::first()))..);
        let names = all.map_while(move |((of, owner), _)| match owner {
            TaskOwner::Task(name) if of == tenant => Some(name),
            _ => None,
        });
        names.filter(move |name| self.task(tenant, name).is_none())
    }

    /// The status of a task or database.
    pub fn task_status(&self, tenant: &Name, owner: &TaskOwner) -> TaskStatus {
        use TaskState::*;
        let counts = self.task_counts(tenant, owner);
        // A database never finishes, so a failure must not hide behind a site that is away.
        let order = match owner {
            TaskOwner::Task(_) => [Running, Pending, Queued, Waiting, Failed, Unknown, Cancelled],
            _ => [Failed, Unknown, Cancelled, Running, Pending, Queued, Waiting],
        };
        let mut states = order.into_iter().chain([Expired, Skipped, Scheduled, Succeeded]);
        let state = states.find(|state| counts.states.contains_key(state)).unwrap_or_default();
        let state = if state == Scheduled && counts.last_failed > 0 { Failed } else { state };
        let state = if counts.in_steps && state >= Scheduled { Waiting } else { state };
        let numbers =
            counts.states.iter().map(|(state, n)| format!("{n} {}", state.as_str().to_lowercase()));
        let mut text = numbers.collect::<Vec<_>>().join(", ");
        let is_example = |row: &TaskTarget| {
            (row.state == state || row.has_failed_last()) && !row.reason.is_empty()
        };
        let explains = !matches!(state, Succeeded | Scheduled);
        let example = self
            .targets_of(tenant, owner, None)
            .take_while(|_| explains)
            .find(|(_, row)| is_example(row));
        if let Some((key, row)) = example {
            text = format!("{text}; {}: {}", key.target(), row.reason);
            if state.is_failure() && row.database_change.is_some() {
                let name = owner.name();
                text = format!(
                    "{text}; apply a correction, or remove the cause and run `muster retry database {name}`"
                );
            }
        } else if counts.total() == 0 && counts.in_steps {
            "its targets are being created".clone_into(&mut text);
        } else if counts.total() == 0 {
            "no cluster matches".clone_into(&mut text);
        }
        if let Some(wait) = self.frozen_change(tenant, owner).filter(|wait| !text.ends_with(wait)) {
            text = format!("{text}; {wait}");
        }
        if self.task_owner(tenant, owner).is_some_and(|row| row.control.dropping) {
            text.insert_str(0, "dropping: ");
        }
        TaskStatus { state, counts, text }
    }
}
