//! A group that has been healthy on a host runs there again after bad updates, power cuts and lost links.

use model::PlantedBug;
use simulation::FaultKinds;
use simulation::model_only::{ModelSettings, run_many};

/// The first violation in some seeds.
fn violation(bug: Option<PlantedBug>) -> Option<(u64, &'static str, String)> {
    let faults = FaultKinds { clocks: true, ..FaultKinds::NONE };
    let settings =
        ModelSettings { bad_updates: true, hosts: 2, bug, faults, ..ModelSettings::of_seed(0) };
    let last = run_many(&settings, (24, 6), 2, |_| {}).pop()?;
    last.violation.map(|found| (last.seed, found.oracle, found.detail))
}

#[test]
fn a_complete_version_runs_again() {
    assert_eq!(violation(None), None);
}

#[test]
fn incomplete_fallbacks_are_caught() {
    for bug in [PlantedBug::ProveAlone, PlantedBug::ForgetRemovedMember] {
        let found = violation(Some(bug));
        assert!(found.as_ref().is_some_and(|found| found.1 == "fallback"), "{bug}: {found:?}");
    }
}
