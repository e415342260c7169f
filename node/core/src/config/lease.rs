//! The settings of leases, and the times that follow from them and from the state.

use serde::{Deserialize, Serialize};

/// The least time, in ms, by which the renewal of a quiet host may be late. TCP repeats a segment five times within it.
const QUIET_MARGIN_MS: u64 = 10_000;
/// The longest quiet time, in ms. It keeps the summary of each minute.
const QUIET_MAX_MS: u64 = 30_000;
/// The same for a metered host. Firewalls and proxies may close a connection that is idle for 45 s.
const METERED_QUIET_MAX_MS: u64 = 42_000;

/// Leases of hosts. All control nodes need the same values; agents get them at the start of a
/// session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LeaseConfig {
    /// A lease lasts this long from its renewal, and at least twice `renew_every_ms`. With 0 it grows with the fleet.
    pub ttl_ms: u64,
    /// Agents renew their leases at this interval. 0 means a quarter of `ttl_ms`, or 5 s if that is 0 too, and less often
    /// for quiet hosts.
    pub renew_every_ms: u64,
    /// A host counts as lost this long after its lease has ended. 0 means a quarter of the lease.
    pub grace_ms: u64,
}

impl LeaseConfig {
    /// Whether the settings leave the TTL to the size of the fleet.
    pub fn follows_fleet(&self) -> bool {
        self.ttl_ms == 0
    }

    /// The TTL of a small fleet and of metered hosts, in ms.
    pub fn base_ttl_ms(&self) -> u64 {
        if self.follows_fleet() { model::FleetLease::TTL_MIN_MS } else { self.ttl_ms }
    }

    /// Time between two renewals, in ms: 5 s with the default TTL.
    pub fn renew_every_ms(&self) -> u64 {
        if self.renew_every_ms == 0 { self.base_ttl_ms() / 4 } else { self.renew_every_ms }
    }

    /// Time between two renewals of a quiet host with a lease of this TTL, in ms; 0 if it keeps the usual pace.
    pub fn quiet_ms(&self, ttl_ms: u64, metered: bool) -> u64 {
        let (factor, max_ms) = if metered {
            (u64::from(model::Host::METERED_FACTOR), METERED_QUIET_MAX_MS)
        } else {
            (1, QUIET_MAX_MS)
        };
        let silence_ms = ttl_ms.saturating_mul(factor);
        let lost_after_ms = silence_ms.saturating_add(self.grace_ms(ttl_ms));
        let quiet_ms =
            (silence_ms / 4 * 3).min(lost_after_ms.saturating_sub(QUIET_MARGIN_MS)).min(max_ms);
        let is_longer = quiet_ms > self.renew_every_ms().saturating_mul(factor);
        if is_longer && self.renew_every_ms == 0 { quiet_ms } else { 0 }
    }

    /// The further time that a quiet host gets to leave a lost node, in ms, because it notices the failure later.
    pub fn quiet_failover_ms(&self, state: &model::State) -> u64 {
        let quiet_ms = self.quiet_ms(self.ttl_ms_in(state), false);
        quiet_ms.saturating_sub(self.renew_every_ms()).min(QUIET_MARGIN_MS)
    }

    /// Time between the end of a lease of this TTL and the loss of its host, in ms.
    pub fn grace_ms(&self, ttl_ms: u64) -> u64 {
        if self.grace_ms == 0 { ttl_ms / 4 } else { self.grace_ms }
    }

    /// The TTL that this node grants in a state, in ms.
    pub fn ttl_ms_in(&self, state: &model::State) -> u64 {
        let of_fleet = if self.follows_fleet() { state.globals.lease.ttl_ms } else { 0 };
        self.base_ttl_ms().max(of_fleet)
    }

    /// The time from a host's last renewal to its loss in a state, in ms.
    pub fn lost_after_ms(&self, state: &model::State) -> u64 {
        let is_unknown = self.follows_fleet() && state.may_have_lost_leases();
        let lost = if is_unknown { model::FleetLease::TTL_MAX_MS } else { 0 };
        let ttl_ms = self.base_ttl_ms().max(state.globals.lease.longest_ms).max(lost);
        ttl_ms + self.grace_ms(ttl_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_time_follows_the_lease_and_leaves_a_margin() {
        let default = LeaseConfig::default();
        let of_fleets = [20_000, 40_000, 90_000].map(|ttl_ms| default.quiet_ms(ttl_ms, false));
        assert_eq!(of_fleets, [15_000, 30_000, 30_000]);
        assert_eq!(default.quiet_ms(20_000, true), 42_000);
        let of_settings = [(6_000, 0, 0), (12_000, 0, 0), (20_000, 0, 1_000), (20_000, 5_000, 0)]
            .map(|(ttl_ms, renew_every_ms, grace_ms)| {
                LeaseConfig { ttl_ms, renew_every_ms, grace_ms }.quiet_ms(ttl_ms, false)
            });
        assert_eq!(of_settings, [0, 5_000, 11_000, 0]);
    }
}
