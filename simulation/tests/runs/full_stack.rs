//! The full-stack simulation: a few seeds pass, equal seeds give equal traces, and planted bugs are caught.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

use simulation::{
    FaultKinds, NumberList,
    full_stack::{EnvironmentBug, FullSettings, SeedBatch, SeedResult, run_processes},
};
use std::{collections::BTreeSet, path::Path};

fn run(settings: &FullSettings, many: SeedBatch) -> Vec<SeedResult> {
    run_processes(Path::new(env!("CARGO_BIN_EXE_muster-sim")), settings, many, |_| {})
}

const FEW: SeedBatch = SeedBatch { from: 0, seeds: 4, jobs: 2, twice: false, keep_going: true };

fn small() -> FullSettings {
    FullSettings { seconds: 10, hosts: 8, ..FullSettings::of_seed(0) }
}

#[test]
fn a_few_seeds_hold() {
    // Seed 5 takes changes in steps.
    for ran in run(&small(), SeedBatch { from: 2, ..FEW }) {
        let report = ran.report.unwrap();
        assert_eq!(report.broken, None, "seed {}", ran.seed);
        let figures = report.figures;
        assert!(figures.acknowledged > 20 && figures.faults > 3, "{figures}");
    }
}

#[test]
fn equal_seeds_give_equal_traces() {
    let twice = SeedBatch { seeds: 2, twice: true, ..FEW };
    let all = run(&FullSettings { seconds: 5, ..small() }, twice);
    for ran in &all {
        assert_eq!(ran.difference, None, "seed {}", ran.seed);
        assert!(ran.report.as_ref().unwrap().lines > 1_000, "something happened");
    }
    let traces: Vec<u64> = all.iter().map(|ran| ran.report.as_ref().unwrap().trace).collect();
    assert_ne!(traces[0], traces[1], "another seed, another world");
}

#[test]
fn a_fault_that_is_left_out_leaves_the_others_as_they_are() {
    let named = |only: Option<NumberList>| -> (u64, BTreeSet<String>) {
        let folder = tempfile::tempdir().unwrap();
        let trace = folder.path().join("trace");
        let settings = FullSettings { only_faults: only, trace: Some(trace.clone()), ..small() };
        let ran = run(&settings, SeedBatch { seeds: 1, ..FEW }).pop().unwrap().report.unwrap();
        let text = std::fs::read_to_string(trace).unwrap();
        let named = text.lines().filter_map(|line| Some(line.split_once(" fault ")?.1.to_owned()));
        // Whether a fault point is reached depends on the other faults.
        (ran.faults_drawn, named.filter(|line| !line.contains(" ends at ")).collect())
    };
    let (drawn, all) = named(None);
    let (same, odd) =
        named(Some(NumberList((0..drawn).filter(|number| number % 2 == 1).collect())));
    assert_eq!(drawn, same, "all are drawn, whatever happens");
    assert!(odd.is_subset(&all) && odd.len() > 2, "{odd:?} are not among {all:?}");
    let number = |line: &String| line.split(':').next().unwrap().parse::<u64>().unwrap();
    assert!(odd.iter().map(number).all(|number| number % 2 == 1), "{odd:?}");
    assert_eq!(named(Some(NumberList::default())), (drawn, BTreeSet::new()));
}

/// The traces of a few seeds with these kinds of faults.
fn told(faults: FaultKinds, seeds: u64) -> String {
    let folder = tempfile::tempdir().unwrap();
    let mut told = String::new();
    for seed in 0..seeds {
        let trace = folder.path().join(seed.to_string());
        let settings = FullSettings { seconds: 40, faults, trace: Some(trace.clone()), ..small() };
        let many = SeedBatch { from: seed, seeds: 1, ..FEW };
        let report = run(&settings, many).pop().unwrap().report.unwrap();
        assert_eq!(report.broken, None, "seed {seed}");
        told.push_str(&std::fs::read_to_string(trace).unwrap());
    }
    told
}

#[test]
fn nodes_come_and_go_and_learn_new_rules() {
    let told = told(FaultKinds { members: true, ..FaultKinds::NONE }, 4);
    for line in ["Grow", "Shrink", "LoseMachine", "Transfer", "Upgrade", "Downgrade"] {
        assert!(told.contains(line), "there was no {line}");
    }
    for line in [
        "the membership change is done",
        "was removed, starts again",
        "is upgraded to feature level",
        "is downgraded to feature level",
        "is too old for feature level",
    ] {
        assert!(told.contains(line), "nowhere: {line}");
    }
}

#[test]
fn hosts_on_slow_links_get_leases() {
    let faults = FaultKinds { slow: true, ..FaultKinds::NONE };
    let settings = FullSettings { seconds: 100, hosts: 4, faults, ..small() };
    let report = run(&settings, SeedBatch { seeds: 1, ..FEW }).pop().unwrap().report.unwrap();
    assert_eq!(report.broken, None);
    assert!(report.figures.sessions >= 8, "each host connects again: {}", report.figures);
}

#[test]
fn planted_bugs_are_caught() {
    for plant in EnvironmentBug::ALL {
        // The lease only matters while agents are away for long: other faults would hide that.
        let faults = match plant {
            EnvironmentBug::DeafGuards => FaultKinds { hosts: true, ..FaultKinds::NONE },
            EnvironmentBug::StaleReads | EnvironmentBug::OldDisks | EnvironmentBug::LyingDisks => {
                FaultKinds::ALL
            }
        };
        let settings = FullSettings { plant: Some(plant), seconds: 60, faults, ..small() };
        let all = run(&settings, SeedBatch { seeds: 20, keep_going: false, ..FEW });
        let last = all.last().unwrap();
        let broken = last.report.as_ref().unwrap().broken.clone();
        assert!(broken.is_some(), "{plant} was not caught in 20 seeds");
    }
}

#[test]
fn machines_are_replaced_with_their_data() {
    let faults = FaultKinds { backups: true, ..FaultKinds::NONE };
    let settings = FullSettings { seconds: 120, hosts: 1, faults, ..small() };
    let report = run(&settings, SeedBatch { seeds: 1, ..FEW }).pop().unwrap().report.unwrap();
    assert_eq!(report.broken, None);
    // The drill at the end of the run makes 8 backups and 4 restores.
    let figures = report.figures;
    assert!(figures.backups > 8 && figures.restores >= 4, "{figures}");
}

#[test]
fn failed_updates_are_undone_with_their_data() {
    let faults = FaultKinds { updates: true, ..FaultKinds::NONE };
    let settings = FullSettings { seconds: 240, hosts: 1, faults, ..small() };
    let mut restores = 0;
    for ran in run(&settings, SeedBatch { seeds: 3, ..FEW }) {
        let report = ran.report.unwrap();
        assert_eq!(report.broken, None, "seed {}", report.seed);
        restores += report.figures.restores;
    }
    assert!(restores > 0, "no copy was restored");
}

#[test]
fn drained_hosts_hand_their_data_over() {
    let faults = FaultKinds { moves: true, ..FaultKinds::NONE };
    let settings = FullSettings { seconds: 120, hosts: 1, faults, ..small() };
    let report = run(&settings, SeedBatch { seeds: 1, ..FEW }).pop().unwrap().report.unwrap();
    // The run ends with a drain of each host, which has to finish.
    assert_eq!(report.broken, None);
}
