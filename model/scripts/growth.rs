//! Counts the rows that each kind of command reads and writes in a fleet of 100 clusters and in one of 1,000, and fails
//! if a count grows faster than the change. `--nocapture` prints all counts.
//!
//! The counters exist only with the feature `planted-bugs`, which a build of the whole workspace has.

use crate::{
    ScriptRunner,
    growth_fleet::{self as fleet, apply},
    growth_kinds::{self as kinds, EXEMPT},
    parse::ParseResult,
};
use model::{Caller, Command, DueHosts, Maintenance, ObjectKind, Row, RowCount};
use std::{
    collections::BTreeSet,
    fmt::Write as _,
    hash::{Hash, Hasher},
};

/// Rows of one step. It is small, so that both fleets need several steps.
const STEP_ROWS: u32 = 32;
/// Accesses by which a constant count may differ between the fleets.
const SLACK: u64 = 16;
/// The factor by which a linear count may grow in a fleet of ten times the size.
const LINEAR: u64 = 13;

/// Each paragraph begins on a fork of the fleet. A line is a command of the golden scripts after one of these words:
///
/// | word | reads | writes |
/// |---|---|---|
/// | `one` | constant | constant |
/// | `scan` | linear, for the reason in the comment above it | constant |
/// | `steps` | linear, in all steps together | constant in each step |
/// | `fleet` | linear | linear, for the reason in the comment above it |
/// | `setup` | not counted | not counted |
const CASES: &str = include_str!("growth.txt");

fn fork(world: &ScriptRunner) -> ScriptRunner {
    ScriptRunner { state: world.state.clone(), time: world.time, ..ScriptRunner::new() }
}

/// Counts the bytes of the values that it hashes.
struct ByteCount(u64);

