//! `muster-fleet`: puts real control nodes under load. docs/performance.md has the method and the results.
//!
//! `trial` leads a fleet through its steps, with the nodes of `control` and the processes of `workers`, which run
//! `agents`. `table` and `plot` show the figures. `writes` measures muster and `etcd` alike.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "the figures are its output")]

mod agents;
mod control;
mod etcd;
mod images;
mod plot;
mod table;
mod trial;
mod workers;
mod writes;

use anyhow::{Context as _, Result, ensure};
use clap::{Parser, Subcommand};
use std::{path::PathBuf, time::Duration};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep},
};

/// Measures three control nodes on this machine.
#[derive(Parser)]
struct Arguments {
    /// The program of the control nodes [default: muster, beside this program]
    #[arg(long, global = true, value_name = "FILE")]
    muster: Option<PathBuf>,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Lead fleets through join, deploy, update, rest, reconnect and restart
    Sites {
        /// Sites of each fleet
        #[arg(default_values_t = [100, 1_000, 10_000], value_parser = clap::value_parser!(u32).range(1..))]
        sizes: Vec<u32>,
        /// Draw cost against size into this SVG file
        #[arg(long, value_name = "FILE")]
        plot: Option<PathBuf>,
        #[command(flatten)]
        options: trial::TrialOptions,
    },
    /// Compare writes and failover with those of three etcd nodes
    Etcd(writes::WriteOptions),
    /// Run a part of a fleet's agents
    #[command(hide = true)]
    Agents(agents::AgentOptions),
}

#[global_allocator]
static ALLOCATOR: storage::Allocator = storage::Allocator;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    storage::Allocator::prefer_speed();
    let Arguments { muster, verb } = Arguments::parse();
    api::network::raise_open_files_limit();
    let mut hangups = signal(SignalKind::hangup())?;
    // The future is dropped at a signal, and that ends the processes that it started.
    tokio::select! {
        done = Box::pin(run(muster, verb)) => done,
        () = node::asked_by_signal() => anyhow::bail!("interrupted"),
        _ = hangups.recv() => anyhow::bail!("interrupted"),
    }
}

async fn run(muster: Option<PathBuf>, verb: Verb) -> Result<()> {
    let program = || {
        let path = muster.unwrap_or(std::env::current_exe()?.with_file_name("muster"));
        let remedy = "build it with `cargo build --release`, or name it with --muster";
        path.canonicalize().with_context(|| format!("{} is missing: {remedy}", path.display()))
    };
    match verb {
        Verb::Agents(options) => agents::run(options).await,
        Verb::Etcd(options) => writes::compare(&program()?, &options).await,
        Verb::Sites { sizes, plot, options } => {
            let (program, mut all) = (program()?, Vec::new());
            if let Some(folder) = plot.as_ref().and_then(|path| path.parent()) {
                let exists = folder.as_os_str().is_empty() || folder.is_dir();
                ensure!(exists, "--plot: the folder {} does not exist", folder.display());
            }
            for sites in sizes {
                let (figures, result) = trial::run(&program, sites, &options).await?;
                if let Err(error) = &result {
                    eprintln!("{sites} sites: {error:#}");
                }
                all.push((figures, result.is_ok()));
            }
            let (figures, finished): (Vec<_>, Vec<_>) = all.into_iter().unzip();
            print!("{}", table::of(&figures));
            if let Some(path) = plot {
                let written = std::fs::write(&path, plot::of(&figures));
                written.with_context(|| format!("could not write {}", path.display()))?;
            }
            ensure!(!finished.contains(&false), "a fleet did not get through all steps");
            Ok(())
        }
    }
}

/// Repeats `check` until it holds. Errors count as not yet, and the last one is reported at the limit.
async fn until(
    what: &str,
    limit: Duration,
    mut check: impl AsyncFnMut() -> Result<bool>,
) -> Result<()> {
    let began = Instant::now();
    loop {
        let last = check().await;
        if matches!(last, Ok(true)) {
            return Ok(());
        }
        if began.elapsed() > limit {
            let late = format!("waited {} s in vain until {what}", limit.as_secs());
            return Err(last.err().unwrap_or(anyhow::anyhow!("it did not happen")).context(late));
        }
        sleep((began.elapsed() / 20).clamp(Duration::from_millis(100), Duration::from_secs(2)))
            .await;
    }
}

/// The 99th percentile in milliseconds; `None` without times.
fn p99_ms(times: &mut [Duration]) -> Option<f64> {
    times.sort_unstable();
    let rank = (times.len() * 99).div_ceil(100).checked_sub(1)?;
    Some(times[rank].as_secs_f64() * 1e3)
}
