//! Starts the ledger of a single node on a folder, in this process. It uses the same code as a whole node and
//! is faster.

use api::BoxFuture;
use bytes::Bytes;
use consensus::{
    CallTarget, Ledger, LedgerConfig, LedgerDependencies, Method, RaftLedger, Transport,
    TransportError,
};
use model::NodeId;
use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};
use storage::{
    disk::real::{RealDisk, RealDiskConfig},
    kv::sled::{SledConfig, SledKvFactory},
    log::LogConfig,
    with_causes,
};
use tokio::time::Instant;

/// Time limit until the ledger leads and has applied its log.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The transport of a node without peers.
pub(crate) struct NoPeers;

impl Transport for NoPeers {
    fn call(
        &self,
        to: &CallTarget,
        _method: Method,
        _body: Bytes,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let (to, reason) = (to.id, "there is one node only".to_owned());
        Box::pin(std::future::ready(Err(TransportError::Unreachable { to, reason })))
    }
}

/// The result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryResult {
    /// The node serves. It has these tenants, name to text.
    Serves(BTreeMap<String, String>),
    /// The folder was never part of a cluster.
    Empty,
    /// The node does not start, for this reason.
    Refuses(String),
}

/// Opens the ledger of node 1 in a data folder, and waits until it has applied every committed entry.
///
/// # Panics
/// It neither serves nor fails in time.
pub fn recover(folder: &Path, segment_bytes: u64) -> RecoveryResult {
    if !has_begun(folder) {
        return RecoveryResult::Empty;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let disk = RealDisk::start(&RealDiskConfig::new()).unwrap();
        // A single node can begin its election at once.
        let times = (5, 10, 20);
        let config = LedgerConfig {
            heartbeat_ms: times.0,
            election_min_ms: times.1,
            election_max_ms: times.2,
            ..LedgerConfig::default()
        };
        let dependencies = LedgerDependencies {
            node_id: NodeId(1),
            config,
            log_config: LogConfig { segment_bytes, ..LogConfig::new() },
            snapshot_disk: disk.clone(),
            disk,
            dir: folder.to_owned(),
            kv_home: SledKvFactory::new(SledConfig::new(folder.join("kv"))),
            transport: Arc::new(NoPeers),
            clock: Arc::new(node::SystemClock),
        };
        let ledger = match RaftLedger::start(dependencies).await {
            Ok((ledger, _kv)) => ledger,
            Err(error) => return RecoveryResult::Refuses(with_causes(&error)),
        };
        let recovered = if ledger.is_initialized().await {
            settle(&ledger).await
        } else {
            RecoveryResult::Empty
        };
        ledger.kill().await;
        recovered
    })
}

/// Whether the node ever had a log, by the marker file beside it.
fn has_begun(folder: &Path) -> bool {
    let text = std::fs::read_to_string(node::Folders::new(folder).node_json()).unwrap_or_default();
    let node = serde_json::from_str::<serde_json::Value>(&text);
    node.is_ok_and(|node| node["log"] != "new")
}

async fn settle(ledger: &RaftLedger) -> RecoveryResult {
    let until = Instant::now() + RECOVERY_TIMEOUT;
    tokio::select! {
        biased;
        reason = ledger.stopped() => RecoveryResult::Refuses(reason.to_string()),
        done = ledger.linearize(until) => {
            done.expect("a lone ledger leads and applies in time");
            RecoveryResult::Serves(ledger.read(|state| {
                let tenants = state.tenants.iter();
                tenants.map(|(name, row)| (name.to_string(), row.display_name.clone())).collect()
            }))
        }
    }
}
