//! Feature levels. Release 0.N has level N, and all its changes of decisions share it.
//!
//! Each log entry carries the level by which it is decided. So all replicas decide alike while programs are replaced one
//! by one, and an old log replays with its old results. The module `replay` says how to change a rule. Another
//! shape of a row needs another `HASH_FORMAT`.

use crate::{Contact, Context, Host, State};

/// The highest feature level that this build supports.
pub const FEATURE_LEVEL_MAX: u32 = 18;

/// The level of the oldest control nodes and agents that this build works with. Data of every level opens.
pub const FEATURE_LEVEL_MIN: u32 = 17;

impl State {
    /// Whether the rules of a release before `level` are in force.
    pub fn is_before(&self, level: u32) -> bool {
        self.globals.feature_level < level
    }
}

impl Context {
    /// Whether the command is decided by the rules of a release before `level`.
    pub fn is_before(&self, level: u32) -> bool {
        self.feature_level < level
    }
}

impl Host {
    /// Whether the host's agent is too old to get orders. It keeps its jobs and its lease, and can be upgraded.
    ///
    /// Rules read [`Host::is_outdated`] instead, because the answer of this function changes with the release.
    pub fn has_outdated_agent(&self) -> bool {
        self.contact != Contact::Never && self.agent.feature_level < FEATURE_LEVEL_MIN
    }

    /// Whether the host's agent cannot do what came with `level`. An outdated one can do nothing.
    pub(crate) fn agent_lacks(&self, level: u32) -> bool {
        *self.is_outdated || self.agent.feature_level < level
    }
}
