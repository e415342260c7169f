//! Long runs: checkpoints during writes, bounded files, a bounded replay, and a new node under
//! load.

use super::test_cluster::{
    DIR, TestCluster, config, has_tenant, log_config, peer, proposal, soon, tenant,
};
use crate::{
    Ledger, LedgerConfig, Method, RaftLedger,
    snapshot::{self, ByteSink, SnapshotReader, SnapshotWriter, StoredSnapshot},
    state::TURN_ROWS,
};
use bytes::Bytes;
use futures::{
    FutureExt,
    future::{BoxFuture, join_all},
};
use model::{Command, NodeId, Revision, Stamp, State, Timestamp};
use std::{
    collections::{BTreeSet, VecDeque},
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use storage::{
    Disk, DiskFile, Fault,
    disk::simulated::{CrashLoss, SimulatedDisk, SimulatedDiskConfig},
    kv::{
        KvFactory,
        simulated::{SimulatedKvConfig, SimulatedKvFactory},
    },
    snapshot::SnapshotName,
};
use tokio::time::Instant;

const ONE: NodeId = NodeId(1);

/// A tenant of about `bytes` bytes.
fn large_tenant(name: &str, bytes: usize) -> Command {
    let Command::ApplyTenant { mut draft, display_name } = tenant(name) else {
        unreachable!("a tenant is applied")
    };
    draft.annotations.insert("note".to_owned(), "x".repeat(bytes));
    Command::ApplyTenant { draft, display_name }
}

pub(super) async fn write(ledger: &RaftLedger, name: &str, bytes: usize) {
    let outcome = ledger.propose(proposal(large_tenant(name, bytes))).await.unwrap();
    assert!(outcome.result.is_ok(), "{outcome:?}");
}

async fn bytes_in(disk: &SimulatedDisk, folder: &str) -> u64 {
    let dir = Path::new(DIR).join(folder);
    let mut bytes = 0;
    for name in disk.list(&dir).await.unwrap() {
        // A segment may be deleted meanwhile.
        if let Ok(file) = disk.open(&dir.join(name)).await {
            bytes += file.len().await.unwrap();
        }
    }
    bytes
}

/// A checkpoint every dozen entries of 1 KiB.
fn frequent() -> LedgerConfig {
    LedgerConfig {
        snapshot_every_bytes: 16 << 10,
        snapshot_every_entries: 50,
        log_keep_bytes: 8 << 10,
        journal_bytes_max: 64 << 10,
        duty_ms: 20,
        ..config()
    }
}

#[tokio::test(start_paused = true)]
async fn log_and_snapshots_stay_bounded_and_a_restart_replays_few_entries() {
    const ENTRIES: u64 = 1_000;
    let mut cluster = TestCluster::start(1, frequent()).await;
    let (ledger, disk) = (cluster.ledger(ONE), cluster.machines[&ONE].disk.clone());
    let (mut log_most, mut snapshots_most) = (0, 0);
    let mut checkpoints = BTreeSet::new();
    for n in 0..ENTRIES {
        write(&ledger, &format!("t-{}", n % 10), 1 << 10).await;
        log_most = log_most.max(bytes_in(&disk, "log").await);
        snapshots_most = snapshots_most.max(bytes_in(&disk, "snapshots").await);
        checkpoints.extend(ledger.status().snapshot_index);
    }
    let bound = frequent().log_bytes_bound(&log_config());
    assert!(log_most <= bound, "the log held {log_most} bytes, the bound is {bound}");
    assert!(bound < ENTRIES << 10, "the test writes more than the bound: {bound}");
    assert!(checkpoints.len() > 20, "{} checkpoints", checkpoints.len());
    // The last two snapshots and the next one, each of ten tenants.
    assert!(snapshots_most < 60 << 10, "{snapshots_most} bytes of snapshots");
    drop(ledger);
    cluster.crash(ONE, CrashLoss::Unsynced).await;
    let machine = &cluster.machines[&ONE];
    let kv = machine.home.open().unwrap();
    let report =
        crate::inspect(&machine.disk, Path::new(DIR), Some((&kv, Path::new("kv")))).await.unwrap();
    assert!(report.findings.is_empty(), "{:?}", report.findings);
    let (log, store) = (report.log.unwrap(), report.store.unwrap());
    assert!(store.journal_bytes <= frequent().journal_bytes_max, "{}", store.journal_bytes);
    let (oldest, newest) = store.journal.unwrap();
    assert!(newest - oldest < 64, "revisions {oldest} to {newest} are in the journal");
    let again = log.next - 1 - store.applied.unwrap();
    let most = (frequent().snapshot_every_bytes >> 10) + 40;
    assert!(again <= most, "{again} entries are applied again, {most} at most");
    drop(kv);
    cluster.boot(ONE).await;
    assert_eq!(cluster.ledger(ONE).status().restored_index, report.snapshots[0].index);
    cluster.converge().await;
}

#[tokio::test(start_paused = true)]
async fn node_that_restarts_often_still_makes_checkpoints_and_purges_its_log() {
    let (many, far) = (u64::MAX >> 8, 1 << 40);
    for (snapshot_every_entries, snapshot_every_commands, snapshot_every_bytes) in
        [(50, many, far), (many, 40, far), (many, many, 50 << 10)]
    {
        let config = LedgerConfig {
            snapshot_every_entries,
            snapshot_every_commands,
            snapshot_every_bytes,
            log_keep_entries: 2,
            ..frequent()
        };
        let mut cluster = TestCluster::start(1, config).await;
        for life in 0..40 {
            for n in 0..10 {
                write(&cluster.ledger(ONE), &format!("t-{life}-{n}"), 1 << 10).await;
            }
            // If only the process ends, the store keeps its unsynced writes.
            cluster.crash(ONE, CrashLoss::Nothing).await;
            cluster.boot(ONE).await;
            cluster.wait_for_leader().await;
        }
        let status = cluster.ledger(ONE).status();
        let kept = status.last_log_index.unwrap() - status.purged_index.expect("it was purged");
        assert!(kept < 200, "{kept} entries are kept: {status:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn checkpoint_is_due_after_snapshot_every_commands_in_few_entries() {
    const COMMANDS: u64 = 1_000;
    let config = LedgerConfig { snapshot_every_commands: COMMANDS, duty_ms: 20, ..config() };
    let cluster = TestCluster::start(1, config).await;
    let ledger = &cluster.ledger(ONE);
    let writes = (0..COMMANDS).map(|n| async move {
        write(ledger, &format!("t-{}", n % 10), 10).await;
    });
    join_all(writes).await;
    let until = soon();
    while ledger.status().snapshot_index.is_none() {
        assert!(Instant::now() < until, "no checkpoint is made: {:?}", ledger.status());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let entries = ledger.status().last_log_index.unwrap();
    assert!(entries < COMMANDS / 10, "{entries} entries: the test has no batches");
}

#[tokio::test(start_paused = true)]
async fn writes_are_acknowledged_during_a_checkpoint() {
    let mut cluster = TestCluster::start(1, config()).await;
    cluster.crash(ONE, CrashLoss::Nothing).await;
    // Its store needs long for a sync, like a large one.
    let slow = SimulatedKvConfig { sync_us: (100_000, 100_000), ..SimulatedKvConfig::default() };
    cluster.machines.get_mut(&ONE).unwrap().home = SimulatedKvFactory::new(slow);
    cluster.boot(ONE).await;
    cluster.wait_for_leader().await;
    let ledger = cluster.ledger(ONE);
    for n in 0..5 {
        let before = ledger.status().snapshot_index;
        write(&ledger, &format!("t-{n}"), 1 << 10).await;
        ledger.snapshot().await.unwrap();
        let until = soon();
        while ledger.since_checkpoint_for_test() > 0 {
            assert!(Instant::now() < until, "no checkpoint is begun");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let mut acknowledged = 0;
        while ledger.status().snapshot_index == before {
            write(&ledger, "other", acknowledged).await;
            acknowledged += 1;
        }
        assert!(acknowledged > 20, "{acknowledged} writes between its beginning and its end");
    }
}

async fn being_made(disk: &SimulatedDisk) -> bool {
    let names = disk.list(&Path::new(DIR).join("snapshots")).await.unwrap();
    names.iter().any(|name| name.ends_with(".new"))
}

/// A snapshot in memory, which never waits for a disk.
#[derive(Clone, Default)]
struct InMemory(Arc<Mutex<VecDeque<Bytes>>>);

impl ByteSink for InMemory {
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, Result<(), Fault>> {
        self.0.lock().unwrap().push_back(bytes);
        std::future::ready(Ok(())).boxed()
    }
}

impl SnapshotWriter for InMemory {
    fn finish(self: Box<Self>) -> BoxFuture<'static, Result<StoredSnapshot, Fault>> {
        let name = SnapshotName { order: 0, id: "x".to_owned() };
        std::future::ready(Ok(StoredSnapshot { name, meta: Default::default() })).boxed()
    }

    fn discard(self: Box<Self>) -> BoxFuture<'static, Result<(), Fault>> {
        std::future::ready(Ok(())).boxed()
    }
}

impl SnapshotReader for InMemory {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, Fault>> {
        std::future::ready(Ok(self.0.lock().unwrap().pop_front())).boxed()
    }
}

/// How often `work` yielded to other tasks before it ended.
async fn turns<T>(work: impl Future<Output = T>) -> (usize, T) {
    let mut work = std::pin::pin!(work);
    let mut turns = 0;
    loop {
        match futures::poll!(&mut work) {
            std::task::Poll::Ready(result) => return (turns, result),
            std::task::Poll::Pending => turns += 1,
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn snapshot_yields_every_few_rows() {
    const ROWS: usize = 1_000;
    let mut state = State::default();
    let caller = model::Caller::System;
    let stamp = Stamp { time: Timestamp(1), feature_level: 1, caller, request_id: None };
    for n in 0..ROWS {
        state.apply(&stamp, &tenant(&format!("t-{n}")));
    }
    let position = crate::state::position::Position {
        globals: state.globals.clone(),
        hash: state.hash(),
        ..Default::default()
    };
    let least = ROWS / TURN_ROWS;
    let file = InMemory::default();
    let (written, stored) = turns(snapshot::write(Box::new(file.clone()), &position, &state)).await;
    stored.unwrap();
    let (read, found) = turns(snapshot::read(Box::new(file))).await;
    assert_eq!(found.unwrap().1.hash(), state.hash());
    for (what, turns) in [("written", written), ("read", read)] {
        assert!(turns >= least, "{what} with {turns} turns for others, not {least}");
    }
}

/// Writes without pause until `stop` is set. Returns the number of acknowledged writes.
fn load(ledger: RaftLedger, stop: Arc<AtomicBool>) -> tokio::task::JoinHandle<u64> {
    tokio::spawn(async move {
        let mut acknowledged = 0;
        while !stop.load(Ordering::SeqCst) {
            write(&ledger, &format!("load-{}", acknowledged % 7), 10).await;
            acknowledged += 1;
        }
        acknowledged
    })
}

/// Three nodes with a snapshot of 64 tenants and a short log.
async fn grown(tenant_bytes: usize) -> (TestCluster, NodeId) {
    let small = LedgerConfig {
        // The leader makes several checkpoints during one transfer.
        log_keep_entries: 2,
        snapshot_every_entries: 5,
        duty_ms: 5,
        snapshot_idle_ms: 5_000,
        snapshot_chunk_ms: 500,
        ..config()
    };
    let cluster = TestCluster::start(3, small).await;
    let leader = cluster.wait_for_leader().await;
    let ledger = cluster.ledger(leader);
    for n in 0..64 {
        write(&ledger, &format!("t-{n}"), tenant_bytes).await;
    }
    ledger.snapshot().await.unwrap();
    let until = soon();
    while ledger.status().purged_index.is_none_or(|index| index < 50) {
        assert!(Instant::now() < until, "{:?}", ledger.status());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    (cluster, leader)
}

fn chunks_sent(cluster: &TestCluster) -> u64 {
    cluster.net.calls.lock().unwrap().get(&Method::Snapshot).copied().unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn new_node_receives_a_snapshot_during_writes() {
    let (mut cluster, leader) = Box::pin(grown(250 << 10)).await;
    let four = NodeId(4);
    cluster.add_machine(four).await;
    cluster.boot(four).await;
    let stop = Arc::new(AtomicBool::new(false));
    let writer = load(cluster.ledger(leader), stop.clone());
    cluster.ledger(leader).add_node(four, peer(four), soon()).await.unwrap();
    // It becomes a voter when it is close enough. It must catch up completely under load.
    tokio::time::sleep(Duration::from_millis(300)).await;
    stop.store(true, Ordering::SeqCst);
    let acknowledged = writer.await.unwrap();
    assert!(acknowledged > 10, "{acknowledged} writes while it caught up");
    let state = cluster.converge().await;
    assert!(has_tenant(&state, "t-63") && has_tenant(&state, "load-6"));
    // There was one transfer, of a snapshot with at least 50 entries. The new node continued from
    // the log after it, although the leader made many more checkpoints.
    let sent = chunks_sent(&cluster);
    assert!((45..120).contains(&sent), "{sent} chunks");
    assert!(cluster.ledger(four).read(|state| state.globals.revision) > Revision(64));
}

#[tokio::test(start_paused = true)]
async fn interrupted_snapshot_transfer_resumes_and_leaves_no_files() {
    let (mut cluster, leader) = Box::pin(grown(64 << 10)).await;
    let four = NodeId(4);
    cluster.add_machine(four).await;
    cluster.boot(four).await;
    let adding = tokio::spawn({
        let ledger = cluster.ledger(leader);
        async move { ledger.add_node(four, peer(four), soon() + Duration::from_secs(60)).await }
    });
    for upto in [6, 12] {
        let until = soon();
        while chunks_sent(&cluster) < upto {
            assert!(Instant::now() < until, "{} chunks", chunks_sent(&cluster));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        cluster.net.isolate(four);
        tokio::time::sleep(Duration::from_millis(1_000)).await;
        cluster.net.heal();
    }
    adding.await.unwrap().unwrap();
    assert!(has_tenant(&cluster.converge().await, "t-63"));
    // 17 chunks. For each interruption, the failed tries and one to ask for the position.
    let sent = chunks_sent(&cluster);
    assert!(sent < 17 + 12, "{sent} chunks were sent");
    assert!(!being_made(&cluster.machines[&four].disk).await, "a piece was left behind");
}

#[tokio::test(start_paused = true)]
async fn power_cut_a_disk_slower_than_a_call_gets_its_snapshot_in_one_transfer() {
    let (mut cluster, leader) = Box::pin(grown(250 << 10)).await;
    let four = NodeId(4);
    cluster.add_machine(four).await;
    cluster.boot(four).await;
    let disk = cluster.machines[&four].disk.clone();
    // A sync in the middle of the snapshot takes longer than the leader's timeout for a chunk.
    let usual = SimulatedDiskConfig { seed: 4, ..SimulatedDiskConfig::default() };
    disk.configure(SimulatedDiskConfig { sync_us: (700_000, 700_000), ..usual.clone() });
    let until = soon() + Duration::from_secs(60);
    let ledger = cluster.ledger(leader);
    let adding = tokio::spawn(async move { ledger.add_node(four, peer(four), until).await });
    while cluster.ledger(four).status().snapshot_index.is_none() {
        assert!(Instant::now() < until, "{} chunks were sent in vain", chunks_sent(&cluster));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    disk.configure(usual);
    adding.await.unwrap().unwrap();
    assert!(has_tenant(&cluster.converge().await, "t-63"));
    let sent = chunks_sent(&cluster);
    assert!(sent < 80, "{sent} chunks were sent");
    assert!(!being_made(&disk).await, "a piece was left behind");
}
