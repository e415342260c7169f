//! Timestamps of the leader: its own clock, limited by the clocks of the other voters.
//!
//! The time in the state follows these timestamps and never goes back. So one timestamp far in the
//! future makes it wrong for long, and deadlines late (`State::time_at`). To prevent that, a timestamp
//! differs by at most a few seconds from the clocks of a majority of the voters. Every node sends its
//! clock to the leader every two seconds and receives those of all, so a new leader knows them too.
//! As long as fewer than a majority are known, as after a start of the whole cluster, the leader uses
//! its own clock.
//!
//! Safety does not depend on these timestamps: leases use the local clock of each side.

use model::{Clock, NodeId, Timestamp};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::time::Instant;

/// A clock is ignored after this long without news from it.
const HEARD_MAX: Duration = Duration::from_secs(10);

/// A clock is wrong if it differs by more than this from those of a majority, in ms.
const WRONG_MS: u64 = 60_000;

/// The clocks of the cluster, as far as this node knows them.
pub(crate) struct ClusterClocks {
    me: NodeId,
    own: Arc<dyn Clock>,
    skew_ms: u64,
    known: Mutex<KnownClocks>,
}

#[derive(Default)]
struct KnownClocks {
    voters: BTreeSet<NodeId>,
    /// The last time of each clock, and when this node received it.
    heard: BTreeMap<NodeId, (Timestamp, Instant)>,
}

impl ClusterClocks {
    pub(crate) fn new(me: NodeId, own: Arc<dyn Clock>, skew_ms: u64) -> Self {
        Self { me, own, skew_ms, known: Mutex::default() }
    }

    fn known(&self) -> MutexGuard<'_, KnownClocks> {
        storage::lock(&self.known)
    }

    /// Notes the current times of other clocks. Drops those of nodes that are no longer voters.
    pub(crate) fn hear(&self, voters: BTreeSet<NodeId>, said: &[(NodeId, Timestamp)]) {
        let now = Instant::now();
        let mut known = self.known();
        known.heard.extend(said.iter().map(|(id, at)| (*id, (*at, now))));
        known.heard.retain(|id, _| *id != self.me && voters.contains(id));
        known.voters = voters;
    }

    /// The current time of this node's clock.
    pub(crate) fn own(&self) -> Timestamp {
        self.own.now()
    }

    /// The current times of all known clocks, including this node's.
    pub(crate) fn all(&self) -> Vec<(NodeId, Timestamp)> {
        let known = self.known();
        let own = std::iter::once((self.me, self.own.now()));
        own.chain(known.fresh()).collect()
    }

    /// The timestamp for an entry.
    pub(crate) fn stamp(&self) -> Timestamp {
        let own = self.own.now();
        match self.known().majority_time((self.me, own)) {
            Some(said) => own
                .clamp(Timestamp(said.0.saturating_sub(self.skew_ms)), said.plus_ms(self.skew_ms)),
            None => own,
        }
    }

    /// The nodes with wrong clocks, and how far each is ahead of the clocks of a majority, in ms;
    /// below 0 if it is behind. Empty if too few clocks are known.
    pub(crate) fn wrong(&self) -> BTreeMap<NodeId, i64> {
        let own = self.own.now();
        let Some(said) = self.known().majority_time((self.me, own)) else { return BTreeMap::new() };
        let off_ms = |at: Timestamp| at.0.cast_signed().saturating_sub(said.0.cast_signed());
        let all = self.all().into_iter().map(|(id, at)| (id, off_ms(at)));
        all.filter(|(_, off_ms)| off_ms.unsigned_abs() > WRONG_MS).collect()
    }
}

impl KnownClocks {
    fn fresh(&self) -> impl Iterator<Item = (NodeId, Timestamp)> {
        let now = Instant::now();
        self.heard.iter().filter_map(move |(id, (said, at))| {
            let age = now.saturating_duration_since(*at);
            let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
            (age <= HEARD_MAX).then(|| (*id, said.plus_ms(age_ms)))
        })
    }

