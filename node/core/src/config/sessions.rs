//! Settings of the sessions of agents.

use serde::{Deserialize, Serialize};

/// Sessions of agents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SessionsConfig {
    /// Concurrent sessions; further ones are rejected.
    pub sessions_max: usize,
    /// Timeout for an agent's first message, in ms.
    pub hello_ms: u64,
    /// Most messages that wait for an agent.
    pub queue_messages_max: usize,
    /// A session ends if the agent accepts no message for this time, in ms.
    pub send_ms: u64,
    /// Timeout of one proposal for an agent, in ms.
    pub propose_ms: u64,
    /// Most messages with reports that wait for the log. A session ends when its agent sends more.
    pub reports_waiting_max: usize,
    /// Concurrent readers of job logs; further ones are rejected.
    pub logs_max: usize,
    /// Concurrent forwarded connections; further ones are rejected. At most half of `server.peer_connections_max` counts.
    pub forwards_max: usize,
    /// Most parts of a log that wait for its reader. The agent sends no more until some are read.
    pub log_parts_max: usize,
    /// Time between two searches for hosts whose session no node holds, and between retries of
    /// proposals, in ms.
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
