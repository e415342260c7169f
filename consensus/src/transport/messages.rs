//! Messages between nodes: the versioned content of the opaque bytes in [`Transport`].
//!
//! Raft's messages are openraft's types after the codec's version byte. Requests to the leader are
//! defined here. Append only to these enums: nodes of two releases talk during an upgrade.
//!
//! [`Transport`]: crate::Transport

use crate::{
    Error, MemberChange,
    divergence::StateHash,
    log::{
        entry::EncodedBytes,
        raft_types::{RaftTypes, SnapshotMeta, Vote},
    },
    state::panics::PanicList,
};
use bytes::Bytes;
use model::{NodeId, Outcome, Timestamp};
use openraft::raft::SnapshotResponse;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::time::Duration;
use storage::{Fault, codec};

/// A request to the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ForwardRequest {
    /// Put a command into the log, and answer within `deadline_ms`.
    Propose { queued: EncodedBytes, deadline_ms: u64 },
    /// Confirm leadership to a node, and return the log index that its state must reach.
    /// `lease_ttl_ms` is the TTL of its leases.
    Linearize { node: NodeId, lease_ttl_ms: Option<u64>, deadline_ms: u64 },
    /// Change the membership.
    ChangeMembers { change: MemberChange, deadline_ms: u64 },
    /// Note a node's state hashes, and return those of all nodes.
    StateHashes { node: NodeId, hashes: Vec<StateHash> },
    /// Note a node's clock, and return those of all nodes.
    Clocks { node: NodeId, at: Timestamp },
    /// Put several commands into the log, each by itself, and answer within `deadline_ms`.
    ProposeBatch { queued: Vec<EncodedBytes>, deadline_ms: u64 },
    /// `Linearize` that waits for the next heartbeat instead of causing one.
    LinearizeAtRest { node: NodeId, lease_ttl_ms: Option<u64>, deadline_ms: u64 },
    /// Any node: return the newest feature level that it knows. Releases before 0.18 refuse this and the next two.
    FeatureLevelMax,
    /// Note the panics of a follower, and return those of the leader.
    Panics(PanicList),
    /// Send a new snapshot to `node`, and answer when it is installed.
    SendSnapshot { node: NodeId, deadline_ms: u64 },
}

/// The leader's answer to a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ForwardAnswer {
    /// The outcome of the command.
    Outcome(Outcome),
    /// A state that has applied this log index is up to date. It supports leases for
    /// `lease_ttl_ms`, or none for a node that the leader has marked as lost.
    Index { index: Option<u64>, lease_ttl_ms: Option<u64> },
    /// The membership is as requested, or the snapshot is installed.
    Changed,
    /// The request failed.
    Failed(Error),
    /// The state hashes of the nodes.
    StateHashes(Vec<(NodeId, StateHash)>),
    /// The clocks of the nodes.
    Clocks(Vec<(NodeId, Timestamp)>),
    /// The result of each command of a batch, in order.
    Outcomes(Vec<Result<Outcome, Error>>),
    /// `Index` with the time for which there has been a majority. Leaders of 0.17 and later answer with this.
    IndexWithTime { index: Option<u64>, lease_ttl_ms: Option<u64>, unbroken: Duration },
    /// The newest feature level that the node knows.
    FeatureLevelMax(u32),
    /// The leader's panics up to the log index that it has applied.
    Panics { applied: u64, list: PanicList },
}

impl ForwardAnswer {
    /// Whether it proves that a majority followed the leader after the request was sent.
    pub(crate) fn has_majority(&self) -> bool {
        match self {
            Self::Outcome(_) | Self::Index { .. } | Self::IndexWithTime { .. } => true,
            Self::Outcomes(outcomes) => outcomes.iter().any(Result::is_ok),
            Self::Changed
            | Self::Failed(_)
            | Self::StateHashes(_)
            | Self::Clocks(_)
            | Self::FeatureLevelMax(_)
            | Self::Panics { .. } => false,
        }
    }
}

/// One chunk of a snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum SnapshotChunk {
    /// The first format.
    V1 {
        /// The leader's vote.
        vote: Vote,
        /// The snapshot's metadata.
        meta: SnapshotMeta,
        /// Position of the first byte.
        offset: u64,
        /// The bytes.
        bytes: EncodedBytes,
        /// Whether it is the last chunk.
        last: bool,
    },
}

/// A follower's answer to a chunk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ChunkAnswer {
    /// Stored: send the next one.
    Received,
    /// Not the expected chunk: start again.
    Restart,
    /// It was the last chunk, and Raft has installed the snapshot or rejected the leader.
    Installed(SnapshotResponse<RaftTypes>),
    /// The follower already has everything before this position: continue there.
    At { next: u64 },
}

pub(crate) fn encode<T: Serialize>(message: &T) -> Result<Bytes, Fault> {
    codec::encode(message).map(Bytes::from)
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Fault> {
    codec::decode(bytes)
}
