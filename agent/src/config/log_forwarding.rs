//! Settings of the forwarding of logs to log sinks.

use serde::{Deserialize, Serialize};

/// How logs are sent to log sinks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogForwardingConfig {
    /// Interval between checks for new lines, in ms.
    pub every_ms: u64,
    /// Longest pause after a failure, in ms. The pause begins at `every_ms` and doubles.
    pub retry_max_ms: u64,
    /// Bytes that a host sends to one sink in a second, on average.
    pub bytes_per_second: u64,
    /// Timeout for connecting, and for the delivery of one batch, in ms.
    pub timeout_ms: u64,
    /// A sink that has failed for this long is a problem of the host, in ms.
    pub problem_after_ms: u64,
    /// Interval at which the positions in the logs are synced to the disk, in ms.
    pub sync_every_ms: u64,
}

impl Default for LogForwardingConfig {
    fn default() -> Self {
        Self {
            every_ms: 5_000,
            retry_max_ms: 60_000,
            bytes_per_second: 256 << 10,
            timeout_ms: 30_000,
            problem_after_ms: 300_000,
            sync_every_ms: 60_000,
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
