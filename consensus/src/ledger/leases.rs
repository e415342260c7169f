//! The basis for leases of hosts: quorum confirmations, and the leader's contact with other nodes.
//!
//! Leases are not in the log, so their safety depends on this module. `model::LeaseTimes` has the
//! rules and the argument. A node may grant leases up to the start of its newest quorum
//! confirmation plus the TTL. Before the leader sends a confirmation to a node, it notes an
//! exchange with that node. The time since the last exchange therefore limits every lease that the
//! node can have granted.

use model::{NodeId, PlantedBug, Timestamp};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::time::Instant;

/// A quorum confirmation that supports leases of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumConfirmation {
    /// At this time or later a majority followed the leader, and this node's state contains
    /// everything that was committed until then.
    pub at: Instant,
    /// This node's wall clock at that time.
    pub clock: Timestamp,
    /// How long a lease may last from then on: the shorter TTL of this node's and the leader's.
    pub ttl: Duration,
}

impl QuorumConfirmation {
    /// The age of the confirmation when the wall clock shows `now`. `at` alone is not enough: its
    /// clock stops while a machine sleeps, and meanwhile hosts may have been marked as lost. If the
    /// wall clock jumps ahead, the node grants no leases until the next confirmation.
    pub fn age(&self, now: Timestamp) -> Duration {
        if PlantedBug::LeaseWithoutQuorum.is_planted() {
            return Duration::ZERO;
        }
        let passed = Duration::from_millis(now.0.saturating_sub(self.clock.0));
        self.at.elapsed().max(passed)
    }
}

#[derive(Default)]
struct LeaseState {
    /// This node's TTL. Zero until it is set; no lease is supported before.
    ttl: Duration,
    /// The longest TTL of any node.
    longest: Duration,
    confirmation: Option<QuorumConfirmation>,
    /// The time before that confirmation in which there was always a majority.
    unbroken: Duration,
    /// When it was noted. A node that is behind the log notes it late.
    noted_at: Option<Instant>,
    longest_break: Duration,
    led: Option<LeaderContacts>,
}

struct LeaderContacts {
    term: u64,
    since: Instant,
    heard: BTreeMap<NodeId, Instant>,
}

/// A ledger's knowledge about leases. Clones share it.
#[derive(Clone, Default)]
pub struct Leases {
    inner: Arc<Mutex<LeaseState>>,
}

