//! Files on disk: of a ledger after a few commands, of an agent, of an upload, and a backup.

use super::super::seal::{SEGMENT, digested, sealed};
use super::super::{
    disks::{block_on, log_config, store_config},
    fleet,
};
use super::{File, named, reports, request_id};
use crate::power::NoPeers;
use agent::agent_state::{Fence, StateRecord, log::AgentStateLog};
use agent::config::AgentStateConfig;
use artifact::Store;
use bytes::Bytes;
use consensus::{
    Ledger, LedgerConfig, LedgerDependencies, Peer, Proposal, RaftLedger, Transport, backup::Backup,
};
use model::{Assignment, Caller, Clock, Command, NodeId, RequestId, Revision, State, Timestamp};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use storage::{
    Disk,
    disk::simulated::{SimulatedDisk, SimulatedDiskConfig},
    kv::simulated::{SimulatedKvConfig, SimulatedKvFactory},
};
use tokio::time::Instant;

/// The id of the upload.
const UPLOAD: &str = "fuzz";

struct FixedClock;

impl Clock for FixedClock {
    fn now(&self) -> Timestamp {
        Timestamp(fleet::NOW_MS)
    }
}

const BYTES_MAX: u64 = 1 << 20;

fn disk() -> SimulatedDisk {
    SimulatedDisk::new(SimulatedDiskConfig::default())
}

/// The dependencies of a node, with an empty log on its own disk.
pub(super) async fn dependencies(
    node_id: NodeId,
    config: LedgerConfig,
    transport: Arc<dyn Transport>,
) -> LedgerDependencies<SimulatedDisk, SimulatedKvFactory> {
    let (disk, dir) = (disk(), PathBuf::from("/data"));
    RaftLedger::make_log(&disk, &dir, &log_config()).await.expect("an empty log");
    LedgerDependencies {
        node_id,
        config,
        log_config: log_config(),
        disk: disk.clone(),
        snapshot_disk: disk,
        dir,
        kv_home: SimulatedKvFactory::new(SimulatedKvConfig::default()),
        transport,
        clock: Arc::new(FixedClock),
    }
}

/// Proposes a command and waits for the answer.
pub(super) async fn take(node: &RaftLedger, command: Command, request_id: Option<RequestId>) {
    // The fleet's machines have not joined, which a running node demands.
    if matches!(command, Command::ConnectHost { .. }) {
        return;
    }
    let deadline = Instant::now() + Duration::from_secs(10);
    let proposal = Proposal { command, caller: Caller::System, request_id, deadline };
    node.propose(proposal).await.expect("it is decided").result.expect("it is taken");
}

