//! The host's lease as its agent counts it: from the moment at which each renewal was sent.
//!
//! The rules are those of `agent::control::lease`, which is private to the agent. Only a grant extends the lease.
//! The new end is the time at which the answered renewal was sent, plus the granted time. A grant counts
//! once.

use agent::reconcile::LeaseState;
use std::collections::VecDeque;

/// Renewals that the agent remembers as unanswered.
const RENEWALS_MAX: usize = 32;

/// The end of the lease, and the renewals without an answer.
#[derive(Debug, Default)]
pub(crate) struct LeaseCount {
    until: Option<u64>,
    sent: VecDeque<(u64, u64)>,
}

impl LeaseCount {
    /// Begins a session. Renewals of the session before get no answer any more.
    pub(crate) fn begin_session(&mut self) {
        self.sent.clear();
    }

    /// Notes a renewal that is about to be sent.
    pub(crate) fn sent(&mut self, sequence: u64, at_boot_ms: u64) {
        self.sent.push_back((sequence, at_boot_ms));
        while self.sent.len() > RENEWALS_MAX {
            self.sent.pop_front();
        }
    }

    /// Notes a grant. Returns the new end if it is later than the current one.
    pub(crate) fn granted(&mut self, sequence: u64, ttl_ms: u64) -> Option<u64> {
        let (_, sent_at) = *self.sent.iter().find(|(number, _)| *number == sequence)?;
        self.sent.retain(|(number, _)| *number > sequence);
        let until = sent_at.saturating_add(ttl_ms);
        if self.until.is_some_and(|before| before >= until) {
            return None;
        }
        self.until = Some(until);
        Some(until)
    }

    /// The lease at `now_boot_ms`.
    pub(crate) fn at(&self, now_boot_ms: u64) -> LeaseState {
        match self.until {
            None => LeaseState::Never,
            Some(until_boot_ms) if until_boot_ms > now_boot_ms => {
                LeaseState::Alive { until_boot_ms }
            }
            Some(_) => LeaseState::Expired,
        }
    }
}
