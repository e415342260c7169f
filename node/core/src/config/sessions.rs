//! Settings of the sessions of agents.

use serde::{Deserialize, Serialize};

/// Sessions of agents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SessionsConfig {
    /// The node serves this many agents at once, and rejects further ones. 0 means 8,192 for each GiB of memory that
    /// the machine or the node's cgroup has, and at least 16,384.
    pub sessions_max: usize,
    /// An agent has this long to send its first message.
    pub hello_ms: u64,
    /// This many logs of jobs may be read at once. Each tenant has a share: docs/limits.md#shares-of-tenants.
    pub logs_max: usize,
    /// The node forwards this many connections at once, shared among tenants. At most half of
    /// `server.peer_connections_max` counts.
    pub forwards_max: usize,
}

impl Default for SessionsConfig {
    fn default() -> Self {
        Self { sessions_max: 0, hello_ms: 20_000, logs_max: 96, forwards_max: 128 }
    }
}
