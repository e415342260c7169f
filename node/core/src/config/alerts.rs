//! Settings of alerts.

use super::{ConfigError, refused};
use serde::{Deserialize, Serialize};

/// The pace of alerts. All control nodes should have the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AlertsConfig {
    /// The problems of a tenant that has a notifier are evaluated at this interval.
    pub evaluate_every_ms: u64,
    /// A case ends after it has been clear for this time.
    pub resolve_after_ms: u64,
    /// A case that keeps returning has to be clear for up to this time, and for at most four times `resolve_after_ms`.
    pub update_every_max_ms: u64,
    /// A notifier sends at most one message in this time. Alertmanager gets the firing alerts again at this interval,
    /// and at least every minute.
    pub send_every_ms: u64,
    /// The pause between attempts to send a message grows to this time, unless the receiver asks for more.
    pub retry_max_ms: u64,
}

impl Default for AlertsConfig {
    fn default() -> Self {
        Self {
            evaluate_every_ms: 30_000,
            resolve_after_ms: 10 * 60_000,
            update_every_max_ms: 4 * 3_600_000,
            send_every_ms: 60_000,
            retry_max_ms: 5 * 60_000,
        }
    }
}

impl AlertsConfig {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let all = [
            ("alerts.evaluate_every_ms", self.evaluate_every_ms),
            ("alerts.resolve_after_ms", self.resolve_after_ms),
            ("alerts.update_every_max_ms", self.update_every_max_ms),
            ("alerts.send_every_ms", self.send_every_ms),
            ("alerts.retry_max_ms", self.retry_max_ms),
        ];
        let zero = all.into_iter().find(|(_, value)| *value == 0);
        zero.map_or(Ok(()), |(setting, _)| Err(refused(setting, "it must be above 0")))
    }
}
