//! Starts a ledger: opens its files and spawns its tasks.

use super::{
    RaftLedger, RunningLedger, StartError,
    open::{
        check_feature_level, check_log, open_log, open_snapshots, open_state, survived_index,
        unread,
    },
};
use crate::{
    Leadership, Leases, LedgerConfig, StopReason, Transport,
    ledger::publish::{PublishedState, RingLimits},
    log::{log_store::LogStore, queue::ProposalQueue},
    membership::cleanup,
    raft::{
        clocks::ClusterClocks,
        committer::RaftCommitter,
        core::LedgerCore,
        forward::ForwardBatches,
        machine::{ReplicaState, StateMachine},
        network::RaftNetwork,
        pace::{self, Pace},
        read_index::ReadIndex,
        stalls::StallDetector,
    },
    snapshot::{SnapshotStore, transfers::SnapshotTransfers},
    tasks::{clock_check, hash_exchange, leadership_log, minimum_level, periodic_tasks},
    transport::{
        addresses::{Addresses, ResolvingTransport},
        removal_detector::RemovalDetector,
    },
};
use futures::FutureExt;
use model::{Clock, NodeId};
use openraft::{Raft, async_runtime::watch::WatchReceiver as _, storage::RaftLogStorage as _};
use std::{
    future::pending,
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    sync::{Arc, Mutex as StdMutex},
};
use storage::{
    Disk, Failpoints, Fault,
    kv::KvFactory,
    log::{Log, LogConfig},
};
use tokio::{
    sync::{Mutex, watch},
    task::JoinHandle,
};

/// Name of the log's folder.
const LOG: &str = "log";
/// Replication reads this much of the log at once, but at least one entry.
const READ_BYTES_MAX: u64 = 1 << 20;
/// The events in memory for watches may have this many changed rows in all.
const WATCH_CHANGES_MAX: usize = 65_536;
/// The time in the state may differ this much from the clocks of a majority. It is well below the ten minutes for which
/// request ids are remembered.
const CLOCK_SKEW_MS: u64 = 5_000;

/// Everything that a ledger needs to start.
pub struct LedgerDependencies<D: Disk, H: KvFactory> {
    /// The id of this node. It must never have been used before, not even by the same machine.
    pub node_id: NodeId,
    /// Settings.
    pub config: LedgerConfig,
    /// Settings of the log's files.
    pub log_config: LogConfig,
    /// The disk of the log. Votes wait for its syncs, so nothing else should use its threads.
    pub disk: D,
    /// The same file system for snapshots, with threads that may be busy for long.
    pub snapshot_disk: D,
    /// The folder of log and snapshots. [`RaftLedger::make_log`] must have created the log.
    pub dir: PathBuf,
    /// Opens the store of the state.
    pub kv_home: H,
    /// The connection to other nodes.
    pub transport: Arc<dyn Transport>,
    /// The wall clock for timestamps of entries.
    pub clock: Arc<dyn Clock>,
}

impl RaftLedger {
    /// Creates the empty log that [`RaftLedger::start`] needs. It is durable at return. An existing
    /// log is kept.
    ///
    /// Call this only for a node that never started. Before the first start the caller must durably
    /// note, outside of `dir`, that the log was created, and never call this again. If an empty log
    /// replaced a lost one, the node could vote twice.
    ///
    /// # Errors
    /// The disk's fault.
    pub async fn make_log<D: Disk>(disk: &D, dir: &Path, config: &LogConfig) -> Result<(), Fault> {
        disk.create_dir(dir).await?;
        Log::make(disk, &dir.join(LOG), config).await
    }

