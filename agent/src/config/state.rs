//! Settings of reconciling, and of the agent's state.

use serde::{Deserialize, Serialize};

/// Times and limits of reconciling.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Tuning {
    /// A version that has run this long counts as good, and a failed update falls back to it.
    pub settle_ms: u64,
    /// The last good version is started again after this many failed starts of an update.
    pub fallback_after: u32,
    /// A job whose own grace period is unknown has this long to stop.
    pub stop_grace_ms: u64,
}

impl Default for Tuning {
    fn default() -> Self {
        Self { settle_ms: 10_000, fallback_after: 3, stop_grace_ms: 10_000 }
    }
}

/// Limits of the state file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AgentStateConfig {
    /// Limits of the agent's state.
    pub bounds: StateBounds,
    /// The file is rewritten when it is larger than this, and than twice its size after the last rewrite.
    pub rewrite_at_bytes: u64,
}

impl Default for AgentStateConfig {
    fn default() -> Self {
        Self { bounds: StateBounds::default(), rewrite_at_bytes: 1 << 20 }
    }
}

/// Limits on the size of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StateBounds {
    /// The agent remembers this many deleted jobs, so that an outdated order does not start them again.
    pub tombstones_max: usize,
    /// This many reports are kept until the control plane confirms them. Beyond that, those that a later one replaces
    /// are dropped first, then the oldest.
    pub unsent_max: usize,
}

impl Default for StateBounds {
    fn default() -> Self {
        Self { tombstones_max: 16_384, unsent_max: 4_096 }
    }
}
