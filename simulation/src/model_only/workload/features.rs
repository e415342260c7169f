//! Features that a third of the seeds add to the workload. They all change the same packages, deployments and
//! hosts, so that they meet. The other seeds and the scenarios draw no number for them.

#[cfg(test)]
mod tests;

use crate::model_only::{
    ledger::{EPOCH_MS, Proposer},
    simulation::ModelSimulation,
};
use crate::names::{draft, name};
use crate::rng::Rng;
use model::{
    Application, Caller, CatalogEntry, Command, Contact, DeploymentSpec, Host, Name, ObjectSpec,
    State, Timestamp,
};

/// Each feature with its share of the requests. A weight of 0 switches the whole feature off.
///
/// A change of this list changes the draws of seeds in `bugs.json`, so add new features to [`LATER_FEATURES`].
const FEATURES: &[(Feature, u64)] = &[
    (super::routes::FEATURE, 2),
    (super::named_volumes::FEATURE, 1),
    (super::regions::FEATURE, 3),
    (super::metered_hosts::FEATURE, 2),
    (super::providers::FEATURE, 1),
    (super::windows::FEATURE, 3),
    (super::operations::FEATURE, 2),
    (super::migrations::FEATURE, 2),
    (super::databases::FEATURE, 2),
    (super::stop_after::FEATURE, 1),
    (super::restores::FEATURE, 1),
    (super::restarts::FEATURE, 1),
];

/// The features that half of those seeds add to the others.
const LATER_FEATURES: &[(Feature, u64)] = &[
    (super::kubernetes::FEATURE, 4),
    (super::alerts::FEATURE, 2),
    (super::log_sinks::FEATURE, 1),
    (super::people::FEATURE, 1),
    (super::forwards::FEATURE, 1),
    (super::git_sources::FEATURE, 2),
    (super::steps::FEATURE, 1),
    (super::site_secrets::FEATURE, 2),
    (super::backups::FEATURE, 6),
    (super::pins::FEATURE, 2),
    (super::site_services::FEATURE, 1),
    (super::host_configs::FEATURE, 3),
    (super::claims::FEATURE, 4),
    (super::rehearsals::FEATURE, 1),
];

/// The random stream that chooses the seeds.
const SEED_STREAM: u64 = 24;
/// The random stream that chooses the seeds with the later features. It chooses none of `bugs.json`.
const LATER_SEED_STREAM: u64 = 26;
/// The random stream of the requests.
const REQUEST_STREAM: u64 = 2;
/// The tenant that uses the features.
pub(super) const TENANT: &str = "acme";

type ChangePackage = fn((u64, u64), &mut Application, &mut CatalogEntry);
type DrawRequest = fn(&mut Rng, &State, Timestamp) -> Option<Command>;
type PlanTenant = fn(&State, &Name, Timestamp) -> Vec<Command>;
type FindUnfinished = fn(&State, Timestamp) -> Option<String>;

/// The parts that a feature adds to a run.
pub(super) struct Feature {
    pub(super) name: &'static str,
    /// Creates resources before the packages.
    pub(super) found: fn() -> Vec<Command>,
    /// Changes a package, given its number and version.
    pub(super) package: ChangePackage,
    /// Changes a deployment that a user is about to apply.
    pub(super) deployment: fn(&mut Rng, &mut DeploymentSpec),
    /// Draws a user's request.
    pub(super) request: DrawRequest,
    /// Does an operator's work that is no request.
    pub(super) by_hand: fn(&mut ModelSimulation),
    /// Plans what the tenant's actor proposes beside the planner's commands.
    pub(super) plan: PlanTenant,
    /// Does the agent's part once a second, given the node of its session and its host.
    pub(super) work: fn(&mut ModelSimulation, usize, usize),
    /// Names work that has to end before the run has converged.
    pub(super) unfinished: FindUnfinished,
}

impl Feature {
    /// A feature that adds nothing.
    pub(super) const EMPTY: Self = Self {
        name: "",
        found: Vec::new,
        package: |_, _, _| {},
        deployment: |_, _| {},
        request: |_, _, _| None,
        by_hand: |_| {},
        plan: |_, _, _| Vec::new(),
        work: |_, _, _| {},
        unfinished: |_, _| None,
    };
}

fn is_chosen(seed: u64) -> bool {
    Rng::of(seed ^ (SEED_STREAM << 32), 0).permille(333)
}

fn has_later_features(seed: u64) -> bool {
    is_chosen(seed) && Rng::of(seed ^ (LATER_SEED_STREAM << 32), 0).permille(500)
}

/// Creates or updates a resource of a simple kind.
pub(super) fn apply_object(object: &str, spec: ObjectSpec) -> Command {
    Command::ApplyObject { tenant: name(TENANT), draft: draft(object), spec: Box::new(spec) }
}

/// One of the tenant's deployments.
pub(super) fn some_deployment(rng: &mut Rng, state: &State) -> Option<Name> {
    let tenant = name(TENANT);
    let all: Vec<Name> = state.deployments_of(&tenant).map(|row| row.meta.name.clone()).collect();
    rng.pick(&all).cloned()
}

