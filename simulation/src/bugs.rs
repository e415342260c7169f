//! Planted bugs: small mutations of the product (`model::PlantedBug`) that the simulation has to catch.
//!
//! [`CATALOGUE`] has the level and settings that show each bug, and the reason. [`search_bug`] runs seeds
//! with a bug until an oracle catches it. Random seeds hardly ever show the bugs in [`SCENARIO_BUGS`]:
//! [`run_scenario_bug`] runs the scenario that plants one.
//!
//! `bugs.json` keeps the results of the last full search. [`stored`] reads it, so that the seed that caught
//! a bug is tried first. A change of the code may lead a seed past its bug: then the stored seed is reported
//! as old, and the search goes on.

mod catalogue;
mod scenario_bugs;
mod search;

pub use catalogue::{BugEntry, CATALOGUE, SCENARIO_BUGS, SearchLevel};
pub use scenario_bugs::run_scenario_bug;
pub use search::{Detection, SeedSearch, search_bug};

use serde::{Deserialize, Serialize};

/// The results of a search for all bugs, as `--json` writes them and `bugs.json` keeps them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BugResults {
    /// One result for each bug.
    pub bugs: Vec<BugResult>,
}

/// The result of the search for one bug.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BugResult {
    /// The bug's name.
    pub name: String,
    /// Whether an oracle caught it.
    pub caught: bool,
    /// The seed that caught it.
    pub seed: Option<u64>,
    /// Number of seeds that were tried, including that one.
    pub seeds_tried: u64,
    /// Level and settings of the search, as command line flags.
    pub settings: String,
    /// The scenario that ran with the bug, if no seeds were searched.
    #[serde(default, rename = "story", skip_serializing_if = "Option::is_none")]
    pub scenario: Option<String>,
    /// The oracle that caught it.
    pub oracle: Option<String>,
    /// The violation.
    pub detail: Option<String>,
    /// Seeds that break an invariant also without the bug: these are real bugs.
    #[serde(skip)]
    pub unplanted: Vec<Detection>,
}

/// The results of the last full search.
///
/// # Errors
/// `bugs.json` has another format.
pub fn stored() -> serde_json::Result<BugResults> {
    serde_json::from_str(include_str!("../bugs.json"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::PlantedBug;
    use std::collections::BTreeSet;

    #[test]
    fn every_bug_is_told_in_a_story_or_was_caught_by_a_seed() {
        let planted: Vec<PlantedBug> = CATALOGUE.iter().map(|entry| entry.bug).collect();
        // These need a node that confirms leases but admits no session. Its own tests arrange that.
        let of_node = [
            PlantedBug::LoseRenewedHost,
            PlantedBug::RenewDuringLoss,
            PlantedBug::RenewForOtherAgent,
        ];
        let tests = include_str!("../../node/src/tests/sessions/renewal.rs");
        assert!(of_node.iter().all(|bug| tests.contains(&format!("PlantedBug::{bug:?}"))));
        let of_changes = [PlantedBug::RelabelAtOnce, PlantedBug::TrustHostReport];
        let tests = include_str!("../tests/runs/breaking_changes.rs");
        assert!(of_changes.iter().all(|bug| tests.contains(&format!("PlantedBug::{bug:?}"))));
        let of_updates = [PlantedBug::ProveAlone, PlantedBug::ForgetRemovedMember];
        let tests = include_str!("../tests/runs/bad_updates.rs");
        assert!(of_updates.iter().all(|bug| tests.contains(&format!("PlantedBug::{bug:?}"))));
        let of_consensus = [PlantedBug::PanicInRule];
        assert!(include_str!("../../consensus/src/tests/panicking.rs").contains("PanicInRule"));
        let mut listed =
            [&planted[..], &SCENARIO_BUGS, &of_node, &of_changes, &of_updates, &of_consensus]
                .concat();
        listed.sort();
        assert_eq!(listed, PlantedBug::ALL);
        let folder = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/scenario")).unwrap();
        let scenarios = folder.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap());
        let scenarios: String = scenarios.collect();
        for bug in SCENARIO_BUGS {
            assert!(scenarios.contains(&format!("bug = \"{bug}\"")), "no scenario plants {bug}");
        }
        let found = stored().unwrap().bugs;
        let by_seed = found.iter().filter(|finding| finding.caught && finding.scenario.is_none());
        let caught: BTreeSet<&str> = by_seed.map(|finding| finding.name.as_str()).collect();
        let all: BTreeSet<&str> = planted.iter().map(|bug| bug.as_str()).collect();
        let search = "cargo sim -- --bugs --seeds 500 --json simulation/bugs.json";
        assert_eq!(caught, all, "search them: {search}");
    }
}
