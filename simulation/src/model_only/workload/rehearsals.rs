//! Rehearsals: updates wait for them, users request drills and plans, and hosts answer at once.

use super::features::{Feature, TENANT, connected_hosts};
use crate::{model_only::simulation::ModelSimulation, names::name, rng::Rng};
use model::{
    Application, BackupCommand, BackupKey, CatalogEntry, Command, DeploymentSpec, RehearsalOutcome,
    RehearsalResult, State, Timestamp, VolumeCommand,
};

pub(super) const FEATURE: Feature = Feature {
    name: "rehearsals",
    package,
    deployment,
    request,
    work,
    unfinished,
    ..Feature::EMPTY
};

/// Packages 1 and 3 are containers.
fn package((number, _): (u64, u64), application: &mut Application, _: &mut CatalogEntry) {
    if number % 2 == 1 {
        application.process.network.get_or_insert_default();
    }
}

/// It draws no number, so that the other features keep theirs.
fn deployment(_: &mut Rng, spec: &mut DeploymentSpec) {
    let is_container = ["package-1", "package-3"].contains(&spec.package.as_str());
    spec.strategy.rehearse.0 = is_container && spec.strategy.max_unavailable != 2;
}

fn command(key: BackupKey, command: BackupCommand) -> Command {
    Command::Volume(Box::new(VolumeCommand::Backup(key, command)))
}

fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let tenant = name(TENANT);
    let all = Vec::from_iter(state.volumes_of(&tenant, None).map(|(key, _)| key));
    let key = BackupKey::of(rng.pick(&all)?);
    let plan = rng.permille(500).then(|| Box::new(state.rehearsed_version(&key)));
    Some(command(key, BackupCommand::Rehearse(plan)))
}

/// The outcome follows from the order, so that a repeated report is the same.
fn work(world: &mut ModelSimulation, node: usize, host: usize) {
    let (tenant, own) = world.hosts[host].at.clone();
    for order in world.nodes[node].state.rehearsal_orders(&tenant, &own) {
        let fails = order.id.is_multiple_of(4);
        let result = RehearsalResult {
            kind: order.kind,
            id: order.id,
            outcome: if fails { RehearsalOutcome::Failed } else { RehearsalOutcome::Passed },
            message: String::new(),
            version: order.subject.version,
            backup: String::new(),
            restore_ms: 1,
            checked: Vec::new(),
            left_out: order.subject.left_out,
            output: String::new(),
        };
        let (deployment, cluster) = (order.deployment, order.cluster);
        let key = BackupKey { tenant: tenant.clone(), deployment, cluster, host: own.clone() };
        world.report_as_agent(node, host, command(key, BackupCommand::Rehearsed(Box::new(result))));
    }
}

fn unfinished(state: &State, _: Timestamp) -> Option<String> {
    connected_hosts(state).find_map(|(tenant, row)| {
        let order = state.rehearsal_orders(tenant, &row.meta.name).pop()?;
        Some(format!("{} has to rehearse {}", row.meta.name, order.deployment))
    })
}