/// One of the tenant's hosts.
pub(super) fn some_host<'a>(rng: &mut Rng, state: &'a State) -> Option<&'a Host> {
    let own = state.hosts.iter().filter(|(at, _)| at.0.as_str() == TENANT);
    let all: Vec<&Host> = own.map(|(_, row)| row).collect();
    rng.pick(&all).copied()
}

/// The hosts that have a session, each with its tenant.
pub(super) fn connected_hosts(state: &State) -> impl Iterator<Item = (&Name, &Host)> {
    let all = state.hosts.iter().map(|(at, row)| (&at.0, row));
    all.filter(|(_, row)| matches!(row.contact, Contact::Connected { .. }))
}

impl ModelSimulation {
    /// The features of this run, with their weights.
    fn features(&self) -> impl Iterator<Item = &'static (Feature, u64)> + use<> {
        let is_on = self.settings.scenario.is_none()
            && !self.settings.bad_updates
            && is_chosen(self.settings.seed);
        let breaks = self.settings.breaking_change.is_some();
        let later = if has_later_features(self.settings.seed) { LATER_FEATURES } else { &[] };
        FEATURES.iter().chain(later).filter(move |(feature, weight)| {
            if breaks {
                feature.name == super::operations::FEATURE.name
            } else {
                is_on && *weight > 0
            }
        })
    }

    /// Whether this run has a feature.
    pub(super) fn has_feature(&self, name: &str) -> bool {
        self.features().any(|(feature, _)| feature.name == name)
    }

    /// The commands that come before the packages.
    pub(super) fn feature_foundations(&self) -> Vec<Command> {
        self.features().flat_map(|(feature, _)| (feature.found)()).collect()
    }

    /// Lets the features change a package of their tenant.
    pub(super) fn with_features(&self, mut command: Command, numbers: (u64, u64)) -> Command {
        if let Command::ApplyPackage { tenant, applications, catalog, .. } = &mut command
            && tenant.as_str() == TENANT
            && let Some(application) = applications.first_mut()
        {
            for (feature, _) in self.features() {
                (feature.package)(numbers, application, &mut catalog.0);
            }
        }
        command
    }

    /// Lets the features change a deployment of their tenant.
    pub(super) fn add_features(&mut self, command: &mut Command) {
        if let Command::ApplyDeployment { tenant, spec, .. } = command
            && tenant.as_str() == TENANT
        {
            for (feature, _) in self.features() {
                (feature.deployment)(&mut self.rng, spec);
            }
        }
    }

    /// Sends two requests about features.
    pub(super) fn feature_act(&mut self, number: u64) {
        self.drawn(REQUEST_STREAM, number, |world| {
            for _ in 0..2 {
                let Some((feature, command)) = world.feature_request() else { continue };
                world.trace.line(world.now, || format!("act {number}: {feature}: {command:?}"));
                world.ask(command, false);
            }
        });
    }

    fn feature_request(&mut self) -> Option<(&'static str, Command)> {
        let mut lots: Vec<&'static Feature> = Vec::new();
        for (feature, weight) in self.features() {
            lots.extend((0..*weight).map(|_| feature));
        }
        let feature = *self.rng.pick(&lots)?;
        (feature.by_hand)(self);
        let state = &self.nodes.iter().max_by_key(|node| node.applied)?.state;
        let command = (feature.request)(&mut self.rng, state, Timestamp(EPOCH_MS + self.now))?;
        Some((feature.name, command))
    }

    /// The commands that the features plan for a tenant.
    pub(crate) fn feature_plans(
        &self,
        state: &State,
        tenant: &Name,
        now: Timestamp,
    ) -> Vec<Command> {
        self.features().flat_map(|(feature, _)| (feature.plan)(state, tenant, now)).collect()
    }

    /// Lets an agent follow the state of its node, while it reaches that node.
    pub(crate) fn feature_work(&mut self, host: usize) {
        for (feature, _) in self.features() {
            let Some(node) = self.serving_node(host) else { return };
            (feature.work)(self, node, host);
        }
    }

    fn serving_node(&self, host: usize) -> Option<usize> {
        let agent = self.hosts[host].agent.as_ref().filter(|agent| agent.heard)?;
        let (connection, _) = agent.link.connection?;
        let link = self.network.connections.get(&connection)?;
        let node = &self.nodes[link.node];
        let is_open = !link.broken && node.up && node.incarnation == link.server;
        (is_open && self.network.reach(host, link.node)).then_some(link.node)
    }

    /// Proposes an agent's report. It may get lost, so the agent repeats it until the state has it.
    pub(super) fn report_as_agent(&mut self, node: usize, host: usize, report: Command) {
        let (tenant, host) = self.hosts[host].at.clone();
        self.propose(node, (Caller::Agent { tenant, host }, report), Proposer::Background);
    }

    /// Why the features keep a run from having converged.
    pub(crate) fn unfinished_feature(&self, state: &State) -> Option<String> {
        self.features().next()?;
        // No node's clock is behind `now`.
        let now = Timestamp(EPOCH_MS + self.now);
        let tenant = name(TENANT);
        for time in [now, self.soon(state)] {
            if let Some(command) = self.feature_plans(state, &tenant, time).first() {
                return Some(format!("there is still {command:?} to do"));
            }
        }
        self.features().find_map(|(feature, _)| (feature.unfinished)(state, now))
    }
}
