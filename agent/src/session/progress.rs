//! Follows the lease, and says when to renew it and when to turn to another node.
//!
//! A node that has lost its majority still answers, with ever shorter grants. So an answer is no progress: only a
//! later end of the lease is.
//!
//! A grant may let the host be quiet, which means that it renews later. It then has less time for a late answer, so
//! it does that only while its link is steady.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::v1;
use model::PlantedBug;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A renewal may be this much later than its interval. Grants are short by the age of the node's last confirmation.
pub(super) const SLACK: Duration = Duration::from_millis(500);
/// Time for a node to answer before the next one is asked too.
pub(super) const ANSWER: Duration = Duration::from_secs(1);
/// Time for a grant after which a host without `stop` jobs asks another node too.
const LATE: Duration = Duration::from_secs(6);
/// After a late grant the host keeps the usual pace for this long.
const UNSTEADY: Duration = Duration::from_secs(600);
/// A piece of this size belongs to a large message.
const LARGE_BYTES: usize = 4 << 10;

/// The pace of the last session, and the lease.
#[derive(Clone, Debug)]
pub(crate) struct LeaseProgress {
    every: Duration,
    ttl: Duration,
    /// A full grant. On a metered session it is shorter than `ttl`, so the longest one stands for it.
    longest: Duration,
    /// The lease ends when it would after a full grant at this time.
    counts_from: Instant,
    opened_at: Instant,
    /// The shortest time that a grant of this session took. A longer one is the node's delay, not the link's.
    round_trip: Duration,
    /// Whether it is of this session.
    has_round_trip: bool,
    is_granted: bool,
    /// When a piece of a large message last arrived. Grants wait behind it, so the node is not silent.
    data_at: Arc<Mutex<Instant>>,
    /// The end of the last quiet time, at which a renewal is due.
    quiet_until: Instant,
    /// Notified when a quiet time ends early.
    roused: Arc<Notify>,
    /// The time from which the link counts as steady.
    steady_at: Instant,
}

impl LeaseProgress {
    /// The state at the start of an agent. Its jobs may have a lease of the usual length, with a renewal due.
    pub(crate) fn at_start() -> Self {
        let (now, zero) = (Instant::now(), Duration::ZERO);
        let ttl = Duration::from_secs(20);
        Self {
            every: zero,
            ttl,
            longest: zero,
            counts_from: now,
            opened_at: now,
            round_trip: zero,
            has_round_trip: false,
            is_granted: false,
            data_at: Arc::new(Mutex::new(now)),
            quiet_until: now,
            roused: Arc::default(),
            steady_at: now,
        }
    }

    /// A function that notes the size of each piece that a session receives.
    pub(super) fn data_noter(&self) -> impl Fn(usize) + Clone + Send + Sync + use<> {
        let data_at = self.data_at.clone();
        move |bytes| {
            if bytes >= LARGE_BYTES {
                *storage::lock(&data_at) = Instant::now();
            }
        }
    }

    pub(super) fn begin_session(&mut self, welcome: &v1::Welcome) {
        if self.is_granted && Instant::now() >= self.late_at() {
            self.steady_at = Instant::now() + UNSTEADY;
        }
        self.rouse();
        self.every = Duration::from_millis(welcome.renew_every_ms.max(10));
        self.ttl = Duration::from_millis(welcome.lease_ttl_ms);
        self.longest = if welcome.metered { Duration::ZERO } else { self.ttl };
        (self.opened_at, self.is_granted, self.has_round_trip) = (Instant::now(), false, false);
    }

    /// Follows a change of the lease during a session; 0 means none. After a reduction, each grant would otherwise look
    /// like that of a failing node.
    pub(super) fn note_full_ttl(&mut self, full_ms: u64) {
        if full_ms > 0 {
            self.ttl = Duration::from_millis(full_ms);
            self.longest = self.ttl;
        }
    }

    /// Notes the grant for a renewal that was sent at `sent_at`.
    pub(super) fn note_grant(&mut self, sent_at: Instant, ttl_ms: u64) {
        let granted = Duration::from_millis(ttl_ms);
        self.longest = self.longest.max(granted);
        // The grant for Hello has also waited for the log.
        if sent_at >= self.opened_at {
            let took = sent_at.elapsed();
            self.round_trip = if self.has_round_trip { self.round_trip.min(took) } else { took };
            self.has_round_trip = true;
            if took > self.ttl / 20 {
                self.steady_at = Instant::now() + UNSTEADY;
            }
        }
        self.is_granted = true;
        let missing = self.longest - granted;
        let missing =
            if PlantedBug::StayWithFailedNode.is_planted() { Duration::ZERO } else { missing };
        if let Some(from) = sent_at.checked_sub(missing) {
            self.counts_from = self.counts_from.max(from);
        }
    }

