//! Folders after power cuts, and what nodes recover from them.

use super::{Recording, SEGMENT_BYTES, images_wanted, record};
use crate::BINARY;
use identity::CertificateBundle;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use storage::Rng;
use tempfile::TempDir;
use tests::{
    Process, now_ns,
    power::{CrashImage, DiskReplay, Event, PowerLoss, RecoveryResult, recover},
    tenants, until_some,
};

/// One in this many folders is given to the real binary.
const WHOLE_NODE_EVERY: usize = 8;

/// The results of all folders.
#[derive(Default)]
struct ImageResults {
    images: usize,
    whole_nodes: usize,
    /// Number of acknowledged writes that had to be there.
    due: usize,
    served: usize,
    empty: usize,
    refused: BTreeMap<String, usize>,
    wrong: Vec<String>,
}

impl ImageResults {
    fn add(
        &mut self,
        what: &str,
        recovered: RecoveryResult,
        judge: impl Fn(&ServedState) -> Judgement,
    ) {
        self.images += 1;
        let found = match recovered {
            RecoveryResult::Serves(found) => {
                self.served += 1;
                found
            }
            RecoveryResult::Empty => {
                self.empty += 1;
                ServedState::new()
            }
            RecoveryResult::Refuses(why) => {
                *self.refused.entry(why).or_default() += 1;
                return;
            }
        };
        let (due, wrong) = judge(&found);
        self.due += due;
        self.wrong.extend(wrong.into_iter().map(|wrong| format!("{what}: {wrong}")));
    }

    fn print(&self, name: &str) {
        println!(
            "{name}: {} images ({} by the real binary), {} served, {} before there was a cluster, \
             {} refused; {} acknowledged writes due, {} wrong",
            self.images,
            self.whole_nodes,
            self.served,
            self.empty,
            self.refused.values().sum::<usize>(),
            self.due,
            self.wrong.len()
        );
        for (why, count) in &self.refused {
            println!("  rejected {count} times: {why}");
        }
    }
}

type ServedState = BTreeMap<String, String>;
type Judgement = (usize, Vec<String>);

