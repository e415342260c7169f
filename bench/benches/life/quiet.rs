//! A million idle jobs.

use super::{
    COMMANDS_PER_ENTRY, Figures, JOBS, MIB, MILLISECONDS, NOW, asked, child, figure,
    figures_of_start, head, raise_level, row, start,
    writer::{StallMonitor, Writer},
};
use bench::{
    Fleet, FleetSize, LocalLedger, ManualClock, cpu_time, on_disk, rss_bytes, rss_peak_bytes,
};
use consensus::{Ledger, LedgerConfig};
use model::{Command, Outcome, State};
use std::{
    path::{Path, PathBuf},
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    runtime::Runtime,
    time::{Instant, sleep},
};

/// A folder in which the data stays.
const KEEP: &str = "MUSTER_LIFE_KEEP";
/// The file with the values of the step that created the data.
const FILLED: &str = "filled";

/// Clusters, hosts and deployments for a number of jobs, in the proportions of a million jobs on 10,000
/// hosts.
fn shape() -> FleetSize {
    let jobs = asked(JOBS) as usize;
    let clusters = (jobs / 20_000).clamp(2, 50);
    let hosts = (jobs / 100 / clusters).clamp(2, 200);
    let deployments = (jobs / 10_000).clamp(2, 100);
    let partitions = (jobs / clusters / deployments).max(1) as u32;
    FleetSize { clusters, hosts, deployments, partitions }
}

pub(crate) fn tell() {
    let place = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let empty = child("empty", &place.path().join("empty"));
    let kept = std::env::var_os(KEEP).map(PathBuf::from);
    let node = kept.unwrap_or_else(|| place.path().join("node"));
    let filled = filled(&node);
    let held = child("hold", &node);
    let again = child("again", &node);
    let (jobs, commands) = (filled["jobs"], filled["commands"]);
    println!(
        "\n{jobs} quiet jobs, by {commands} commands in {:.0} s ({:.0} s of processor time)",
        filled["took_s"], filled["cpu_s"]
    );
    head("resident memory, MiB", ["now", "most so far"]);
    for (name, of, now, most) in [
        ("after taking every command", &filled, "rss_mib", "rss_peak_mib"),
        ("at rest after that", &filled, "rss_rested_mib", "rss_peak_mib"),
        ("after a restart", &held, "rss_mib", "rss_peak_mib"),
        ("then after writes and checkpoints", &held, "rss_end_mib", "rss_end_peak_mib"),
        ("after a restart under load", &again, "rss_mib", "rss_peak_mib"),
    ] {
        row(name, [Some(of[now]), Some(of[most])], "< 1144 (1.2 GB)");
    }
    row("bytes per job after a restart", [Some(held["rss_mib"] * MIB / jobs), None], "");
    head("restart until a linearizable read is answered, s", ["by clock", "processor"]);
    for (name, of) in [("after a crash at rest", &held), ("after a crash under load", &again)] {
        row(name, [Some(of["serving_s"]), Some(of["cpu_s"])], "< 10");
        row("until the snapshot was read and the log applied", [Some(of["open_s"]), None], "");
        row("entries applied again", [Some(of["replayed"]), None], "");
    }
    tell_writes(&empty, &held);
    head("on disk, MiB", ["at first", "at the end"]);
    for (part, figure) in [("log", "log_mib"), ("snapshots", "snapshots_mib"), ("store", "kv_mib")]
    {
        let goal = if part == "store" { "< 1200" } else { "" };
        row(part, [filled.get(figure).copied(), Some(held[figure])], goal);
    }
}

fn tell_writes(empty: &Figures, held: &Figures) {
    head("one writer, one write after the other", ["empty", "with jobs"]);
    for (figure, name, goal) in [
        ("p50_ms", "write p50, ms", "the same"),
        ("p99_ms", "write p99, ms", "the same"),
        ("max_ms", "longest write, ms", ""),
        ("stretch_ms", "longest use of the thread at a stretch, processor ms", "< 10"),
        ("checkpoint_p50_ms", "write p50 during checkpoints, ms", ""),
        ("checkpoint_p99_ms", "write p99 during checkpoints, ms", ""),
        ("checkpoint_max_ms", "longest write during checkpoints, ms", "< 10"),
        ("checkpoint_stretch_ms", "longest use of the thread at a stretch, processor ms", "< 10"),
        ("checkpoint_writes", "writes acknowledged during checkpoints", ""),
        ("checkpoints", "checkpoints", ""),
        ("checkpoint_s", "the checkpoints took, s", ""),
    ] {
        row(name, [Some(empty[figure]), Some(held[figure])], goal);
    }
}

/// The values of the step that created the data, now or in an earlier run.
fn filled(node: &Path) -> Figures {
    let note = node.join(FILLED);
    if let Ok(text) = std::fs::read_to_string(&note) {
        let pairs = text.lines().filter_map(|line| line.split_once(' '));
        return pairs.map(|(name, value)| (name.to_owned(), value.parse().unwrap())).collect();
    }
    let filled = child("fill", node);
    let lines: Vec<String> = filled.iter().map(|(name, value)| format!("{name} {value}")).collect();
    std::fs::write(note, lines.join("\n")).unwrap();
    filled
}

