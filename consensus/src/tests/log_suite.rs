//! Openraft's test suite for storage, with this crate's log, state machine and snapshots, on both
//! disks.

use crate::{
    ledger::publish::{PublishedState, RingLimits},
    log::{log_store::LogStore, raft_types::RaftTypes},
    raft::machine::{ReplicaState, StateMachine},
    snapshot::files::SnapshotFiles,
    state::{
        position::Position,
        state_store::{JournalLimits, StateStore},
    },
};
use model::{NodeId, State};
use openraft::{
    StorageError,
    testing::log::{StoreBuilder, Suite},
};
use std::{path::PathBuf, sync::Arc};
use storage::{
    Disk,
    disk::{
        real::{RealDisk, RealDiskConfig},
        simulated::{SimulatedDisk, SimulatedDiskConfig},
    },
    kv::{
        KvFactory,
        simulated::{SimulatedKvConfig, SimulatedKvFactory},
    },
    log::{Log, LogConfig},
};

async fn build<D: Disk>(disk: D, dir: PathBuf) -> (LogStore<D>, StateMachine) {
    disk.create_dir(&dir).await.unwrap();
    let config = LogConfig { segment_bytes: 64 << 10, ..LogConfig::new() };
    Log::make(&disk, &dir.join("log"), &config).await.unwrap();
    let log = Log::open(disk.clone(), &dir.join("log"), config).await.unwrap();
    let snapshots = SnapshotFiles::open(disk, &dir.join("snapshots")).await.unwrap();
    let kv = SimulatedKvFactory::new(SimulatedKvConfig::default()).open().unwrap();
    let store = StateStore::open(Arc::new(kv), JournalLimits::none()).unwrap();
    let limits = RingLimits { events_max: 16, changes_max: 16, bytes_max: 1 << 20 };
    let published = PublishedState::new(State::default(), limits, None);
    let config = Arc::new(super::test_cluster::config());
    let files = (Arc::new(snapshots) as Arc<_>, Arc::new(log.clone()) as Arc<_>);
    let replica =
        ReplicaState::new((NodeId(1), config), published, store, files, Default::default());
    let machine = StateMachine::new(replica, Position::default());
    (LogStore::new(log, 1 << 20).unwrap(), machine)
}

struct OnSimulatedDisk;

impl StoreBuilder<RaftTypes, LogStore<SimulatedDisk>, StateMachine> for OnSimulatedDisk {
    async fn build(
        &self,
    ) -> Result<((), LogStore<SimulatedDisk>, StateMachine), StorageError<RaftTypes>> {
        let disk = SimulatedDisk::new(SimulatedDiskConfig::default());
        let (log_store, machine) = build(disk, PathBuf::from("/ledger")).await;
        Ok(((), log_store, machine))
    }
}

struct OnRealDisk;

impl StoreBuilder<RaftTypes, LogStore<RealDisk>, StateMachine, tempfile::TempDir> for OnRealDisk {
    async fn build(
        &self,
    ) -> Result<(tempfile::TempDir, LogStore<RealDisk>, StateMachine), StorageError<RaftTypes>>
    {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::start(&RealDiskConfig::new()).unwrap();
        let (log_store, machine) = build(disk, dir.path().join("ledger")).await;
        Ok((dir, log_store, machine))
    }
}

#[tokio::test(start_paused = true)]
async fn openraft_storage_suite_passes_on_a_simulated_disk() {
    Suite::test_all(OnSimulatedDisk).await.unwrap();
}

#[tokio::test]
async fn openraft_storage_suite_passes_on_a_real_disk() {
    Suite::test_all(OnRealDisk).await.unwrap();
}
