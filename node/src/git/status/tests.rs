//! A source that manages the deployment of a small fleet whose agents the test plays.

mod host_config;
mod readers;

use super::{Present, status_of};
use crate::changes::drift;
use api::{
    json::Schema,
    v1::{
        self,
        CommitState::{self, Held, Rejected, Running, Superseded, Updating, Waiting},
    },
};
use model::{
    Caller, Command, CommitInfo, CommitResult, DeploymentSpec, GitSource, InventoryItem,
    ManagedKey, ObjectKind, ObjectSpec, SourceCommand, SourceGuard, SourceStep, Targets, TaskKey,
    TaskOwner, TaskTarget, Value,
};
use node_core::testing::{digest, draft, name};
use node_fleet::testing::{Fleet, shop};

const SHOP: &str = "tenants/acme/deployments/shop";
const NAMED: &str = "/spec/overrides/web/env/MODE\n/spec/package\n/spec/strategy/waves\n/spec/targets\n/spec/version";

fn source(path: &str) -> Command {
    let url = "https://git.example.com/fleet.git".to_owned();
    let spec =
        ObjectSpec::GitSource(GitSource { url, path: path.to_owned(), ..Default::default() });
    Command::ApplyObject { tenant: name("acme"), draft: draft("stores"), spec: Box::new(spec) }
}

/// The deployment as its manifest applies it, with a further change.
fn manifest(mode: &str, change: impl FnOnce(&mut DeploymentSpec)) -> Command {
    let mut command = shop(mode);
    let Command::ApplyDeployment { draft, spec, .. } = &mut command else { unreachable!() };
    draft.annotations.insert("muster/applied-fields".to_owned(), NAMED.to_owned());
    change(spec);
    command
}

fn add_variable(spec: &mut DeploymentSpec) {
    let env = &mut spec.overrides.get_mut(&name("web")).unwrap().env;
    env.insert("DEBUG".to_owned(), Value::Literal("1".to_owned()));
}

fn info(digit: &str) -> CommitInfo {
    CommitInfo { id: digit.repeat(40), ..Default::default() }
}

/// Proposes the commands of a commit, and the step that records it.
fn record(
    fleet: &mut Fleet,
    mut commands: Vec<Command>,
    step: impl FnOnce(SourceGuard) -> SourceStep,
) {
    let (tenant, source) = (name("acme"), name("stores"));
    let step = step(fleet.state.source_guard(&tenant, &source).unwrap());
    let caller =
        Caller::Source { tenant: tenant.clone(), source: source.clone(), commit: "a".repeat(40) };
    commands.push(Command::Source(Box::new(SourceCommand { tenant, source, step })));
    fleet.must(caller, Command::Batch(commands));
}

/// Applies a commit. Without a `change` it is unrelated to the deployment.
fn commit(fleet: &mut Fleet, digit: &str, change: Option<Command>, removals: &[&str]) {
    let item = InventoryItem {
        key: ManagedKey::Deployment(name("shop")),
        file: "shop.yaml".to_owned(),
        fingerprint: digest(1),
        applied: change.is_some(),
    };
    let is_kept = !matches!(change, Some(Command::DeleteDeployment { .. }));
    record(fleet, Vec::from_iter(change), |guard| SourceStep::Apply {
        guard,
        commit: info(digit),
        inventory: Vec::from_iter(is_kept.then_some(item)),
        removals: removals.iter().map(|text| (*text).to_owned()).collect(),
        approval: None,
        warnings: Vec::new(),
    });
}

/// A fleet that runs commit `a`.
fn following() -> Fleet {
    let mut fleet = Fleet::running();
    fleet.must(Caller::System, source("stores"));
    commit(&mut fleet, "a", Some(manifest("one", |_| {})), &[]);
    assert_eq!(states(&fleet), [Running]);
    fleet
}

fn status(fleet: &Fleet) -> v1::SourceStatus {
    status_after(fleet, None)
}

fn status_after(fleet: &Fleet, outage_end: Option<model::Timestamp>) -> v1::SourceStatus {
    let present = Present { state: &fleet.state, now: fleet.now, outage_end };
    status_of(&Schema::load().unwrap(), present, &name("acme"), &name("stores")).unwrap()
}

fn states(fleet: &Fleet) -> Vec<CommitState> {
    status(fleet).commits.iter().map(v1::SourceCommit::state).collect()
}

#[track_caller]
fn assert_newest(fleet: &Fleet, state: CommitState, words: &str) {
    let newest = status(fleet).commits.remove(0);
    assert!(newest.state() == state && newest.detail.contains(words), "{newest:?}");
}