/// The files below `dir` after a single node applied the fleet's commands.
async fn ledger_files(dir: &str, commands_max: usize) -> Vec<Bytes> {
    let config =
        LedgerConfig { snapshot_every_entries: 12, log_keep_entries: 0, ..LedgerConfig::default() };
    let dependencies = dependencies(NodeId(1), config, Arc::new(NoPeers)).await;
    let (disk, dir) = (dependencies.disk.clone(), dependencies.dir.join(dir));
    let (ledger, _) = Box::pin(RaftLedger::start(dependencies)).await.expect("a ledger");
    let addr = || "127.0.0.1:7400".to_owned();
    let here = Peer { client_addr: addr(), peer_addr: addr() };
    ledger.bootstrap(here).await.expect("a cluster of one");
    for command in fleet::commands().into_iter().take(commands_max) {
        take(&ledger, command, (commands_max < 4).then(request_id)).await;
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    ledger.shutdown().await;
    let mut files = Vec::new();
    for name in disk.list(&dir).await.expect("a folder") {
        let file = disk.read_file(&dir.join(name), BYTES_MAX).await.expect("a file");
        files.push(file);
    }
    files
}

pub(super) fn segments() -> Vec<File> {
    let files = block_on(ledger_files("log", 3));
    let begins = |file: &&Bytes| file.starts_with(b"mustrlog");
    let whole = files.iter().find(begins).expect("a segment").to_vec();
    let mut torn = whole.clone();
    torn[530] ^= 1;
    let mut newer = whole.clone();
    newer[8] = 9;
    let mut no_room = crafted((1, 1), &[]);
    no_room[24..32].fill(0);
    named(vec![
        ("good-whole", whole.clone()),
        ("bad-torn", torn),
        ("bad-cut", whole[..600].to_vec()),
        ("bad-newer", newer),
        ("bad-empty", Vec::new()),
        // The product never writes such a record, but its checksums are correct.
        ("found-checkpoint-backwards", crafted((2, 5), &[(5, 9, 5), (3, 0, 0)])),
        ("found-checkpoint-endless", crafted((2, 5), &[(5, 0, u64::MAX)])),
        ("found-sequence-zero", crafted((1, 0), &[])),
        ("found-sequence-last", crafted((1, u64::MAX), &[(6, 0, 0)])),
        ("found-no-room", sealed(&no_room, SEGMENT)),
        ("found-index-last", crafted((1, 1), &[(4, u64::MAX, 0), (1, u64::MAX, 7)])),
    ])
}

/// A segment with this generation and first sequence number, and these records: kind, index, and a number as
/// payload.
fn crafted((generation, first): (u32, u64), records: &[(u32, u64, u64)]) -> Vec<u8> {
    let mut bytes = b"mustrlog\x01\0\0\0".to_vec();
    bytes.extend(generation.to_le_bytes());
    bytes.extend(first.to_le_bytes());
    bytes.extend(1_024_u64.to_le_bytes());
    bytes.resize(512, 0);
    for (number, (kind, index, payload)) in records.iter().enumerate() {
        let sequence = first.wrapping_add(number as u64);
        bytes.extend([0; 4]);
        bytes.extend((8 | kind << 28).to_le_bytes());
        bytes.extend(sequence.to_le_bytes());
        bytes.extend(index.to_le_bytes());
        bytes.extend(generation.to_le_bytes());
        bytes.extend(0_u32.to_le_bytes());
        bytes.extend(payload.to_le_bytes());
    }
    bytes.resize(1_024, 0);
    sealed(&bytes, SEGMENT)
}

pub(super) fn snapshots() -> Vec<File> {
    let files = block_on(ledger_files("snapshots", usize::MAX));
    let begins = |file: &&Bytes| file.starts_with(b"mustrsnp");
    let whole = files.iter().find(begins).expect("a snapshot").to_vec();
    let mut bent = whole.clone();
    let middle = bent.len() / 2;
    bent[middle] ^= 1;
    let mut long = whole.clone();
    long[20..24].copy_from_slice(&[0xff, 0xff, 0xff, 0x5f]);
    named(vec![
        ("good-whole", whole.clone()),
        ("bad-bent", bent),
        ("bad-long", long),
        ("bad-cut", whole[..whole.len() - 8].to_vec()),
        ("bad-empty", Vec::new()),
    ])
}

pub(super) fn backups() -> Vec<File> {
    let written = |state| {
        let backup = Backup { cluster_id: "c1".to_owned(), state };
        block_on(consensus::decoders::backup(backup)).expect("a backup")
    };
    let whole = written(fleet::fleet());
    let mut bent = whole.clone();
    let middle = bent.len() / 2;
    bent[middle] ^= 1;
    let mut newer = whole.clone();
    newer[8] = 9;
    let mut long = whole.clone();
    long[76..80].fill(0xff);
    named(vec![
        ("good-whole", whole.clone()),
        ("good-nothing", written(State::default())),
        ("bad-newer", newer),
        ("bad-cut", whole[..whole.len() - 8].to_vec()),
        ("bad-empty", Vec::new()),
        // With a correct digest.
        ("bad-row", digested(&bent)),
        ("bad-long", digested(&long)),
        ("bad-bent", bent),
    ])
}

pub(super) fn memory() -> Vec<File> {
    let whole = block_on(async {
        let (disk, path) = (disk(), Path::new("/data/memory"));
        disk.create_dir(Path::new("/data")).await.expect("a folder");
        let open = AgentStateLog::open(disk.clone(), path, AgentStateConfig::default());
        let mut log = open.await.expect("a memory");
        log.remember(&records()).await.expect("it is written");
        drop(log);
        disk.read_file(path, BYTES_MAX).await.expect("a file").to_vec()
    });
    let mut torn = whole.clone();
    torn[600] ^= 1;
    named(vec![
        ("good-whole", whole.clone()),
        ("bad-torn", torn),
        ("good-cut", whole[..whole.len() - 60].to_vec()),
        ("bad-cut", whole[..40].to_vec()),
        ("found-cut-in-its-head", whole[..300].to_vec()),
    ])
}

/// An agent's records of one job.
fn records() -> Vec<StateRecord> {
    let report = reports().swap_remove(0);
    let (key, state) = (report.key.clone(), fleet::fleet());
    let order = super::order(&state);
    let workload = order.scheduled.workload.clone();
    let assignment = order.assignment;
    let fence = Fence { assignment: Assignment(3), order: Revision(3) };
    vec![
        agent::agent_state::AcceptedOrder::from(&order).record(key.clone()),
        StateRecord::OrdersReceived { revision: Revision(20) },
        StateRecord::Launched { key: key.clone(), assignment, workload, data_left_behind: false },
        StateRecord::BecameGood { key: key.clone() },
        StateRecord::Reported { report: report.clone() },
        StateRecord::Sent { through: 1 },
        StateRecord::Ended { key: key.clone() },
        StateRecord::Dropped { key: key.clone() },
        StateRecord::Forgotten { key: key.clone() },
        StateRecord::Tombstone { key, fence },
        StateRecord::Unsent { number: 9, report },
    ]
}

pub(super) fn uploads() -> Vec<File> {
    let content = b"sixteen bytes or more of an image".to_vec();
    let digest = artifact::Digest::of(&content);
    let progress = block_on(async {
        let disk = disk();
        let store = Store::open(disk.clone(), Path::new("/data"), store_config(), 0).await;
        let store = store.expect("a store");
        let id = UPLOAD.parse().expect("an id");
        store.begin(&id, digest, content.len() as u64, 0).await.expect("it begins");
        let chunk = Bytes::copy_from_slice(&content);
        store.write(&id, 0, chunk, 0).await.expect("it is written");
        let path = format!("/data/uploads/{UPLOAD}.progress");
        disk.read_file(Path::new(&path), BYTES_MAX).await.expect("a file").to_vec()
    });
    let joined = |content: &[u8], progress: &[u8]| {
        let length = (content.len() as u16).to_le_bytes();
        [&length[..], content, progress].concat()
    };
    let mut bent = progress.clone();
    bent[40] ^= 1;
    named(vec![
        ("good-whole", joined(&content, &progress)),
        ("bad-half", joined(&content[..20], &progress)),
        ("bad-bent", joined(&content, &bent)),
        ("bad-none", joined(&content, &[])),
        ("bad-short", vec![9]),
    ])
}
