//! Updates of a fleet that is larger than one step.

use crate::{ScriptRunner, control, growth_fleet as fleet, parse};
use model::{Command, RolloutPhase};

const ROWS: u32 = 4;

fn run(world: &mut ScriptRunner, line: &str) {
    fleet::run(world, line).unwrap_or_else(|error| panic!("{line}: {error}"));
}

/// Applies the command of a line with all its steps, and returns their number.
fn in_steps(world: &mut ScriptRunner, line: &str) -> usize {
    let (caller, command) = fleet::commands(world, line).unwrap().remove(0);
    let command = Command::InSteps { rows: ROWS, command: Box::new(command) };
    let events = fleet::apply(world, caller, &command).unwrap().events;
    assert!(!events.is_empty(), "{line} has no effect");
    let mut steps = 0;
    while let Some(step) = world.state.next_step(&fleet::acme(), ROWS) {
        fleet::apply(world, control(), &step).unwrap();
        steps += 1;
    }
    let violations = model::invariants::check(&world.state);
    assert!(violations.is_empty(), "{violations:#?}");
    steps
}

/// The phase of the rollout of `shop`, and the number of clusters that have its update.
fn progress(world: &ScriptRunner) -> (Option<RolloutPhase>, usize) {
    let (tenant, name) = (fleet::acme(), parse::name("shop").unwrap());
    let row = world.state.deployment(&tenant, &name).unwrap();
    let parts = world.state.deployment_clusters_of(&tenant, &name);
    let updated = parts.filter(|(_, part)| row.revision_on(part) == row.workload_revision);
    (row.rollout.as_ref().map(|rollout| rollout.phase), updated.count())
}

#[test]
fn only_large_waves_and_the_end_of_an_update_take_steps() {
    let mut world = fleet::build(10);
    assert!(
        in_steps(&mut world, "deploy acme/shop shop 2 select=fleet:all waves=1 ignore-windows") > 1
    );
    assert_eq!(progress(&world), (Some(RolloutPhase::Updating), 1));

    run(&mut world, "sync acme shop");
    run(&mut world, "report acme/h0000 shop/c0000/web/0 failed error=CRASHED attempt=3");
    assert_eq!(in_steps(&mut world, "advance-rollout acme/shop"), 0);
    assert_eq!(progress(&world), (Some(RolloutPhase::Held), 0));

    run(&mut world, "work");
    assert_eq!(in_steps(&mut world, "resume acme/shop"), 0);
    assert_eq!(in_steps(&mut world, "advance-rollout acme/shop"), 0);
    assert_eq!(progress(&world), (Some(RolloutPhase::Updating), 1));

    run(&mut world, "work");
    assert!(in_steps(&mut world, "advance-rollout acme/shop") > 1);
    assert_eq!(progress(&world), (Some(RolloutPhase::Updating), 11));
    let advance = "advance-rollout acme/shop";
    let (caller, early) = fleet::commands(&mut world, advance).unwrap().remove(0);
    let events = fleet::apply(&mut world, caller, &early).unwrap().events;
    assert!(events.is_empty(), "the last wave does not run yet");

    run(&mut world, "work");
    assert!(in_steps(&mut world, advance) > 1);
    assert_eq!(progress(&world), (None, 11));
}
