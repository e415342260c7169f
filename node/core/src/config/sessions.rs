//! Settings of the sessions of agents.

use serde::{Deserialize, Serialize};

/// Sessions of agents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SessionsConfig {
    /// The node serves this many agents at once, and rejects further ones.
    pub sessions_max: usize,
    /// An agent has this long to send its first message.
    pub hello_ms: u64,
    /// This many messages may wait for an agent.
    pub queue_messages_max: usize,
    /// An agent that reads nothing for this long is disconnected.
    pub send_ms: u64,
    /// A write on an agent's behalf may take this long.
    pub propose_ms: u64,
    /// This many messages with reports may wait for the log. An agent that sends more is disconnected.
    pub reports_waiting_max: usize,
    /// This many logs of jobs may be read at once. Each tenant has a share: docs/limits.md#shares-of-tenants.
    pub logs_max: usize,
    /// The node forwards this many connections at once, shared among tenants. At most half of
    /// `server.peer_connections_max` counts.
    pub forwards_max: usize,
    /// An agent pauses when this many parts of a log wait for their reader.
    pub log_parts_max: usize,
    /// At this interval the node looks for hosts whose session no node holds, and repeats failed writes.
    pub sweep_ms: u64,
}

impl Default for SessionsConfig {
    fn default() -> Self {
        Self {
            sessions_max: 16_384,
            hello_ms: 20_000,
            queue_messages_max: 64,
            send_ms: 10_000,
            propose_ms: 10_000,
            reports_waiting_max: 4,
            logs_max: 96,
            forwards_max: 128,
            log_parts_max: 64,
            sweep_ms: 500,
        }
    }
}