    /// Follows the `quiet_ms` of the grant that was just noted.
    pub(super) fn note_quiet(&mut self, sent_at: Instant, quiet_ms: u64) {
        if quiet_ms > 0 && self.has_round_trip && Instant::now() >= self.steady_at {
            self.quiet_until = sent_at + Duration::from_millis(quiet_ms).min(self.ttl);
        } else {
            self.rouse();
        }
    }

    /// Returns to the usual pace, until a grant allows another quiet time.
    pub(super) fn rouse(&mut self) {
        if self.quiet_until > Instant::now() {
            self.quiet_until = Instant::now();
            self.roused.notify_one();
        }
    }

    /// Waits until a quiet time has ended early, which moves the times below.
    pub(super) async fn roused(&self) {
        self.roused.notified().await;
    }

    /// Whether the last session got a grant.
    pub(super) fn is_granted(&self) -> bool {
        self.is_granted
    }

    /// The time of the renewal after one at `sent_at`. Without a full grant, `stop` jobs cannot wait for a whole
    /// interval.
    pub(super) fn next_renewal(&self, sent_at: Instant, has_stop_jobs: bool) -> Instant {
        let usual = sent_at + self.every;
        if !has_stop_jobs || sent_at >= self.session_base() + self.ttl {
            return usual.max(self.quiet_until);
        }
        let needed = if self.is_granted { self.counts_from + self.every + SLACK } else { sent_at };
        needed.max(sent_at + SLACK).min(usual)
    }

    /// The time from which a host with `stop` jobs looks for another node.
    pub(super) fn overdue_at(&self) -> Instant {
        // On a slow link each renewal would be overdue otherwise.
        let answer = (self.round_trip * 2).min(self.every).max(ANSWER);
        (self.counts_from + self.every + SLACK).max(self.heard_at()).max(self.quiet_until) + answer
    }

    /// The same for other hosts. The session may only be stalled, so it stays meanwhile.
    pub(super) fn late_at(&self) -> Instant {
        let late = (self.session_base() + self.every).max(self.heard_at()) + LATE;
        late.max(self.quiet_until + LATE.min(self.ttl / 8)).min(self.give_up_at())
    }

    /// The end of the lease. Haste saves no job after it.
    pub(super) fn ends_at(&self) -> Instant {
        self.counts_from + self.ttl
    }

    /// The time at which a silent session is closed. After a stall of a slow link, TCP needs many round trips to
    /// recover, and may still be faster than a new connection.
    pub(super) fn close_at(&self) -> Instant {
        self.give_up_at().max(self.quiet_until + self.ttl / 2) + (self.round_trip * 8).min(self.ttl)
    }

    /// The latest time to look for another node. That leaves time to connect before the host counts as lost.
    pub(super) fn give_up_at(&self) -> Instant {
        let silence = (self.ttl / 4 * 3).max(self.every + ANSWER);
        let usual = self.counts_from.max(self.heard_at()) + silence;
        usual.max(self.quiet_until + LATE.min(self.ttl / 4))
    }

    fn heard_at(&self) -> Instant {
        self.opened_at.max(*storage::lock(&self.data_at))
    }

