//! Settings of the audit log.

use super::{ConfigError, refused};
use serde::{Deserialize, Serialize};

const BYTES_MIN: u64 = 1 << 20;

/// The audit log. All control nodes should have the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuditConfig {
    /// A record is kept for this many days, at least one.
    pub keep_days: u64,
    /// The oldest records are removed above this size, which is at least 1 MiB. An eighth of it is set aside for denied
    /// calls and rejected commands.
    pub bytes_max: u64,
    /// With less free space on the disk, the node begins no further file and reports a problem.
    pub free_bytes_min: u64,
}

impl Default for AuditConfig {
    fn default() -> Self {
        Self { keep_days: 400, bytes_max: 1 << 30, free_bytes_min: 64 << 20 }
    }
}

impl AuditConfig {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        if self.keep_days == 0 {
            return Err(refused("audit.keep_days", "it must be above 0"));
        }
        if self.bytes_max < BYTES_MIN {
            return Err(refused("audit.bytes_max", &format!("it must be at least {BYTES_MIN}")));
        }
        Ok(())
    }
}
