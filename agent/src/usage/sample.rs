//! One measurement of the host and its jobs. An unknown value is `None`.

use std::sync::Arc;

use model::{JobKey, Uid};
use serde::{Deserialize, Serialize};

use super::disks::Disks;

/// A job as the history knows it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct JobInfo {
    pub(super) key: JobKey,
    /// Tells deployments of the same name apart.
    pub(super) deployment: Option<Uid>,
    /// Its limits in millicores and in bytes; 0 if it has none.
    pub(super) limits: [u64; 2],
}

/// A job whose processes run on this host.
#[derive(Clone, Debug)]
pub(super) struct RunningJob {
    pub(super) job: Arc<JobInfo>,
    /// Start of its guard. The counters begin anew with each one.
    pub(super) started_at_ms: u64,
    /// Whether it runs inside its guard.
    pub(super) is_wasm: bool,
}

/// The figures of one job.
#[derive(Clone, Debug)]
pub(super) struct JobSample {
    pub(super) job: Arc<JobInfo>,
    /// Millicores since the sample before.
    pub(super) cpu: Option<u64>,
    /// Bytes.
    pub(super) memory: Option<u64>,
}

/// The figures of the host's processors and memory.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HostSample {
    /// Millicores since the sample before.
    pub(super) cpu: Option<u64>,
    /// Millicores of all processors; 0 if unknown.
    pub(super) cpu_capacity: u64,
    /// Bytes that are not available.
    pub(super) memory: Option<u64>,
    /// Bytes of all memory; 0 if unknown.
    pub(super) memory_capacity: u64,
    /// Whether the kernel has killed a process since the sample before, because the host had no memory left.
    pub(super) has_oom_kill: bool,
}

/// All figures of one moment.
#[derive(Clone, Debug, Default)]
pub(super) struct Sample {
    /// Its time, in ms of `CLOCK_BOOTTIME`.
    pub(super) at_ms: u64,
    /// Time since the sample before; 0 for the first one.
    pub(super) elapsed_ms: u64,
    pub(super) host: HostSample,
    pub(super) disks: Disks,
    pub(super) jobs: Vec<JobSample>,
}

/// Orders jobs by size. A core counts as much as 2 GiB, so that a small, busy job is among the large ones.
pub(super) fn job_size(millicores: Option<u64>, bytes: Option<u64>) -> u64 {
    millicores.unwrap_or(0).saturating_mul(2 << 20).saturating_add(bytes.unwrap_or(0))
}

/// Turns a counter of processor time into millicores.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CpuRate {
    /// The last reading in µs, and its time in ms.
    last: Option<(u64, u64)>,
}

impl CpuRate {
    /// The rate since the last reading. The first reading has none, nor has one below its predecessor.
    pub(super) fn next(&mut self, used_us: u64, at_ms: u64) -> Option<u64> {
        let (before_us, before_ms) = self.last.replace((used_us, at_ms))?;
        if used_us < before_us {
            // The counter may be too low for a moment only, and its return would look like a spike.
            self.last = None;
            return None;
        }
        let elapsed_ms = at_ms.checked_sub(before_ms).filter(|ms| *ms > 0)?;
        Some((used_us - before_us + elapsed_ms / 2) / elapsed_ms)
    }
}

/// The mean and the highest value of a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Level {
    pub(super) mean: u64,
    pub(super) peak: u64,
}

/// Averages values by the time for which each one held.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Average {
    sum: u128,
    ms: u64,
    peak: u64,
}

impl Average {
    pub(super) fn add(&mut self, value: Option<u64>, ms: u64) {
        if let Some(value) = value {
            self.add_level(Level { mean: value, peak: value }, ms);
        }
    }

    pub(super) fn add_level(&mut self, level: Level, ms: u64) {
        let ms = ms.max(1);
        *self = self.merge(&Self {
            sum: u128::from(level.mean) * u128::from(ms),
            ms,
            peak: level.peak,
        });
    }

    pub(super) fn merge(self, other: &Self) -> Self {
        Self {
            sum: self.sum.saturating_add(other.sum),
            ms: self.ms.saturating_add(other.ms),
            peak: self.peak.max(other.peak),
        }
    }

    /// `None` if no value is known.
    pub(super) fn level(&self) -> Option<Level> {
        let ms = u128::from(self.ms);
        let mean = self.sum.saturating_add(ms / 2).checked_div(ms)?;
        Some(Level { mean: u64::try_from(mean).unwrap_or(u64::MAX), peak: self.peak })
    }

    pub(super) fn mean(&self) -> Option<u64> {
        self.level().map(|level| level.mean)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_reading_and_reset_counter_give_no_rate() {
        let mut rate = CpuRate::default();
        assert_eq!(rate.next(900_000_000, 1_000), None);
        assert_eq!(rate.next(915_000_000, 11_000), Some(1_500));
        assert_eq!(rate.next(5, 21_000), None);
        assert_eq!(rate.next(915_000_000, 31_000), None, "its return is not a spike");
        assert_eq!(rate.next(915_000_000, 41_000), Some(0));
    }

    #[test]
    fn unknown_values_do_not_lower_the_mean() {
        let mut average = Average::default();
        average.add(None, 10_000);
        assert_eq!(average.level(), None);
        average.add(Some(100), 9_000);
        average.add(Some(1_100), 1_000);
        assert_eq!(average.level(), Some(Level { mean: 200, peak: 1_100 }));
    }
}
