//! The time that guards get for their work.

use serde::{Deserialize, Serialize};

/// Timeouts of guards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GuardsConfig {
    /// A guard must have started all modules within this time, in ms.
    pub start_ms_max: u64,
    /// A guard must answer a query within this time, in ms.
    pub answer_ms_max: u64,
    /// A guard is killed if a stop takes this much longer than the grace period, in ms.
    pub stop_extra_ms_max: u64,
    /// Timeout for compiling one module, in ms.
    pub compile_ms_max: u64,
    /// Maximum size of one read from a log, in bytes.
    pub log_bytes_max: usize,
}

impl Default for GuardsConfig {
    fn default() -> Self {
        Self {
            start_ms_max: 20_000,
            answer_ms_max: 3_000,
            stop_extra_ms_max: 5_000,
            compile_ms_max: 120_000,
            log_bytes_max: 1 << 20,
        }
    }
}
