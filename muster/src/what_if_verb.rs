//! `muster what-if`: simulates outages and changes on a copy of a cluster's state. Hours of virtual
//! time take seconds.

mod inputs;
mod progress;
mod saved_runs;

use crate::errors::report;
use anyhow::{Context, Result};
use cli::{Failure, GlobalFlags, exit};
use std::{path::PathBuf, process::ExitCode, time::Duration};
use what_if::{Timings, WhatIf, WhatIfReport};

/// Flags of `muster what-if`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    muster what-if --hosts 100 --script '10% hosts down 1h; leader killed' --until 6h\n  \
    muster what-if --from live --script 'at 1h site=north cut 6h' --until 24h\n  \
    muster what-if --from state.backup --apply shop-2.yaml --until 1h --html report.html\n  \
    muster what-if --from state.backup --script faults.toml --slo 99.95 -o json\n  \
    muster what-if --replay 7    print every event of the last run with seed 7\n\
    \n\
    A script is a list of faults `[at TIME] TARGET FAULT [TIME]`, separated by `;`:\n  \
    TARGET  leader, follower, node=2, 2 nodes, host=NAME, 8% hosts,\n          \
    3 hosts of site=X, site=X, zone=X, cluster=X, tenant=X, deployment=X\n  \
    FAULT   down 6h, reboot 90s, killed, cut 6h, cut from leader 6h, slow 300ms 1h,\n          \
    clock off 10s 1h, disk full 10m\n\
    \n\
    --tenant limits a script to the hosts of one tenant. The control plane itself is not\n\
    changed. docs/what-if.md explains faults and figures.\n\
    \n\
    Exit codes: 0 all jobs run at the end, 1 error, 2 usage, 3 some jobs do not run\n\
    at the end, 4 a change was rejected or, with --slo, an error budget is overspent")]
pub(crate) struct Arguments {
    /// State to start from: a file of `muster control backup`, or `live` for the current state
    #[arg(long, value_name = "FILE|live", group = "state")]
    from: Option<PathBuf>,
    /// Start from a synthetic fleet with this many hosts and one deployment per disconnect policy
    #[arg(long, value_name = "N", group = "state", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    hosts: Option<u32>,
    /// Number of clusters (and sites) of the synthetic fleet
    #[arg(long, value_name = "N", requires = "hosts", default_value_t = 2)]
    clusters: u32,
    /// Number of control nodes of the synthetic fleet
    #[arg(long, value_name = "N", requires = "hosts", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=9))]
    nodes: u64,
    /// Faults to simulate: the script itself, or a .toml file
    #[arg(
        long,
        value_name = "TEXT|FILE.toml",
        default_value = "",
        hide_default_value = true,
        requires = "state"
    )]
    script: String,
    /// Manifests to apply during the run, as for `muster apply -f`
    #[arg(long, value_name = "FILE", requires = "state")]
    apply: Option<PathBuf>,
    /// Time at which the manifests are applied
    #[arg(long, value_name = "DURATION", value_parser = api::duration::parse, default_value = "0s", requires = "apply")]
    apply_at: Duration,
    /// Duration of the run, in virtual time
    #[arg(long, value_name = "DURATION", value_parser = api::duration::parse, default_value = "24h", requires = "state")]
    until: Duration,
    /// Seed of all random choices, such as which hosts `8% hosts` selects
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Like --seed, and print every event; without other flags, repeat the last run with this seed
    #[arg(long, value_name = "SEED", conflicts_with = "seed")]
    replay: Option<u64>,
    /// Availability objective in percent, from which error budgets are counted [default: 99.9]
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    slo: Option<f64>,
    /// Write the report with a timeline as HTML to this file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Time that a program needs to start
    #[arg(long, value_name = "DURATION", value_parser = api::duration::parse, default_value = "1s", requires = "state")]
    start: Duration,
    /// Download speed of images, in bytes per second
    #[arg(long, value_name = "BYTES", value_parser = cli::bytes, default_value = "10MiB", requires = "state")]
    fetch: u64,
    /// Lifetime of a host's lease, as `muster control status` shows it
    #[arg(long, value_name = "DURATION", value_parser = api::duration::parse, default_value = "20s", requires = "state")]
    lease: Duration,
}

/// Longest run.
const UNTIL_MAX: Duration = Duration::from_secs(366 * 24 * 3_600);

fn percent(text: &str) -> Result<f64, String> {
    let number: Option<f64> = text.trim_end_matches('%').parse().ok();
    number
        .filter(|percent| (0.0..=100.0).contains(percent))
        .ok_or_else(|| "write a percentage from 0 to 100, such as 99.9".to_owned())
}

/// Runs the verb.
pub(crate) fn run(arguments: &Arguments, global: &GlobalFlags) -> ExitCode {
    match run_what_if(arguments, global) {
        Ok(code) => ExitCode::from(code),
        Err(error) => report(&error, global),
    }
}

