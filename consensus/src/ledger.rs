//! The [`Ledger`] trait: propose a command, read the state, watch it change.
//!
//! [`Ledger`] hides replication. A proposal reaches the leader through any node. A read borrows
//! this node's state, and [`Ledger::linearize`] first waits until that state contains every
//! acknowledged write. `RaftLedger` replicates; `MemoryLedger` runs in one process, for tests.

pub(crate) mod leases;
pub(crate) mod members;
pub(crate) mod publish;
pub(crate) mod throttle;

use crate::{Error, JournalRow, Leases, Throttle, WatchError, WatchStream};
use model::{Caller, Command, NodeId, Outcome, RequestId, Revision, State, Timestamp};
use serde::{Deserialize, Serialize};
use std::{future::Future, sync::Arc};
use storage::Failpoints;
use tokio::{sync::watch, time::Instant};

/// A command to be put into the log.
#[derive(Clone, Debug)]
pub struct Proposal {
    /// The command.
    pub command: Command,
    /// The caller, as authenticated by the node that received the request.
    pub caller: Caller,
    /// Identifies the request across retries. Without it a try with an unknown outcome is never
    /// repeated.
    pub request_id: Option<RequestId>,
    /// The caller stops waiting at this time. No retry inside the ledger outlasts it.
    pub deadline: Instant,
}

/// One revision, as watchers see it. A rejected command has a revision too, mostly without changes.
pub type WatchEvent = Arc<JournalRow>;

/// Leadership as this node knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    /// Raft's current term.
    pub term: u64,
    /// Whether this node is the leader.
    pub is_leader: bool,
    /// The latest time at which a majority is known to have followed the current leader, if any. On
    /// the leader this is its last quorum confirmation. On a follower it is the start of its last
    /// request that the leader confirmed with a majority; each follower asks a few times a second.
    /// Leases of hosts need more than that: see [`Leases`].
    pub quorum_at: Option<Instant>,
}

/// The newest command that this node rejected as `RULE_PANICKED`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RulePanic {
    /// The time of the command.
    pub at: Timestamp,
    /// Its revision.
    pub revision: Revision,
    /// Its kind, such as `ApplyDeployment`.
    pub command: String,
    /// The start of the panic's message. It may contain data of any tenant.
    pub message: String,
}

/// The replicated ledger of one control cluster, seen from one node. Clones share it.
pub trait Ledger: Clone + Send + Sync + 'static {
    /// Puts a command into the log. Returns after the cluster has committed it and applied it.
    /// Every node accepts it and forwards it to the leader. With a request id, a try with an
    /// unknown outcome is repeated until the deadline.
    ///
    /// # Errors
    /// See [`Error`]. A rejection by the rules is an `Ok(Outcome)`.
    fn propose(&self, proposal: Proposal) -> impl Future<Output = Result<Outcome, Error>> + Send;

    /// Waits until the local state contains every write that any node acknowledged before this
    /// call. Returns the revision of the state then.
    ///
    /// # Errors
    /// [`Error::NotLeader`] when no leader confirmed in time.
    fn linearize(&self, deadline: Instant) -> impl Future<Output = Result<Revision, Error>> + Send;

    /// Waits until the local state has reached `revision`.
    ///
    /// # Errors
    /// [`Error::Unknown`] at the deadline, [`Error::Stopped`] when the ledger stops first.
    fn wait_for(
        &self,
        revision: Revision,
        deadline: Instant,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Borrows the local applied state. The node applies nothing while `reader` runs: keep it
    /// short, or clone the state (a fork costs a few pointers).
    fn read<R>(&self, reader: impl FnOnce(&State) -> R) -> R;

    /// Every revision above `after`, in order, without gaps or repeats.
    ///
    /// # Errors
    /// [`WatchError::Compacted`] when this node no longer has the next revision.
    fn watch(&self, after: Revision) -> Result<WatchStream, WatchError>;

    /// The newest applied revision; changes after each applied entry.
    fn applied(&self) -> watch::Receiver<Revision>;

    /// Leadership as this node knows it.
    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// The quorum confirmation behind leases of hosts, and the leader's last contact with each
    /// node.
    fn leases(&self) -> &Leases;

    /// The turns of reports and reconcilers, which give way to reads.
    fn throttle(&self) -> &Throttle;

    /// The newest panic of a rule on this node, also from before a restart.
    fn last_rule_panic(&self) -> Option<RulePanic> {
        None
    }

    /// The id of this node.
    fn node_id(&self) -> NodeId;

    /// The named points at which a simulation can stop, delay or fail this node.
    fn failpoints(&self) -> Failpoints {
        Failpoints::default()
    }
}
