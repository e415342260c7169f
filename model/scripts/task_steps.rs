//! Tasks and operations that reach a fleet in steps, with reports of hosts in between.

use crate::{ScriptRunner, control, growth_fleet as fleet, parse};
use model::{Command, HostRunState, ObjectKind, TaskCounts, TaskOwner, TaskState};

const ROWS: u32 = 4;
/// The blue clusters in a fleet of ten.
const BLUE: u64 = 9;

fn run(world: &mut ScriptRunner, line: &str) {
    fleet::run(world, line).unwrap_or_else(|error| panic!("{line}: {error}"));
}

/// Applies the command of a line, and leaves its steps to the caller.
fn begin(world: &mut ScriptRunner, line: &str) {
    let (caller, command) = fleet::commands(world, line).unwrap().remove(0);
    let command = Command::InSteps { rows: ROWS, command: Box::new(command) };
    fleet::apply(world, caller, &command).unwrap();
    assert!(world.state.next_step(&fleet::acme(), ROWS).is_some(), "{line} needs no steps");
}

/// Takes all steps, and calls `before` ahead of each.
fn finish(world: &mut ScriptRunner, mut before: impl FnMut(&mut ScriptRunner)) {
    while let Some(step) = world.state.next_step(&fleet::acme(), ROWS) {
        before(world);
        fleet::apply(world, control(), &step).unwrap();
    }
    let violations = model::invariants::check(&world.state);
    assert!(violations.is_empty(), "{violations:#?}");
}

fn counts(world: &ScriptRunner) -> TaskCounts {
    world.state.task_counts(&fleet::acme(), &TaskOwner::Task(parse::name("all").unwrap()))
}

#[test]
fn a_task_is_not_finished_before_its_last_target_exists() {
    let mut world = fleet::build(10);
    begin(&mut world, "task acme/all v1");
    finish(&mut world, |world| {
        run(world, "work");
        assert!(!counts(world).is_finished());
    });
    run(&mut world, "work");
    assert_eq!(counts(&world).of(&[TaskState::Succeeded]), BLUE);
    assert!(counts(&world).is_finished());
}

#[test]
fn a_host_cannot_start_a_task_whose_cancellation_is_on_its_way() {
    let mut world = fleet::build(10);
    run(&mut world, "task acme/all v1");
    begin(&mut world, "tasks cancel acme/all");
    let claim = fleet::run(&mut world, "task-report acme/h0009 all running");
    assert!(claim.unwrap_err().to_string().contains("STALE_REPORT"));
    finish(&mut world, |_| {});
    assert_eq!(counts(&world).of(&[TaskState::Cancelled]), BLUE);
}

#[test]
fn a_host_cannot_start_a_task_whose_halt_is_on_its_way() {
    let mut world = fleet::build(10);
    run(&mut world, "task acme/all v1 failures=0");
    begin(&mut world, "task-report acme/h0001 all failed");
    let claim = fleet::run(&mut world, "task-report acme/h0009 all running");
    assert!(claim.unwrap_err().to_string().contains("STALE_REPORT"));
    finish(&mut world, |world| assert!(!counts(world).is_finished()));
    assert_eq!(counts(&world).of(&[TaskState::Skipped]), BLUE - 1);
    assert!(counts(&world).is_finished());
}

#[test]
fn a_failure_that_a_retry_has_not_reached_does_not_halt_it() {
    let mut world = fleet::build(10);
    run(&mut world, "task acme/all v1 failures=0");
    run(&mut world, "task-report acme/h0009 all failed");
    assert_eq!(counts(&world).of(&[TaskState::Skipped]), BLUE - 1);
    begin(&mut world, "tasks retry acme/all");
    finish(&mut world, |_| {});
    assert_eq!(counts(&world).of(&[TaskState::Pending]), BLUE);
}

#[test]
fn a_queue_that_cannot_start_ends_in_steps() {
    let mut world = fleet::build(10);
    run(&mut world, "task acme/all v1 parallel=1 deadline=1m");
    begin(&mut world, "tasks cancel acme/all");
    let mut cancelled = 0;
    finish(&mut world, |world| {
        let before = std::mem::replace(&mut cancelled, counts(world).of(&[TaskState::Cancelled]));
        assert!(cancelled - before <= u64::from(ROWS), "one step took the whole queue");
    });
    assert_eq!(counts(&world).of(&[TaskState::Cancelled]), BLUE);
    run(&mut world, "tasks retry acme/all");
    run(&mut world, "tick 2m");
    begin(&mut world, "advance-time acme");
    finish(&mut world, |_| {});
    assert_eq!(counts(&world).of(&[TaskState::Expired]), BLUE);
}

#[test]
fn a_deleted_task_loses_its_targets_on_removed_clusters_too() {
    let mut world = fleet::build(10);
    for line in ["task acme/all v1", "work", "delete cluster acme/c0009", "work"] {
        run(&mut world, line);
    }
    assert!(world.state.cluster(&fleet::acme(), &parse::name("c0009").unwrap()).is_none());
    begin(&mut world, "delete task acme/all");
    finish(&mut world, |_| {});
    assert_eq!(counts(&world).total(), 0);
}

#[test]
fn an_operation_begins_once_it_has_the_hosts_of_its_first_moment() {
    let mut world = fleet::build(10);
    let join = |world: &mut ScriptRunner, host: &str| {
        run(world, &format!("use-token join secret=a host={host}"));
        run(world, &format!("connect acme/{host}"));
    };
    join(&mut world, "alone");
    run(&mut world, "host acme/late");
    begin(&mut world, r#"operation acme/all {"action":"reboot","parallel":5}"#);
    run(&mut world, "tick 1s");
    join(&mut world, "late");
    finish(&mut world, |world| run(world, "operate acme/all"));
    let at = (fleet::acme(), ObjectKind::Operation, parse::name("all").unwrap());
    let uid = world.state.objects.get(&at).unwrap().meta.uid;
    // Beside the ten, `lab1` and `alone`.
    assert_eq!(world.state.operation_counts(&at.0, uid), [(HostRunState::Waiting, 12)].into());
    begin(&mut world, "delete operation acme/all");
    finish(&mut world, |_| {});
    assert_eq!(world.state.operation_counts(&at.0, uid), [(HostRunState::Skipped, 12)].into());
}
