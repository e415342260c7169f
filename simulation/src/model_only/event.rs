//! Events of the model simulation, ordered by time.

use super::{
    agent_link::{AgentMessage, NodeMessage},
    ledger::Proposal,
};
use agent::reconcile::Step;
use model::{JobKey, Outcome};
use std::cmp::Ordering;
pub(crate) use what_if::step_progress::StepProgress;

/// An event.
#[derive(Debug)]
pub(crate) enum SimEvent {
    /// A proposal reaches the leader.
    Propose(Box<Proposal>),
    /// A majority may now hold the entries in the leader's queue.
    Commit { term: u64 },
    /// A node applies committed entries.
    Apply { node: usize, incarnation: u64 },
    /// The proposer gets the answer.
    Answer { ticket: u64, outcome: Box<Outcome> },
    /// Heartbeats, elections, and periodic tasks of leader and nodes.
    Beat,
    /// A node's planners look at the tenants and clusters that the node owns.
    Plan { node: usize, incarnation: u64 },
    /// A node receives a message from an agent.
    Up { connection: u64, message: Box<AgentMessage> },
    /// An agent receives a message from a node.
    Down { connection: u64, message: Box<NodeMessage> },
    /// An agent looks at its guards and its connection.
    Tick { host: usize, incarnation: u64 },
    /// An agent wakes up at the time that it asked for.
    Wake { host: usize, incarnation: u64 },
    /// A step of a reconcile round takes effect.
    Step { host: usize, incarnation: u64, step: Box<Step>, stage: StepProgress },
    /// A crashed agent or a rebooting host comes back.
    AgentBack { host: usize, incarnation: u64 },
    /// A crashed node comes back.
    NodeBack { node: usize, incarnation: u64 },
    /// A guard is killed.
    KillGuard { host: usize, key: Box<JobKey> },
    /// A user sends a request.
    User,
    /// A user who got no answer repeats the request.
    Retry { request: usize },
    /// The control nodes start from a backup.
    Restore,
    /// The next fault.
    Fault,
    /// A broken link works again.
    Mend { link: super::network::LinkDirection },
}

/// An event in the queue. An earlier event is the greater one, so that a max-heap returns it first; events at
/// the same time keep the order in which they were queued.
#[derive(Debug)]
pub(crate) struct QueuedEvent {
    pub(crate) at: u64,
    pub(crate) sequence: u64,
    pub(crate) event: SimEvent,
}

impl PartialEq for QueuedEvent {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for QueuedEvent {}

impl PartialOrd for QueuedEvent {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for QueuedEvent {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.sequence).cmp(&(self.at, self.sequence))
    }
}
