//! Host configurations: an admin applies, deletes and retries two that overlap, and labels move hosts between them.
//!
//! The feature `operations` plans the steps. A trial has its result at once, and a new session brings the stamps.

use super::features::{Feature, TENANT, apply_object, connected_hosts, some_host};
use crate::{
    model_only::simulation::ModelSimulation,
    names::{draft, name, operator},
    rng::Rng,
};
use model::{
    Caller, Command, Component, ConfigContent, ConfigFile, ConfigStanding, Host, HostAction,
    HostConfig, HostRun, HostRunState, HostState, InfrastructureCommand, Name, ObjectKind,
    ObjectSpec, Revision, Role, Scope, State, Timestamp,
};
use std::collections::BTreeMap;

pub(super) const FEATURE: Feature =
    Feature { name: "host configurations", found, request, work, unfinished, ..Feature::EMPTY };

/// The label that the configuration `tills` selects.
const LABEL: &str = "model";

/// The records of an agent that has consented to configurations. They outlast a boot.
#[derive(Debug, Default)]
pub(crate) struct HeldConfigs {
    stamps: BTreeMap<Name, String>,
    /// The newest run, and its result.
    ending: Option<(Revision, HostRunState)>,
    /// Whether the host has counted as new, as it does until its first job.
    began_new: bool,
}

impl HeldConfigs {
    /// Those of an empty disk.
    pub(crate) fn of_new_host() -> Self {
        Self { began_new: true, ..Self::default() }
    }

    /// The facts that the agent reports.
    pub(crate) fn components(&self, has_had_jobs: bool) -> Vec<Component> {
        let component = |kind: &str, name: &str, detail: &str| Component {
            kind: kind.to_owned(),
            name: name.to_owned(),
            detail: detail.to_owned(),
        };
        let is_new = self.began_new && !has_had_jobs;
        let age = if is_new { Component::MANAGED_NEW } else { Component::MANAGED_IN_USE };
        let stamps = self.stamps.iter();
        let stamps =
            stamps.map(|(config, stamp)| component(Component::CONFIG, config.as_str(), stamp));
        stamps.chain([component(Component::MANAGED, age, "")]).collect()
    }
}

/// Makes the simulated user an admin of the tenant.
fn found() -> Vec<Command> {
    let Caller::Operator(operator) = operator() else { return Vec::new() };
    let (scope, more_roles) = (Scope::Tenant(name(TENANT)), Default::default());
    vec![Command::BindRole {
        operator,
        scope,
        role: Role::Admin,
        more_roles,
        limit: Default::default(),
    }]
}

fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let (tenant, kind) = (name(TENANT), ObjectKind::HostConfig);
    let is_for_all = rng.permille(500);
    let config = name(if is_for_all { "base" } else { "tills" });
    let choice = if state.object(&tenant, kind, &config).is_some() { rng.below(6) } else { 0 };
    Some(match choice {
        0 | 1 => apply_object(config.as_str(), ObjectSpec::HostConfig(draw(rng, is_for_all))),
        2 => Command::DeleteObject { tenant, kind, name: config },
        3 => {
            let operation = HostConfig::operation_name(&config);
            let retry = InfrastructureCommand::RetryOperation { tenant, operation };
            Command::Infrastructure(Box::new(retry))
        }
        _ => {
            let host = some_host(rng, state)?;
            let mut draft = draft(host.meta.name.as_str());
            draft.labels.clone_from(&host.meta.labels);
            if draft.labels.remove(LABEL).is_none() {
                draft.labels.insert(LABEL.to_owned(), "till".to_owned());
            }
            Command::ApplyHost { tenant, draft, site: host.site.clone(), zone: host.zone.clone() }
        }
    })
}

/// A configuration with one of three paths, so that two sometimes conflict.
fn draw(rng: &mut Rng, is_for_all: bool) -> HostConfig {
    let text = format!("{} ${{host.labels.{LABEL}:-none}}", rng.below(3));
    let file = ConfigFile { text, ..ConfigFile::default() };
    let files = [(format!("/etc/shop/{}", rng.below(3)), file)].into();
    HostConfig {
        hosts: Default::default(),
        selector: (!is_for_all)
            .then(|| (LABEL.to_owned(), "till".to_owned()))
            .into_iter()
            .collect(),
        content: ConfigContent { files, ..ConfigContent::default() },
        parallel: 3,
        soak_ms: Some(1_000),
        now: rng.permille(800),
    }
}