impl Leases {
    fn inner(&self) -> MutexGuard<'_, LeaseState> {
        storage::lock(&self.inner)
    }

    /// Sets the TTL of this node's leases. Before that neither this node nor this leader supports a
    /// lease.
    pub fn set_ttl(&self, ttl: Duration) {
        let mut inner = self.inner();
        inner.ttl = ttl;
        inner.longest = inner.longest.max(ttl);
    }

    /// The confirmation that supports leases of this node, if there is one.
    pub fn confirmation(&self) -> Option<QuorumConfirmation> {
        let inner = self.inner();
        let confirmation = inner.confirmation?;
        Some(QuorumConfirmation { ttl: confirmation.ttl.min(inner.ttl), ..confirmation })
    }

    /// Sets the longest time without a majority that ends no `stop` job.
    pub fn set_longest_break(&self, time: Duration) {
        self.inner().longest_break = time;
    }

    /// The time for which the control plane has certainly had a majority, without a longer break than that.
    pub fn unbroken_for(&self, now: Timestamp) -> Duration {
        let inner = self.inner();
        let is_current = |last: &QuorumConfirmation| {
            let slept = last.age(now).saturating_sub(last.at.elapsed());
            inner.noted_at.is_some_and(|at| at.elapsed() + slept <= inner.longest_break)
        };
        let last = inner.confirmation.filter(is_current);
        last.map_or(Duration::ZERO, |last| inner.unbroken + last.at.elapsed())
    }

    /// The longest known TTL of any node: another node's leases may last that long.
    pub fn longest_ttl(&self) -> Duration {
        self.inner().longest
    }

    /// Time since this leader's last exchange with a node, or since its election, whichever is
    /// later. `None` on a node that does not lead.
    pub fn silence(&self, node: NodeId) -> Option<Duration> {
        let inner = self.inner();
        let led = inner.led.as_ref()?;
        Some(led.heard.get(&node).map_or(led.since, |at| led.since.max(*at)).elapsed())
    }

    /// This node's TTL in milliseconds; `None` until it is set.
    pub(crate) fn ttl_ms(&self) -> Option<u64> {
        let ttl = self.inner().ttl;
        (!ttl.is_zero()).then(|| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX))
    }

    /// Notes another node's TTL. All nodes should have the same. If they differ, nodes grant the
    /// shorter one and wait for the longer one.
    pub(crate) fn note_ttl(&self, of: NodeId, ttl: Duration) {
        let mut inner = self.inner();
        if !inner.ttl.is_zero() && ttl != inner.ttl && ttl > inner.longest {
            let (here, there) = (inner.ttl.as_millis(), ttl.as_millis());
            tracing::error!(
                node = of.0,
                here,
                there,
                "nodes differ in lease.ttl_ms: set the same value on all nodes"
            );
        }
        inner.longest = inner.longest.max(ttl);
    }

    /// Notes a quorum confirmation, with the leader's [`Leases::unbroken_for`]. That covers a break of this node alone.
    pub(crate) fn note_confirmation(&self, confirmation: QuorumConfirmation, unbroken: Duration) {
        let mut inner = self.inner();
        if inner.confirmation.is_none_or(|before| before.at <= confirmation.at) {
            let is_recent =
                |last: &QuorumConfirmation| last.age(confirmation.clock) <= inner.longest_break;
            let last = inner.confirmation.filter(is_recent);
            let own = last.map(|last| inner.unbroken + confirmation.at.duration_since(last.at));
            inner.unbroken = own.unwrap_or_default().max(unbroken);
            inner.noted_at = Some(Instant::now());
            inner.confirmation = Some(confirmation);
        }
    }

    /// Notes the term that this node leads, if any. It may note an election late, but never early.
    pub(crate) fn note_leadership(&self, term: Option<u64>) {
        let mut inner = self.inner();
        match (term, &inner.led) {
            (None, _) => inner.led = None,
            (Some(term), Some(led)) if led.term == term => {}
            (Some(term), _) => {
                let heard = BTreeMap::new();
                inner.led = Some(LeaderContacts { term, since: Instant::now(), heard });
            }
        }
    }

    /// Notes that this leader and a node exchanged messages at `at`.
    pub(crate) fn note_exchange(&self, node: NodeId, at: Instant) {
        if let Some(led) = &mut self.inner().led {
            let last = led.heard.entry(node).or_insert(at);
            *last = at.max(*last);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn shorter_ttl_is_granted_and_the_longer_one_waited_for() {
        let (leases, s) = (Leases::default(), Duration::from_secs);
        leases.set_ttl(s(60));
        assert_eq!(leases.confirmation(), None);
        let confirmation =
            QuorumConfirmation { at: Instant::now(), clock: Timestamp(5_000), ttl: s(20) };
        leases.note_confirmation(confirmation, Duration::ZERO);
        assert_eq!(leases.confirmation().map(|confirmation| confirmation.ttl), Some(s(20)));
        leases.set_ttl(s(10));
        assert_eq!(leases.confirmation().map(|confirmation| confirmation.ttl), Some(s(10)));
        leases.note_ttl(NodeId(2), s(90));
        assert_eq!(leases.longest_ttl(), s(90));
    }

    #[tokio::test(start_paused = true)]
    async fn quorum_confirmation_ages_while_a_machine_sleeps() {
        let (now, s) = (Timestamp(60_000), Duration::from_secs);
        let confirmation = QuorumConfirmation { at: Instant::now(), clock: now, ttl: s(20) };
        tokio::time::advance(s(2)).await;
        assert_eq!(confirmation.age(now.plus_ms(2_000)), s(2));
        assert_eq!(confirmation.age(now.plus_ms(90_000)), s(90), "the other clock stood still");
        assert_eq!(
            confirmation.age(Timestamp(0)),
            s(2),
            "a clock that was set back makes nothing young"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_long_break_of_the_majority_is_an_outage() {
        let (leases, s) = (Leases::default(), Duration::from_secs);
        leases.set_longest_break(s(5));
        let mut clock = Timestamp(0);
        // The break, the leader's time, and this node's time afterwards.
        for (pause, of_leader, own) in
            [(1, 0, 0), (4, 0, 4), (6, 0, 0), (60, 300, 300), (1, 0, 301)]
        {
            tokio::time::advance(s(pause)).await;
            clock = clock.plus_ms(pause * 1_000);
            assert!(pause < 5 || leases.unbroken_for(clock).is_zero());
            let confirmation = QuorumConfirmation { at: Instant::now(), clock, ttl: s(20) };
            leases.note_confirmation(confirmation, s(of_leader));
            assert_eq!(leases.unbroken_for(clock), s(own));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silence_is_counted_from_the_last_exchange_or_the_election() {
        let (leases, two, s) = (Leases::default(), NodeId(2), Duration::from_secs);
        assert_eq!(leases.silence(two), None, "a follower cannot tell");
        leases.note_leadership(Some(1));
        tokio::time::advance(s(7)).await;
        assert_eq!(leases.silence(two), Some(s(7)));
        leases.note_exchange(two, Instant::now());
        leases.note_leadership(Some(1));
        tokio::time::advance(s(3)).await;
        assert_eq!(leases.silence(two), Some(s(3)));
        leases.note_leadership(Some(2));
        assert_eq!(leases.silence(two), Some(s(0)), "a new term");
        leases.note_leadership(None);
        assert_eq!(leases.silence(two), None);
    }
}