/// Chooses the moments of power cuts: a third right around a sync, a third right after bytes were sent, which
/// may be an acknowledgement, and the others anywhere.
fn cuts(events: &[Event<'_>], wanted: usize, rng: &mut Rng) -> Vec<usize> {
    use tests::power::FileChange::{Sent, SyncBegin, SyncEnd};
    let is_sync = |event: &Event<'_>| matches!(event.change, SyncBegin { .. } | SyncEnd { .. });
    let syncs: Vec<usize> = (0..events.len()).filter(|at| is_sync(&events[*at])).collect();
    let is_sent = |event: &Event<'_>| matches!(event.change, Sent { .. });
    let sent: Vec<usize> = (0..events.len()).filter(|at| is_sent(&events[*at])).collect();
    let mut cuts: Vec<usize> = (0..wanted)
        .map(|number| match number % 3 {
            0 => rng.below(events.len() as u64) as usize,
            1 => sent[rng.below(sent.len() as u64) as usize],
            _ => syncs[rng.below(syncs.len() as u64) as usize] + rng.below(2) as usize,
        })
        .map(|at| at.min(events.len() - 1))
        .collect();
    cuts.sort_unstable();
    cuts
}

fn write_out(image: &CrashImage) -> TempDir {
    let place = TempDir::with_prefix("muster-image-").unwrap();
    image.write(place.path());
    place
}

/// Starts the real binary on a folder and reads all tenants.
fn serve(folder: &Path, operator: &Path) -> RecoveryResult {
    let _ = fs::remove_file(folder.join("addr.json"));
    let log = folder.join("serve.log");
    let mut command = Command::new(BINARY);
    // `--bootstrap` only has an effect if the folder has no identity.
    command.arg("serve").arg("--bootstrap").arg("--data").arg(folder);
    command.args(["--client-addr", "127.0.0.1:0", "--peer-addr", "127.0.0.1:0"]);
    command.env("MUSTER_LOG__SEGMENT_BYTES", SEGMENT_BYTES.to_string());
    let mut process = Process::start("a node after a power cut", &mut command, &log);
    let addr = until_some("it serves or ends", 60, || {
        if process.is_running() {
            let text = fs::read(folder.join("addr.json")).ok()?;
            let addr: serde_json::Value = serde_json::from_slice(&text).ok()?;
            Some(Some(addr["client"].as_str()?.to_owned()))
        } else {
            Some(None)
        }
    });
    let Some(addr) = addr else {
        let text = fs::read_to_string(&log).unwrap_or_default();
        let why = text.lines().rfind(|line| line.starts_with("error")).unwrap_or(&text);
        return RecoveryResult::Refuses(why.to_owned());
    };
    // A new cluster has another authority, and the old one acknowledged nothing.
    let own = folder.join("admin");
    let same = fs::read(own.join("ca.pem")).ok() == fs::read(operator.join("ca.pem")).ok();
    let bundle = CertificateBundle::load(if same { operator } else { &own }).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let found = until_some("it answers", 60, || {
        assert!(process.is_running(), "{}", fs::read_to_string(&log).unwrap_or_default());
        runtime.block_on(tenants(&addr, &bundle)).ok()
    });
    RecoveryResult::Serves(found)
}

/// Panics with all errors. The folders are kept for inspection.
fn check(tally: &ImageResults, kept: &[PathBuf]) {
    let wrong = &tally.wrong[..tally.wrong.len().min(20)];
    assert!(wrong.is_empty(), "{wrong:#?}\nimages: {kept:?}");
}

/// Recovers many folders of a single node's trace. Returns the results, and some of the failing folders.
fn survey(recording: &Recording, wanted: usize, seed: u64) -> (ImageResults, Vec<PathBuf>) {
    let Recording { recorder, cluster, traces, writers, operator } = recording;
    let events: Vec<_> = traces[0].events().collect();
    let folder = &cluster.nodes[0].folder;
    let folder = folder.canonicalize().unwrap();
    let below = folder.strip_prefix(recorder.under()).unwrap();
    let mut rng = Rng::new(seed);
    let mut machine = DiskReplay::new(recorder.under(), &folder);
    let (mut tally, mut kept, mut followed) = (ImageResults::default(), Vec::new(), 0);
    for (number, cut) in cuts(&events, wanted, &mut rng).into_iter().enumerate() {
        events[followed..=cut].iter().for_each(|event| machine.follow(event));
        followed = followed.max(cut + 1);
        let loss = PowerLoss::ALL[number % PowerLoss::ALL.len()];
        let image = machine.image(loss, &mut rng).below(below);
        let place = write_out(&image);
        let whole = number % WHOLE_NODE_EVERY == WHOLE_NODE_EVERY - 1;
        tally.whole_nodes += usize::from(whole);
        let recovered = if whole {
            serve(place.path(), operator)
        } else {
            recover(place.path(), SEGMENT_BYTES)
        };
        let what = format!("seed {seed}, image {number}, cut at event {cut}, {loss:?}");
        let before = (tally.wrong.len(), tally.refused.len());
        let cut_ns = events[cut].time_ns;
        tally.add(&what, recovered, |found| writers.judge(cut_ns, found));
        if before != (tally.wrong.len(), tally.refused.len()) && kept.len() < 5 {
            let keep = TempDir::with_prefix("muster-power-cut-").unwrap().keep();
            image.write(&keep);
            println!("{what}: {}", keep.display());
            kept.push(keep);
        }
    }
    (tally, kept)
}

/// The errors in folders of a single node's trace. No folder is kept.
pub(crate) fn wrong(recording: &Recording, wanted: usize, seed: u64) -> Vec<String> {
    let (tally, kept) = survey(recording, wanted, seed);
    kept.iter().for_each(|folder| fs::remove_dir_all(folder).unwrap());
    tally.wrong
}

/// Checks that every folder of a single node's trace has all acknowledged writes.
fn campaign(recording: &Recording, name: &str, wanted: usize, seed: u64) {
    let (tally, kept) = survey(recording, wanted, seed);
    tally.print(name);
    check(&tally, &kept);
    assert_eq!(tally.refused.len(), 0, "a power cut damages nothing durable: {kept:?}");
    assert!(tally.due > 0 && tally.served > 0);
}

#[test]
fn power_cut_or_flipped_bit_of_a_lone_node_loses_no_acknowledged_write() {
    let Some(recording) = record(1, (8, 60)) else { return };
    let wanted = images_wanted(42, 1);
    campaign(&recording, "lone node, fixed seed", wanted / 2, 1);
    let fresh = now_ns();
    println!("fresh seed {fresh}");
    campaign(&recording, "lone node, fresh seed", wanted - wanted / 2, fresh);
    node_that_never_synced_is_noticed(&recording);
    flipped_bits_are_detected_or_repaired_and_never_served(&recording);
}

/// Checks the test itself: it must detect a node that does not sync.
fn node_that_never_synced_is_noticed(recording: &Recording) {
    let Recording { recorder, cluster, traces, writers, .. } = recording;
    let folder = cluster.nodes[0].folder.canonicalize().unwrap();
    let below = folder.strip_prefix(recorder.under()).unwrap();
    let first = writers.attempts.iter().map(|attempt| attempt.began_ns).min().unwrap();
    let mut machine = DiskReplay::new(recorder.under(), &folder);
    for event in traces[0].events() {
        if event.time_ns >= first {
            machine.ignore_syncs();
        }
        machine.follow(&event);
    }
    let image = machine.image(PowerLoss::Unsynced, &mut Rng::new(1)).below(below);
    let place = write_out(&image);
    let mut tally = ImageResults::default();
    let recovered = recover(place.path(), SEGMENT_BYTES);
    tally.add("never synced", recovered, |found| writers.judge(u64::MAX, found));
    tally.print("a node that never synced");
    let lost = tally.wrong.iter().filter(|wrong| wrong.contains("lost")).count();
    assert!(lost > 0 || !tally.refused.is_empty(), "nothing was noticed");
}

fn flipped_bits_are_detected_or_repaired_and_never_served(recording: &Recording) {
    let Recording { recorder, cluster, traces, writers, operator } = recording;
    let folder = cluster.nodes[0].folder.canonicalize().unwrap();
    let below = folder.strip_prefix(recorder.under()).unwrap();
    let mut machine = DiskReplay::new(recorder.under(), &folder);
    traces[0].events().for_each(|event| machine.follow(&event));
    let mut tally = ImageResults::default();
    for number in 0..images_wanted(24, 4) {
        let mut rng = Rng::new(number as u64);
        let mut image = machine.image(PowerLoss::Nothing, &mut rng).below(below);
        let kind = ["log", "kv", "snapshots"][number % 3];
        let Some(flipped) = image.flip(&mut rng, |name| name.starts_with(kind)) else { continue };
        let place = write_out(&image);
        tally.whole_nodes += usize::from(number % WHOLE_NODE_EVERY == 0);
        let recovered = match number % WHOLE_NODE_EVERY {
            0 => serve(place.path(), operator),
            _ => recover(place.path(), SEGMENT_BYTES),
        };
        if let RecoveryResult::Refuses(why) = &recovered {
            assert_eq!(
                kind, "log",
                "damage that can be rebuilt must not stop a node: {flipped}: {why}"
            );
            assert!(why.contains("damaged") || why.contains("version"), "{flipped}: {why}");
        }
        let what = format!("image {number}, {flipped}");
        tally.add(&what, recovered, |found| writers.judge(u64::MAX, found));
    }
    tally.print("flipped bits");
    check(&tally, &[]);
    assert!(tally.served > 0);
}

#[test]
fn power_cut_of_all_three_nodes_at_once_loses_no_acknowledged_write() {
    let Some(mut recording) = record(3, (6, 40)) else { return };
    let seed = now_ns();
    println!("fresh seed {seed}");
    let mut rng = Rng::new(seed);
    let bundle = CertificateBundle::load(&recording.operator).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let first = recording.writers.attempts.iter().map(|attempt| attempt.began_ns).min().unwrap();
    let last = recording.writers.attempts.iter().map(|attempt| attempt.began_ns).max().unwrap();
    let mut tally = ImageResults::default();
    for number in 0..images_wanted(3, 5) {
        let cut_ns = rng.between(first, last);
        let losses: Vec<_> = (0..3).map(|_| PowerLoss::ALL[rng.below(7) as usize]).collect();
        for (index, loss) in losses.iter().enumerate() {
            replace_by_image(&mut recording, index, (cut_ns, *loss), &mut rng);
        }
        (0..3).for_each(|index| recording.cluster.spawn_node(index));
        let cluster = &mut recording.cluster;
        let addr = cluster.client_addr(number % 3);
        let found = until_some("the three serve again", 60, || {
            for index in 0..3 {
                let running =
                    cluster.nodes[index].process.as_mut().is_some_and(Process::is_running);
                assert!(running, "node {index} ended: {losses:?}\n{}", cluster.node_log(index));
            }
            runtime.block_on(tenants(&addr, &bundle)).ok()
        });
        (0..3).for_each(|index| cluster.kill_node(index));
        let what = format!("seed {seed}, image {number}, {losses:?}");
        tally.add(&what, RecoveryResult::Serves(found), |found| {
            recording.writers.judge(cut_ns, found)
        });
    }
    tally.whole_nodes = tally.images;
    tally.print("three nodes at once");
    check(&tally, &[]);
    assert!(tally.due > 0);
}

fn replace_by_image(
    recording: &mut Recording,
    index: usize,
    (cut_ns, loss): (u64, PowerLoss),
    rng: &mut Rng,
) {
    let folder = recording.cluster.nodes[index].folder.canonicalize().unwrap();
    let under = recording.recorder.under();
    let mut machine = DiskReplay::new(under, &folder);
    let events = recording.traces[index].events();
    events.take_while(|event| event.time_ns <= cut_ns).for_each(|event| machine.follow(&event));
    let image = machine.image(loss, rng).below(folder.strip_prefix(under).unwrap());
    fs::remove_dir_all(&folder).unwrap();
    image.write(&folder);
    let _ = fs::remove_file(folder.join("addr.json"));
}
