//! `cargo sim`: runs the simulation. It ends with one line of numbers, or with the command that reproduces a
//! violation and exit code 1.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command line tool")]

mod bug_search;
mod libc_overrides;
mod scenarios;
mod seed_runner;
mod shrink;

use anyhow::{Context as _, bail};
use clap::Parser;
use model::PlantedBug;
use simulation::model_only::{
    EnvironmentBug, ModelReport, ModelSettings, arguments, run_many, run_one,
};
use simulation::{FaultKinds, Level, NumberList, scenario::ScenarioSelection};
use std::io::IsTerminal as _;
use std::path::PathBuf;

/// Runs muster under random faults, from a seed.
#[derive(Parser, Debug)]
#[command(name = "muster-sim")]
struct Arguments {
    /// How much of muster runs [default: model]. With --scenario: only this level.
    #[arg(long, value_enum)]
    level: Option<Level>,
    /// Number of seeds [default: 1000 with `--level model`, 200 with `--level full`].
    #[arg(long, conflicts_with = "one")]
    seeds: Option<u64>,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Only this seed.
    #[arg(long, group = "one")]
    seed: Option<u64>,
    /// Runs a scenario of `simulation/scenario` at each of its levels: its name, its file, or `all`.
    #[arg(long, group = "one")]
    scenario: Option<ScenarioSelection>,
    /// With `--level model`: steps under faults for each seed, 250 ms of simulated time each.
    #[arg(long, default_value_t = 1_000)]
    steps: u64,
    /// With `--level full`: duration of the faults, in simulated seconds.
    #[arg(long, value_parser = |text: &str| api::duration::seconds(text, 0, u64::MAX))]
    seconds: Option<u64>,
    /// With `--level full`: connects nodes and agents by `messages`, or by `bytes` below real gRPC.
    #[arg(long, default_value = "messages")]
    wire: String,
    /// Number of edge hosts [default: 10 with `--level model`, 50 with `--level full`].
    #[arg(long)]
    hosts: Option<usize>,
    /// Number of control nodes.
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Kinds of faults: `all`, `all,slow`, `all,alerts`, `all,backups`, `all,moves`, `all,updates`, `all,leases`, `none`, or some of
    /// nodes,links,hosts,messages,clocks,jobs,users,disks,members,points,slow,alerts,backups,moves,updates,leases.
    #[arg(long, default_value = "all")]
    faults: String,
    /// With `--level model`: updates a group instead of making random requests. Use it with `--faults clocks,messages`.
    #[arg(long)]
    bad_updates: bool,
    /// Only the faults with these numbers take effect, like `3,9,17-20`.
    #[arg(long)]
    only_faults: Option<NumberList>,
    /// With `--level model`: sends only the user requests with these numbers.
    #[arg(long)]
    only_acts: Option<NumberList>,
    /// With `--level full`: prints how often each named point of the product was reached, and how often it
    /// had a fault.
    #[arg(long)]
    points: bool,
    /// With `--level full`: fails if all seeds together reach fewer named points, or if no point had a fault.
    #[arg(long)]
    points_min: Option<usize>,
    /// Plants a bug in the simulated environment, to show that it is caught.
    #[arg(long)]
    plant: Option<String>,
    /// Plants a bug in the product; with `--bugs`: searches only this one.
    #[arg(long)]
    bug: Option<String>,
    /// Searches seeds that catch the planted bugs, for all of them.
    #[arg(long)]
    bugs: bool,
    /// With `--bugs`: tries the stored seeds first, and up to 100 others.
    #[arg(long, requires = "bugs")]
    stored: bool,
    /// With `--bugs`: searches only the bug of the day, from a new seed.
    #[arg(long, requires = "bugs", conflicts_with_all = ["stored", "bug"])]
    afresh: bool,
    /// Goes on after a violation.
    #[arg(long)]
    keep_going: bool,
    /// Shrinks the first violation to a smallest run that still breaks the same invariant.
    #[arg(long, conflicts_with = "twice")]
    shrink: bool,
    /// Number of runs that shrinking may take.
    #[arg(long, default_value_t = 400)]
    shrink_runs: usize,
    /// With `--level full`: runs each seed twice, in two processes, and compares the traces.
    #[arg(long)]
    twice: bool,
    /// Number of threads or processes [default: the number of cores].
    #[arg(long)]
    threads: Option<usize>,
    /// Writes the results of all seeds to this file.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Writes the trace of the seed to this file.
    #[arg(long, requires = "one")]
    trace: Option<PathBuf>,
    /// With `--level full`: runs the seed in this process and prints its report as JSON.
    #[arg(long, hide = true, requires = "one")]
    here: bool,
}

/// Edge hosts of the model simulation.
const HOSTS: usize = 10;

fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    if arguments.nodes == 0 || arguments.hosts == Some(0) {
        bail!("--nodes and --hosts: a simulation needs at least 1 of each");
    }
    if arguments.bad_updates && arguments.hosts == Some(1) {
        bail!("--bad-updates needs at least 2 hosts");
    }
    if arguments.bugs {
        return bug_search::run(&arguments);
    }
    let faults: FaultKinds = arguments.faults.parse().map_err(anyhow::Error::msg)?;
    if let Some(told) = arguments.scenario.as_ref().filter(|_| !arguments.here) {
        return scenarios::run(&arguments, told);
    }
    if let Some(Level::Full) = arguments.level {
        return seed_runner::run(&arguments, faults);
    }
    let plant = arguments.plant.as_deref().map(str::parse::<EnvironmentBug>).transpose();
    let settings = ModelSettings {
        seed: arguments.seed.unwrap_or(arguments.from),
        steps: arguments.steps,
        hosts: arguments.hosts.unwrap_or(HOSTS),
        nodes: arguments.nodes,
        faults,
        only_faults: arguments.only_faults.clone(),
        only_acts: arguments.only_acts.clone(),
        scenario: None,
        breaking_change: None,
        bad_updates: arguments.bad_updates,
        plant: plant.map_err(anyhow::Error::msg)?,
        bug: arguments.planted()?,
        trace: arguments.trace.is_some(),
        keep_going: arguments.keep_going,
    };
    #[expect(clippy::disallowed_methods, reason = "how fast the simulation is, not what it does")]
    let began = std::time::Instant::now();
    let reports = match arguments.seed {
        Some(_) => vec![run_one(settings.clone())],
        None => many(&arguments, &settings),
    };
    let seconds = began.elapsed().as_secs_f64();
    if let (Some(path), Some(report)) = (&arguments.trace, reports.first()) {
        std::fs::write(path, &report.trace).context("could not write the trace")?;
    }
    if let Some(path) = &arguments.json {
        let text = serde_json::to_vec_pretty(&reports).context("could not encode the results")?;
        std::fs::write(path, text).context("could not write the results")?;
    }
    conclude(&arguments, &settings, &reports, seconds);
    Ok(())
}

impl Arguments {
    /// The planted bug of the product, if one is given.
    fn planted(&self) -> anyhow::Result<Option<PlantedBug>> {
        let bug = self.bug.as_deref().map(str::parse::<PlantedBug>).transpose();
        bug.map_err(anyhow::Error::msg)
    }

    fn threads(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        self.threads.unwrap_or_else(cores)
    }
}

fn many(arguments: &Arguments, settings: &ModelSettings) -> Vec<ModelReport> {
    let threads = arguments.threads();
    let seeds = arguments.seeds.unwrap_or(1_000);
    let shown = std::io::stderr().is_terminal();
    let every = if shown { 20 } else { 250 };
    let progress = |done: u64| {
        if done.is_multiple_of(every) && done < seeds {
            eprintln!("{done} of {seeds} seeds");
        }
    };
    run_many(settings, (arguments.from, seeds), threads, progress)
}

fn conclude(asked: &Arguments, settings: &ModelSettings, reports: &[ModelReport], seconds: f64) {
    let sum = |of: fn(&ModelReport) -> u64| reports.iter().map(of).sum::<u64>();
    println!(
        "events {}, log entries {} ({} refused), starts {}, faults {}, hosts lost {}, copies evicted {}, \
         leaders {}, acknowledged {}",
        sum(|report| report.stats.events),
        sum(|report| report.stats.entries),
        sum(|report| report.stats.refused),
        sum(|report| report.stats.starts),
        sum(|report| report.stats.faults),
        sum(|report| report.stats.losses),
        sum(|report| report.stats.evictions),
        sum(|report| report.stats.terms),
        sum(|report| report.stats.acknowledged),
    );
    let failed: Vec<_> = reports.iter().filter(|report| report.violation.is_some()).collect();
    for report in &failed {
        show(asked, settings, report);
    }
    if let Some(first) = failed.first().filter(|_| asked.shrink) {
        shrink::model_violation(asked, settings, first);
    }
    let steps = sum(|report| report.steps) as f64;
    println!(
        "model: seeds {}, violations {}, steps/s {:.0}",
        reports.len(),
        failed.len(),
        steps / seconds.max(0.001)
    );
    if !failed.is_empty() {
        std::process::exit(1);
    }
}

/// Prints a violation, and the command that reproduces it.
fn show(asked: &Arguments, settings: &ModelSettings, report: &ModelReport) {
    let Some(violation) = &report.violation else { return };
    println!("violation of {} at {} ms: {}", violation.oracle, violation.at_ms, violation.detail);
    let again = arguments(&ModelSettings { seed: report.seed, ..settings.clone() });
    shrink::show(&again, asked);
}
