//! Lets near deadlines of a large fleet share one `AdvanceTime`.
//!
//! Each job that starts has a deadline of its own, and each command costs all nodes an entry in the log. A late
//! deadline is always safe.

use model::{State, Timestamp};

/// A smaller fleet has too few deadlines to share a command.
const HOSTS_MIN: u64 = 200;
const DELAY_MAX_MS: u64 = 500;

fn delay_ms(hosts: usize) -> u64 {
    let hosts = hosts as u64;
    if hosts < HOSTS_MIN { 0 } else { (hosts / 2).min(DELAY_MAX_MS) }
}

/// The time at which a deadline is proposed, with all others that have passed by then.
pub(crate) fn proposed_at(state: &State, due: Timestamp) -> Timestamp {
    due.plus_ms(delay_ms(state.hosts.len()))
}

/// The latest deadline that has waited long enough at `now`.
pub(crate) fn overdue_at(state: &State, now: Timestamp) -> Timestamp {
    Timestamp(now.0.saturating_sub(delay_ms(state.hosts.len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_fleet_waits_and_at_most_half_a_second() {
        assert_eq!([1, 199, 200, 1_000, 10_000].map(delay_ms), [0, 0, 100, 500, 500]);
    }
}
