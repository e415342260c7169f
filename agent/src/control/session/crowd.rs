//! How an agent of a large fleet connects again. If its session broke, thousands of others may have too.

use std::time::Duration;

use api::v1;
use tokio::time::Instant;

/// From this length on a crowd delays handshakes.
const LARGE: Duration = Duration::from_secs(1);

/// The size of the fleet and the lease, as of the last session.
#[derive(Default)]
pub(super) struct Crowd {
    /// The time that all hosts need to connect.
    lasts: Duration,
    /// The time after a grant by which this host begins to connect.
    due: Duration,
    granted_at: Option<Instant>,
}

impl Crowd {
    pub(super) fn of(welcome: &v1::Welcome) -> Self {
        let lasts = Duration::from_millis(welcome.crowd_ms);
        Self { lasts, due: Duration::from_millis(welcome.lease_ttl_ms / 4 * 3), granted_at: None }
    }

    pub(super) fn note_grant(&mut self) {
        self.granted_at = Some(Instant::now());
    }

    pub(super) fn is_large(&self) -> bool {
        self.lasts >= LARGE
    }

    /// The time for which a host lets those with `stop` jobs go first. It leaves a quarter of the lease to connect, so
    /// that a single host is not lost by waiting. `hash` spreads the hosts.
    pub(super) fn giving_way(&self, hash: u64) -> Duration {
        let spare = self.granted_at.map(|at| self.due.saturating_sub(at.elapsed()));
        let longest = self.lasts.min(spare.unwrap_or_default());
        longest * (700 + (hash % 300) as u32) / 1_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn host_gives_way_for_as_long_as_its_fleet_needs_and_its_lease_allows() {
        let range_ms = |crowd: &Crowd| [0, 299].map(|hash| crowd.giving_way(hash).as_millis());
        let of = |crowd_ms| {
            let mut crowd =
                Crowd::of(&v1::Welcome { crowd_ms, lease_ttl_ms: 20_000, ..Default::default() });
            assert_eq!(range_ms(&crowd), [0, 0], "it has no lease yet");
            crowd.note_grant();
            crowd
        };
        assert_eq!(range_ms(&of(0)), [0, 0]);
        assert_eq!(range_ms(&of(2_000)), [1_400, 1_998]);
        let huge = of(50_000);
        tokio::time::advance(Duration::from_secs(5)).await;
        // By default a `stop` job has 5 s left to get a lease then.
        assert_eq!(range_ms(&huge), [7_000, 9_990]);
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(range_ms(&huge), [0, 0]);
    }
}
