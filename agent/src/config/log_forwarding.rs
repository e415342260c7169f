//! Settings of the forwarding of logs to log sinks.

use serde::{Deserialize, Serialize};

/// How logs are sent to log sinks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogForwardingConfig {
    /// The agent looks for new lines at this interval.
    pub every_ms: u64,
    /// The pause after a failure begins at `every_ms` and doubles up to this time.
    pub retry_max_ms: u64,
    /// One sink gets at most this many bytes a second, on average. A line counts 200 bytes more than it has.
    pub bytes_per_second: u64,
    /// Delivering one batch may take this long.
    pub timeout_ms: u64,
    /// A sink that has failed for this long is a problem of the host.
    pub problem_after_ms: u64,
}

impl Default for LogForwardingConfig {
    fn default() -> Self {
        Self {
            every_ms: 5_000,
            retry_max_ms: 60_000,
            bytes_per_second: 256 << 10,
            timeout_ms: 30_000,
            problem_after_ms: 300_000,
        }
    }
}

impl LogForwardingConfig {
    pub(super) fn validate(&self) -> Result<(), (&'static str, &'static str)> {
        let positive = [
            ("log_forwarding.every_ms", self.every_ms),
            ("log_forwarding.retry_max_ms", self.retry_max_ms),
            ("log_forwarding.bytes_per_second", self.bytes_per_second),
            ("log_forwarding.timeout_ms", self.timeout_ms),
        ];
        let zero = positive.iter().find(|(_, value)| *value == 0);
        zero.map_or(Ok(()), |(setting, _)| Err((*setting, "it must be above 0")))
    }
}