fn drifted(fleet: &Fleet) -> Vec<String> {
    let all = status(fleet).drift.into_iter().flat_map(|drift| drift.changes);
    all.map(|change| change.field).collect()
}

fn finish_update(fleet: &mut Fleet) {
    (0..4).for_each(|_| fleet.settle(|_| false));
}

#[test]
fn commit_runs_only_when_all_sites_in_contact_have_it() {
    let mut fleet = following();
    commit(&mut fleet, "b", Some(manifest("two", |_| {})), &[]);
    assert_eq!(states(&fleet), [Updating, Superseded]);
    fleet.settle(|_| false);
    assert_newest(&fleet, Updating, "wave");
    finish_update(&mut fleet);
    assert_eq!(states(&fleet), [Running, Superseded]);
    fleet.lose("h07", 1_000);
    assert_newest(&fleet, Running, "out of contact");
}

#[test]
fn failed_update_holds_unrelated_commits_too() {
    let mut fleet = following();
    fleet.crashed = model::Phase::Failed;
    commit(&mut fleet, "b", Some(manifest("two", |_| {})), &[]);
    fleet.settle(|_| true);
    assert_newest(&fleet, Held, "rolled back");
    fleet.settle(|_| false);
    commit(&mut fleet, "c", None, &[]);
    assert_newest(&fleet, Held, "rolled back");
}

#[test]
fn fields_that_the_manifest_omits_are_drift_too_and_a_problem() {
    let mut fleet = following();
    fleet.user(manifest("one", add_variable));
    assert_eq!(drifted(&fleet), ["spec.overrides.web.env.DEBUG"]);
    assert!(fleet.view().causes().present.contains_key("gitsources/stores/drift"));
    fleet.user(manifest("by hand", |_| {}));
    assert_eq!(drifted(&fleet), ["spec.overrides.web.env.MODE"]);
    assert_newest(&fleet, Held, "operator:ann");
    assert!(drift::warning(&fleet.state, SHOP).unwrap().message.contains("shop.yaml"));
    assert_eq!(drift::warning(&fleet.state, "tenants/acme/clusters/c01"), None);
    for (field, words) in
        [("spec.stopped", "leave this change alone"), ("spec.version", "may undo")]
    {
        let changes = vec![api::v1::FieldChange { field: field.to_owned(), ..Default::default() }];
        let outcome = api::v1::Outcome { resource: SHOP.to_owned(), changes, ..Default::default() };
        assert!(drift::warnings(&fleet.state, &[outcome])[0].message.contains(words), "{field}");
    }
}

#[test]
fn rollback_to_a_field_that_git_has_dropped_is_drift() {
    let mut fleet = following();
    commit(&mut fleet, "b", Some(manifest("one", add_variable)), &[]);
    commit(&mut fleet, "c", Some(manifest("one", |_| {})), &[]);
    fleet.user(manifest("one", add_variable));
    assert_eq!(drifted(&fleet), ["spec.overrides.web.env.DEBUG"]);
    assert_newest(&fleet, Held, "differs from Git");
}

#[test]
fn manual_stop_is_no_drift_but_holds_the_commit() {
    let mut fleet = following();
    fleet.user(manifest("one", |spec| spec.stopped = true.into()));
    assert_eq!(status(&fleet).drift, []);
    assert!(!fleet.view().causes().present.contains_key("gitsources/stores/drift"));
    assert_newest(&fleet, Held, "stopped by hand");
}

#[test]
fn removals_count_until_their_jobs_are_gone() {
    let mut fleet = following();
    let one_site =
        |spec: &mut DeploymentSpec| spec.targets = Targets::Clusters([name("c01")].into());
    commit(&mut fleet, "b", Some(manifest("one", one_site)), &["web leaves 11 clusters"]);
    assert_newest(&fleet, Updating, "yet to stop on host h02 of cluster c02");
    let request = v1::DeleteRequest { resource: SHOP.to_owned(), ..Default::default() };
    let delete = api::convert::command::delete(v1::Kind::Deployment, &request).unwrap();
    commit(&mut fleet, "c", Some(delete), &["web leaves 1 cluster"]);
    assert_newest(&fleet, Updating, "is being deleted");
}

