//! The default lease, which grows with the fleet. `lease` has the argument for its safety.
//!
//! A host cannot tell a slow control plane from a partition. So its lease has to outlast the time that the control plane
//! needs to take all hosts back, and that time grows with their number.

use crate::{Name, OnDisconnect, PlantedBug, Revision, State};
use serde::{Deserialize, Serialize};

/// The lease in ms of a fleet with more than this many hosts, the largest first.
const STEPS: [(usize, u64); 3] =
    [(5_000, FleetLease::TTL_MAX_MS), (2_500, 60_000), (1_000, 40_000)];

/// The leases that are longer than those of a small fleet. In its durations, 0 stands for the lease of the settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FleetLease {
    /// The lease that nodes grant, in ms.
    pub ttl_ms: u64,
    /// The longest lease that may still run, in ms. Losses wait for it.
    pub longest_ms: u64,
    /// Revision of the last change of `ttl_ms`.
    pub changed_at: Revision,
    /// The last restore whose lost history has no lease left.
    pub ended_restore: Revision,
}

impl FleetLease {
    /// The lease of a small fleet, in ms.
    pub const TTL_MIN_MS: u64 = 20_000;
    /// The lease of the largest fleets, in ms.
    pub const TTL_MAX_MS: u64 = 90_000;

    /// The `ttl_ms` for a number of hosts. It falls only a tenth below a step, so that single hosts do not toggle it.
    pub fn wanted_ms(self, hosts: usize) -> u64 {
        let of = |hosts| STEPS.iter().find(|(above, _)| hosts > *above).map_or(0, |step| step.1);
        self.ttl_ms.clamp(of(hosts), of(hosts + hosts / 9))
    }
}

impl State {
    /// Whether a host may still have a lease from the history that a restore has lost.
    pub fn may_have_lost_leases(&self) -> bool {
        !self.is_before(16) && self.globals.lease.ended_restore < *self.globals.restored_at
    }

    /// Whether a host gets no orders yet, because another host may run one of its `stop` jobs under such a lease.
    pub fn awaits_lost_leases(&self, tenant: &Name, host: &Name) -> bool {
        let has_stop_job = || {
            let mut copies = self.jobs_on(tenant, host).flat_map(|(_, job)| &job.placements);
            copies.any(|copy| {
                let order = &copy.scheduled;
                copy.host == *host
                    && order.active
                    && order.workload.on_disconnect == OnDisconnect::Stop
            })
        };
        // A backup of level 15 has no `lost` revisions, so `unreported_on` would name no host.
        let has_unreported = || {
            let cluster = self.cluster_of(tenant, host).and_then(|name| self.cluster(tenant, name));
            cluster.is_some_and(|row| {
                row.spec.members.iter().any(|own| self.is_unreported(tenant, own))
            })
        };
        self.may_have_lost_leases()
            && self.host(tenant, host).is_some_and(|row| row.state != crate::HostState::Untrusted)
            && has_unreported()
            && has_stop_job()
    }

    /// The lease after [`SetLease`](crate::InfrastructureCommand::SetLease) at a revision.
    pub(crate) fn next_lease(
        &self,
        ttl_ms: u64,
        ended: Option<Revision>,
        at: Revision,
    ) -> FleetLease {
        let (mut lease, restored_at) = (*self.globals.lease, *self.globals.restored_at);
        // A wait that began before the restore belongs to the lost history.
        if let Some(ended) = ended.filter(|ended| *ended >= restored_at) {
            lease.ended_restore = restored_at;
            if ended >= lease.changed_at {
                lease.longest_ms = lease.ttl_ms;
            }
        }
        if ttl_ms != lease.ttl_ms {
            let before =
                if PlantedBug::ForgetLongerLease.is_planted() { 0 } else { lease.longest_ms };
            (lease.ttl_ms, lease.longest_ms, lease.changed_at) = (ttl_ms, before.max(ttl_ms), at);
        }
        lease
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_rises_above_a_step_and_falls_a_tenth_below_it() {
        let wanted =
            |ttl_ms, hosts| FleetLease { ttl_ms, ..Default::default() }.wanted_ms(hosts) / 1_000;
        assert_eq!(
            [0, 1_000, 1_001, 2_501, 5_001, 10_000].map(|hosts| wanted(0, hosts)),
            [0, 0, 40, 60, 90, 90]
        );
        assert_eq!([4_600, 4_500, 1_000, 900].map(|hosts| wanted(90_000, hosts)), [90, 60, 40, 0]);
    }
}