    /// Starts a ledger on the current runtime. Returns it with its store, in which other crates
    /// have keyspaces of their own.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start<D: Disk, H: KvFactory>(
        dependencies: LedgerDependencies<D, H>,
    ) -> Result<(Self, H::Kv), StartError> {
        let LedgerDependencies { node_id, config, log_config, disk, snapshot_disk, dir, .. } =
            dependencies;
        let LedgerDependencies { kv_home, transport, clock, .. } = dependencies;
        let raft_config = config.raft()?;
        #[cfg(feature = "planted-bugs")]
        if let Some(bug) = config.planted_bug {
            bug.plant_everywhere();
        }
        let config = Arc::new(config);
        let (log_dir, points) = (dir.join(LOG), disk.failpoints());
        let log = open_log(disk, &log_dir, log_config).await?;
        let log_files = Arc::new(log.clone());
        let mut log_store = LogStore::new(log, READ_BYTES_MAX)?.at(points.clone());
        let purged = log_store.get_log_state().await.map_err(unread)?.last_purged_log_id;
        let (snapshots, mut panics) = open_snapshots(snapshot_disk, &dir, purged).await?;
        let (part, on) = ((&*config, &points), (&log_store, &*log_dir));
        let (kv, store, at, state) =
            Box::pin(open_state(part, &kv_home, on, &snapshots, &mut panics)).await?;
        check_feature_level(&config, &at)?;
        let snapshot = snapshots.current().await?.and_then(|stored| stored.meta.last_log_id);
        check_log(on, purged, [at.applied, snapshot])?;
        if state.is_before(18) {
            // Only a node that has returned to 0.17 in between has a snapshot of an unsettled entry, which it has accepted.
            panics.drop_unsettled_up_to(snapshot.map(|id| id.index));
        }
        let survived = Box::pin(survived_index(&log_store, at.applied)).await?;
        let published = PublishedState::new(state, ring(&config), Some(Arc::new(store.clone())));
        let files = (Arc::new(snapshots) as Arc<dyn SnapshotStore>, log_files as Arc<_>);
        let replica = ReplicaState::new((node_id, config.clone()), published, store, files, panics);
        replica.count_since(snapshot, &at).await;
        let machine = StateMachine::new(replica.clone(), at).with_survived(survived);
        let (transfers, removed) = (SnapshotTransfers::default(), watch::Sender::new(false));
        let (transport, addresses) = wrap(transport, removed.clone(), points);
        let network = RaftNetwork {
            me: node_id,
            transport: transport.clone(),
            config: config.clone(),
            transfers: transfers.clone(),
        };
        let raft = Box::pin(Raft::new(node_id.0, raft_config, network, log_store, machine)).await;
        let raft = raft.map_err(|fatal| not_started(&replica, fatal.to_string()))?;
        let clocks = Arc::new(ClusterClocks::new(node_id, clock, CLOCK_SKEW_MS));
        let raft_log = Arc::new(RaftCommitter::new(raft.clone(), replica.clone(), clocks.clone()));
        let (queue, commits) = ProposalQueue::new(config.clone(), raft_log);
        let core = Arc::new(LedgerCore {
            node_id,
            config: config.clone(),
            raft,
            replica,
            transport,
            leadership: watch::Sender::new(Leadership::default()),
            leases: Leases::default(),
            throttle: Default::default(),
            transfers,
            stopped: watch::Sender::new(None),
            queue,
            batches: ForwardBatches::default(),
            changes: Mutex::default(),
            clocks,
            runtime: tokio::runtime::Handle::current(),
            pace: Pace::new(&config),
            stalls: StallDetector::new(&config),
            removed,
            may_lead: Default::default(),
            awaits_snapshot: Default::default(),
            paused: Default::default(),
        });
        Ok((Self::run(core, addresses, commits), kv))
    }

    /// Spawns the worker of the queue, and all other tasks.
    fn run(
        core: Arc<LedgerCore>,
        addresses: Arc<Addresses>,
        commits: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        follow_membership(&addresses, &core);
        let (reads, rounds) = ReadIndex::new(core.clone());
        let workers = [spawn(&core, "commits", commits), spawn(&core, "reads", rounds)];
        let tasks = StdMutex::new(workers.into_iter().chain(spawn_tasks(&core, &reads)).collect());
        let queue = core.queue.clone();
        Self { inner: Arc::new(RunningLedger { core, queue, addresses, reads, tasks }) }
    }
}

/// The error for a start that openraft has ended. The replica may know a better reason.
fn not_started(replica: &ReplicaState, fatal: String) -> StartError {
    replica.halt_reason().map_or(StartError::Raft(fatal), StartError::FeatureLevel)
}

/// Adds the lookup of addresses and the detection of a removal to a transport.
fn wrap(
    wire: Arc<dyn Transport>,
    removed: watch::Sender<bool>,
    points: Failpoints,
) -> (Arc<dyn Transport>, Arc<Addresses>) {
    let addresses = Arc::new(Addresses::default());
    let wire: Arc<dyn Transport> =
        Arc::new(ResolvingTransport { wire, addresses: addresses.clone() });
    let transport: Arc<dyn Transport> = Arc::new(RemovalDetector { wire, removed, points });
    (transport, addresses)
}

/// Lets `addresses` read the newest membership in the log, committed or not.
fn follow_membership(addresses: &Addresses, core: &LedgerCore) {
    let metrics = core.raft.metrics();
    addresses.follow(move |id| metrics.borrow_watched().membership_config.get_node(&id.0).cloned());
}

/// Limits of the recent events kept for watchers.
fn ring(config: &LedgerConfig) -> RingLimits {
    RingLimits {
        events_max: config.watch_events_max,
        changes_max: WATCH_CHANGES_MAX,
        bytes_max: config.watch_bytes_max,
    }
}

/// Spawns the background tasks.
fn spawn_tasks(core: &Arc<LedgerCore>, reads: &ReadIndex) -> [JoinHandle<()>; 8] {
    [
        spawn(core, "metrics", core.clone().follow_metrics()),
        // It returns only when Raft has ended, and `follow_metrics` then knows the reason.
        spawn(core, "pace", pace::run(core.clone()).then(|()| pending())),
        spawn(core, "minimum level", minimum_level::run(core.clone()).then(|()| pending())),
        spawn(core, "periodic work", periodic_tasks::run(core.clone(), reads.clone())),
        spawn(core, "hash exchange", hash_exchange::run(core.clone())),
        spawn(core, "clock check", clock_check::run(core.clone())),
        spawn(core, "leadership log", leadership_log::run(core.clone())),
        spawn(core, "member cleanup", cleanup::run(core.clone(), reads.clone())),
    ]
}

/// Spawns a task whose end stops the ledger. An earlier reason for the stop is kept.
fn spawn(
    core: &Arc<LedgerCore>,
    name: &'static str,
    work: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    let (core, work) = (core.clone(), AssertUnwindSafe(work).catch_unwind());
    tokio::spawn(work.map(move |_| core.stop(StopReason::TaskEnded(name))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::test_cluster::{TestCluster, config};

    #[tokio::test(start_paused = true)]
    async fn task_that_panics_or_returns_stops_the_ledger() {
        for panics in [true, false] {
            let cluster = TestCluster::start(1, config()).await;
            let ledger = cluster.ledger(NodeId(1));
            let core = &ledger.inner.core;
            spawn(core, "test", async move { assert!(!panics, "planted") }).await.unwrap();
            assert_eq!(*core.stopped.borrow(), Some(StopReason::TaskEnded("test")));
        }
    }
}
