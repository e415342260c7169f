//! `--shrink`: shrinks a violation, prints progress, and shows the smallest run.

use crate::Arguments;
use simulation::model_only::{ModelReport, ModelSettings, arguments, run_one};
use simulation::{
    full_stack::{self, SeedBatch, SeedResult, run_processes},
    shrink::{RunFailure, RunSize, ShrinkLimits, ShrinkResult, shrink},
};

/// Prints the commands that reproduce and shrink a violation.
pub(crate) fn show(again: &[String], asked: &Arguments) {
    let again = again.join(" ");
    println!("REPRODUCE: cargo sim -- {again} --trace f");
    if !asked.shrink {
        println!("SHRINK: cargo sim -- {again} --shrink");
    }
}

/// Runs a simulation with given sizes.
trait ShrinkableRun: Sync {
    /// The violation of a run of this size, if any.
    fn run(&self, size: &RunSize) -> Option<RunFailure>;
    /// Command line flags that repeat the run.
    fn again(&self, size: &RunSize) -> Vec<String>;
    /// The trace of the run.
    fn trace(&self, size: &RunSize) -> String;
}

/// Shrinks a violation of the model simulation.
pub(crate) fn model_violation(asked: &Arguments, settings: &ModelSettings, report: &ModelReport) {
    let settings = ModelSettings { seed: report.seed, keep_going: false, ..settings.clone() };
    let size = RunSize {
        kinds: settings.faults,
        only: settings.only_faults.clone(),
        acts: settings.only_acts.clone(),
        time: settings.steps,
        hosts: settings.hosts,
        nodes: settings.nodes,
    };
    if let Some(seen) = model_failure(report) {
        go(asked, ModelSettings::STEP_MS, &ModelRun(settings), (size, seen));
    }
}

/// Shrinks a violation of the full-stack simulation.
pub(crate) fn full_violation(
    asked: &Arguments,
    settings: &full_stack::FullSettings,
    ran: &SeedResult,
) {
    let settings = full_stack::FullSettings { seed: ran.seed, trace: None, ..settings.clone() };
    let size = RunSize {
        kinds: settings.faults,
        only: settings.only_faults.clone(),
        acts: None,
        time: settings.seconds,
        hosts: settings.hosts,
        nodes: settings.nodes,
    };
    if let Some(seen) = full_failure(ran) {
        go(asked, 1_000, &FullRun(settings), (size, seen));
    }
}

fn go(
    asked: &Arguments,
    unit_ms: u64,
    run: &impl ShrinkableRun,
    (size, seen): (RunSize, RunFailure),
) {
    let at_once = asked.threads();
    let bounds = ShrinkLimits { runs: asked.shrink_runs, at_once, unit_ms };
    let before = size.clone();
    println!("shrinking, by at most {} runs; it began with {before}", bounds.runs);
    let shrunk = shrink(size, seen, bounds, |runs, sizes| {
        if let Some(size) = sizes.first() {
            eprintln!("run {runs} of {}: {size}", bounds.runs);
        }
        together(run, sizes)
    });
    show_shrunk(run, &shrunk);
}

/// Runs several sizes at once, each on a thread of its own.
fn together(run: &impl ShrinkableRun, sizes: &[RunSize]) -> Vec<Option<RunFailure>> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = sizes.iter().map(|size| scope.spawn(|| run.run(size))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap_or_default()).collect()
    })
}

/// Lines of the smallest run's trace that are printed.
const LINES_MAX: usize = 60;

fn show_shrunk(run: &impl ShrinkableRun, shrunk: &ShrinkResult) {
    let ShrinkResult { size, seen, runs, is_interrupted } = shrunk;
    let more = if *is_interrupted { "; --shrink-runs is used up, more might go" } else { "" };
    println!("after {runs} runs this is left{more}: {size}");
    println!(
        "violation of {} at {} ms; faults and requests in its trace:",
        seen.oracle, seen.at_ms
    );
    let trace = run.trace(size);
    let is_told = |line: &&str| {
        let words = [" fault ", " act ", "VIOLATION ", "BROKEN "];
        words.iter().any(|word| line.contains(word)) && !line.contains(" log ")
    };
    for line in trace.lines().filter(is_told).take(LINES_MAX) {
        println!("  {line}");
    }
    println!("SHRUNK: cargo sim -- {} --trace f", run.again(size).join(" "));
}

struct ModelRun(ModelSettings);

impl ModelRun {
    fn of(&self, size: &RunSize) -> ModelSettings {
        ModelSettings {
            faults: size.kinds,
            only_faults: size.only.clone(),
            only_acts: size.acts.clone(),
            steps: size.time,
            hosts: size.hosts,
            nodes: size.nodes,
            trace: false,
            ..self.0.clone()
        }
    }
}

fn model_failure(report: &ModelReport) -> Option<RunFailure> {
    let violation = report.violation.as_ref()?;
    let (faults_drawn, acts_drawn) = (report.faults_drawn, report.acts_drawn);
    let oracle = violation.oracle.to_owned();
    Some(RunFailure { oracle, at_ms: violation.at_ms, faults_drawn, acts_drawn })
}

impl ShrinkableRun for ModelRun {
    fn run(&self, size: &RunSize) -> Option<RunFailure> {
        // Each store of that workload needs a host of its own.
        if self.0.bad_updates && size.hosts < 2 {
            return None;
        }
        model_failure(&run_one(self.of(size)))
    }

    fn again(&self, size: &RunSize) -> Vec<String> {
        arguments(&self.of(size))
    }

    fn trace(&self, size: &RunSize) -> String {
        run_one(ModelSettings { trace: true, ..self.of(size) }).trace
    }
}

struct FullRun(full_stack::FullSettings);

impl FullRun {
    fn of(&self, size: &RunSize) -> full_stack::FullSettings {
        full_stack::FullSettings {
            faults: size.kinds,
            only_faults: size.only.clone(),
            seconds: size.time,
            hosts: size.hosts,
            nodes: size.nodes,
            ..self.0.clone()
        }
    }

    fn ran(&self, settings: &full_stack::FullSettings) -> Option<SeedResult> {
        let program = std::env::current_exe().ok()?;
        let many =
            SeedBatch { from: settings.seed, seeds: 1, jobs: 1, twice: false, keep_going: false };
        run_processes(&program, settings, many, |_| {}).pop()
    }
}

fn full_failure(ran: &SeedResult) -> Option<RunFailure> {
    let report = ran.report.as_ref().ok()?;
    let broken = report.broken.as_ref()?;
    let (oracle, at_ms) = (broken.oracle.clone(), broken.at_ms);
    Some(RunFailure { oracle, at_ms, faults_drawn: report.faults_drawn, acts_drawn: 0 })
}

impl ShrinkableRun for FullRun {
    fn run(&self, size: &RunSize) -> Option<RunFailure> {
        full_failure(&self.ran(&self.of(size))?)
    }

    fn again(&self, size: &RunSize) -> Vec<String> {
        full_stack::arguments(&self.of(size))
    }

    fn trace(&self, size: &RunSize) -> String {
        let Ok(folder) = tempfile::tempdir() else { return String::new() };
        let trace = folder.path().join("trace");
        self.ran(&full_stack::FullSettings { trace: Some(trace.clone()), ..self.of(size) });
        std::fs::read_to_string(trace).unwrap_or_default()
    }
}
