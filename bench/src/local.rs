//! The ledger of a single control node, with real log, store and syncs, and without network and RPC.

use bytes::Bytes;
use consensus::{
    CallTarget, Error, Ledger, LedgerConfig, LedgerDependencies, Method, Peer, Proposal,
    RaftLedger, StartError, Transport, TransportError,
};
use model::{Caller, Clock, Command, NodeId, Outcome, Timestamp};
use std::{
    collections::BTreeMap,
    path::Path,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use storage::{
    Fault,
    disk::real::{RealDisk, RealDiskConfig},
    kv::sled::{SledConfig, SledKvFactory},
    log::LogConfig,
};
use tokio::time::Instant;

/// A clock that a bench sets.
#[derive(Debug)]
pub struct ManualClock(AtomicU64);

impl ManualClock {
    /// A clock that shows `time`.
    pub fn new(time: u64) -> Arc<Self> {
        Arc::new(Self(AtomicU64::new(time)))
    }

    /// Sets the time.
    pub fn set(&self, time: Timestamp) {
        self.0.store(time.0, Ordering::Relaxed);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.load(Ordering::Relaxed))
    }
}

/// The ledger of a cluster with one node, which leads.
pub struct LocalLedger {
    /// The ledger.
    pub ledger: RaftLedger,
    /// Duration of its start.
    pub started: StartupTimes,
}

/// Durations of the parts of a start.
#[derive(Clone, Copy, Debug)]
pub struct StartupTimes {
    /// Time until the state was loaded, and the log applied again.
    pub open: Duration,
    /// Time until the node led and answered a linearizable read.
    pub serving: Duration,
    /// Log entries that were applied again.
    pub replayed: u64,
}

/// An error at the start of a ledger.
#[derive(Debug)]
pub enum StartupError {
    /// Its files cannot be created.
    Storage(Fault),
    /// It cannot start.
    Start(StartError),
    /// It does not serve.
    Serve(Error),
}

impl LocalLedger {
    /// Starts the ledger in `place` on the current runtime, and waits until it serves.
    ///
    /// # Errors
    /// The first error until then.
    pub async fn start(
        place: &Path,
        config: LedgerConfig,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, StartupError> {
        let began = Instant::now();
        let disk = RealDisk::start(&RealDiskConfig::new()).map_err(StartupError::Storage)?;
        let snapshot_disk =
            RealDisk::start(&RealDiskConfig::new()).map_err(StartupError::Storage)?;
        let dir = place.join("ledger");
        let log_config = LogConfig::new();
        RaftLedger::make_log(&disk, &dir, &log_config).await.map_err(StartupError::Storage)?;
        let dependencies = LedgerDependencies {
            node_id: NodeId(1),
            config,
            log_config,
            disk,
            snapshot_disk,
            dir,
            kv_home: SledKvFactory::new(SledConfig::new(place.join("kv"))),
            transport: Arc::new(NoPeers),
            clock,
        };
        let (ledger, _store) =
            RaftLedger::start(dependencies).await.map_err(StartupError::Start)?;
        let open = began.elapsed();
        let last = ledger.log_status().next.saturating_sub(1);
        let replayed = last - ledger.status().restored_index.unwrap_or_default().min(last);
        let addr = "127.0.0.1:1".to_owned();
        let peer = Peer { peer_addr: addr.clone(), client_addr: addr };
        ledger.bootstrap(peer).await.map_err(StartupError::Serve)?;
        let until = Instant::now() + Duration::from_secs(600);
        ledger.linearize(until).await.map_err(StartupError::Serve)?;
        let started = StartupTimes { open, serving: began.elapsed(), replayed };
        Ok(Self { ledger, started })
    }

    /// Proposes one command.
    ///
    /// # Errors
    /// The ledger's.
    pub async fn propose(&self, command: Command) -> Result<Outcome, Error> {
        propose(&self.ledger, command).await
    }
}

/// Proposes one command.
async fn propose(ledger: &RaftLedger, command: Command) -> Result<Outcome, Error> {
    let deadline = Instant::now() + Duration::from_secs(60);
    let (caller, request_id) = (Caller::System, None);
    ledger.propose(Proposal { command, caller, request_id, deadline }).await
}

/// The transport of a node without peers.
struct NoPeers;

impl Transport for NoPeers {
    fn call(
        &self,
        to: &CallTarget,
        _method: Method,
        _body: Bytes,
        _deadline: Instant,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, TransportError>> + Send>> {
        let to = to.id;
        Box::pin(async move {
            let reason = "there are no peers".to_owned();
            Err(TransportError::Unreachable { to, reason })
        })
    }
}

/// Size of each part of a node's data, in bytes.
pub fn on_disk(place: &Path) -> BTreeMap<&'static str, u64> {
    let parts = [("log", "ledger/log"), ("snapshots", "ledger/snapshots"), ("kv", "kv")];
    parts.into_iter().map(|(name, folder)| (name, bytes_below(&place.join(folder)))).collect()
}

/// Size of the files below a folder, in bytes. Files may come and go during the count.
pub fn bytes_below(folder: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(folder) else { return 0 };
    let sizes = entries.filter_map(Result::ok).map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_below(&entry.path()),
        Ok(found) => found.len(),
        Err(_) => 0,
    });
    sizes.sum()
}
