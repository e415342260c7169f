//! The oracle "a task starts at most once per attempt". It counts the starts at the drivers of all hosts, and takes
//! nothing from what agents or control nodes believe.

use super::net::Endpoint;
use crate::names::name;
use agent::driver::{JobId, JobSpec};
use agent::drivers::fake::{FakeHost, JobScript};
use model::{Name, State, TaskState};
use std::collections::BTreeSet;

/// Names of one-time tasks in use.
pub(super) const TASKS: u64 = 6;

pub(super) fn task_name(number: u64) -> Name {
    name(&format!("task-{number}"))
}

/// Lets the programs of tasks succeed or fail after some seconds. The first one runs into its timeout.
pub(super) fn script(host: &FakeHost) {
    for number in 1..TASKS {
        let ends_after = Some((800 * number, i32::from(number % 2 == 1)));
        host.script(
            task_name(number).as_str(),
            JobScript { ends_after, start_ms: 50, ..JobScript::default() },
        );
    }
}

/// How often a task may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartGuarantee {
    /// Once, on any host.
    Once,
    /// Once on each host.
    PerHost,
    /// Once, and again after each retry by an operator.
    PerOrder,
    /// It may repeat itself, each time as a new job.
    PerAttempt,
}

impl StartGuarantee {
    /// The arguments of a task with this promise and an id of its own.
    pub(super) fn arguments(self, id: u64) -> Vec<String> {
        vec![format!("{self:?}"), format!("{id:x}")]
    }
}

/// Everything that must not start again.
#[derive(Default)]
pub(super) struct TaskStarts(BTreeSet<String>);

impl TaskStarts {
    /// Notes the start of a job. Those of applications have no arguments.
    pub(super) fn add(
        &mut self,
        place: Endpoint,
        job: &JobId,
        spec: &JobSpec,
    ) -> Result<(), String> {
        let [promise, id] = &spec.process.args[..] else { return Ok(()) };
        let scopes = [
            (StartGuarantee::Once, format!("task {id}")),
            (StartGuarantee::PerHost, format!("task {id} on {place}")),
            (StartGuarantee::PerOrder, format!("order {} of task {id}", spec.assignment)),
        ];
        let promised = scopes.into_iter().filter(|(own, _)| format!("{own:?}") == *promise);
        let mut starts = promised.map(|(_, what)| what).chain([format!("{job} on {place}")]);
        match starts.find(|what| !self.0.insert(what.clone())) {
            Some(what) => Err(format!("{what} starts a second time, as {job} on {place}")),
            None => Ok(()),
        }
    }
}

/// Checks that no host has an order of a task any more, and that no task waits for its turn.
pub(super) fn all_ended(state: &State) -> Result<(), String> {
    match state.tasks.iter().find(|(_, row)| row.order.is_some() || row.state == TaskState::Queued)
    {
        Some((key, row)) => Err(format!("{key} is {}: {}", row.state.as_str(), row.reason)),
        None => Ok(()),
    }
}
