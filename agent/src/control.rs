//! The connection to the control nodes, as all features use it: the nodes, the outgoing queues, the lease and reports.

pub(crate) mod lease;
pub mod nodes;
pub(crate) mod report;

use api::v1::{self, agent_message};
use tokio::sync::mpsc;

/// The session's outgoing queues. Messages in `urgent` overtake those in `bulk`.
#[derive(Clone, Debug)]
pub(crate) struct OutboundQueues {
    pub(crate) urgent: mpsc::Sender<v1::AgentMessage>,
    pub(crate) bulk: mpsc::Sender<v1::AgentMessage>,
}

pub(crate) fn message(message: agent_message::Message) -> v1::AgentMessage {
    v1::AgentMessage { message: Some(message) }
}
