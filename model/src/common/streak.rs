//! Trouble that comes back: a series of failures, and the time for which it stays a problem.

use crate::Timestamp;
use serde::{Deserialize, Serialize};

/// Failures that make a series recurring.
const RECURRING_COUNT: u32 = 3;
/// A series ends after this time without a failure, in ms.
const QUIET_MAX_MS: u64 = 3_600_000;
/// Recurring trouble is a problem for at least this time after each failure, in ms.
const QUIET_MIN_MS: u64 = 120_000;
/// Failures that are closer together were probably reported late, by a host that was out of contact, in ms.
const GAP_MIN_MS: u64 = 5_000;

/// Failures of which each came within an hour of the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Streak {
    /// Their number.
    pub count: u32,
    /// The time of the first.
    pub first_at: Timestamp,
    /// The time of the last.
    pub last_at: Timestamp,
    /// The usual time between two, in ms; 0 if unknown. It follows a longer gap at once, and a shorter one slowly.
    gap_ms: u64,
}

impl Streak {
    /// Adds a failure, or begins a new series with it.
    pub(crate) fn add(&mut self, now: Timestamp) {
        *self = self.followed_by(Self { count: 1, first_at: now, last_at: now, gap_ms: 0 });
    }

    /// Whether a failure at this time would belong to it.
    pub(crate) fn is_open(self, now: Timestamp) -> bool {
        self.count > 0 && now.since_ms(self.last_at) <= QUIET_MAX_MS
    }

    /// The series that both form, or the later one if they are too far apart.
    pub(crate) fn followed_by(self, later: Self) -> Self {
        if later.count == 0 {
            return self;
        }
        if !self.is_open(later.first_at) {
            return later;
        }
        let gap_ms = match later.first_at.since_ms(self.last_at) {
            _ if later.gap_ms > 0 => later.gap_ms,
            ..GAP_MIN_MS => self.gap_ms,
            gap_ms => gap_ms.max(self.gap_ms / 4 * 3),
        };
        Self {
            count: self.count.saturating_add(later.count),
            gap_ms,
            last_at: later.last_at,
            ..self
        }
    }

    /// The time until which it is a problem: three usual gaps after its last failure. `None` if it has too few.
    pub fn until(self) -> Option<Timestamp> {
        let quiet_ms = self.gap_ms.saturating_mul(3).clamp(QUIET_MIN_MS, QUIET_MAX_MS);
        (self.count >= RECURRING_COUNT).then(|| self.last_at.plus_ms(quiet_ms))
    }

    /// Whether it is a problem at this time.
    pub fn is_recurring(self, now: Timestamp) -> bool {
        self.until().is_some_and(|until| now <= until)
    }

    /// Whether its failures repeat where those of `before` did not, or more than twice as often as those had until `changed_at`.
    /// Late reports alone do not say so, because their failures may have been days apart.
    pub(crate) fn is_worse_than(self, before: Self, changed_at: Timestamp) -> bool {
        let gap_before_ms = before.gap_ms.max(changed_at.since_ms(before.last_at));
        self.until().is_some()
            && self.gap_ms > 0
            && (before.count < 2 || self.gap_ms < gap_before_ms / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: u64 = 60_000;

    fn at_minutes(minutes: &[u64]) -> Streak {
        let mut streak = Streak::default();
        minutes.iter().for_each(|minute| streak.add(Timestamp(minute * MINUTE_MS)));
        streak
    }

    #[test]
    fn problem_lasts_for_three_gaps_after_the_third_failure() {
        let cases: [(&[u64], Option<u64>); 7] = [
            (&[1, 3], None),
            (&[1, 3, 5], Some(11)),
            (&[0, 10, 20], Some(50)),
            (&[0, 50, 100], Some(160)),
            (&[0, 1, 2, 70], None),
            // A host has returned with its reports, and then the pace shows.
            (&[9, 9, 9], Some(11)),
            (&[9, 9, 9, 19], Some(49)),
        ];
        for (minutes, until) in cases {
            let until = until.map(|minute| Timestamp(minute * MINUTE_MS));
            assert_eq!(at_minutes(minutes).until(), until, "{minutes:?}");
        }
    }

    #[test]
    fn only_a_new_or_much_faster_series_is_worse() {
        let cases: [(&[u64], &[u64], bool); 5] = [
            (&[20], &[30, 40, 50], true),
            (&[0, 10, 20], &[30, 32, 34], true),
            (&[0, 10, 20], &[30, 37, 44], false),
            (&[0, 1], &[30, 32, 34], true),
            (&[], &[30, 30, 30], false),
        ];
        for (before, after, is_worse) in cases {
            let changed_at = Timestamp(25 * MINUTE_MS);
            let found = at_minutes(after).is_worse_than(at_minutes(before), changed_at);
            assert_eq!(found, is_worse, "{before:?} {after:?}");
        }
    }
}
