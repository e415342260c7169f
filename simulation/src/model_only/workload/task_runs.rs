//! The agent's part of migrations and databases: it claims a run, and reports its end some seconds later.

use super::features::connected_hosts;
use crate::model_only::simulation::ModelSimulation;
use model::{
    Command, State, TaskCommand, TaskOwner, TaskProgress, TaskReport, TaskState, Timestamp,
};

/// Takes the next step of the host's runs whose owner `is_meant`.
pub(super) fn carry_out(
    world: &mut ModelSimulation,
    (node, host): (usize, usize),
    is_meant: fn(&TaskOwner) -> bool,
) {
    let (tenant, named) = world.hosts[host].at.clone();
    let targets = world.nodes[node].state.tasks_on(&tenant, &named);
    let own = targets.filter(|(key, _)| is_meant(&key.owner));
    let orders: Vec<_> = own.filter_map(|(_, row)| row.order.clone()).collect();
    let trouble = world.settings.faults.jobs && !world.healing;
    for order in orders {
        let state = match world.rng.below(40) {
            _ if order.claim == 0 => TaskState::Running,
            _ if order.cancel >= order.run => TaskState::Cancelled,
            0 | 1 if trouble => TaskState::Failed,
            2 if trouble => TaskState::Unknown,
            0..=19 => TaskState::Succeeded,
            _ => continue,
        };
        let report = TaskReport {
            uid: order.uid,
            assignment: order.assignment,
            run: order.run,
            claim: host as u64 + 1,
            progress: TaskProgress { state, attempt: 1, ..TaskProgress::default() },
        };
        let command = TaskCommand::Report { tenant: tenant.clone(), host: named.clone(), report };
        world.report_as_agent(node, host, Command::Task(Box::new(command)));
    }
}

/// A host in contact ends all its runs.
pub(super) fn unfinished(state: &State, _: Timestamp) -> Option<String> {
    connected_hosts(state)
        .find(|(tenant, host)| !state.task_orders(tenant, &host.meta.name).is_empty())
        .map(|(_, host)| format!("host {} has a task to run", host.meta.name))
}
