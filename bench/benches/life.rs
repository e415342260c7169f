//! Costs of a node's data over time: with a large state at rest, and under endless load.
//!
//! `quiet`: a million idle jobs, created by real commands through a real ledger (real log, store and syncs, no network).
//! It measures memory, the time from a restart to a linearizable read, the latency of a write with an empty and with the
//! large state, and the longest delay of a writer during a checkpoint.
//!
//! `endless`: ten million entries, with checkpoints and purges. After each tenth the node is killed and restarted. The
//! bench measures the restart and the disk usage. The last restart is without the store, which a power cut may destroy:
//! it also writes the journal of the entries since the snapshot again.
//!
//! ```text
//! cargo bench -p muster-bench -- quiet             3 GB of disk, some minutes
//! cargo bench -p muster-bench -- endless           2 GB of disk, 20 to 30 minutes
//! MUSTER_LIFE_JOBS=100000 cargo bench -p muster-bench -- quiet
//! MUSTER_LIFE_ENTRIES=1000000 cargo bench -p muster-bench -- endless
//! MUSTER_LIFE_ENTRIES=20000 MUSTER_LIFE_COMMANDS_PER_ENTRY=256 cargo bench -p muster-bench -- endless
//! ```
//! Each step is a process of its own, so that its memory is that of a node which did nothing else. Each step but the first
//! starts on the data that the step before left when it was killed. Times are also given as processor time, because
//! wall-clock times mean little on a busy machine. By default an entry has one command; with
//! `MUSTER_LIFE_COMMANDS_PER_ENTRY` the load is batched like that of clients. `MUSTER_LIFE_KEEP` names a folder in which
//! the data of `quiet` stays for the next run. The bench `log_append` measures the log alone.
#![expect(clippy::print_stderr, reason = "a long run says that it lives")]

pub(crate) mod endless;
pub(crate) mod quiet;
mod writer;

use bench::{LocalLedger, ManualClock, cpu_time, rss_bytes, rss_peak_bytes};
use consensus::{Ledger, LedgerConfig};
use model::{Command, FEATURE_LEVEL_MAX, NodeId};
use std::{collections::BTreeMap, path::Path, process::Stdio};
use tokio::task::LocalSet;

/// The flag that makes this program run one step.
pub(crate) const STEP: &str = "--step";
/// The initial time of the clock.
const NOW: u64 = 1_000_000;
const MIB: f64 = (1 << 20) as f64;

/// Settings from environment variables, each with its value in test mode and its default.
const SETTINGS: [(&str, u64, u64); 4] = [
    (JOBS, 200, 1_000_000),
    (ENTRIES, 2_000, 10_000_000),
    (COMMANDS_PER_ENTRY, 1, 1),
    (MILLISECONDS, 50, 10_000),
];
/// Number of idle jobs.
const JOBS: &str = "MUSTER_LIFE_JOBS";
/// Number of entries under endless load.
const ENTRIES: &str = "MUSTER_LIFE_ENTRIES";
/// 1, or a higher number for as many commands as fit into an entry.
const COMMANDS_PER_ENTRY: &str = "MUSTER_LIFE_COMMANDS_PER_ENTRY";
/// Duration of each latency measurement, in ms.
const MILLISECONDS: &str = "MUSTER_LIFE_MS";

/// Measured values by name.
type Figures = BTreeMap<String, f64>;

fn setting(name: &str, quick: u64, full: u64) -> u64 {
    let asked = std::env::var(name).ok().and_then(|text| text.parse().ok());
    asked.unwrap_or(if bench::is_quick() { quick } else { full })
}

fn asked(name: &str) -> u64 {
    let setting = SETTINGS.iter().find(|(known, _, _)| *known == name).unwrap();
    self::setting(name, setting.1, setting.2)
}

/// Runs one step in a child process and returns its values.
fn child(step: &str, place: &Path) -> Figures {
    std::fs::create_dir_all(place).unwrap();
    let mut command = std::process::Command::new(std::env::current_exe().unwrap());
    // The child does not know whether it runs in test mode.
    for (name, quick, full) in SETTINGS {
        command.env(name, setting(name, quick, full).to_string());
    }
    let output = command.args([STEP, step]).arg(place).stderr(Stdio::inherit()).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "step {step} failed: {text}");
    let pairs = text.lines().filter_map(|line| line.split_once(' '));
    pairs.map(|(name, value)| (name.to_owned(), value.parse().unwrap())).collect()
}

fn figure(name: &str, value: f64) {
    println!("{name} {value}");
}

pub(crate) fn run_step(step: &str, place: &Path) {
    // The same runtime as in a control node: one thread, and the threads of disk and store.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let local = LocalSet::new();
    match step {
        "empty" => local.block_on(&runtime, quiet::empty(place)),
        "fill" => quiet::fill(runtime, place),
        "hold" => local.block_on(&runtime, quiet::hold(place)),
        "again" => local.block_on(&runtime, async { figures_of_start(&start(place).await) }),
        part => match part.strip_prefix("endless-") {
            Some(until) => local.block_on(&runtime, endless::load(place, until.parse().unwrap())),
            None => panic!("there is no step {part}"),
        },
    }
}

async fn start(place: &Path) -> LocalLedger {
    let node = LocalLedger::start(place, config(), ManualClock::new(NOW)).await.unwrap();
    raise_level(&node).await;
    node
}

/// Puts the newest feature level in force, as a control node does after its first start.
async fn raise_level(node: &LocalLedger) {
    let level = FEATURE_LEVEL_MAX;
    if node.ledger.read(|state| state.globals.feature_level) == level {
        return;
    }
    let (peer_addr, client_addr) = ("127.0.0.1:1".to_owned(), "127.0.0.1:1".to_owned());
    let row =
        Command::ApplyNode { id: NodeId(1), peer_addr, client_addr, feature_level_max: level };
    for command in [row, Command::RaiseFeatureLevel { level }] {
        node.propose(command).await.unwrap().result.unwrap();
    }
}

fn config() -> LedgerConfig {
    match asked(COMMANDS_PER_ENTRY) {
        // Smaller than any command.
        1 => LedgerConfig {
            batch_bytes_max: 1,
            entries_in_flight_max: 256,
            ..LedgerConfig::default()
        },
        _ => LedgerConfig::default(),
    }
}

fn figures_of_start(node: &LocalLedger) {
    figure("open_s", node.started.open.as_secs_f64());
    figure("serving_s", node.started.serving.as_secs_f64());
    figure("cpu_s", cpu_time().unwrap().as_secs_f64());
    figure("rss_mib", rss_bytes().unwrap() as f64 / MIB);
    figure("rss_peak_mib", rss_peak_bytes().unwrap() as f64 / MIB);
    figure("replayed", node.started.replayed as f64);
}

/// Prints the head of a table.
fn head(what: &str, columns: [&str; 2]) {
    let [first, second] = columns;
    println!("{what:<58} {first:>10} {second:>10}   goal");
}

fn row(name: &str, values: [Option<f64>; 2], goal: &str) {
    let [first, second] =
        values.map(|value| value.map_or_else(String::new, |value| format!("{value:.2}")));
    println!("  {name:<56} {first:>10} {second:>10}   {goal}");
}
