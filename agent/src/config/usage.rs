//! How a host measures its usage, and when it reports a problem.

use serde::{Deserialize, Serialize};

/// The smallest and the largest history.
const HISTORY_BYTES: std::ops::RangeInclusive<u64> = (128 << 10)..=(256 << 20);
/// The shortest and the longest interval, in ms.
const INTERVAL_MS: std::ops::RangeInclusive<u64> = 50..=86_400_000;

/// Measurements of CPU, memory and disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct UsageConfig {
    /// The agent measures at this interval.
    pub sample_every_ms: u64,
    /// One record of the history covers this time for every 20 jobs.
    pub record_every_ms: u64,
    /// The control plane gets a summary at this interval, with a renewal of the lease.
    pub summary_every_ms: u64,
    /// A metered host sends its summaries at this interval instead. So does any host that renews its lease at most
    /// every 30 s.
    pub metered_summary_every_ms: u64,
    /// The history grows to this size on disk, from 128 KiB to 256 MiB.
    pub history_bytes: u64,
}

impl Default for UsageConfig {
    fn default() -> Self {
        Self {
            sample_every_ms: 10_000,
            record_every_ms: 60_000,
            summary_every_ms: 60_000,
            metered_summary_every_ms: 600_000,
            history_bytes: 16 << 20,
        }
    }
}

impl UsageConfig {
    /// Returns the first invalid setting and the reason.
    pub(super) fn validate(&self) -> Result<(), (&'static str, &'static str)> {
        let intervals = [
            ("usage.sample_every_ms", self.sample_every_ms),
            ("usage.record_every_ms", self.record_every_ms),
            ("usage.summary_every_ms", self.summary_every_ms),
            ("usage.metered_summary_every_ms", self.metered_summary_every_ms),
        ];
        if let Some((setting, _)) = intervals.iter().find(|(_, ms)| !INTERVAL_MS.contains(ms)) {
            return Err((*setting, "it must be between 50 and 86400000 (one day)"));
        }
        if !HISTORY_BYTES.contains(&self.history_bytes) {
            let rule = "it must be between 131072 (128 KiB) and 268435456 (256 MiB)";
            return Err(("usage.history_bytes", rule));
        }
        Ok(())
    }
}

/// Thresholds of the problems that a host reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProblemsConfig {
    /// A disk is nearly full when this share of its space or inodes is in use. 0 turns the check off.
    pub disk_full_percent: u32,
    /// A disk has to be nearly full for this time to be a problem.
    pub disk_full_for_ms: u64,
    /// The problem ends this many percentage points lower.
    pub disk_full_margin_percent: u32,
    /// Memory is short when less than this share is available, or after an OOM kill of the host. 0 turns the check off.
    pub memory_short_percent: u32,
    /// The clock is wrong when it differs by more than this from that of the control nodes. 0 turns the check off.
    pub clock_wrong_ms: u64,
}

impl Default for ProblemsConfig {
    fn default() -> Self {
        Self {
            disk_full_percent: 90,
            disk_full_for_ms: 300_000,
            disk_full_margin_percent: 5,
            memory_short_percent: 5,
            clock_wrong_ms: 60_000,
        }
    }
}

impl ProblemsConfig {
    /// A shortage of memory ends this many percentage points above `memory_short_percent`.
    pub(crate) const MEMORY_MARGIN_PERCENT: u32 = 5;

    /// Returns the first invalid setting and the reason.
    pub(super) fn validate(&self) -> Result<(), (&'static str, &'static str)> {
        if self.disk_full_percent > 100 {
            return Err(("problems.disk_full_percent", "it must not exceed 100"));
        }
        if (1..=self.disk_full_margin_percent).contains(&self.disk_full_percent) {
            let rule = "it must be below problems.disk_full_percent";
            return Err(("problems.disk_full_margin_percent", rule));
        }
        if self.memory_short_percent > 100 - Self::MEMORY_MARGIN_PERCENT {
            return Err(("problems.memory_short_percent", "it must not exceed 95"));
        }
        Ok(())
    }
}
