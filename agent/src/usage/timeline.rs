//! Places records on the clock of the control node that asks.
//!
//! The host's clock may be wrong, and may jump. Within one boot `CLOCK_BOOTTIME` does neither, so the time of the boot
//! places all its records. That of the present boot follows from the request, and that of an earlier one from the last
//! time that a control node has told. Only a boot without any contact depends on the host's clock.

use super::record::Moment;

/// A boot without contact that seems to lie further back than this had a clock that was never set, in ms.
const PAUSE_MS_MAX: i64 = 90 * 86_400_000;

/// A time in ms that can be added and subtracted without overflow.
pub(super) fn signed(ms: u64) -> i64 {
    ms.min(1 << 52) as i64
}

/// Follows records from the newest to the oldest. Times are in ms since 1970.
pub(super) struct Timeline {
    boot: u32,
    /// `CLOCK_BOOTTIME` of the last record.
    last_boot_ms: u64,
    /// The time of that record's boot.
    booted_at_ms: i64,
    /// The time by which the host's clock was behind at that record.
    behind_ms: i64,
    /// Whether the time of that boot is an estimate.
    pub(super) is_estimate: bool,
}

impl Timeline {
    /// Begins at the moment at which the node's clock showed `now_ms`.
    pub(super) fn new(present: Moment, now_ms: u64) -> Self {
        Self {
            boot: present.boot,
            last_boot_ms: u64::MAX,
            booted_at_ms: signed(now_ms) - signed(present.boot_ms),
            behind_ms: signed(now_ms) - signed(present.wall_ms),
            is_estimate: false,
        }
    }

    /// Moves on to the end of the next older record. Returns whether it is of another boot.
    pub(super) fn go_back(&mut self, to: Moment) -> bool {
        // A virtual machine that returns to a snapshot keeps the id of its boot.
        let is_other = to.boot != self.boot || to.boot_ms > self.last_boot_ms;
        if is_other {
            let next_boot = self.booted_at_ms;
            let by_own_clock = signed(to.wall_ms).saturating_add(self.behind_ms);
            let plausible = next_boot.saturating_sub(PAUSE_MS_MAX)..=next_boot;
            let estimate = if plausible.contains(&by_own_clock) { by_own_clock } else { next_boot };
            let end_ms = to.control_ms.map_or(estimate, signed);
            self.booted_at_ms = end_ms.saturating_sub(signed(to.boot_ms));
            self.is_estimate = to.control_ms.is_none();
        }
        (self.boot, self.last_boot_ms) = (to.boot, to.boot_ms);
        let time_ms = self.booted_at_ms.saturating_add(signed(to.boot_ms));
        self.behind_ms = time_ms.saturating_sub(signed(to.wall_ms));
        is_other
    }

    /// The time of a moment in the last record's boot; 0 if that is before 1970.
    pub(super) fn time_of(&self, boot_ms: u64) -> u64 {
        u64::try_from(self.booted_at_ms.saturating_add(signed(boot_ms))).unwrap_or(0)
    }
}
