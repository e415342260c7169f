//! Decides how many bytes a host's downloads may have on their way, from the times that their messages take.
//!
//! The window is the rate that the link delivers, times its idle round trip and [`QUEUE`]. That keeps the link busy and
//! its queue short. Other traffic lengthens the round trip, which lowers the measured rate and so the window: downloads
//! yield. The agent measures from its credit to the arrival, so the queues of proxies count too.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The smallest message. With its headers it fills one packet, also in a tunnel.
pub(super) const MESSAGE_BYTES_MIN: u64 = 1_280;
/// Downloads go on with this window whatever the round trip is.
const BYTES_MIN: u64 = 2 * MESSAGE_BYTES_MIN;
/// A little more than HTTP/2 lets one call have on its way.
const BYTES_MAX: u64 = 1_280 << 10;
/// The rate that a link is first assumed to have, in bytes per second.
const FIRST_RATE: f64 = 10_000.0;
/// The time that a message should wait in the link's queue.
const QUEUE: Duration = Duration::from_millis(80);
/// The same while the link has shown no queue for [`CALM_ROUNDS`], so that the window finds a fast link soon.
const SEARCH_QUEUE: Duration = Duration::from_millis(250);
const CALM_ROUNDS: u32 = 4;
/// The best rate of this many round trips counts, so that a lost packet or jitter does not shrink the window.
const ROUNDS: usize = 3;
/// The idle round trip is the shortest of two such periods. So a longer route is accepted after 40 s at most.
const PERIOD: Duration = Duration::from_secs(20);
/// Timers cannot tell shorter round trips apart.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(1);
/// More messages than fit into a round trip.
const ARRIVALS_MAX: usize = 1_024;

/// The best measurements of one round trip.
#[derive(Clone, Copy, Debug, Default)]
struct Round {
    bytes_per_second: f64,
    bytes: u64,
}

/// The window of one link.
#[derive(Debug)]
pub(super) struct Window {
    /// The shortest round trip of this period, and of the one before.
    shortest: [Duration; 2],
    /// Whether a message has been measured. The answer to a request is shorter, and so passes a slow link sooner.
    is_measured: bool,
    period_began: Instant,
    /// Until then the window empties the queue, which would otherwise become a part of the idle round trip.
    drains_until: Instant,
    /// The present round first.
    rounds: [Round; ROUNDS],
    round_began: Instant,
    calm_rounds: u32,
    /// The time and the size of the last messages.
    arrivals: VecDeque<(Instant, u64)>,
}

impl Window {
    /// The window of a link that has answered a request after `round_trip`.
    pub(super) fn new(round_trip: Duration, now: Instant) -> Self {
        let round_trip = round_trip.max(ROUND_TRIP_MIN);
        let bytes = (FIRST_RATE * round_trip.as_secs_f64()) as u64;
        let bytes = bytes.clamp(BYTES_MIN, 4 * BYTES_MIN);
        let first = Round { bytes_per_second: FIRST_RATE, bytes };
        Self {
            shortest: [round_trip; 2],
            is_measured: false,
            period_began: now,
            drains_until: now,
            rounds: [first; ROUNDS],
            round_began: now,
            calm_rounds: CALM_ROUNDS,
            arrivals: VecDeque::new(),
        }
    }

    /// The round trip of the idle link.
    pub(super) fn idle_round_trip(&self) -> Duration {
        self.shortest[0].min(self.shortest[1])
    }

    /// The rate that the link has delivered lately.
    pub(super) fn bytes_per_second(&self) -> f64 {
        self.rounds.iter().map(|round| round.bytes_per_second).fold(0.0, f64::max)
    }

    /// The bytes that may be on their way.
    pub(super) fn bytes(&self, now: Instant) -> u64 {
        let idle = self.idle_round_trip();
        let bytes_in = |span: Duration| (self.bytes_per_second() * span.as_secs_f64()) as u64;
        let bytes = if now < self.drains_until {
            bytes_in(idle - SEARCH_QUEUE.min(idle / 2))
        } else if self.calm_rounds >= CALM_ROUNDS {
            // A window that grows by less than a message changes nothing.
            bytes_in(idle + SEARCH_QUEUE.max(idle / 4)).max(bytes_in(idle) + BYTES_MIN)
        } else {
            bytes_in(idle + QUEUE)
        };
        // A shaper lets the first bytes pass at any rate, so the window at most doubles in a round trip.
        let doubled = self.rounds.iter().map(|round| 2 * round.bytes).fold(0, u64::max);
        bytes.min(doubled).clamp(BYTES_MIN, BYTES_MAX)
    }

    /// Notes a message. Over a link without any delay it would have arrived at `due`.
    pub(super) fn note(&mut self, bytes: u64, due: Instant, now: Instant) {
        if self.arrivals.len() == ARRIVALS_MAX {
            self.arrivals.pop_front();
        }
        self.arrivals.push_back((now, bytes));
        // The short rest of a chunk passes a slow link sooner than any other message can.
        if bytes < MESSAGE_BYTES_MIN {
            return;
        }
        let round_trip = (now - due).max(ROUND_TRIP_MIN);
        if !std::mem::replace(&mut self.is_measured, true) {
            self.shortest = [round_trip; 2];
        }
        self.shortest[0] = self.shortest[0].min(round_trip);
        let meanwhile = self.arrivals.iter().rev().take_while(|(at, _)| *at > due);
        let delivered = meanwhile.map(|(_, bytes)| bytes).sum::<u64>().max(bytes);
        // After the link has slowed down, the rest of the earlier window may take minutes. Its delay is not the route's.
        let is_backlog = delivered > 2 * self.bytes(now) + 4 * BYTES_MIN;
        if is_backlog {
            self.period_began = now;
        } else if now - self.period_began >= PERIOD.max(self.idle_round_trip() * 12) {
            self.shortest = [round_trip, self.shortest[0]];
            (self.period_began, self.drains_until) = (now, now + round_trip.mul_f64(1.25));
        }
        // A long queue must not keep the rate of better times alive.
        let round_max = (self.idle_round_trip() + QUEUE) * 2;
        if due >= self.round_began || now - self.round_began >= round_max {
            self.rounds.rotate_right(1);
            (self.rounds[0], self.round_began) = (Round::default(), now);
            self.calm_rounds = self.calm_rounds.saturating_add(1);
        }
        if round_trip > round_max * ROUNDS as u32 {
            self.rounds = Default::default();
        }
        if round_trip > self.idle_round_trip() + QUEUE / 2 {
            self.calm_rounds = 0;
        }
        let round = &mut self.rounds[0];
        round.bytes = round.bytes.max(delivered);
        round.bytes_per_second =
            round.bytes_per_second.max(delivered as f64 / round_trip.as_secs_f64());
    }
}
