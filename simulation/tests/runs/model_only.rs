//! The model simulation: equal seeds give equal traces, seeds pass, and planted bugs are caught.

use simulation::NumberList;
use simulation::model_only::{EnvironmentBug, ModelSettings, run_many, run_one};
use std::collections::BTreeSet;

#[test]
fn equal_seeds_give_equal_traces() {
    for seed in 0..4 {
        let settings = ModelSettings { trace: true, steps: 400, ..ModelSettings::of_seed(seed) };
        let (first, second) = (run_one(settings.clone()), run_one(settings));
        assert!(first.trace.len() > 10_000, "something happened");
        assert!(first.trace == second.trace, "seed {seed} has two traces");
        assert_eq!(first.stats, second.stats);
    }
    let other = ModelSettings { trace: true, steps: 400, ..ModelSettings::of_seed(9) };
    let settings = ModelSettings { trace: true, steps: 400, ..ModelSettings::of_seed(8) };
    assert!(run_one(other).trace != run_one(settings).trace, "another seed, another world");
}

#[test]
fn forty_seeds_hold() {
    let reports = run_many(&ModelSettings::of_seed(0), (0, 40), 2, |_| {});
    assert_eq!(reports.len(), 40);
    for report in &reports {
        assert_eq!(report.violation, None, "seed {}", report.seed);
    }
    let sum = |of: fn(&simulation::model_only::Stats) -> u64| {
        reports.iter().map(|report| of(&report.stats)).sum::<u64>()
    };
    assert!(sum(|stats| stats.evictions) > 50, "hosts were lost with jobs on them");
    assert!(sum(|stats| stats.starts) > 1_000 && sum(|stats| stats.acknowledged) > 1_000);
}

/// The seed that caught a bug last. The search begins there, because the seeds before it only take time.
fn first_seed(plant: EnvironmentBug) -> u64 {
    match plant {
        EnvironmentBug::GuardIgnoresDeadline => 103,
        EnvironmentBug::LeaseWithoutQuorum => 33,
        EnvironmentBug::StaleFirstOrders => 32,
        EnvironmentBug::EndStopWaitEarly => 416,
        _ => 0,
    }
}

#[test]
fn planted_bugs_are_caught() {
    // It needs a node that only calls out for a minute, which the scenario `found-a-node-nobody-can-call` arranges.
    let by_seed = |plant: &EnvironmentBug| *plant != EnvironmentBug::ConfirmLostNode;
    for plant in EnvironmentBug::ALL.into_iter().filter(by_seed) {
        let mut settings = ModelSettings { plant: Some(plant), ..ModelSettings::of_seed(0) };
        if plant == EnvironmentBug::EndStopWaitEarly {
            // It needs a host that runs on while it is cut off.
            settings.faults = "links,users".parse().unwrap();
        }
        let reports = run_many(&settings, (first_seed(plant), 500), 1, |_| {});
        assert!(
            reports.last().is_some_and(|report| report.violation.is_some()),
            "{plant} was not caught in 500 seeds"
        );
    }
}

#[test]
fn a_fault_or_an_act_that_is_left_out_leaves_the_others_as_they_are() {
    let told = |settings: ModelSettings| {
        let trace = run_one(ModelSettings { trace: true, steps: 200, ..settings }).trace;
        let named = |line: &str| {
            let text = line.trim_start().split_once(' ')?.1;
            let mut words = text.split([' ', ':']);
            matches!(words.next(), Some("fault" | "act")).then(|| text.to_owned())
        };
        trace.lines().filter_map(named).collect::<BTreeSet<_>>()
    };
    let all = told(ModelSettings::of_seed(3));
    let odd = || Some(NumberList((0..1_000).filter(|number| number % 2 == 1).collect()));
    let some = told(ModelSettings { only_faults: odd(), ..ModelSettings::of_seed(3) });
    let faults = |set: &BTreeSet<String>| -> BTreeSet<String> {
        set.iter().filter(|line| line.starts_with("fault")).cloned().collect()
    };
    assert!(faults(&some).is_subset(&faults(&all)) && faults(&some).len() > 3, "{some:?}");
    assert!(faults(&some).len() < faults(&all).len());
    let none = Some(NumberList::default());
    let quiet = told(ModelSettings {
        only_faults: none.clone(),
        only_acts: none,
        ..ModelSettings::of_seed(3)
    });
    assert_eq!(quiet, BTreeSet::new());
}
