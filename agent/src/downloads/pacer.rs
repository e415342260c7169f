//! Divides the host's window and its rate limit among the downloads, and keeps the account of each one's credits.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::v1;
use storage::lock;
use tokio::time::Instant;

use super::window::{MESSAGE_BYTES_MIN, Window};

const MESSAGE_BYTES_MAX: u64 = 128 << 10;
/// A message should take the link for this long, in seconds.
const MESSAGE_TIME: f64 = 0.025;
/// Each credit is a packet, and TCP with BBR at times lets only four be on their way.
const CREDITS_PER_WINDOW: u64 = 3;
/// The credit of the request itself, with which a manifest arrives in one round trip.
const FIRST_CREDIT_BYTES: u64 = 4 * MESSAGE_BYTES_MIN;
/// A node ends a call that gets no credit for a minute.
const FIRST_PAUSE_MAX: Duration = Duration::from_secs(20);
/// Credits catch up with a timer that was this late.
const LATENESS_MAX: Duration = Duration::from_millis(10);
/// After this long without a download the link may have become another one.
const REMEMBERED: Duration = Duration::from_secs(5);
/// The most bytes on their way while jobs depend on the lease. If the link suddenly becomes slow, the next grant waits
/// behind all of them: at 256 kbit/s, these take 2 s.
const BEFORE_GRANT_BYTES_MAX: u64 = 64 << 10;

/// The pace of all downloads of a host.
#[derive(Debug, Default)]
pub(super) struct Pacer(Mutex<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The window, with the number of the session whose link it has measured.
    window: Option<(u64, Window)>,
    downloads: u64,
    last_ended: Option<Instant>,
    bytes_per_second_max: Option<u64>,
    protects_lease: bool,
}

impl Shared {
    /// The highest rate of one download.
    fn rate_max(&self) -> u64 {
        self.bytes_per_second_max.map_or(u64::MAX, |all| (all / self.downloads.max(1)).max(1))
    }
}

impl Pacer {
    pub(super) fn limit_rate(&self, bytes_per_second: Option<u64>) {
        lock(&self.0).bytes_per_second_max = bytes_per_second;
    }

    pub(super) fn protect_lease(&self, is_needed: bool) {
        lock(&self.0).protects_lease = is_needed;
    }

    /// The request for a download.
    pub(super) fn first_credit(asked: v1::DownloadRequest) -> v1::PacedDownloadRequest {
        v1::PacedDownloadRequest {
            download: Some(asked),
            credit_bytes: FIRST_CREDIT_BYTES,
            message_bytes: MESSAGE_BYTES_MIN,
            bytes_per_second: 0,
        }
    }

    /// Adds a download whose request was sent at `asked_at`, and has just been answered.
    pub(super) fn join(self: &Arc<Self>, session: u64, asked_at: Instant, now: Instant) -> Share {
        let mut shared = lock(&self.0);
        let is_recent =
            shared.downloads > 0 || shared.last_ended.is_some_and(|at| asked_at - at < REMEMBERED);
        if !is_recent || shared.window.as_ref().is_none_or(|(known, _)| *known != session) {
            shared.window = Some((session, Window::new(now - asked_at, now)));
        }
        shared.downloads += 1;
        let due = now + time_for(FIRST_CREDIT_BYTES, shared.rate_max()).min(FIRST_PAUSE_MAX);
        let first = Credit { bytes: FIRST_CREDIT_BYTES, next_due: None, bytes_per_second: 1 };
        Share { pacer: self.clone(), credits: [first].into(), due }
    }
}

/// A credit that the node has not used up.
#[derive(Debug)]
struct Credit {
    bytes: u64,
    /// When its next message would arrive over a link without delay. The first credit has waited for a turn at the
    /// node, so it tells nothing about the link.
    next_due: Option<Instant>,
    bytes_per_second: u64,
}

/// The share of one download.
#[derive(Debug)]
pub(super) struct Share {
    pacer: Arc<Pacer>,
    credits: VecDeque<Credit>,
    /// The earliest time of the next credit.
    due: Instant,
}

impl Share {
    /// The bytes that have credit and have not arrived.
    pub(super) fn awaited_bytes(&self) -> u64 {
        self.credits.iter().map(|credit| credit.bytes).sum()
    }

    /// The earliest time of the next credit.
    pub(super) fn due(&self) -> Instant {
        self.due
    }

    /// Gives the next credit, if it is due and the window has room for its first message. The node holds back the
    /// others until their time.
    pub(super) fn credit(&mut self, now: Instant) -> Option<v1::PacedDownloadRequest> {
        let shared = lock(&self.pacer.0);
        let (_, window) = shared.window.as_ref().filter(|_| now >= self.due)?;
        let (all, rate_max) = (window.bytes(now), shared.rate_max());
        let all = if shared.protects_lease { all.min(BEFORE_GRANT_BYTES_MAX) } else { all };
        let own = all / shared.downloads;
        let message_bytes = ((window.bytes_per_second() * MESSAGE_TIME) as u64)
            .min(own.min(rate_max) / 4)
            .clamp(MESSAGE_BYTES_MIN, MESSAGE_BYTES_MAX)
            .min(rate_max);
        let awaited = self.awaited_bytes();
        if awaited > 0 && awaited + message_bytes > own {
            return None;
        }
        // A credit lasts about a second at most, so a new limit soon takes effect.
        // It may reach beyond the window, which several downloads must not add up while the lease is at stake.
        let divided = if shared.protects_lease { own } else { all };
        let bytes = (divided / CREDITS_PER_WINDOW).min(own).min(rate_max).max(1);
        let bytes = bytes.next_multiple_of(message_bytes);
        let bytes_per_second = (own as f64 / window.idle_round_trip().as_secs_f64()) as u64;
        let bytes_per_second = bytes_per_second.clamp(1, rate_max);
        let begins = self.due.max(now.checked_sub(LATENESS_MAX).unwrap_or(now));
        self.due = begins + time_for(bytes, bytes_per_second);
        self.credits.push_back(Credit { bytes, next_due: Some(now), bytes_per_second });
        let (download, credit_bytes) = (None, bytes);
        Some(v1::PacedDownloadRequest { download, credit_bytes, message_bytes, bytes_per_second })
    }

    /// Notes a message of a paced download.
    pub(super) fn note(&mut self, bytes: u64, now: Instant) {
        let Some(credit) = self.credits.front_mut() else { return };
        if let Some(due) = &mut credit.next_due
            && let Some((_, window)) = &mut lock(&self.pacer.0).window
        {
            window.note(bytes, *due, now);
            *due += time_for(bytes, credit.bytes_per_second);
        }
        credit.bytes = credit.bytes.saturating_sub(bytes);
        if credit.bytes == 0 {
            self.credits.pop_front();
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut shared = lock(&self.pacer.0);
        shared.downloads -= 1;
        shared.last_ended = Some(Instant::now());
    }
}

fn time_for(bytes: u64, bytes_per_second: u64) -> Duration {
    Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / bytes_per_second)
}

#[cfg(test)]
mod tests;