/// Puts these changes into the record of the first commit, and a target of a task that does not exist on a cluster.
fn with_deleted_task(changes: Vec<ManagedKey>, created: model::Revision) -> Fleet {
    let mut fleet = following();
    commit(&mut fleet, "b", None, &[]);
    let (tenant, source) = (name("acme"), name("stores"));
    let mut sync = fleet.state.source_sync(&tenant, &source).unwrap().clone();
    let CommitResult::Applied { changed, .. } = &mut sync.commits[1].result else { unreachable!() };
    *changed = changes;
    fleet.state.syncs.put((tenant.clone(), source), sync);
    assert_eq!(states(&fleet), [Running, Superseded]);
    let target = TaskKey::first(&tenant, &TaskOwner::Task(name("backup")), Some(&name("c03")));
    let of = model::Uid { revision: created, ordinal: 0 };
    fleet.state.tasks.put(target, TaskTarget { of, ..Default::default() });
    fleet.state = model::State::load(fleet.state.globals.clone(), fleet.state.rows());
    fleet
}

#[test]
fn deleted_task_counts_while_a_host_has_it() {
    let (before, after) = (model::Revision(1), model::Revision(u64::MAX));
    let task = ManagedKey::Object(ObjectKind::Task, name("backup"));
    let hosts = |number: usize| -> Vec<ManagedKey> {
        (0..number).map(|n| ManagedKey::Host(name(&format!("h{n:02}")))).collect()
    };
    let most = model::limits::COMMIT_CHANGES_KEPT;
    for changes in [vec![task], hosts(most)] {
        let fleet = with_deleted_task(changes, before);
        assert_newest(&fleet, Updating, "task backup is still on cluster c03");
    }
    // The record is complete, or the task is newer than the commit: somebody else has deleted it.
    for (changes, created) in [(hosts(most - 1), before), (hosts(most), after)] {
        assert_eq!(states(&with_deleted_task(changes, created)), [Running, Superseded]);
    }
}

#[test]
fn commit_at_the_production_gate_does_not_run() {
    let policy = |mode| {
        let policy = model::Policy { mode, all_packages: true, ..Default::default() };
        let spec = Box::new(ObjectSpec::Policy(policy));
        Command::ApplyObject { tenant: name("acme"), draft: draft("production"), spec }
    };
    let production = |cluster: &str, members: &[&str]| {
        let mut draft = draft(cluster);
        draft.labels.insert("kind".to_owned(), "shop".to_owned());
        let members = members.iter().copied().map(name).collect();
        let spec = model::ClusterSpec {
            environment: Some(name("production")),
            members,
            ..Default::default()
        };
        Command::ApplyCluster { tenant: name("acme"), draft, spec }
    };
    let mut fleet = following();
    fleet.user(production("c01", &["h01"]));
    fleet.user(policy(model::PolicyMode::Enforce));
    // The version runs there already, so nothing waits.
    assert!(fleet.state.deployment(&name("acme"), &name("shop")).unwrap().flag().is_some());
    assert_eq!(states(&fleet), [Running]);
    fleet.user(production("c13", &[]));
    assert_newest(&fleet, Updating, "c13");
}

#[test]
fn changed_source_does_not_run_its_old_commit() {
    let mut fleet = following();
    fleet.must(Caller::System, source("other"));
    assert!(status(&fleet).pending);
    assert_eq!(states(&fleet), [Updating]);
}

#[test]
fn problems_keep_their_keys_and_the_applied_commit_keeps_running() {
    let mut fleet = following();
    let keys = |fleet: &Fleet| Vec::from_iter(fleet.view().causes().present.into_keys());
    record(&mut fleet, Vec::new(), |guard| SourceStep::Wait {
        guard,
        commit: info("b"),
        plan_id: "plan".to_owned(),
        removals: vec!["web leaves 12 clusters".to_owned()],
        warnings: Vec::new(),
    });
    assert_eq!(states(&fleet), [Waiting, Running]);
    assert_eq!(keys(&fleet), ["gitsources/stores/waiting"]);
    for digit in ["c", "d"] {
        let (commit, errors) = (info(digit), vec![Default::default()]);
        record(&mut fleet, Vec::new(), |guard| SourceStep::Reject {
            guard,
            commit,
            errors,
            total: 1,
        });
        assert_eq!(keys(&fleet), ["gitsources/stores/rejected"]);
    }
    assert_eq!(states(&fleet), [Rejected, Rejected, Superseded, Running]);
    let problem = Some(("UNREACHABLE".to_owned(), "no answer".to_owned()));
    record(&mut fleet, Vec::new(), |guard| SourceStep::Poll { guard, problem });
    assert_eq!(keys(&fleet), ["gitsources/stores/rejected", "gitsources/stores/unreadable"]);
}