/// Keeps the host's facts current, carries out its run, and then reports the end.
fn work(world: &mut ModelSimulation, node: usize, host: usize) {
    // Of five hosts, one stays locked, and one is new.
    if host % 5 != 4 {
        let first = || HeldConfigs { began_new: host % 5 == 3, ..HeldConfigs::default() };
        world.hosts[host].configs.get_or_insert_with(first);
    }
    let (edge, state) = (&world.hosts[host], &world.nodes[node].state);
    let (tenant, named) = edge.at.clone();
    let Some(row) = state.host(&tenant, &named).filter(|row| row.is_connected()) else { return };
    if edge.config_components().iter().any(|part| !row.facts.components.contains(part)) {
        return world.hang_up(host, 200);
    }
    let Some(run) = row.present_run().filter(|run| run.action == HostAction::Configure) else {
        return;
    };
    let Some(held) = &edge.configs else {
        return world.fail("host configuration", format!("the locked host {named} has a run"));
    };
    let Some((run, ending)) = held.ending.filter(|ending| ending.0 == run.id) else {
        if !held.began_new && follows_failure(state, &tenant, run) {
            return world.fail("host configuration", format!("{named} has begun after a failure"));
        }
        return carry_out(world, node, host);
    };
    // The session repeats the report once the host has soaked.
    let now = state.time_at(world.nodes[node].wall(world.now));
    let is_watched = row.present_run().is_some_and(|run| run.watched().is_some());
    if !is_watched || state.soaked_run(&tenant, &named, now).is_some() {
        let (state, text) = (ending, String::new());
        let report = InfrastructureCommand::Report { tenant, host: named, run, state, text };
        world.report_as_agent(node, host, Command::Infrastructure(Box::new(report)));
    }
}

fn follows_failure(state: &State, tenant: &Name, run: &HostRun) -> bool {
    state.runs_in(tenant, run.uid, HostRunState::Failed).any(|(_, failed)| failed.since < run.since)
}

/// Commits or reverts the order. Either way the agent restarts.
fn carry_out(world: &mut ModelSimulation, node: usize, host: usize) {
    let fails = world.settings.faults.jobs && !world.healing && world.rng.permille(150);
    let (edge, state) = (&mut world.hosts[host], &world.nodes[node].state);
    let Some(row) = state.host(&edge.at.0, &edge.at.1) else { return };
    let (Some(run), Some(order), Some(held)) =
        (row.present_run(), state.config_order(&edge.at.0, row), &mut edge.configs)
    else {
        return;
    };
    held.ending =
        Some((run.id, if fails { HostRunState::Failed } else { HostRunState::Succeeded }));
    if !fails {
        held.stamps.insert(order.name, order.stamp);
        held.stamps.retain(|_, stamp| !stamp.is_empty());
    }
    world.hang_up(host, 200);
}

/// Unless a failure halts the operation, a host that lacks its configuration is at least in the queue.
fn unfinished(state: &State, _: Timestamp) -> Option<String> {
    let tenant = name(TENANT);
    let is_member =
        |host: &&Host| host.state == HostState::Onboarded && host.meta.deletion.is_none();
    state.host_configs(&tenant).find_map(|(config, _)| {
        let key = (tenant.clone(), ObjectKind::Operation, HostConfig::operation_name(config));
        let Some(uid) = state.objects.get(&key).map(|row| row.meta.uid) else {
            return Some(format!("configuration {config} has no operation"));
        };
        if state.runs_in(&tenant, uid, HostRunState::Failed).next().is_some() {
            return None;
        }
        let hosts = connected_hosts(state).filter(|(of, _)| **of == tenant).map(|(_, host)| host);
        let forgotten = hosts.filter(is_member).find(|host| {
            state.config_standing(&tenant, config, host) == Some(ConfigStanding::Due)
                && host.runs.iter().all(|run| run.uid != uid || run.state.has_ended())
        })?;
        Some(format!("host {} lacks the configuration {config}", forgotten.meta.name))
    })
}
