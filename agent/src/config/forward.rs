//! Settings of forwarded ports.

pub(crate) mod allow;

use serde::{Deserialize, Serialize};

use self::allow::AllowEntry;

/// The connections that operators may open through this host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ForwardConfig {
    /// Operators may reach these devices through this host, such as `["10.0.4.0/24:443"]`. Jobs need no entry:
    /// docs/remote-access.md#reach-a-device-at-a-site.
    pub allow: Vec<AllowEntry>,
    /// The host forwards this many connections to jobs and devices at once. 0 turns forwarding off.
    pub connections_max: usize,
    /// Resolving a name and connecting may take this long.
    pub connect_ms: u64,
}

impl Default for ForwardConfig {
    fn default() -> Self {
        Self { allow: Vec::new(), connections_max: 64, connect_ms: 10_000 }
    }
}

impl ForwardConfig {
    pub(super) fn validate(&self) -> Result<(), (&'static str, &'static str)> {
        if self.connect_ms == 0 {
            Err(("forward.connect_ms", "it must be above 0"))
        } else {
            Ok(())
        }
    }
}
