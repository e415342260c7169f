//! How an agent of a large fleet connects again. If its session broke, thousands of others may have too.

use std::time::Duration;

use api::v1;

/// From this length on a crowd delays handshakes.
const LARGE: Duration = Duration::from_secs(1);

/// From this length on, which is that of 200 hosts, control has many reports in a rollout.
const MANY_HOSTS: Duration = Duration::from_millis(400);

/// The size of the fleet, as of the last session.
#[derive(Default)]
pub(super) struct ReconnectPacing {
    /// The time that all hosts need to connect.
    lasts: Duration,
}

impl ReconnectPacing {
    pub(super) fn of(welcome: &v1::Welcome) -> Self {
        Self { lasts: Duration::from_millis(welcome.crowd_ms) }
    }

    pub(super) fn is_large(&self) -> bool {
        self.lasts >= LARGE
    }

    pub(super) fn has_many_hosts(&self) -> bool {
        self.lasts >= MANY_HOSTS
    }

    /// The factor for the pause after a failed attempt, so that the attempts of a fleet do not grow with its size. The
    /// longest pause stays far below the lease of such a fleet.
    pub(super) fn pause_factor(&self) -> u64 {
        (self.lasts.as_secs() / 20).clamp(1, 4)
    }

    /// The time for which a host waits, so that the fleet arrives as fast as control takes it, after the hosts with
    /// `stop` jobs. It is less than `spare`, so that a single host is not lost by waiting. `hash` spreads the hosts.
    pub(super) fn giving_way(&self, spare: Duration, hash: u64) -> Duration {
        self.lasts.min(spare) * (100 + (hash % 900) as u32) / 1_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_only_beyond_ten_thousand_hosts() {
        let of = |crowd_ms| ReconnectPacing::of(&v1::Welcome { crowd_ms, ..Default::default() });
        assert_eq!([0, 20_000, 60_000, 200_000].map(|ms| of(ms).pause_factor()), [1, 1, 3, 4]);
    }

    #[test]
    fn host_gives_way_for_as_long_as_its_fleet_needs_and_its_lease_allows() {
        let range_ms = |crowd_ms, spare_s| {
            let crowd = ReconnectPacing::of(&v1::Welcome { crowd_ms, ..Default::default() });
            [0, 899].map(|hash| crowd.giving_way(Duration::from_secs(spare_s), hash).as_millis())
        };
        assert_eq!(range_ms(0, 15), [0, 0]);
        assert_eq!(range_ms(2_000, 15), [200, 1_998]);
        assert_eq!(range_ms(50_000, 10), [1_000, 9_990]);
        assert_eq!(range_ms(50_000, 0), [0, 0]);
    }
}
