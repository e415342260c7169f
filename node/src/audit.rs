//! The audit log: the folder `audit/`, of which every control node has a copy.
//!
//! Records belong to streams, in which they have rising positions. Every node derives the stream [`CHANGES`] from its
//! journal, with the same result. The calls and denials that only one node knows are two streams of that node. A node
//! only appends to a stream, and copies from the others what it lacks. So a position in each stream is a cursor that
//! works on any node.
//!
//! Reading order: `entry` (a record), `commands` and `derive` (records of the journal), `calls` (those of this node),
//! `folder` (files), `peers`, `keeper` (the only writer), `list`.

mod calls;
mod commands;
mod derive;
mod entry;
mod files;
mod folder;
mod keeper;
mod list;
mod peers;
mod target;
#[cfg(test)]
mod tests;

pub(crate) use calls::{call_action, denied, denied_on, note, record, refused, rejected};
pub(crate) use commands::of_volume;
pub(crate) use entry::Entry;
pub(crate) use keeper::start;
pub(crate) use list::list;
pub(crate) use peers::{answer, hand_over};
pub(crate) use target::{target_of, target_of_document};

use crate::NodeContext;
use api::v1;
use consensus::Ledger;
use folder::Folder;
use model::{Caller, NodeId, Role};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};
use tokio::sync::{Notify, oneshot};

/// The name of the stream that is derived from the journal.
const CHANGES: &str = "changes";
/// The start of the name of a node's stream of calls that were carried out.
const CALLS: &str = "calls";
/// The start of the name of a node's stream of denied calls and rejected commands.
const DENIALS: &str = "denials";

/// The audit log of this node. Clones share it. A simulated node starts no keeper, and so writes nothing.
#[derive(Clone, Default)]
pub struct AuditLog(Arc<Inner>);

#[derive(Default)]
struct Inner {
    folder: OnceLock<Arc<Folder>>,
    shared: Mutex<Shared>,
    /// Begins the next round of the keeper at once.
    wake: Notify,
    /// Tells the keeper of a record for which no call waits.
    queued: Notify,
}

#[derive(Default)]
struct Shared {
    pending: calls::Pending,
    /// Dropped once everything before their arrival is written.
    waiters: Vec<oneshot::Sender<()>>,
    /// Whether another node has said that it has new records.
    has_heard_news: bool,
    /// Whether the keeper has read its folder, and its journal as far as that reaches.
    is_ready: bool,
    /// The reason why this node cannot write; empty if it can.
    problem: String,
    /// The same of the other nodes, when they were last asked.
    problems_of_others: BTreeMap<NodeId, String>,
}

impl AuditLog {
    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.0.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn folder(&self) -> Option<&Arc<Folder>> {
        self.0.folder.get()
    }

    fn hear_news(&self) {
        self.shared().has_heard_news = true;
        self.0.wake.notify_one();
    }

    /// Waits until everything that this node knows now is durable, unless its disk fails or takes longer than `limit`.
    async fn flush(&self, limit: Duration) {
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

    /// The name, the description and the value of each metric.
    pub(crate) fn metrics(&self) -> [(&'static str, &'static str, u64); 4] {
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

/// Adds the nodes that cannot write their audit log to a tenant's summary, if its reader is an admin everywhere.
pub(crate) fn add_to_summary<L: Ledger>(
    context: &NodeContext<L>,
    reader: &Caller,
    summary: &mut v1::FleetSummary,
) {
    if !context.ledger.read(|state| state.roles_of_caller(reader, None).contains(&Role::Admin)) {
        return;
    }
    let shared = context.audit.shared();
    let all = shared.problems_of_others.iter().chain([(&context.node_id, &shared.problem)]);
    for (node, text) in all.filter(|(_, text)| !text.is_empty()) {
        summary.problems_total += 1;
        summary.problems.push(v1::Problem {
            id: format!("audit/{node}"),
            health: v1::Health::Degraded.into(),
            title: format!("Control node {node} cannot write its audit log"),
            text: text.clone(),
            ..v1::Problem::default()
        });
    }
}
