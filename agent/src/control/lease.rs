//! Tracks the host's lease, counted from when each renewal was sent.
//!
//! A grant extends the lease to the sending time of its renewal plus the granted duration. A new
//! session keeps the earlier deadline, because the lease belongs to the host and not to the
//! session.

use std::collections::VecDeque;

use crate::reconcile::LeaseState;

/// Unanswered renewals kept. Older ones are dropped.
const RENEWALS_MAX: usize = 32;
/// From this round trip on, in ms, a new session takes longer than a `stop` job can wait for its lease.
const SLOW_MS: u64 = 1_000;
/// A link is slow if this many grants in a row are. Single ones may have waited for a busy node.
const SLOW_GRANTS: u32 = 6;

/// Tracks the lease.
#[derive(Debug)]
pub(crate) struct LeaseTracker {
    lease: LeaseState,
    /// Sequence number and sending time of the session's unanswered renewals.
    sent: VecDeque<(u64, u64)>,
    /// Slow grants in a row.
    slow_grants: u32,
    /// The deadline of the last grant, also once it has passed.
    deadline_ms: Option<u64>,
    /// The time that it took.
    took_ms: u64,
    /// If it let the host be quiet: when a host with `stop` jobs would have renewed it.
    pub(crate) aged_at_ms: Option<u64>,
}

impl LeaseTracker {
    /// No lease yet.
    pub(crate) fn new() -> Self {
        Self {
            lease: LeaseState::Never,
            sent: VecDeque::new(),
            slow_grants: 0,
            deadline_ms: None,
            took_ms: 0,
            aged_at_ms: None,
        }
    }

    /// Notes the time that a grant took. Returns whether that has changed [`Self::is_link_slow`].
    pub(crate) fn note_round_trip(&mut self, took_ms: u64) -> bool {
        let was_slow = self.is_link_slow();
        self.took_ms = took_ms;
        // A link near the limit must not change its state with each grant.
        let limit = if was_slow { SLOW_MS / 2 } else { SLOW_MS };
        self.slow_grants = if took_ms < limit { 0 } else { self.slow_grants.saturating_add(1) };
        was_slow != self.is_link_slow()
    }

    /// Whether each break of the link would end the `stop` jobs that have no `stopAfter`.
    pub(crate) fn is_link_slow(&self) -> bool {
        self.slow_grants >= SLOW_GRANTS
    }

    /// Drops unanswered renewals of the previous session.
    pub(crate) fn begin_session(&mut self) {
        self.sent.clear();
    }

    /// Records a renewal that is about to be sent.
    pub(crate) fn sent(&mut self, sequence: u64, at_boot_ms: u64) {
        self.sent.push_back((sequence, at_boot_ms));
        while self.sent.len() > RENEWALS_MAX {
            self.sent.pop_front();
        }
    }

    /// Records a grant. Returns the new deadline if it is later than the current one.
    pub(crate) fn granted(&mut self, sequence: u64, ttl_ms: u64) -> Option<u64> {
        let (_, sent_at) = *self.sent.iter().find(|(number, _)| *number == sequence)?;
        self.sent.retain(|(number, _)| *number > sequence);
        self.extend(sent_at, ttl_ms)
    }

    /// Records a grant for a request that was sent at `sent_at`. Returns the new deadline if it is later than the
    /// current one.
    pub(crate) fn extend(&mut self, sent_at: u64, ttl_ms: u64) -> Option<u64> {
        let until_boot_ms = sent_at.saturating_add(ttl_ms);
        match self.lease {
            LeaseState::Alive { until_boot_ms: before } if before >= until_boot_ms => None,
            _ => {
                self.lease = LeaseState::Alive { until_boot_ms };
                self.deadline_ms = Some(until_boot_ms);
                self.deadline_ms
            }
        }
    }

    /// The deadline of the last grant, from which `stopAfter` counts, and the time that the grant took.
    pub(crate) fn last_grant(&self) -> Option<(u64, u64)> {
        Some((self.deadline_ms?, self.took_ms))
    }

    /// The lease at this time.
    pub(crate) fn at(&mut self, now_boot_ms: u64) -> LeaseState {
        if let LeaseState::Alive { until_boot_ms } = self.lease
            && until_boot_ms <= now_boot_ms
        {
            self.lease = LeaseState::Expired;
        }
        self.lease
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_counts_from_sending_the_renewal() {
        let mut count = LeaseTracker::new();
        assert_eq!(count.at(5), LeaseState::Never);
        count.sent(1, 1_000);
        count.sent(2, 2_000);
        assert_eq!(count.granted(1, 500), Some(1_500));
        assert_eq!(count.at(1_499), LeaseState::Alive { until_boot_ms: 1_500 });
        assert_eq!(count.at(1_500), LeaseState::Expired);
        assert_eq!(count.last_grant(), Some((1_500, 0)));
        assert_eq!(count.granted(2, 500), Some(2_500));
        assert_eq!(count.granted(2, 9_000), None, "a grant counts once");
    }

    #[test]
    fn link_is_slow_only_while_all_its_grants_are() {
        let mut count = LeaseTracker::new();
        let trips = [3_000, 3_000, 20, 1_500, 1_500, 1_500, 1_500, 1_500, 1_500, 900, 20];
        let changes: Vec<_> =
            (0..trips.len()).filter(|at| count.note_round_trip(trips[*at])).collect();
        assert_eq!(changes, [8, 10]);
    }

    #[test]
    fn outdated_grants_are_ignored() {
        let mut count = LeaseTracker::new();
        count.sent(1, 1_000);
        count.begin_session();
        assert_eq!(count.granted(1, 500), None);
        count.sent(1, 3_000);
        assert_eq!(count.granted(1, 500), Some(3_500));
        count.sent(2, 3_100);
        assert_eq!(count.granted(2, 100), None, "the deadline in force is later");
    }
}
