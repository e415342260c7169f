//! The records of the audit log in memory and on disk. The module `audit` writes, copies and lists them.

use folder::Folder;
use std::{
    sync::{Arc, Mutex, MutexGuard, OnceLock},
    time::Duration,
};
use storage::lock;
use tokio::sync::{Notify, oneshot};

pub mod commands;
pub(crate) mod entry;
pub(crate) mod files;
pub(crate) mod folder;
pub(crate) mod pending;

/// The name of the stream that is derived from the journal.
pub(crate) const CHANGES: &str = "changes";

/// The start of the name of a node's stream of calls that were carried out.
pub(crate) const CALLS: &str = "calls";

/// The start of the name of a node's stream of denied calls and rejected commands.
pub(crate) const DENIALS: &str = "denials";

/// The audit log of this node. Clones share it. A simulated node starts no keeper, and so writes nothing.
#[derive(Clone, Default)]
pub struct AuditLog(pub(crate) Arc<Inner>);

impl AuditLog {
    pub(crate) fn shared(&self) -> MutexGuard<'_, Shared> {
        lock(&self.0.shared)
    }

    pub(crate) fn folder(&self) -> Option<&Arc<Folder>> {
        self.0.folder.get()
    }

    pub(crate) fn hear_news(&self) {
        self.shared().has_heard_news = true;
        self.0.wake.notify_one();
    }

    /// Waits until everything that this node knows now is durable, unless its disk fails or takes longer than `limit`.
    pub async fn flush(&self, limit: Duration) {
        let (waiter, written) = oneshot::channel();
        {
            let mut shared = self.shared();
            if self.folder().is_none() || !shared.problem.is_empty() {
                return;
            }
            shared.waiters.retain(|waiter| !waiter.is_closed());
            shared.waiters.push(waiter);
        }
        self.0.wake.notify_one();
        let _late = tokio::time::timeout(limit, written).await;
    }

    /// Takes the denials and then the calls that no keeper has written.
    #[cfg(any(test, feature = "testing"))]
    pub fn take_pending(&self) -> Vec<entry::Entry> {
        let pending = &mut self.shared().pending;
        [pending.denials.take(0), pending.calls.take(0)].concat()
    }

    /// The reason why this node cannot write; empty if it can.
    pub fn problem(&self) -> String {
        self.shared().problem.clone()
    }

    /// The name, the description and the value of each metric.
    pub fn metrics(&self) -> [(&'static str, &'static str, u64); 4] {
        let head = self.folder().map(|folder| folder.head(CHANGES)).unwrap_or_default();
        [
            (
                "muster_audit_failing",
                "Whether this control node cannot write its audit log.",
                u64::from(!self.shared().problem.is_empty()),
            ),
            (
                "muster_audit_bytes",
                "Size of the audit log on this control node.",
                self.folder().map_or(0, |folder| folder.bytes()),
            ),
            (
                "muster_audit_oldest_timestamp_seconds",
                "Time of the oldest change in the audit log; 0 if it has none.",
                head.oldest_ms / 1_000,
            ),
            (
                "muster_audit_cut_by_size",
                "Whether the size of the audit log, not their age, removed changes last.",
                u64::from(head.is_cut),
            ),
        ]
    }
}

#[derive(Default)]
pub(crate) struct Inner {
    pub folder: OnceLock<Arc<Folder>>,
    pub shared: Mutex<Shared>,
    /// Begins the next round of the keeper at once.
    pub wake: Notify,
    /// Tells the keeper of a record for which no call waits.
    pub queued: Notify,
}

#[derive(Default)]
pub(crate) struct Shared {
    pub pending: pending::Pending,
    /// Dropped once everything before their arrival is written.
    pub(crate) waiters: Vec<oneshot::Sender<()>>,
    /// Whether another node has said that it has new records.
    pub(crate) has_heard_news: bool,
    /// Whether the keeper has read its folder, and its journal as far as that reaches.
    pub is_ready: bool,
    /// The reason why this node cannot write; empty if it can.
    pub problem: String,
}
