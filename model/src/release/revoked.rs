//! Keeps revoked versions from production: their images under any name, and orders that a host has not received.

use super::{Certification, Release, ReleaseKey};
use crate::{
    Cluster, Digest, JobKey, Name, Placement, PolicyMode, RolloutPhase, ScheduledState, State,
    Workload,
};

impl Release {
    /// Whether its owner or this tenant has revoked it.
    pub fn is_revoked(&self) -> bool {
        [self.by_owner, self.by_tenant].contains(&Certification::Revoked)
    }
}

impl Placement {
    /// Whether its host may not know the version of its order.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.scheduled.active && (self.current.is_none() || self.previous.is_some())
    }
}

impl State {
    /// A revoked version with this image, unless a certified version has it too.
    pub(crate) fn revoked_with(&self, tenant: &Name, image: Digest) -> Option<&ReleaseKey> {
        // The image of one architecture has a digest of its own within an index.
        let contains = |index: Digest, part: Digest| {
            let row = self.images.get(&(tenant.clone(), index));
            row.is_some_and(|row| row.parts.blobs.iter().any(|blob| blob.digest == part))
        };
        let has = |release: &Release| {
            let is_it =
                |own: &Digest| *own == image || contains(*own, image) || contains(image, *own);
            release.images.iter().any(is_it)
        };
        let all = || self.releases_of(tenant, None);
        let (revoked, _) = all().find(|(_, release)| release.is_revoked() && has(release))?;
        let is_shared = all().any(|(key, release)| has(release) && self.uncertified(key).is_none());
        (!is_shared).then_some(revoked)
    }

    /// The order that the host of a copy gets. In the place of a revoked version that it does not have yet, that is the
    /// order before, or none.
    pub(crate) fn order_in_force<'a>(
        &self,
        key: &JobKey,
        copy: &'a Placement,
    ) -> Option<&'a ScheduledState> {
        let is_withheld =
            |order: &ScheduledState| order.active && self.is_withheld(key, copy, &order.workload);
        if !copy.is_unconfirmed() || !is_withheld(&copy.scheduled) {
            return Some(&copy.scheduled);
        }
        copy.previous.as_deref().filter(|order| copy.current.is_some() || !is_withheld(order))
    }

    fn is_withheld(&self, key: &JobKey, copy: &Placement, workload: &Workload) -> bool {
        if self.is_before(10) {
            return false;
        }
        let tenant = &key.tenant;
        let is_gated = !self.releases.is_empty()
            && self.cluster(tenant, &key.cluster).is_some_and(Cluster::is_production)
            && self.policy(tenant).mode == PolicyMode::Enforce;
        let Some(row) = self.deployment(tenant, &key.deployment).filter(|_| is_gated) else {
            return false;
        };
        let spec = row.specs().find(|(revision, ..)| *revision == workload.spec_revision);
        let is_revoked = match spec.and_then(|(.., spec)| self.releases.get(&spec.release(tenant)))
        {
            Some(release) => release.is_revoked(),
            None => self.revoked_with(tenant, workload.image).is_some(),
        };
        // After a failed update the host returns to what it ran.
        let returns = copy.current.is_some()
            && row.rollout.as_ref().is_some_and(|rollout| rollout.phase == RolloutPhase::Held);
        let has_it = || {
            let jobs = self
                .jobs_on(tenant, &copy.host)
                .filter(|(other, _)| other.deployment == key.deployment);
            jobs.flat_map(|(_, job)| &job.placements).any(|other| {
                other.host == copy.host
                    && other.scheduled.active
                    && !other.is_unconfirmed()
                    && other.scheduled.workload.is_version_of(workload)
            })
        };
        is_revoked && !returns && !has_it()
    }
}
