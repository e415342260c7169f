//! Holds back elections after this node stood still. The silence of the leader then proves nothing: its heartbeats
//! may wait in a socket, or it shares the machine and stood still too.
//!
//! The node withholds its pre-vote. That is decided when the request is answered, so it does not matter which task
//! runs first after a stall.
//!
//! While heartbeats arrive or leave, they show that the thread runs, and the watcher needs no wake-ups of its own. A
//! stall that is long enough for an election outlasts its pause after a heartbeat.

use crate::LedgerConfig;
use std::{
    sync::{Mutex, MutexGuard},
    time::Duration,
};
use tokio::time::Instant;

/// A hold lasts as long as its stall, but from one to this many election timeouts.
const HOLD_MAX: u32 = 5;
/// Without a word from a leader, all holds end this many election timeouts after the first began.
const HOLDS_MAX: u32 = 10;

/// The stalls of the thread of Raft.
pub(crate) struct StallDetector {
    timeout: Duration,
    /// `None` while nothing watches the thread, as in a simulation.
    seen: Mutex<Option<StallState>>,
}

struct StallState {
    running_at: Instant,
    held_until: Instant,
    /// The end of the first stall since a leader was heard.
    first_at: Option<Instant>,
}

impl StallDetector {
    pub(crate) fn new(config: &LedgerConfig) -> Self {
        Self { timeout: Duration::from_millis(config.election_max_ms), seen: Mutex::default() }
    }

    fn seen(&self) -> MutexGuard<'_, Option<StallState>> {
        storage::lock(&self.seen)
    }

    /// The pause between two calls of [`StallDetector::note_running`] without heartbeats.
    fn interval(&self) -> Duration {
        self.timeout / 8
    }

    /// Notes that the thread runs. `beat` is the newest heartbeat. Returns the latest time for the next call.
    pub(crate) fn note_running(&self, now: Instant, beat: Option<Instant>) -> Instant {
        let mut seen = self.seen();
        let seen =
            seen.get_or_insert(StallState { running_at: now, held_until: now, first_at: None });
        self.look(seen, now);
        // The longer pause after a heartbeat does not count as a stall.
        let rested = beat.map(|at| at + (self.timeout / 2 - self.interval()));
        seen.running_at = rested.map_or(now, |rested| rested.max(now));
        seen.running_at + self.interval()
    }

    /// Notes that a leader was at work at this time, perhaps this node.
    pub(crate) fn note_leader(&self, at: Instant) {
        if let Some(seen) = &mut *self.seen() {
            seen.first_at.take_if(|first_at| *first_at <= at);
        }
    }

    /// Whether this node withholds its pre-vote.
    pub(crate) fn holds(&self, now: Instant) -> bool {
        self.seen().as_mut().is_some_and(|seen| {
            self.look(seen, now);
            now < seen.held_until
        })
    }

    fn look(&self, seen: &mut StallState, now: Instant) {
        let stall = now.saturating_duration_since(seen.running_at);
        seen.running_at = seen.running_at.max(now);
        if stall > self.timeout / 2 {
            let limit = *seen.first_at.get_or_insert(now) + self.timeout * HOLDS_MAX;
            let until = now + stall.clamp(self.timeout, self.timeout * HOLD_MAX);
            seen.held_until = seen.held_until.max(until.min(limit));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A watched node with an election timeout of 200 ms, and its time.
    struct Node(StallDetector, Instant);

    impl Node {
        fn new() -> Self {
            let config = LedgerConfig { election_max_ms: 200, ..LedgerConfig::default() };
            let node = Self(StallDetector::new(&config), Instant::now());
            node.0.note_running(node.1, None);
            node
        }

        /// Stands still, and is asked before the watcher has run again.
        fn holds_after(&mut self, stall_ms: u64) -> bool {
            self.1 += Duration::from_millis(stall_ms);
            self.0.holds(self.1)
        }

        /// Runs until the hold ends.
        fn held_ms(&mut self) -> u128 {
            let began = self.1;
            while self.0.holds(self.1) {
                self.1 += self.0.interval();
                self.0.note_running(self.1, None);
            }
            (self.1 - began).as_millis()
        }
    }

    #[test]
    fn hold_begins_before_the_watcher_runs_and_lasts_as_long_as_the_stall() {
        for (stall_ms, held_ms) in [(100, 0), (150, 200), (600, 600), (60_000, 1_000)] {
            let mut node = Node::new();
            assert_eq!(node.holds_after(stall_ms), held_ms > 0);
            assert_eq!(node.held_ms(), held_ms, "after {stall_ms} ms");
        }
    }

    #[test]
    fn node_that_keeps_stalling_votes_in_the_end_and_holds_again_for_the_next_leader() {
        let mut node = Node::new();
        let began = node.1;
        assert_eq!((0..100).filter(|_| node.holds_after(500)).count(), 4);
        node.0.note_leader(began);
        assert!(!node.holds_after(500), "that leader worked before the stalls");
        node.0.note_leader(node.1);
        assert!(node.holds_after(500));
    }

    #[test]
    fn watcher_pauses_after_a_heartbeat_and_still_finds_a_stall_that_allows_an_election() {
        // The shortest silence before an election is 280 ms by default.
        for (stall_ms, holds) in [(100, false), (175, false), (200, true), (280, true)] {
            let mut node = Node::new();
            let next = node.0.note_running(node.1, Some(node.1));
            assert_eq!(next - node.1, Duration::from_millis(100));
            assert_eq!(node.holds_after(stall_ms), holds, "after {stall_ms} ms");
        }
    }

    #[test]
    fn node_without_a_watcher_never_holds() {
        let (stalls, now) = (StallDetector::new(&LedgerConfig::default()), Instant::now());
        assert!(!stalls.holds(now) && !stalls.holds(now + Duration::from_secs(9)));
    }
}
