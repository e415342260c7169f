//! Operations: users ask for reboots and OS updates, and hosts carry them out and report them.

use super::features::{Feature, TENANT, apply_object, connected_hosts, some_host};
use crate::{model_only::simulation::ModelSimulation, names::name, rng::Rng};
use model::{
    Command, HostAction, HostRunState, InfrastructureCommand, Maintenance, Name, ObjectKind,
    ObjectSpec, Operation, State, Timestamp,
};

pub(super) const FEATURE: Feature =
    Feature { name: "operations", request, plan, work, unfinished, ..Feature::EMPTY };

/// Creates an operation. One that exists cannot change, so it is retried or deleted.
fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let (tenant, kind) = (name(TENANT), ObjectKind::Operation);
    let operation = name(&format!("operation-{}", rng.below(3)));
    if state.object(&tenant, kind, &operation).is_some() {
        if rng.permille(400) {
            return Some(Command::DeleteObject { tenant, kind, name: operation });
        }
        let retry = InfrastructureCommand::RetryOperation { tenant, operation };
        return Some(Command::Infrastructure(Box::new(retry)));
    }
    let hosts = (0..3).filter_map(|_| some_host(rng, state));
    let hosts = hosts.map(|host| host.meta.name.clone()).collect();
    let spec = Operation {
        action: if rng.permille(500) { HostAction::Reboot } else { HostAction::Update },
        hosts,
        selector: Default::default(),
        parallel: 2,
        repeat: false,
        now: rng.permille(400),
        soak_ms: Default::default(),
        version: Default::default(),
        delete_data: Default::default(),
        config: Default::default(),
    };
    Some(apply_object(operation.as_str(), ObjectSpec::Operation(spec)))
}

/// The steps that `actors::maintenance`, which is private, proposes.
fn plan(state: &State, tenant: &Name, now: Timestamp) -> Vec<Command> {
    let maintenance = Maintenance::new(state, tenant, now);
    state
        .objects_of(tenant, ObjectKind::Operation)
        .filter(|row| {
            state.is_config_removed(tenant, row, now)
                || !state.operation_steps(tenant, row, &maintenance, now).is_empty()
        })
        .map(|row| InfrastructureCommand::AdvanceOperation {
            tenant: tenant.clone(),
            operation: row.meta.name.clone(),
        })
        .map(|command| Command::Infrastructure(Box::new(command)))
        .collect()
}

/// Begins the host's run, or reports its end once the agent has started its jobs again.
fn work(world: &mut ModelSimulation, node: usize, host: usize) {
    let (tenant, named) = world.hosts[host].at.clone();
    let row = world.nodes[node].state.host(&tenant, &named);
    let run = row.and_then(|row| row.present_run()).filter(|run| !run.action.is_of_kubernetes());
    let Some(run) = run.filter(|run| run.action != HostAction::Configure).cloned() else { return };
    if world.users.begun_runs.get(&host).is_none_or(|begun| *begun < run.id) {
        world.users.begun_runs.insert(host, run.id);
        // Half of the updates need a reboot.
        if run.action == HostAction::Reboot || world.rng.permille(500) {
            let away_ms = world.rng.range(3_000, 30_000);
            world.reboot_for(host, away_ms);
        }
        return;
    }
    let (state, now) = (&world.nodes[node].state, world.nodes[node].wall(world.now));
    // The session repeats the report once the host has soaked.
    let is_watched = run.watched().is_some();
    if is_watched && state.soaked_run(&tenant, &named, state.time_at(now)).is_none()
        || world.hosts[host].agent.as_ref().is_some_and(|agent| !agent.busy.is_empty())
    {
        return;
    }
    let fails =
        !is_watched && world.settings.faults.jobs && !world.healing && world.rng.permille(150);
    let state = if fails { HostRunState::Failed } else { HostRunState::Succeeded };
    let text = String::new();
    let report = InfrastructureCommand::Report { tenant, host: named, run: run.id, state, text };
    world.report_as_agent(node, host, Command::Infrastructure(Box::new(report)));
}

fn unfinished(state: &State, _: Timestamp) -> Option<String> {
    connected_hosts(state).find_map(|(_, host)| {
        let run = host.present_run()?;
        Some(format!("host {} has not finished {}", host.meta.name, run.operation))
    })
}
