//! The time that guards get for their work.

use serde::{Deserialize, Serialize};

/// Timeouts of guards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GuardsConfig {
    /// A guard has this long to start all modules of its job.
    pub start_ms_max: u64,
    /// A guard has this long to answer.
    pub answer_ms_max: u64,
    /// Compiling one WebAssembly module may take this long.
    pub compile_ms_max: u64,
}

impl Default for GuardsConfig {
    fn default() -> Self {
        Self { start_ms_max: 20_000, answer_ms_max: 3_000, compile_ms_max: 120_000 }
    }
}
