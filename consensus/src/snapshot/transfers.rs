//! Snapshots that are being sent to other nodes.

use crate::log::raft_types::LogId;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

/// Running and recent snapshot transfers, by node.
#[derive(Clone, Default)]
pub(crate) struct SnapshotTransfers {
    by_node: Arc<Mutex<BTreeMap<u64, SnapshotTransfer>>>,
    another: Arc<AtomicBool>,
}

struct SnapshotTransfer {
    /// The log index that the snapshot covers.
    index: u64,
    /// The time at which the last try ended; `None` while one is running.
    ended: Option<Instant>,
}

impl SnapshotTransfers {
    fn with<R>(&self, f: impl FnOnce(&mut BTreeMap<u64, SnapshotTransfer>) -> R) -> R {
        f(&mut storage::lock(&self.by_node))
    }

    /// Notes that the newest snapshot cannot be read, so that a new one is made.
    pub(crate) fn need_another(&self) {
        self.another.store(true, Ordering::Relaxed);
    }

    /// Whether a new snapshot is needed. Clears the request.
    pub(crate) fn needed_another(&self) -> bool {
        self.another.swap(false, Ordering::Relaxed)
    }

    /// Notes that a snapshot is sent to `node`, until the guard is dropped.
    pub(crate) fn begin(&self, node: u64, covers: Option<&LogId>) -> TransferGuard {
        let index = covers.map_or(0, |log_id| log_id.index);
        self.with(|by_node| by_node.insert(node, SnapshotTransfer { index, ended: None }));
        TransferGuard { transfers: self.clone(), node }
    }

    /// The log index that `node` will have after the running transfer. A transfer that ended within
    /// `patience` counts too: it may have succeeded, or be repeated.
    pub(crate) fn index(&self, node: u64, patience: Duration) -> Option<u64> {
        self.with(|by_node| {
            let transfer = by_node.get(&node)?;
            let fresh = transfer.ended.is_none_or(|ended| ended.elapsed() < patience);
            fresh.then_some(transfer.index)
        })
    }
}

/// Marks a transfer as ended when it is dropped.
pub(crate) struct TransferGuard {
    transfers: SnapshotTransfers,
    node: u64,
}

impl Drop for TransferGuard {
    fn drop(&mut self) {
        self.transfers.with(|by_node| {
            if let Some(transfer) = by_node.get_mut(&self.node) {
                transfer.ended = Some(Instant::now());
            }
        });
    }
}
