//! Hosts that may have [newer jobs](super::newer), because they have not reported since a restore.

use super::newer::{can_be_newer, part_of};
use crate::{Hold, JobKey, Name, State, Workload};

impl State {
    /// Whether another host of a host's cluster is about to report after a restore. Until then, an order could start the
    /// backup's version of a job that has moved there, or take away its routes.
    pub fn awaits_neighbours(&self, tenant: &Name, host: &Name) -> bool {
        self.unreported_on(tenant, self.cluster_of(tenant, host))
            .any(|other| self.host(tenant, other).is_some_and(crate::state::index::in_contact))
    }

    /// The hosts of a cluster that may have newer jobs, because they have not reported since the restore.
    fn unreported_on<'a>(
        &'a self,
        tenant: &'a Name,
        cluster: Option<&Name>,
    ) -> impl Iterator<Item = &'a Name> + use<'a> {
        let row = cluster
            .filter(|_| !self.globals.lost.is_empty())
            .and_then(|name| self.cluster(tenant, name));
        let members = row.into_iter().flat_map(|row| &row.spec.members);
        members.filter(move |host| self.is_unreported(tenant, host))
    }

    /// The hosts of a cluster that have not reported since the restore, and that no operator has declared lost.
    pub fn awaited_on<'a>(
        &'a self,
        tenant: &'a Name,
        cluster: Option<&Name>,
    ) -> impl Iterator<Item = &'a Name> + use<'a> {
        self.unreported_on(tenant, cluster)
            .filter(move |host| self.host(tenant, host).is_some_and(|row| !row.declared_lost))
    }

    /// Why a job must not start at the backup's version: the update that other clusters have may also have reached such a host.
    pub(super) fn absent_host_hold(&self, key: &JobKey, workload: &Workload) -> Option<Hold<'_>> {
        let host = self.awaited_on(&key.tenant, Some(&key.cluster)).next()?;
        let at = can_be_newer(key, workload).then(|| part_of(key))?;
        let (row, part) = (self.deployment(&at.0, &at.1)?, self.deployment_clusters.get(&at)?);
        let has_newer = self.has_newer_jobs(&at.0, &at.1, None)
            || row.rollout.as_ref().is_some_and(|rollout| *rollout.replaces_newer);
        let awaits_wave = self.redeployed_at(row).is_some_and(|from| row.revision_on(part) < from);
        (self.awaits_redeployment(&at.0, row) || has_newer && awaits_wave)
            .then(|| Hold::AbsentHost(host.clone()))
    }
}
