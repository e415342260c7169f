//! Calls between nodes: one request, one answer, and always a deadline. Bodies are opaque bytes.
//!
//! Raft and forwarding use only the [`Transport`] trait, so a simulation can replace the network.
//! [`GrpcTransport`](crate::GrpcTransport) is the real one. A snapshot is sent as one call per
//! chunk, each with its own deadline.

pub(crate) mod addresses;
pub(crate) mod grpc;
pub(crate) mod grpc_server;
pub(crate) mod messages;
pub(crate) mod removal_detector;
mod streams;

use crate::Peer;
use bytes::Bytes;
use futures::future::BoxFuture;
use model::NodeId;
use tokio::time::Instant;

/// The method of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Method {
    /// Raft: append entries, or a heartbeat.
    Append,
    /// Raft: request a vote.
    Vote,
    /// Raft: ask whether the peer would vote for this node.
    PreVote,
    /// Raft: one chunk of a snapshot.
    Snapshot,
    /// Raft: start an election, to take over leadership.
    TransferLeader,
    /// Forward: put a command into the log, or change the members.
    Propose,
    /// Forward: confirm leadership, and return the log index that a linearizable read needs.
    Linearize,
}

impl Method {
    /// The name of the method in logs and traces.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::Vote => "vote",
            Self::PreVote => "pre_vote",
            Self::Snapshot => "snapshot",
            Self::TransferLeader => "transfer_leader",
            Self::Propose => "propose",
            Self::Linearize => "linearize",
        }
    }
}

/// A class of calls. Calls of one lane must not delay those of another. A transport needs a
/// connection per lane if a large message can block a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TrafficClass {
    /// Replication of entries, and votes.
    Replication,
    /// Heartbeats and quorum confirmations.
    Heartbeat,
    /// Snapshots.
    Snapshot,
    /// Forwarded requests.
    Forward,
}

/// The peer and lane of a call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallTarget {
    /// The node. The transport must check that this node answers.
    pub id: NodeId,
    /// Its addresses.
    pub peer: Peer,
    /// The lane of the call.
    pub lane: TrafficClass,
}

/// The reason why a call has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// No effect: there was no connection.
    #[error("could not reach node {}: {reason}", to.0)]
    Unreachable {
        /// The node.
        to: NodeId,
        /// The cause.
        reason: String,
    },
    /// Unknown outcome: the deadline passed or the connection broke.
    #[error("no answer from node {}: {reason}", to.0)]
    Lost {
        /// The node.
        to: NodeId,
        /// The cause.
        reason: String,
    },
    /// No effect: the peer answered that the caller was removed from the cluster.
    #[error("node {} says that this node was removed from the control plane", to.0)]
    Removed {
        /// The node.
        to: NodeId,
    },
    /// No effect: the connection already has its maximum number of calls.
    #[error("too many concurrent calls to node {}", to.0)]
    Full {
        /// The node.
        to: NodeId,
    },
    /// No effect: the peer rejected the call, as it is stopping or does not understand it.
    #[error("node {} rejected the call: {reason}", to.0)]
    Refused {
        /// The node.
        to: NodeId,
        /// The cause.
        reason: String,
    },
}

/// Carries calls between nodes.
pub trait Transport: Send + Sync + 'static {
    /// Sends `body` and waits for the answer. The transport itself gives up at `deadline`. Dropping
    /// the future cancels the call.
    fn call(
        &self,
        to: &CallTarget,
        method: Method,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>>;
}

/// The reason why a call failed, for the caller's log. The call had no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServiceError {
    /// This release cannot decode the request.
    #[error("cannot decode the request: {0}")]
    Malformed(String),
    /// Raft has stopped.
    #[error("this node is stopping: {0}")]
    Stopped(String),
    /// The disk failed while this node received a snapshot.
    #[error("the snapshot could not be stored: {0}")]
    Storage(String),
}

impl From<storage::Fault> for ServiceError {
    fn from(fault: storage::Fault) -> Self {
        Self::Malformed(fault.to_string())
    }
}
