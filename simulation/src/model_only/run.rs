//! Runs one seed, or many on all cores; results come in the order of their seeds.

use super::{
    settings::ModelSettings,
    simulation::{ModelSimulation, Stats},
};
use crate::{oracle::Violation, scenario::fingerprint};
use model::PlantedBug;
use serde::Serialize;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

/// The result of one seed.
#[derive(Clone, Debug, Serialize)]
pub struct ModelReport {
    /// The seed.
    pub seed: u64,
    /// Steps taken under faults.
    pub steps: u64,
    /// Number of faults that were drawn. They are numbered from 0.
    pub faults_drawn: u64,
    /// Number of users' requests that were drawn. They are numbered from 0.
    pub acts_drawn: u64,
    /// Simulated time of the whole run, in ms.
    pub world_ms: u64,
    /// Counters of the run.
    pub stats: Stats,
    /// The first broken rule, if any.
    pub violation: Option<Violation>,
    /// The trace, if `ModelSettings::trace` is set.
    #[serde(skip)]
    pub trace: String,
}

/// Runs one seed: steps under faults, then the faults end and everything has to converge.
pub fn run_one(settings: ModelSettings) -> ModelReport {
    let (seed, steps) = (settings.seed, settings.steps);
    PlantedBug::plant_here(settings.bug);
    let calm = settings.scenario.as_ref().and_then(|scenario| scenario.without_faults());
    let calm = calm.map(|scenario| ModelSettings {
        scenario: Some(Arc::new(scenario)),
        trace: false,
        ..settings.clone()
    });
    let mut world = live(settings);
    if let Some(calm) = calm.filter(|_| world.violation.is_none()) {
        end_alike(&mut world, &live(calm));
    }
    let (faults_drawn, acts_drawn, world_ms) = (world.faults_drawn, world.acts_drawn, world.now);
    let (stats, violation, trace) = world.finish();
    PlantedBug::plant_here(None);
    ModelReport { seed, steps, faults_drawn, acts_drawn, world_ms, stats, violation, trace }
}

/// Runs a simulation from its start to convergence, or to the first broken rule.
fn live(settings: ModelSettings) -> ModelSimulation {
    let mut world = ModelSimulation::new(settings);
    if let Some(kind) = world.settings.breaking_change {
        world.run_breaking_change(kind);
        return world;
    }
    match world.settings.scenario.clone() {
        Some(scenario) => world.run_scenario(&scenario),
        None if world.settings.bad_updates => world.run_bad_updates(),
        None => world.run_steps(world.settings.steps),
    }
    if world.violation.is_none() {
        world.heal();
    }
    world
}

/// Compares the end of a scenario with the end of the same scenario without its faults.
fn end_alike(world: &mut ModelSimulation, calm: &ModelSimulation) {
    if let Some(violation) = &calm.violation {
        return world.fail("scenario", format!("without its faults: {}", violation.detail));
    }
    let (with, without) = (fingerprint(&world.nodes[0].state), fingerprint(&calm.nodes[0].state));
    if let Some(line) = with.symmetric_difference(&without).next() {
        let where_it_is = if with.contains(line) { "with" } else { "without" };
        world.fail("scenario", format!("only {where_it_is} its faults {line}"));
    }
}

/// The command line that repeats a run.
pub fn arguments(settings: &ModelSettings) -> Vec<String> {
    let mut arguments: Vec<String> = ["--level", "model"].map(str::to_owned).into();
    let mut add = |flag: &str, value: String| arguments.extend([flag.to_owned(), value]);
    match &settings.scenario {
        // The scenario's file has the sizes.
        Some(scenario) => add("--scenario", scenario.argument.clone()),
        None => add_sizes(settings, &mut add),
    }
    if let Some(plant) = settings.plant {
        add("--plant", plant.to_string());
    }
    if let Some(bug) = settings.bug {
        add("--bug", bug.to_string());
    }
    arguments.extend(settings.bad_updates.then(|| "--bad-updates".to_owned()));
    arguments
}

fn add_sizes(settings: &ModelSettings, add: &mut impl FnMut(&str, String)) {
    let ModelSettings { seed, steps, hosts, nodes, faults, only_faults, only_acts, .. } = settings;
    let usual = ModelSettings::of_seed(*seed);
    add("--seed", seed.to_string());
    add("--steps", steps.to_string());
    if *hosts != usual.hosts {
        add("--hosts", hosts.to_string());
    }
    if *nodes != usual.nodes {
        add("--nodes", nodes.to_string());
    }
    if *faults != usual.faults {
        add("--faults", faults.to_string());
    }
    for (flag, only) in [("--only-faults", only_faults), ("--only-acts", only_acts)] {
        if let Some(only) = only {
            add(flag, only.to_string());
        }
    }
}

/// Runs seeds `from` to `from + seeds` on `threads` threads. After a violation only the seeds before it are
/// finished. `progress` gets the number of finished seeds.
pub fn run_many(
    settings: &ModelSettings,
    (from, seeds): (u64, u64),
    threads: usize,
    progress: impl Fn(u64) + Sync,
) -> Vec<ModelReport> {
    let next = AtomicU64::new(0);
    let stop_at = AtomicU64::new(seeds);
    let done = AtomicU64::new(0);
    let reports = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= stop_at.load(Ordering::Relaxed) {
                        return;
                    }
                    let report = run_one(ModelSettings { seed: from + number, ..settings.clone() });
                    if report.violation.is_some() && !settings.keep_going {
                        stop_at.fetch_min(number + 1, Ordering::Relaxed);
                    }
                    reports.lock().unwrap_or_else(std::sync::PoisonError::into_inner).push(report);
                    progress(done.fetch_add(1, Ordering::Relaxed) + 1);
                }
            });
        }
    });
    let mut reports = reports.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    reports.sort_by_key(|report: &ModelReport| report.seed);
    let first = reports.iter().position(|report| report.violation.is_some());
    if let Some(first) = first.filter(|_| !settings.keep_going) {
        reports.truncate(first + 1);
    }
    reports
}
