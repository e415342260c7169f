//! Power cuts of a real process, by replay. The file operations of a node under load are recorded, and the
//! folder after a power cut is computed for many moments. A node that starts on such a folder must have every
//! write that was acknowledged before the cut, and no write that was never sent.
//!
//! `MUSTER_POWER_CUT_IMAGES=1000 cargo it -- power_cut --nocapture` tests that many folders of a single node
//! and a fifth as many of three nodes at once, and prints the results.

mod disk_errors;
pub(crate) mod images;

use crate::BINARY;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};
use tests::{
    Cluster, ClusterSettings, Writers, now_ns,
    power::{FileChange, Recorder, Trace},
    until,
};

/// Longer than the time after which the end of a log is marked.
const QUIET_NS: u64 = 300_000_000;

/// Size of a log segment: small, so that there are many.
const SEGMENT_BYTES: u64 = 64 << 10;

/// Settings with small files and frequent snapshots, so that a small load covers everything.
fn busy_files() -> BTreeMap<String, String> {
    let settings = [
        ("MUSTER_LOG__SEGMENT_BYTES", SEGMENT_BYTES.to_string()),
        ("MUSTER_RAFT__SNAPSHOT_EVERY_ENTRIES", "60".to_owned()),
        ("MUSTER_RAFT__LOG_KEEP_ENTRIES", "20".to_owned()),
        ("MUSTER_RAFT__DUTY_MS", "50".to_owned()),
        ("MUSTER_RAFT__JOURNAL_ROWS_MAX", "200".to_owned()),
    ];
    settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Number of folders to test.
fn images_wanted(by_default: usize, share: usize) -> usize {
    let asked = std::env::var("MUSTER_POWER_CUT_IMAGES").ok();
    asked.map_or(by_default, |text| text.parse::<usize>().expect("a number of images") / share)
}

/// A cluster that was recorded under load. Its processes are dead.
pub(crate) struct Recording {
    recorder: Recorder,
    cluster: Cluster,
    traces: Vec<Trace>,
    writers: Writers,
    /// The identity of an operator who can read the state.
    operator: PathBuf,
}

/// Records a cluster under load; `None` if recording is not possible here.
fn record(nodes: usize, size: (usize, usize)) -> Option<Recording> {
    record_of(BINARY, BTreeMap::new(), nodes, size)
}

/// The same with another binary and more settings.
pub(crate) fn record_of(
    binary: &str,
    env: BTreeMap<String, String>,
    nodes: usize,
    size: (usize, usize),
) -> Option<Recording> {
    let recorder = Recorder::build()?;
    let mut settings = ClusterSettings::new(nodes).patient();
    settings.env.extend(busy_files());
    settings.env.extend(recorder.env());
    settings.env.extend(env);
    settings.place = Some(recorder.under().to_owned());
    let mut cluster = Cluster::start(binary, settings);
    let servers: Vec<_> = (0..nodes).map(|index| cluster.client_addr(index)).collect();
    let operator = recorder.under().join("operator");
    copy(&cluster.nodes[0].folder.join("admin"), &operator);
    let writers = Writers::run("w", &servers, &operator, size);
    assert_eq!(writers.acknowledged(), size.0 * size.1);
    let pids = cluster.nodes.iter().map(|node| node.process.as_ref().expect("it runs").pid());
    let files: Vec<_> = pids.map(|pid| recorder.trace(pid)).collect();
    // The node marks the end of its log after a quiet while.
    until("nothing was written for a while", 30, || {
        files.iter().all(|file| last_write_ns(&Trace::read(file)) + QUIET_NS < now_ns())
    });
    let mut traces = Vec::new();
    for (index, file) in files.iter().enumerate() {
        cluster.kill_node(index);
        traces.push(Trace::read(file));
    }
    cluster.set_env(busy_files());
    let writers = writers.at_the_sender(&traces);
    Some(Recording { recorder, cluster, traces, writers, operator })
}

fn last_write_ns(trace: &Trace) -> u64 {
    let writes = trace.events().filter(|event| matches!(event.change, FileChange::Write { .. }));
    writes.last().map_or(0, |event| event.time_ns)
}

pub(super) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}
