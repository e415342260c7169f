//! Git sources: nodes that lag behind apply commits at the same time, while users change the same resources by hand.

use super::features::{Feature, TENANT, apply_object, some_deployment};
use crate::{
    model_only::{ledger::Proposer, simulation::ModelSimulation},
    names::name,
    rng::Rng,
};
use model::{
    Caller, Command, CommitInfo, Digest, GitSource, InventoryItem, ManagedKey, Name, ObjectKind,
    ObjectSpec, Route, SourceCommand, SourceStep, State, Timestamp,
};

pub(super) const FEATURE: Feature =
    Feature { name: "Git sources", found, request, by_hand, ..Feature::EMPTY };

const SOURCES: [&str; 2] = ["stores", "labs"];

fn found() -> Vec<Command> {
    SOURCES.into_iter().map(create).collect()
}

fn create(source: &str) -> Command {
    let url = "https://git.example.com/fleet.git".to_owned();
    apply_object(source, ObjectSpec::GitSource(GitSource { url, ..GitSource::default() }))
}

fn command_of(source: &Name, step: SourceStep) -> Command {
    Command::Source(Box::new(SourceCommand { tenant: name(TENANT), source: source.clone(), step }))
}

fn request(rng: &mut Rng, state: &State, _: Timestamp) -> Option<Command> {
    let (tenant, source) = (name(TENANT), name(SOURCES[rng.index(SOURCES.len())]));
    Some(match rng.below(6) {
        0 => Command::DeleteObject { tenant, kind: ObjectKind::GitSource, name: source },
        1 => command_of(&source, SourceStep::Request { reset: rng.permille(500) }),
        _ => {
            let commit = state.source_sync(&tenant, &source)?.commits.first()?.info.id.clone();
            let approve = SourceStep::Approve { commit, plan_id: String::new(), keep: false };
            command_of(&source, approve)
        }
    })
}

/// Two nodes fetch the same source. The ids of commits rise with the time of the fetch, which the oracle relies on.
fn by_hand(world: &mut ModelSimulation) {
    let own = SOURCES[world.rng.index(SOURCES.len())];
    let up: Vec<usize> = (0..world.nodes.len()).filter(|node| world.nodes[*node].up).collect();
    for number in 0..2 {
        let Some(node) = world.rng.pick(&up).copied() else { return };
        let id = format!("{:016}", world.now * 2 + number);
        let (tenant, source) = (name(TENANT), name(own));
        let proposal = match commit(&mut world.rng, &world.nodes[node].state, &source, &id) {
            Some(command) => (Caller::Source { tenant, source, commit: id }, command),
            None => (Caller::System, create(own)),
        };
        world.propose(node, proposal, Proposer::Background);
    }
}

/// A commit with a deployment as it is, and a route to it. `None` if the source is deleted.
fn commit(rng: &mut Rng, state: &State, source: &Name, id: &str) -> Option<Command> {
    let tenant = name(TENANT);
    let guard = state.source_guard(&tenant, source)?;
    let commit = CommitInfo { id: id.to_owned(), ..CommitInfo::default() };
    let (removals, warnings) = (Vec::new(), Vec::new());
    let Some(deployment) = some_deployment(rng, state).filter(|_| rng.permille(800)) else {
        let wait = SourceStep::Wait { guard, commit, plan_id: String::new(), removals, warnings };
        return Some(command_of(source, wait));
    };
    let route = Route {
        host: "git.example.com".to_owned(),
        path: format!("/{source}"),
        deployment: deployment.clone(),
        application: Some(name("web")),
        port: name("http"),
        strip_prefix: false,
        tls_secret: None,
    };
    let item = |key: ManagedKey, applied: bool| InventoryItem {
        key,
        file: "fleet.yaml".to_owned(),
        fingerprint: Digest::default(),
        applied,
    };
    let inventory = vec![
        item(ManagedKey::Deployment(deployment), false),
        item(ManagedKey::Object(ObjectKind::Route, source.clone()), true),
    ];
    let apply = SourceStep::Apply { guard, commit, inventory, removals, approval: None, warnings };
    let route = apply_object(source.as_str(), ObjectSpec::Route(route));
    Some(Command::Batch(vec![route, command_of(source, apply)]))
}
