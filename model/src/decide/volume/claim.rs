//! Keeps the rows of claims. `volume::claim` has the rules.

use super::has_valid_path;
use crate::{
    ClaimFacts, CopyConflict, Event, FoundCopy, Key, Name, RemovalReason, Revision, RunningCopy,
    VolumeKey,
    decide::{Decided, Decision, check::CheckResult, deletion, done},
    limits::HOST_VOLUMES_MAX,
    rejection::Code,
};

impl Decision<'_> {
    pub(super) fn report_claims(
        &mut self,
        (tenant, host): (&Name, &Name),
        claims: &[(VolumeKey, ClaimFacts)],
        released: &[VolumeKey],
    ) -> Decided {
        self.need_trusted_host(tenant, host)?;
        let is_own = |key: &VolumeKey| key.tenant == *tenant && key.host == *host;
        let events = self.events.len();
        for key in released.iter().filter(|key| is_own(key)) {
            if self.state.may_release_claim(key) {
                self.forget_claim(key);
            }
        }
        let mut room = HOST_VOLUMES_MAX.saturating_sub(self.state.volumes_on(tenant, host).count());
        for (key, facts) in claims.iter().filter(|(key, _)| is_own(key) && has_valid_path(key)) {
            let is_new = !self.state.volumes.contains(key);
            if self.state.is_news_of_claim(key, *facts) && (!is_new || room > 0) {
                room -= usize::from(is_new);
                self.note_claim(key, *facts);
            }
        }
        done(format!("tenants/{tenant}/hosts/{host}"), self.events.len() > events)
    }

    fn note_claim(&mut self, key: &VolumeKey, facts: ClaimFacts) {
        let job = key.job().and_then(|job| self.state.jobs.get(&job));
        let is_used = match job.and_then(|job| job.last_host()) {
            Some(host) => *host == key.host,
            None => self.state.copies_of(key.clone()).all(|(at, _)| at == key),
        };
        let mut placements = job.into_iter().flat_map(|job| &job.placements);
        let runs = placements.any(|copy| copy.host == key.host && copy.scheduled.active);
        let (is_deleted, revision) = (self.is_deleted_with_owner(key), self.context.revision);
        let is_new = !self.state.volumes.contains(key);
        self.store_volume(key.clone(), |copy| {
            let before = copy.claim.0.filter(|_| !is_new);
            // A release that has taken it again would keep the deletion waiting forever.
            let is_taken = runs && !facts.is_unused && before.is_some_and(|known| known.is_unused);
            copy.deleting = is_deleted || copy.deleting && !is_taken;
            if is_used && copy.used == Revision(0) {
                copy.used = revision;
            }
            if facts.has_data() && copy.is_of_deleted_host(&key.host) {
                (copy.doubt.0, copy.loss.0) = (None, None);
            }
            copy.doubt.0.take_if(|doubt| *doubt == CopyConflict::Unreadable);
            copy.claim.0 = Some(before.map_or(facts, |known| known.updated(facts)));
        });
    }

    fn forget_claim(&mut self, key: &VolumeKey) {
        self.note_backup_before_deletion(key);
        self.emit(Event::VolumeRemoved { key: key.clone() });
        self.forget_update_copies(key, false);
    }

    /// Follows the removal of a host's Kubernetes. A restore may fill the claims in the next one.
    pub(in crate::decide) fn forget_claims_on(&mut self, tenant: &Name, host: &Name) {
        let all = self.state.volumes_on(tenant, host);
        let gone = all.filter(|(_, copy)| copy.claim.is_some() && copy.restore.is_none());
        for key in gone.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.forget_claim(&key);
        }
    }

    /// Keeps an agent that has no order for it from installing a chart without this claim. Unlike an order to
    /// stop, no order at all leaves the release alone.
    pub(super) fn withhold_chart(&mut self, volume: &VolumeKey, running: &[&RunningCopy]) {
        let is_lost = |_: &crate::JobKey| {
            let copy = self.state.volumes.get(volume);
            copy.is_some_and(|copy| {
                copy.claim.is_some()
                    && matches!(*copy.doubt, Some(CopyConflict::Lost | CopyConflict::Missing))
            })
        };
        let Some(key) = volume.job().filter(is_lost) else { return };
        let job = self.state.jobs.get(&key).filter(|_| running.iter().all(|copy| copy.key != key));
        let mut placements = job.into_iter().flat_map(|job| &job.placements);
        let found = placements.find(|copy| copy.host == volume.host && copy.scheduled.active);
        if let Some(assignment) = found.map(|copy| copy.assignment) {
            self.emit(Event::PlacementRemoved { key, assignment, why: RemovalReason::Dropped });
        }
    }

    /// Ends the deletions of claims after a restore of the control plane. No mark tells whether a later job has made them anew.
    pub(super) fn spare_found_claims(&mut self, tenant: &Name, found: &[&FoundCopy]) {
        let meta = deletion::meta(&self.state, &Key::Tenant(tenant.clone()));
        if meta.is_some_and(|meta| meta.deletion.is_some()) {
            return;
        }
        let restored_at = *self.state.globals.restored_at;
        for FoundCopy { key, .. } in found.iter().copied() {
            let copy = self.state.volumes.get(key).filter(|copy| copy.revision < restored_at);
            if copy.is_some_and(|copy| copy.claim.is_some() && copy.deleting) {
                self.store_volume(key.clone(), |copy| copy.deleting = false);
            }
        }
    }

    /// Rejects a restore on `host` that could fill no claim, or would wait for a chart on another host, which control never stops.
    pub(super) fn check_claims_to_restore(
        &self,
        host: &Name,
        replaced: &[VolumeKey],
    ) -> CheckResult {
        let obstacle = |key: &VolumeKey| {
            self.state.claim_facts(key).filter(|facts| facts.has_data())?.obstacle
        };
        if replaced.iter().all(|key| self.state.is_left_out(key))
            && let Some(key) = replaced.iter().find(|key| obstacle(key).is_some())
            && let Some(why) = obstacle(key)
        {
            let message = format!("{key} cannot be restored, because {}", why.cause());
            return super::restore_source::no_backup("resource", message, why.remedy());
        }
        for key in replaced.iter().filter(|key| key.id.claim().is_some() && key.host != *host) {
            let row = self.state.host(&key.tenant, &key.host).filter(|row| row.is_connected());
            let Some(job) = row.and(self.state.users_of_volume(key).next()) else { continue };
            let remedy = format!(
                "run `muster stop {} --cluster {} --wait` first",
                key.deployment, key.cluster
            );
            let message = format!("job {job} uses {key} on host {}", key.host);
            let rejection = Code::InUse.reject(message).with("by", format!("jobs/{job}"));
            return Err(crate::Rejection { remedy, ..rejection.at("host") });
        }
        Ok(())
    }
}
