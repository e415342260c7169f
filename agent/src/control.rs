//! The connection to the control nodes, as all features use it: the nodes, the outgoing queues, the lease and reports.

pub(crate) mod lease;
pub mod nodes;
pub(crate) mod report;

use std::time::Duration;

use api::v1::{self, agent_message};
use tokio::sync::mpsc;

/// The first pause before the next control node is tried. It doubles after each round.
pub(crate) const RETRY_FIRST_MS: u64 = 200;
/// The longest such pause.
pub(crate) const RETRY_MAX_MS: u64 = 5_000;
/// The time for a single call, such as a join.
pub(crate) const CALL_TIME: Duration = Duration::from_secs(10);
/// Messages that may wait to be sent or handled.
pub(crate) const QUEUE_MESSAGES_MAX: usize = 64;

/// The session's outgoing queues. Messages in `urgent` overtake those in `bulk`.
#[derive(Clone, Debug)]
pub(crate) struct OutboundQueues {
    pub(crate) urgent: mpsc::Sender<v1::AgentMessage>,
    pub(crate) bulk: mpsc::Sender<v1::AgentMessage>,
}

pub(crate) fn message(message: agent_message::Message) -> v1::AgentMessage {
    v1::AgentMessage { message: Some(message) }
}