fn run_what_if(arguments: &Arguments, global: &GlobalFlags) -> Result<u8> {
    let saved;
    let (arguments, global) = match arguments.replay {
        Some(seed) if arguments.from.is_none() && arguments.hosts.is_none() => {
            saved = saved_run(seed, arguments, global)?;
            (&saved.0, &saved.1)
        }
        _ => (arguments, global),
    };
    inputs::times(arguments)?;
    let (state, file) = inputs::state(arguments, global)?;
    let (script, tenant) = inputs::script(arguments, &state, global)?;
    let changes = inputs::changes(arguments, &state, global)?;
    let ms = |span: Duration| u64::try_from(span.min(UNTIL_MAX).as_millis()).unwrap_or(u64::MAX);
    let timings = Timings {
        start_ms: ms(arguments.start),
        fetch_bytes_per_s: arguments.fetch,
        lease_ms: ms(arguments.lease),
        ..Timings::default()
    };
    let seed = arguments.replay.unwrap_or(arguments.seed);
    let words = saved_runs::words(arguments, file.as_deref(), global);
    if let Some(folder) = saved_runs::folder() {
        saved_runs::save(&folder, seed, &words);
    }
    let what_if = WhatIf {
        state,
        seed,
        until: arguments.until,
        script,
        tenant,
        changes,
        timings,
        slo_percent: arguments.slo.unwrap_or(99.9),
        trace: arguments.replay.is_some(),
    };
    let mut progress =
        progress::RunProgress::begin(arguments.until, !global.output().is_structured());
    let (report, trace) = what_if.run(|thousandths, events| progress.show(thousandths, events));
    progress.end();
    if let Some(file) = &arguments.html {
        let page = what_if::html_report(&report);
        std::fs::write(file, page).with_context(|| format!("write {}", file.display()))?;
    }
    show(&report, (&trace, &saved_runs::command(&words, seed)), global)?;
    match code(&report, arguments.slo.is_some()) {
        code if code != 0 && global.output().is_structured() => Err(told(code).into()),
        code => Ok(code),
    }
}

/// Tells programs why a run that was reported ends with this exit code.
fn told(code: u8) -> Failure {
    let (reason, message, remedy) = match code {
        exit::NOT_REACHED => (
            "NOT_REACHED",
            "some workloads are not in their desired state at the end of the run",
            "see `unmet` in the report",
        ),
        _ => (
            "FAILED",
            "a change was rejected, or an error budget is overspent",
            "see `changes` and `applications` in the report",
        ),
    };
    Failure::of(code, reason, message.into(), remedy)
}

/// Returns the saved run with a seed, changed by the flags of this call.
fn saved_run(
    seed: u64,
    asked: &Arguments,
    global: &GlobalFlags,
) -> Result<(Arguments, GlobalFlags)> {
    let (mut found, tenant) = saved_runs::find(saved_runs::folder().as_deref(), seed)?;
    found.replay = Some(seed);
    found.slo = asked.slo.or(found.slo);
    found.html.clone_from(&asked.html);
    Ok((found, GlobalFlags { tenant, ..global.clone() }))
}

/// Returns the exit code.
fn code(report: &WhatIfReport, judged: bool) -> u8 {
    let overspent =
        report.applications.iter().any(|application| application.budget_used_percent > 100.0);
    if report.rejected().is_some() || (judged && overspent) {
        exit::FAILED
    } else if report.is_met() {
        0
    } else {
        exit::NOT_REACHED
    }
}

/// Prints the report, and the command that repeats the run.
fn show(report: &WhatIfReport, (trace, replay): (&str, &str), global: &GlobalFlags) -> Result<()> {
    if global.output().is_structured() {
        let mut document = serde_json::to_value(report)?;
        if !trace.is_empty() {
            document["trace"] = trace.lines().collect();
        }
        document["replay"] = replay.into();
        return Ok(cli::print(&document, global)?);
    }
    let mut text = trace.to_owned();
    for line in what_if::summary(report) {
        text.push_str(&line);
        text.push('\n');
    }
    text.push('\n');
    cli::print_text(&text, global)?;
    let rows =
        report.applications.iter().map(|application| what_if::row(report, application).to_vec());
    cli::print_table(&what_if::heading(), rows.collect(), global)?;
    let mut text = String::new();
    if let Some(line) = what_if::note(report) {
        text.push_str(&format!("\n{line}\n"));
    }
    for (what, things) in what_if::shortfalls(report) {
        text.push_str(&format!("\n{what}\n"));
        for line in things {
            text.push_str(&format!("  {line}\n"));
        }
    }
    text.push_str(&format!("\nto print every event: {replay}\n"));
    Ok(cli::print_text(&text, global)?)
}
