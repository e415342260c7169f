//! Figures of a ledger for operators.

use model::NodeId;

/// Raft's term, leader and log indexes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LedgerStatus {
    /// Raft's term.
    pub term: u64,
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    /// Last entry in this node's log.
    pub last_log_index: Option<u64>,
    /// Last entry known to be committed.
    pub committed_index: Option<u64>,
    /// Last entry applied by this node.
    pub applied_index: Option<u64>,
    /// Last entry in this node's newest snapshot.
    pub snapshot_index: Option<u64>,
    /// Last entry purged from this node's log.
    pub purged_index: Option<u64>,
    /// Last entry in the state that this node read at its start. It applied the later ones again.
    pub restored_index: Option<u64>,
}