impl Hasher for ByteCount {
    fn write(&mut self, bytes: &[u8]) {
        self.0 += bytes.len() as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The accesses of a command with all its steps.
#[derive(Clone, Copy, Default)]
struct Cost {
    read: u64,
    written: u64,
    /// The most writes of one step.
    step: u64,
    /// The longest row that a step writes, in units of 100 bytes. A row that grows with the fleet makes the steps
    /// quadratic, unless it is written once, like a list of clusters.
    length: u64,
}

impl Cost {
    /// Applies a command, and adds its accesses.
    fn add(
        &mut self,
        world: &mut ScriptRunner,
        caller: Caller,
        command: &Command,
    ) -> ParseResult<()> {
        let before = RowCount::so_far();
        let applied = apply(world, caller, command)?;
        let RowCount { read, written } = RowCount::since(before);
        self.read += read;
        self.written += written;
        self.step = self.step.max(written);
        for row in applied.changes.iter().filter_map(|change| change.after.as_ref()) {
            if matches!(command, Command::ContinueWork { .. })
                && !matches!(row, Row::ClusterList(_))
            {
                let mut bytes = ByteCount(0);
                row.hash(&mut bytes);
                self.length = self.length.max(bytes.finish() / 100);
            }
        }
        if applied.events.is_empty() { Err("it has no effect".into()) } else { Ok(()) }
    }
}

/// Applies the command of a line as a node would, and notes its kinds.
fn measure(
    world: &mut ScriptRunner,
    line: &str,
    seen: &mut BTreeSet<&'static str>,
) -> ParseResult<Cost> {
    let (caller, command) = fleet::commands(world, line)?.pop().ok_or("it has no command")?;
    let (mut cost, tenant) = (Cost::default(), fleet::acme());
    let command = world.state.in_steps(command, STEP_ROWS);
    kinds::note(&command, seen);
    cost.add(world, caller, &command)?;
    while let Some(step) = world.state.next_step(&tenant, STEP_ROWS) {
        kinds::note(&step, seen);
        cost.add(world, crate::control(), &step)?;
    }
    Ok(cost)
}

/// The count that grows faster than `bound` allows.
fn excess(bound: &str, small: Cost, large: Cost) -> Option<&'static str> {
    let grows = |small: u64, large: u64, factor: u64| large > small * factor + SLACK;
    let (reads, writes, step) = match bound {
        "one" => (1, 1, 1),
        "scan" => (LINEAR, 1, 1),
        // The clusters of a step differ, and those of the small fleet may not fill one, or need none.
        "steps" => (2 * LINEAR, 2 * LINEAR, 4),
        "fleet" => (LINEAR, LINEAR, LINEAR),
        _ => return Some("unknown bound"),
    };
    let counts = [
        (grows(small.read, large.read, reads), "reads"),
        (grows(small.written, large.written, writes), "writes"),
        (grows(small.step, large.step, step), "writes of a step"),
        (grows(small.length, large.length, 1), "bytes of a row"),
    ];
    counts.into_iter().find_map(|(is_excess, name)| is_excess.then_some(name))
}

/// All cases and the failed ones, as rows of a table.
#[derive(Default)]
struct Findings {
    all: String,
    failed: String,
    seen: BTreeSet<&'static str>,
}

impl Findings {
    fn run(&mut self, worlds: &mut [ScriptRunner; 2], case: &str) -> ParseResult<()> {
        let (bound, line) = case.split_once(' ').ok_or("it has no command")?;
        if bound == "setup" {
            return worlds.iter_mut().try_for_each(|world| fleet::run(world, line));
        }
        let small = measure(&mut worlds[0], line, &mut self.seen)?;
        let large = measure(&mut worlds[1], line, &mut self.seen)?;
        let excess = excess(bound, small, large);
        let row = format!(
            "{:>8} {:>8} {:>8} {:>8} {:>6} {:>6} {:>6} {:>6}  {:<16} {case:.90}\n",
            small.read,
            large.read,
            small.written,
            large.written,
            small.step,
            large.step,
            small.length,
            large.length,
            excess.unwrap_or_default(),
        );
        self.all += &row;
        if excess.is_some() {
            self.failed += &row;
        }
        Ok(())
    }
}

#[test]
fn no_command_grows_faster_than_its_change() {
    const HEAD: &str = "    reads of 100/1000  writes of 100/1000   largest step   longest row  too many         case\n";
    let fleets = [100, 1_000].map(fleet::build);
    let mut findings = Findings::default();
    for paragraph in CASES.split("\n\n") {
        let mut worlds = fleets.each_ref().map(fork);
        for case in paragraph.lines().filter(|line| !line.starts_with('#')) {
            if let Err(error) = findings.run(&mut worlds, case) {
                writeln!(findings.failed, "{case}: {error}").unwrap();
            }
        }
    }
    for kind in kinds::ALL {
        if !findings.seen.contains(kind) && !EXEMPT.iter().any(|(exempt, _)| exempt == kind) {
            writeln!(findings.failed, "{kind} has no case in growth.txt").unwrap();
        }
    }
    println!("{HEAD}{}", findings.all);
    assert!(findings.failed.is_empty(), "\n{HEAD}{}", findings.failed);
}

#[test]
fn a_report_does_not_read_the_tasks_of_other_clusters() {
    let mut world = fleet::build(10);
    let reads = |world: &ScriptRunner| {
        let lines = ["lose acme/lab1", "report acme/lab1 shop/lab/web/0 running restarts=1"];
        lines.map(|line| measure(&mut fork(world), line, &mut BTreeSet::new()).unwrap().read)
    };
    let before = reads(&world);
    for number in 0..100 {
        fleet::run(&mut world, &format!("task acme/other{number} v1 cron=@daily to=c0001"))
            .unwrap();
    }
    let after = reads(&world);
    assert!((0..2).all(|at| after[at] <= before[at] + SLACK), "{before:?}, then {after:?}");
}

#[test]
fn a_look_at_a_configuration_reads_only_changed_hosts() {
    let reads_of = |clusters: usize| {
        let (mut world, tenant) = (fleet::build(clusters), fleet::acme());
        let mut due = DueHosts::default();
        let config =
            r#"hostconfig acme/time {"content":{"allow":["root"]},"parallel":1} by=system"#;
        let lines = [config, "tick 1s", "consent acme/lab1", "operate acme/config-time"];
        let looks = lines.map(|line| {
            fleet::run(&mut world, line).unwrap();
            let (state, now) = (&world.state, world.time);
            let maintenance = Maintenance::new(state, &tenant, now);
            let mut rows = state.objects_of(&tenant, ObjectKind::Operation);
            let row = rows.find(|row| row.meta.name.as_str() == "config-time").unwrap();
            let before = RowCount::so_far();
            due.update(state, &tenant);
            let has_steps = due.has_steps(state, &tenant, row, &maintenance, now);
            let read = RowCount::since(before).read;
            let steps = state.operation_steps(&tenant, row, &maintenance, now);
            assert_eq!(has_steps, !steps.is_empty(), "{line}");
            (has_steps, read)
        });
        assert!(!looks[1].0 && looks[2].0, "{looks:?}");
        looks.map(|(_, read)| read)
    };
    let [small, large] = [10, 100].map(reads_of);
    assert!((1..3).all(|at| large[at] <= small[at] + SLACK), "{small:?}, then {large:?}");
}

#[test]
fn a_look_at_a_busy_wave_does_not_read_all_clusters() {
    let reads_of = |clusters: usize| {
        let (mut world, shop) = (fleet::build(clusters), crate::parse::name("shop").unwrap());
        let update = "deploy acme/shop shop 2 select=fleet:all waves=1 ignore-windows";
        // The first wave has one cluster, and the second all others.
        [&[update][..], &["work", "advance-rollout acme/shop"][..]].map(|lines| {
            lines.iter().for_each(|line| fleet::run(&mut world, line).unwrap());
            let before = RowCount::so_far();
            assert_eq!(model::rollout_step(&world.state, &fleet::acme(), &shop, world.time), None);
            RowCount::since(before).read
        })
    };
    let [small, large] = [10, 100].map(reads_of);
    assert!((0..2).all(|at| large[at] <= small[at] + SLACK), "{small:?}, then {large:?}");
}

#[test]
fn a_look_at_the_repair_of_a_crashing_fleet_is_linear() {
    let reads_of = |clusters: usize| {
        let (mut world, shop) = (fleet::build(clusters), crate::parse::name("shop").unwrap());
        let update = "deploy acme/shop shop 2 select=fleet:all waves=1 ignore-windows";
        for line in [update, "work", "advance-rollout acme/shop"] {
            fleet::run(&mut world, line).unwrap();
        }
        // The jobs of the second wave still have the earlier version.
        for (number, restarts) in (1..clusters).flat_map(|at| (0..5).map(move |n| (at, n))) {
            let report = format!("report acme/h{number:04} shop/c{number:04}/web/0");
            for phase in ["running", "failing error=CRASHED"] {
                fleet::run(&mut world, &format!("{report} {phase} restarts={restarts}")).unwrap();
            }
        }
        let before = RowCount::so_far();
        assert_eq!(model::rollout_step(&world.state, &fleet::acme(), &shop, world.time), None);
        RowCount::since(before).read
    };
    let [small, large] = [10, 100].map(reads_of);
    assert!(large <= small * LINEAR, "{small}, then {large}");
}
