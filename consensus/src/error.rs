//! Errors of proposals, linearizable reads and watches.
//!
//! After an error the caller needs to know whether the request may have had an effect. Only
//! [`Error::Unknown`] means yes. A rejection by the rules is no error: it is an `Outcome` on which
//! every replica agrees.

use model::{NodeId, Revision};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The reason why a proposal or a linearizable read failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Error {
    /// No effect: no leader could be reached, or the contacted node is not the leader.
    #[error("no leader accepted the request")]
    NotLeader {
        /// The node that may be the leader.
        hint: Option<NodeId>,
    },
    /// No effect: a bounded queue is full. Retry later.
    #[error("the ledger's queue is full")]
    Overloaded,
    /// No effect: this ledger has stopped.
    #[error("the ledger has stopped")]
    Stopped,
    /// Unknown outcome: the deadline passed or the connection broke after the request was sent.
    /// Retry only with the same request id.
    #[error("the outcome of the request is unknown")]
    Unknown,
    /// No effect, and retrying is useless: the command is larger than a log entry may be.
    #[error("the command has {bytes} bytes, at most {max} are accepted")]
    TooLarge {
        /// Its encoded size, in bytes.
        bytes: u64,
        /// The largest accepted size, in bytes.
        max: u64,
    },
    /// No effect: the states of replicas differ, and no majority agrees on one.
    #[error("control nodes differ in their state, and no majority agrees on one")]
    Disputed,
    /// No effect: the membership is unchanged.
    #[error(transparent)]
    Members(#[from] MembershipError),
}

/// The reason why the membership or the leader did not change. Append only: nodes send it to each
/// other.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum MembershipError {
    /// The node is not a member.
    #[error("node {node} is not a member of the control plane")]
    Unknown {
        /// The node.
        node: NodeId,
    },
    /// The node was a member once and can never be one again.
    #[error("node {node} was removed from the control plane")]
    Removed {
        /// The node.
        node: NodeId,
    },
    /// The node is a learner, and only a voter can lead.
    #[error("node {node} is a learner, and only a voter can lead")]
    Learner {
        /// The node.
        node: NodeId,
    },
    /// The leader has no contact with the node.
    #[error("the leader has no contact with node {node}")]
    Silent {
        /// The node.
        node: NodeId,
    },
    /// The node has not caught up.
    #[error("node {node} is {lag} entries behind, at most {max} are allowed")]
    Lagging {
        /// The node.
        node: NodeId,
        /// The number of entries that it lacks.
        lag: u64,
        /// The largest number that it may lack.
        max: u64,
    },
    /// At least one voter must remain.
    #[error("node {node} is the only voter")]
    LastVoter {
        /// The node.
        node: NodeId,
    },
    /// The remaining voters in contact would be no majority, so all writes would fail.
    #[error("without node {node} {up} of {voters} voters are in contact, and {needed} are needed")]
    NoQuorum {
        /// The node.
        node: NodeId,
        /// Number of voters that would remain.
        voters: u64,
        /// Number of those in contact.
        up: u64,
        /// Number of those needed.
        needed: u64,
    },
    /// The node did not take over leadership in time. An election decides who leads.
    #[error("node {node} did not take over leadership in time")]
    NotTakenOver {
        /// The node.
        node: NodeId,
    },
    /// No other voter is in contact.
    #[error("no other voter is in contact to take over leadership")]
    NoCandidate,
}

impl Error {
    /// Whether the request had no effect, so that it can be repeated without a request id.
    pub fn certainly_not_done(&self) -> bool {
        match self {
            Self::NotLeader { .. }
            | Self::Overloaded
            | Self::Stopped
            | Self::TooLarge { .. }
            | Self::Disputed
            | Self::Members(_) => true,
            Self::Unknown => false,
        }
    }
}

/// The reason why a watch cannot start, or ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    /// This node's journal no longer has the requested revisions: read the state again.
    #[error("the requested revisions are compacted, the oldest available is {oldest}")]
    Compacted {
        /// The oldest revision in this node's journal.
        oldest: Revision,
    },
    /// The watcher was too slow and was disconnected: watch again after `resume_revision`.
    #[error("the watcher was too slow and was disconnected, resume after {resume_revision}")]
    Lagged {
        /// The last revision that the watcher received.
        resume_revision: Revision,
    },
    /// The journal could not be read, or this ledger stopped.
    #[error("the ledger has stopped")]
    Stopped,
}

/// The reason why a ledger stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopReason {
    /// The node shut it down.
    #[error("the ledger was shut down")]
    Shutdown,
    /// Raft ended because a disk or codec failed. The node must restart.
    #[error("raft ended: {0}")]
    Fatal(String),
    /// A task that cannot be restarted has panicked or returned.
    #[error("the task `{0}` ended unexpectedly; restart the node")]
    TaskEnded(&'static str),
    /// This build does not know the feature level in force, so it could not decide as the others
    /// do.
    #[error(
        "feature level {level} is in force in this control plane, and this release of muster knows levels up \
         to {known} only; start the node with the release that the other control nodes run"
    )]
    FeatureLevelUnknown {
        /// The level in force.
        level: u32,
        /// The newest level known here.
        known: u32,
    },
    /// The control plane has a node of an older release, and a feature level at which this build does not run.
    #[error(
        "feature level {level} is in force, and node {node} runs an older release; this release needs level 17: \
         upgrade all control nodes to 0.17 first and let the level rise, or stop all control nodes and start them \
         all with this release"
    )]
    OlderNodes {
        /// The level in force.
        level: u32,
        /// A node of an older release.
        node: NodeId,
    },
    /// The state of this replica differs from that of the majority.
    #[error(
        "at log index {index} the state of this node differs from that of a majority of the control \
         nodes ({} has the hash of each of its rows); restart the node: it sets its state aside \
         and rebuilds it from snapshot and log", rows.display()
    )]
    Diverged {
        /// The log index at which it differs.
        index: u64,
        /// A file with the hash of each row, to compare with other nodes; empty if it could not be
        /// written.
        rows: PathBuf,
    },
    /// This node was removed from its cluster and must not start again.
    #[error("node {} was removed from its control plane", node.0)]
    Removed {
        /// Its id.
        node: NodeId,
    },
    /// The cluster knows this node at another address, where it runs from another folder.
    #[error("node {node} runs or ran at {addr} from another copy of this folder")]
    Copied {
        /// Its id.
        node: NodeId,
        /// The peer address of the other process.
        addr: String,
    },
}
