//! The limits of a tenant's history of tasks, which are too large for a golden script.

use crate::{ScriptRunner, growth_fleet as fleet, parse};
use model::{
    Command, Key, ObjectKind, ObjectSpec, Revision, Row, State, TaskKey, TaskOwner, TaskRun,
    TaskState, TaskTarget,
    limits::{TEMPORARY_TARGETS_KEPT, TENANT_RUNS_KEPT},
};
use std::sync::Arc;

fn key(owner: TaskOwner, cluster: &str) -> TaskKey {
    TaskKey::first(&fleet::acme(), &owner, Some(&parse::name(cluster).unwrap()))
}

fn task(name: &str) -> TaskOwner {
    TaskOwner::Task(parse::name(name).unwrap())
}

/// Loads the state again, with further rows.
fn add(world: &mut ScriptRunner, rows: impl Iterator<Item = (Key, Row)>) {
    let loaded = State::load(world.state.globals.clone(), world.state.rows().chain(rows));
    world.state = loaded;
}

#[test]
fn the_oldest_runs_that_nothing_needs_go_first() {
    let mut world = fleet::build(0);
    let report = |world: &mut ScriptRunner, run: u64, state: &str| {
        fleet::run(world, &format!("task-report acme/lab1 dump {state} run={run}")).unwrap();
    };
    report(&mut world, 1, "running");
    report(&mut world, 2, "succeeded");
    report(&mut world, 3, "succeeded");
    let needed = |state: &State| {
        let others = state.task_runs.iter().filter(|((key, _), _)| key.cluster.as_str() == "lab");
        others.filter(|((key, _), _)| key.owner != task("dump")).count()
    };
    assert_eq!(needed(&world.state), 2, "the setup of the database, and the migration");
    // With run 2, the tenant is at its limit.
    let mut newer = TaskRun { revision: Revision(u64::MAX), ..TaskRun::default() };
    newer.progress.state = TaskState::Succeeded;
    let (newer, other) = (Arc::new(newer), key(task("dump"), "other"));
    let numbers = 1..TENANT_RUNS_KEPT as u64;
    add(&mut world, numbers.map(|n| (Key::TaskRun(other.clone(), n), Row::TaskRun(newer.clone()))));
    report(&mut world, 4, "succeeded");
    let runs = world.state.task_runs_of(&key(task("dump"), "lab")).map(|(number, _)| number);
    assert_eq!(runs.collect::<Vec<_>>(), [1, 3, 4]);
    assert_eq!(needed(&world.state), 2);
}

#[test]
fn a_temporary_task_goes_when_newer_ones_need_its_targets() {
    let mut world = fleet::build(0);
    let finish = |world: &mut ScriptRunner, name: &str| {
        let line = format!("task acme/{name} v1 to=lab");
        let (caller, mut command) = fleet::commands(world, &line).unwrap().remove(0);
        if let Command::ApplyObject { spec, .. } = &mut command
            && let ObjectSpec::Task(own) = &mut **spec
        {
            own.temporary = true;
        }
        fleet::apply(world, caller, &command).unwrap();
        fleet::run(world, "work").unwrap();
        let tenant = fleet::acme();
        let all = world.state.objects_of(&tenant, ObjectKind::Task);
        all.map(|row| row.meta.name.to_string()).collect::<Vec<_>>().join(" ")
    };
    finish(&mut world, "git");
    fleet::run(&mut world, "source apply acme/stores c2 task/git").unwrap();
    finish(&mut world, "first");
    assert_eq!(finish(&mut world, "large"), "dump first git large");
    // With the next task, `large` fills the limit.
    let ended = Arc::new(TaskTarget { state: TaskState::Succeeded, ..TaskTarget::default() });
    let keys = (2..TEMPORARY_TARGETS_KEPT).map(|n| key(task("large"), &format!("gone{n:05}")));
    add(&mut world, keys.map(|key| (Key::Task(key), Row::Task(ended.clone()))));
    assert_eq!(finish(&mut world, "last"), "dump git large last");
}
