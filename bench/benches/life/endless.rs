//! Appends many entries, and crashes the node after each tenth of them.

use super::{
    ENTRIES, Figures, MIB, asked, child, config, figure, figures_of_start, start, writer::Writer,
};
use bench::{bytes_below, cpu_time, on_disk, rss_bytes};
use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{task::JoinSet, time::Instant};

/// The node is killed after each of this many parts.
const PARTS: u64 = 10;

pub(crate) fn tell() {
    let place = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let entries = asked(ENTRIES);
    let began = Instant::now();
    let mut last = Figures::new();
    let mut lines = Vec::new();
    for part in 1..=PARTS {
        last = child(&format!("endless-{}", entries * part / PARTS), place.path());
        let again = child("again", place.path());
        lines.push(line(&last, &again));
        eprintln!("life: {part} of {PARTS} after {:.0} s", began.elapsed().as_secs_f64());
    }
    // A power cut may destroy the store: then the start also writes the journal again.
    std::fs::remove_dir_all(place.path().join("kv")).unwrap();
    let rebuilt = child("again", place.path());
    println!(
        "\n{} entries by 256 writers; killed and started again {PARTS} times; {:.0} s in all",
        last["entries"],
        began.elapsed().as_secs_f64(),
    );
    println!(
        "{:>11} {:>8} {:>9} {:>7} {:>7} | {:>8} {:>8} {:>8} | {:>8} {:>9} {:>8}",
        "",
        "entries",
        "processor",
        "entries",
        "check-",
        "log at",
        "snap-",
        "",
        "restart",
        "processor",
        "applied"
    );
    println!(
        "{:>11} {:>8} {:>9} {:>7} {:>7} | {:>8} {:>8} {:>8} | {:>8} {:>9} {:>8}",
        "entries",
        "per s",
        "us each",
        "a sync",
        "points",
        "most MiB",
        "shots",
        "store",
        "s",
        "s",
        "again"
    );
    lines.iter().for_each(|line| println!("{line}"));
    println!(
        "{:>11} {:>34} | {:>26} | {:>8.2} {:>9.2}",
        "the same", "without the store", "", rebuilt["serving_s"], rebuilt["cpu_s"]
    );
    println!(
        "goals: log below {:.0} MiB by formula, store and restart level, restart below 10 s, applied \
         again no more than a checkpoint's; resident at the end {:.0} MiB",
        last["log_bound_mib"], last["rss_mib"]
    );
}

fn line(part: &Figures, again: &Figures) -> String {
    format!(
        "{:>11} {:>8.0} {:>9.0} {:>7.1} {:>7} | {:>8.0} {:>8.0} {:>8.0} | {:>8.2} {:>9.2} {:>8}",
        part["entries"],
        part["added"] / part["took_s"],
        part["load_cpu_s"] * 1e6 / part["added"],
        part["entries_per_sync"],
        part["checkpoints"],
        part["log_mib"],
        part["snapshots_mib"],
        part["kv_mib"],
        again["serving_s"],
        again["cpu_s"],
        again["replayed"],
    )
}

/// Appends commands until the log has this many entries.
pub(crate) async fn load(place: &Path, entries: u64) {
    const WRITERS: usize = 256;
    let node: &'static bench::LocalLedger = Box::leak(Box::new(start(place).await));
    figures_of_start(node);
    let last = || node.ledger.status().last_log_index.unwrap_or(0);
    let (before, cpu_before) = (last(), cpu_time().unwrap());
    let syncs_before = node.ledger.log_status().syncs;
    let mut most = Figures::new();
    let began = Instant::now();
    let commands = Arc::new(AtomicU64::new(0));
    let mut tasks = JoinSet::new();
    for number in 0..WRITERS {
        let commands = commands.clone();
        tasks.spawn(async move {
            let mut writer = Writer::new(node, number).await;
            while last() < entries {
                writer.write().await;
                commands.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    let mut checkpoints = std::collections::BTreeSet::new();
    while !tasks.is_empty() {
        let ended = tokio::time::timeout(Duration::from_millis(200), tasks.join_next()).await;
        if let Ok(Some(ended)) = ended {
            ended.unwrap();
        }
        for name in ["log", "snapshots"] {
            let bytes = bytes_below(&place.join("ledger").join(name)) as f64;
            let before = most.get(name).copied().unwrap_or_default();
            most.insert(name.to_owned(), bytes.max(before));
        }
        checkpoints.extend(node.ledger.status().snapshot_index);
    }
    let added = (last() - before) as f64;
    figure("took_s", began.elapsed().as_secs_f64());
    figure("load_cpu_s", (cpu_time().unwrap() - cpu_before).as_secs_f64());
    figure("entries", last() as f64);
    figure("added", added);
    figure("commands", commands.load(Ordering::Relaxed) as f64);
    let syncs = node.ledger.log_status().syncs - syncs_before;
    figure("entries_per_sync", added / syncs as f64);
    figure("checkpoints", checkpoints.len() as f64);
    figure("rss_mib", rss_bytes().unwrap() as f64 / MIB);
    figure("log_mib", most["log"] / MIB);
    figure("snapshots_mib", most["snapshots"] / MIB);
    figure("kv_mib", on_disk(place)["kv"] as f64 / MIB);
    let bound = config().log_bytes_bound(&storage::log::LogConfig::new());
    figure("log_bound_mib", bound as f64 / MIB);
}