    fn session_base(&self) -> Instant {
        self.counts_from.max(self.opened_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pace() -> v1::Welcome {
        v1::Welcome { lease_ttl_ms: 20_000, renew_every_ms: 5_000, ..Default::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn shrinking_grants_are_no_progress() {
        let (mut lease, start) = (LeaseProgress::at_start(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        lease.begin_session(&pace());
        assert_eq!(lease.next_renewal(at(0), true), at(500), "nothing is granted yet");
        lease.note_grant(at(0), 20_000);
        assert_eq!((lease.next_renewal(at(0), true), lease.overdue_at()), (at(5_000), at(6_500)));

        // The node lost its majority after one second.
        lease.note_grant(at(5_000), 16_000);
        assert_eq!(lease.next_renewal(at(5_000), true), at(6_500));
        assert_eq!(lease.next_renewal(at(5_000), false), at(10_000));
        lease.note_grant(at(6_500), 14_500);
        assert_eq!(lease.next_renewal(at(6_500), true), at(7_000));
        assert_eq!((lease.overdue_at(), lease.give_up_at()), (at(7_500), at(16_000)));
    }

    /// Notes a full grant that allows 15 s of quiet, and returns the time from its renewal to the next.
    fn offer_quiet(lease: &mut LeaseProgress, sent_at: Instant) -> u64 {
        lease.note_grant(sent_at, 20_000);
        lease.note_quiet(sent_at, 15_000);
        (lease.next_renewal(sent_at, false) - sent_at).as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn quiet_host_leaves_a_silent_node_before_it_is_lost() {
        let (mut lease, start) = (LeaseProgress::at_start(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        lease.begin_session(&pace());
        assert_eq!(offer_quiet(&mut lease, start), 15);
        assert_eq!(
            (lease.late_at(), lease.give_up_at(), lease.close_at()),
            (at(17_500), at(20_000), at(25_000))
        );
        assert_eq!(lease.next_renewal(at(15_000), false), at(20_000), "it was not answered");
    }

    #[tokio::test(start_paused = true)]
    async fn roused_host_renews_at_once_and_gives_its_node_time_to_answer() {
        let (mut lease, start) = (LeaseProgress::at_start(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        lease.begin_session(&pace());
        offer_quiet(&mut lease, start);
        tokio::time::advance(Duration::from_secs(12)).await;
        lease.rouse();
        tokio::time::timeout(ANSWER, lease.roused()).await.unwrap();
        assert!([true, false].iter().all(|stop| lease.next_renewal(start, *stop) <= at(12_000)));
        assert_eq!(lease.overdue_at(), at(13_000));
        lease.note_grant(at(12_000), 20_000);
        lease.note_quiet(at(12_000), 0);
        assert_eq!((lease.overdue_at(), lease.close_at()), (at(18_500), at(27_000)));
    }

    #[tokio::test(start_paused = true)]
    async fn host_is_not_quiet_for_a_while_after_a_stall() {
        let (mut lease, start) = (LeaseProgress::at_start(), Instant::now());
        lease.begin_session(&pace());
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(offer_quiet(&mut lease, start), 5);
        assert_eq!(offer_quiet(&mut lease, Instant::now()), 5);
        tokio::time::advance(UNSTEADY).await;
        assert_eq!(offer_quiet(&mut lease, Instant::now()), 15);
        // This stall takes the session with it.
        tokio::time::advance(Duration::from_secs(19)).await;
        lease.begin_session(&pace());
        assert_eq!(offer_quiet(&mut lease, Instant::now()), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn short_first_grant_is_not_taken_for_a_full_one() {
        let (mut lease, start) = (LeaseProgress::at_start(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        tokio::time::advance(Duration::from_secs(30)).await;
        lease.begin_session(&pace());
        lease.note_grant(at(30_000), 4_000);
        assert_eq!(lease.ends_at(), at(34_000));
        assert_eq!(
            (lease.next_renewal(at(30_000), true), lease.overdue_at()),
            (at(30_500), at(31_000))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn session_stays_while_a_large_message_arrives() {
        let (mut lease, start) = (LeaseProgress::at_start(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        lease.begin_session(&pace());
        tokio::time::advance(Duration::from_secs(14)).await;
        lease.data_noter()(20);
        assert_eq!((lease.late_at(), lease.give_up_at()), (at(11_000), at(15_000)));
        lease.data_noter()(16_384);
        assert_eq!((lease.late_at(), lease.give_up_at()), (at(20_000), at(29_000)));
        assert_eq!(lease.ends_at(), at(20_000), "only a grant extends the lease");
    }

    #[tokio::test(start_paused = true)]
    async fn one_slow_grant_does_not_delay_the_search() {
        let (mut lease, start) = (LeaseProgress::at_start(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        lease.begin_session(&pace());
        lease.note_grant(at(0), 20_000);
        tokio::time::advance(Duration::from_secs(7)).await;
        lease.note_grant(at(5_000), 20_000);
        assert_eq!(lease.overdue_at(), at(11_500));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_admission_is_not_taken_for_a_slow_link() {
        let (mut lease, hello_at) = (LeaseProgress::at_start(), Instant::now());
        tokio::time::advance(Duration::from_secs(3)).await;
        lease.begin_session(&pace());
        lease.note_grant(hello_at, 20_000);
        assert_eq!(lease.overdue_at(), hello_at + Duration::from_millis(6_500));
    }

    #[tokio::test(start_paused = true)]
    async fn reduced_lease_is_no_reason_to_leave_the_node() {
        let mut lease = LeaseProgress::at_start();
        lease.begin_session(&v1::Welcome {
            lease_ttl_ms: 90_000,
            renew_every_ms: 5_000,
            ..Default::default()
        });
        lease.note_grant(Instant::now(), 90_000);
        tokio::time::advance(Duration::from_secs(5)).await;
        lease.note_full_ttl(20_000);
        lease.note_grant(Instant::now(), 20_000);
        assert!(lease.overdue_at() > Instant::now() + Duration::from_secs(5));
        assert_eq!(lease.ends_at(), Instant::now() + Duration::from_secs(20));
    }
}