    /// The latest time that a majority of the voters' clocks have reached; `None` if too few are
    /// known.
    fn majority_time(&self, (me, own): (NodeId, Timestamp)) -> Option<Timestamp> {
        let mut said: Vec<_> = self.fresh().map(|(_, said)| said).collect();
        said.extend(self.voters.contains(&me).then_some(own));
        said.sort_unstable_by(|one, other| other.cmp(one));
        said.get(self.voters.len() / 2).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    const HOUR: u64 = 3_600_000;

    struct ManualClock(AtomicU64);

    impl Clock for ManualClock {
        fn now(&self) -> Timestamp {
            Timestamp(self.0.load(Ordering::Relaxed))
        }
    }

    /// Node 1 of three, with a manual clock and a skew of 5 s.
    fn clocks(at: u64) -> (Arc<ManualClock>, ClusterClocks) {
        let clock = Arc::new(ManualClock(AtomicU64::new(at)));
        let clocks = ClusterClocks::new(NodeId(1), clock.clone(), 5_000);
        (clock, clocks)
    }

    fn three() -> BTreeSet<NodeId> {
        [1, 2, 3].map(NodeId).into()
    }

    #[tokio::test(start_paused = true)]
    async fn timestamp_stays_within_clock_skew_of_the_majority() {
        let (_, clocks) = clocks(HOUR);
        assert_eq!(clocks.stamp(), Timestamp(HOUR), "nobody else is known");
        let hear = |two, three_at| {
            let said = [(NodeId(2), Timestamp(two)), (NodeId(3), Timestamp(three_at))];
            clocks.hear(three(), &said);
            clocks.stamp().0
        };
        assert_eq!(hear(100, 200), 5_200, "two others are behind");
        assert_eq!(hear(HOUR - 10, 200), HOUR, "one of two is");
        assert_eq!(hear(3 * HOUR, 2 * HOUR), 2 * HOUR - 5_000, "two others are ahead");
        assert_eq!(hear(3 * HOUR, HOUR + 4_000), HOUR, "it may be a little behind");
    }

    #[tokio::test(start_paused = true)]
    async fn clocks_of_silent_nodes_and_learners_are_ignored() {
        let (clock, clocks) = clocks(HOUR);
        clocks.hear(three(), &[(NodeId(2), Timestamp(0)), (NodeId(3), Timestamp(0))]);
        tokio::time::advance(HEARD_MAX).await;
        assert_eq!(clocks.stamp(), Timestamp(15_000), "what they said goes on");
        tokio::time::advance(Duration::from_millis(1)).await;
        clock.0.store(2 * HOUR, Ordering::Relaxed);
        assert_eq!(clocks.stamp(), Timestamp(2 * HOUR));
        clocks.hear([1, 2].map(NodeId).into(), &[(NodeId(3), Timestamp(9))]);
        assert_eq!(clocks.all(), [(NodeId(1), Timestamp(2 * HOUR))]);
    }

    #[tokio::test(start_paused = true)]
    async fn clock_far_from_the_majority_is_wrong() {
        let (clock, clocks) = clocks(5 * HOUR);
        assert_eq!(clocks.wrong(), [].into(), "nobody else is known");
        clocks.hear(three(), &[(NodeId(2), Timestamp(HOUR)), (NodeId(3), Timestamp(HOUR + 9))]);
        assert_eq!(clocks.wrong(), [(NodeId(1), 4 * HOUR as i64 - 9)].into());
        clock.0.store(HOUR + 50_000, Ordering::Relaxed);
        assert_eq!(clocks.wrong(), [].into());
        clocks.hear(three(), &[(NodeId(2), Timestamp(0))]);
        assert_eq!(clocks.wrong(), [(NodeId(2), -(HOUR as i64) - 9)].into());
    }
}
