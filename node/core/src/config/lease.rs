//! The settings of leases, and the times that follow from them and from the state.

use serde::{Deserialize, Serialize};

/// Leases of hosts. All control nodes need the same values; agents get them at the start of a
/// session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LeaseConfig {
    /// A lease lasts this long from its renewal, and at least twice `renew_every_ms`. With 0 it grows with the fleet.
    pub ttl_ms: u64,
    /// Agents renew their leases at this interval. 0 means a quarter of `ttl_ms`, or 5 s if that is 0 too.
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
