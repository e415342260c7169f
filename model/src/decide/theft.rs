//! Records what a distrusted machine knew, and accepts the risk of it.

use super::{Decided, Decision, check, done};
use crate::{Event, Exposure, HostState, Name, Theft, Thefts, rejection::Code};

impl Decision<'_> {
    /// It comes before the host is distrusted, which ends its orders. Returns whether the feature level allows it.
    pub(super) fn record_theft(&mut self, tenant: &Name, host: &Name) -> bool {
        if self.is_before(17) {
            return false;
        }
        let (state, now) = (&self.state, self.context.time);
        let Some(row) = state.host(tenant, host) else { return false };
        let spare = row.replaced.as_ref().and_then(|replaced| replaced.by.as_ref());
        let cluster = state.cluster_to_take_over(tenant, spare.unwrap_or(host));
        let mut exposures = state.exposures_of(tenant, row, cluster);
        let mut thefts = self.remaining_thefts(tenant);
        let has_repository =
            exposures.iter().any(|exposure| matches!(exposure, Exposure::Repository { .. }));
        if let Some(cluster) = cluster.filter(|_| has_repository) {
            *thefts.retired_repositories.entry(cluster.clone()).or_default() += 1;
        }
        // An earlier machine of this host may have been stolen too.
        exposures.extend(state.open_exposures(tenant, host, now).into_iter().cloned());
        let cluster = state.cluster_of(tenant, host).cloned();
        thefts.hosts.insert(host.clone(), Theft { since: now, cluster, exposures });
        self.emit(Event::TheftsStored { tenant: tenant.clone(), thefts: thefts.into() });
        true
    }

    pub(super) fn retire_repository(&mut self, tenant: &Name, cluster: &Name) -> Decided {
        self.need_live_tenant(tenant)?;
        if self.state.cluster(tenant, cluster).is_none() {
            return Err(check::unknown(Code::UnknownCluster, "cluster", cluster, "cluster"));
        }
        let mut thefts = self.remaining_thefts(tenant);
        *thefts.retired_repositories.entry(cluster.clone()).or_default() += 1;
        self.emit(Event::TheftsStored { tenant: tenant.clone(), thefts: thefts.into() });
        done(format!("tenants/{tenant}/clusters/{cluster}"), true)
    }

    pub(super) fn accept_exposure(&mut self, tenant: &Name, host: &Name) -> Decided {
        self.need_tenant(tenant)?;
        if self.state.theft(tenant, host).is_none() && self.state.host(tenant, host).is_none() {
            return Err(check::unknown(Code::UnknownHost, "host", host, "host"));
        }
        let changed = !self.state.open_exposures(tenant, host, self.context.time).is_empty();
        if changed {
            let mut thefts = self.remaining_thefts(tenant);
            thefts.hosts.entry(host.clone()).and_modify(|theft| theft.exposures.clear());
            self.emit(Event::TheftsStored { tenant: tenant.clone(), thefts: thefts.into() });
        }
        done(format!("tenants/{tenant}/hosts/{host}"), changed)
    }

    /// The thefts of a tenant, without those that need neither a change nor a successor.
    fn remaining_thefts(&self, tenant: &Name) -> Thefts {
        let mut thefts = self.state.thefts(tenant).cloned().unwrap_or_default();
        thefts.hosts.retain(|host, _| {
            self.state.host(tenant, host).is_some_and(|row| row.state == HostState::Untrusted)
                || !self.state.open_exposures(tenant, host, self.context.time).is_empty()
        });
        thefts
    }
}