/// Creates the state through the ledger, one command after the other.
pub(crate) fn fill(runtime: Runtime, place: &Path) {
    let began = Instant::now();
    let clock = ManualClock::new(NOW);
    let started = LocalLedger::start(place, LedgerConfig::default(), clock.clone());
    let node = runtime.block_on(started).unwrap();
    runtime.block_on(raise_level(&node));
    let (runtime, node) = (Rc::new(runtime), Rc::new(node));
    let commands = Arc::new(AtomicU64::new(0));
    let (counted, inner, target) = (commands.clone(), runtime.clone(), node.clone());
    let taker = move |time, command: Command| -> (State, Outcome) {
        clock.set(time);
        let done = counted.fetch_add(1, Ordering::Relaxed) + 1;
        if done.is_multiple_of(5_000) {
            eprintln!("life: {done} commands after {:.0} s", began.elapsed().as_secs_f64());
        }
        let outcome = inner.block_on(target.propose(command)).unwrap();
        (target.ledger.read(State::clone), outcome)
    };
    let shape = shape();
    let mut fleet = Fleet::through(shape, Box::new(taker));
    for number in 0..shape.deployments {
        fleet.deploy(number, shape.partitions);
        fleet.place_all();
    }
    fleet.obey_all();
    fleet.settle_all();
    figure("took_s", began.elapsed().as_secs_f64());
    figure("cpu_s", cpu_time().unwrap().as_secs_f64());
    figure("commands", commands.load(Ordering::Relaxed) as f64);
    figure("jobs", fleet.state.jobs.len() as f64);
    assert_eq!(fleet.state.jobs.len(), shape.jobs());
    // The fork of the planning code is not part of the node.
    drop(fleet);
    figure("rss_mib", rss_bytes().unwrap() as f64 / MIB);
    figure("rss_peak_mib", rss_peak_bytes().unwrap() as f64 / MIB);
    runtime.block_on(raise_level(&node));
    runtime.block_on(async { sleep(Duration::from_millis(asked(MILLISECONDS))).await });
    figure("rss_rested_mib", rss_bytes().unwrap() as f64 / MIB);
    figures_on_disk(place);
    runtime.block_on(node.ledger.kill());
}

fn figures_on_disk(place: &Path) {
    for (name, bytes) in on_disk(place) {
        figure(&format!("{name}_mib"), bytes as f64 / MIB);
    }
}

/// Measures a node without jobs.
pub(crate) async fn empty(place: &Path) {
    measure(&start(place).await).await;
}

/// Measures a restarted node with the state.
pub(crate) async fn hold(place: &Path) {
    let node = start(place).await;
    figures_of_start(&node);
    measure(&node).await;
    figure("rss_end_mib", rss_bytes().unwrap() as f64 / MIB);
    figure("rss_end_peak_mib", rss_peak_bytes().unwrap() as f64 / MIB);
    figures_on_disk(place);
}

/// Measures the latency of a single writer, without checkpoints and with one after the other.
async fn measure(node: &LocalLedger) {
    assert_eq!(asked(COMMANDS_PER_ENTRY), 1, "a lone writer has no other");
    let mut writer = Writer::new(node, 0).await;
    writer.checkpoint().await;
    let stretches = StallMonitor::watch();
    let span = Duration::from_millis(asked(MILLISECONDS));
    // Few enough writes that no checkpoint is due.
    let most = LedgerConfig::default().snapshot_every_entries as usize / 2;
    let mut plain = Vec::new();
    let until = Instant::now() + span;
    while Instant::now() < until && plain.len() < most {
        plain.push(writer.write().await);
    }
    tell_latencies("", plain, &stretches);
    let (mut during, mut took, mut checkpoints) = (Vec::new(), Duration::ZERO, 0);
    let until = Instant::now() + span;
    while Instant::now() < until {
        let began = Instant::now();
        during.extend(writer.checkpoint().await);
        took += began.elapsed();
        checkpoints += 1;
    }
    figure("checkpoint_writes", during.len() as f64);
    figure("checkpoint_s", took.as_secs_f64());
    figure("checkpoints", f64::from(checkpoints));
    tell_latencies("checkpoint_", during, &stretches);
}

fn tell_latencies(kind: &str, mut took: Vec<Duration>, stretches: &StallMonitor) {
    took.sort_unstable();
    for (name, per_mille) in [("p50", 500), ("p99", 990), ("max", 1_000)] {
        let at = (took.len() - 1) * per_mille / 1_000;
        figure(&format!("{kind}{name}_ms"), took[at].as_secs_f64() * 1_000.);
    }
    figure(&format!("{kind}stretch_ms"), stretches.take().as_secs_f64() * 1_000.);
}
