//! Volumes: rows for the volumes that jobs get, reports of agents, imports and deletions.

mod claim;
mod deleted_data;
mod expected;
mod host_folder;
mod loss;
pub(super) mod moves;
mod replace;
mod restore;
mod restore_end;
mod restore_exchange;
mod restore_source;
mod restore_undo;
mod restored;
mod shipped;
mod update_copy;

use super::{Decided, Decision, done, package::in_use};
use crate::{
    Added, CopyConflict, Digest, Event, JobKey, Key, Name, Rejection, Revision, Slot, StoredVolume,
    VolumeCommand, VolumeId, VolumeKey,
    catalog::volume::is_plain,
    limits::{HOST_VOLUMES_MAX, PATH_MAX_BYTES},
    rejection::Code,
};

/// Kind of the condition of a deployment whose volumes are deleted with it.
pub(crate) const DELETES_VOLUMES: &str = "DeletesVolumes";

impl Decision<'_> {
    pub(super) fn volume_command(&mut self, command: &VolumeCommand) -> Decided {
        match command {
            VolumeCommand::Delete(key) => self.delete_volume(key),
            VolumeCommand::DeleteWithDeployment { tenant, deployment, force } => {
                self.delete_with_deployment(tenant, deployment, *force)
            }
            VolumeCommand::Imported(key) => self.volume_imported(key, None),
            VolumeCommand::ImportedArchive(key, digest) => self.volume_imported(key, Some(*digest)),
            VolumeCommand::Exported(key, digest) => self.volume_exported(key, *digest),
            VolumeCommand::Restore(command) => self.restore_command(command),
            VolumeCommand::Move(command) => self.move_command(command),
            VolumeCommand::Choose(key) => self.choose_volume(key),
            VolumeCommand::Backup(key, command) => self.backup_command(key, command),
            VolumeCommand::AcceptLoss(key) => self.accept_loss(key),
            VolumeCommand::Recheck { tenant, host } => self.recheck(tenant, host),
            VolumeCommand::ReportMissing { tenant, host, missing } => {
                self.report_missing((tenant, host), missing)
            }
            VolumeCommand::ReportChangedFiles(key, paths) => self.report_changed_files(key, paths),
            VolumeCommand::ReportClaims { tenant, host, claims, released } => {
                self.report_claims((tenant, host), claims, released)
            }
            VolumeCommand::ReportData(report) => self.report_data(report),
            VolumeCommand::Report { tenant, host, found, deleted } => {
                self.report_volumes((tenant, host), found, deleted)
            }
        }
    }

    /// Makes the copies on the host of a job's newest placement the current ones of its volumes.
    pub(super) fn claim_volumes(&mut self, job: &JobKey) {
        let Some(row) = self.state.jobs.get(job) else { return };
        let Some(copy) = row.placements.iter().rfind(|copy| copy.scheduled.active) else { return };
        let (host, workload) = (copy.host.clone(), copy.scheduled.workload.clone());
        self.claim_volumes_on(job, &workload, host);
    }

    /// Like [`Self::claim_volumes`], for a task that starts. The agent reports the volumes of a task that runs on each host.
    pub(super) fn claim_task_volumes(
        &mut self,
        key: &crate::TaskKey,
        order: &crate::TaskOrder,
        host: &Name,
    ) {
        // It may be an old order of a host that was away, and must not make an old copy the current one.
        let is_guest = order.job.deployment != *key.owner.name()
            || self
                .state
                .task(&key.tenant, key.owner.name())
                .is_some_and(|task| task.volumes_from.is_some() && key.owner.kind().is_some());
        if !matches!(key.part, crate::TaskPart::Host(_)) && !is_guest && !order.release {
            self.claim_volumes_on(&order.job, &order.workload, host.clone());
        }
    }

    pub(super) fn claim_volumes_on(
        &mut self,
        job: &JobKey,
        workload: &crate::Workload,
        host: Name,
    ) {
        // An older agent would never confirm a deletion. It reports its volumes after its upgrade.
        let agent = self.state.host(&job.tenant, &host).map_or(0, |row| row.agent.feature_level);
        if self.is_before(10) || agent < 10 {
            return;
        }
        for id in self.state.volumes_of_job(job, workload) {
            if matches!(id, VolumeId::OfJob { slot: Slot::Run(_), .. }) {
                continue;
            }
            let key = VolumeKey::of(job, id, &host);
            let current = self.state.current_copy(key.clone()).map(|(at, _)| at.host.clone());
            // A data folder becomes a volume when an agent finds files in it.
            let is_unused = key.id.is_data_folder() && current.is_none()
                || key.id.claim().is_some()
                    && self.state.current_copy(key.clone()).is_none_or(|(_, at)| at.is_unbound());
            let is_per_host = matches!(job.slot, Slot::Host(_));
            let is_current = if is_per_host {
                self.state.volumes.contains(&key)
            } else {
                current.as_ref() == Some(&host)
            };
            if !is_unused && !is_current {
                let (used, left_on) = (self.context.revision, current.filter(|_| !is_per_host));
                if left_on.is_some() {
                    self.data_replaced(&key);
                }
                left_on.iter().for_each(|from| self.take_sharers_along(job, workload, &key, from));
                let loss = left_on.as_ref().and_then(|from| self.leave_copy(from, &key));
                let is_inherited = (self.state.inherited_folder(&key, workload))
                    .is_some_and(|(at, copy)| at.host == host && !*copy.is_fresh);
                let is_fresh = key.id.host_folder().is_some() && loss.is_none() && !is_inherited;
                self.store_volume(key, |copy| {
                    (copy.used, copy.left_on, copy.loss.0) = (used, left_on, loss);
                    copy.is_fresh.0 = is_fresh;
                    (copy.doubt.0, copy.exported.0) = (None, None);
                    copy.awaits_first_use.0 = false;
                });
            } else if self.state.volumes.get(&key).is_some_and(|copy| *copy.awaits_first_use) {
                let used = self.context.revision;
                self.store_volume(key, |copy| (copy.used, copy.awaits_first_use.0) = (used, false));
            } else if self.state.volumes.get(&key).is_some_and(|copy| copy.exported.is_some()) {
                self.store_volume(key, |copy| copy.exported.0 = None);
            }
        }
    }

    /// Creates or changes a row.
    pub(super) fn store_volume(&mut self, key: VolumeKey, change: impl FnOnce(&mut StoredVolume)) {
        let mut volume = self.state.volumes.get(&key).cloned().unwrap_or(StoredVolume {
            created_at: self.context.time,
            revision: Revision(0),
            used: Revision(0),
            left_on: None,
            deleting: false,
            doubt: Added::default(),
            owner: Added::default(),
            exported: Added::default(),
            loss: Added::default(),
            restore: Added::default(),
            awaits_first_use: Added::default(),
            failed_restore: Added::default(),
            given_up_in: Added::default(),
            is_fresh: Added::default(),
            changed_files: Added::default(),
            claim: self.state.claim_facts(&key).into(),
        });
        let used = volume.used;
        change(&mut volume);
        volume.given_up_in.0.take_if(|_| volume.used != used);
        volume.is_fresh.0 &= volume.used == used || used == Revision(0);
        volume.failed_restore.0.take_if(|_| volume.restore.is_some() || volume.deleting);
        volume.revision = self.context.revision;
        self.emit(Event::VolumeStored { key, volume });
    }

    /// Requests the deletion of a tenant's volumes, or of those of one deployment name. Returns whether there were
    /// any.
    pub(super) fn delete_volumes_of(&mut self, tenant: &Name, deployment: Option<&Name>) -> bool {
        let kept = self.state.volumes_of(tenant, deployment).filter(|(_, copy)| !copy.deleting);
        let keys: Vec<VolumeKey> = kept.map(|(key, _)| key.clone()).collect();
        let changed = !keys.is_empty();
        keys.into_iter().for_each(|key| self.request_volume_deletion(key));
        changed
    }

    pub(super) fn request_volume_deletion(&mut self, key: VolumeKey) {
        self.note_backup_before_deletion(&key);
        if self.state.is_current_copy(&key) {
            self.data_replaced(&key);
        }
        if self.state.host(&key.tenant, &key.host).is_none() || key.id.host_folder().is_some() {
            // No agent could confirm it, and the files of a host folder stay.
            return self.emit(Event::VolumeRemoved { key });
        }
        self.store_volume(key, |copy| (copy.deleting, copy.restore.0) = (true, None));
    }

    /// Follows the removal of a host, which takes its copies along.
    pub(super) fn lose_volumes_on(&mut self, tenant: &Name, host: &Name) {
        let restores = self.state.restores_on(tenant, host).into_iter().map(|set| set.key);
        for key in restores.collect::<Vec<_>>() {
            self.cancel_restore(&key);
        }
        let all = self.state.volumes_on(tenant, host).map(|(key, _)| key);
        let current: Vec<_> = all.filter(|key| self.state.is_current_copy(key)).cloned().collect();
        current.iter().for_each(|key| self.data_replaced(key));
        let all = Vec::from_iter(self.state.volumes_on(tenant, host).map(|(key, _)| key.clone()));
        all.iter().for_each(|key| self.forget_update_copies(key, true));
        self.keep_losses_of(tenant, host);
    }

    fn delete_volume(&mut self, key: &VolumeKey) -> Decided {
        self.need_tenant(&key.tenant)?;
        let Some(copy) = self.state.volumes.get(key) else {
            let message = format!("host {} has no volume {key}", key.host);
            return Err(Code::UnknownVolume.reject(message).at("volume"));
        };
        let changed = !copy.deleting;
        if changed {
            if copy.restore.is_some() {
                self.check_not_restoring(key)?;
            }
            self.check_not_kept_for_restore(key)?;
            if let Some(job) = self.state.users_of_volume(key).next() {
                return Err(in_use(&format!("volume {key}"), &format!("jobs/{job}")).at("volume"));
            }
            self.need_no_newer_jobs(&key.tenant, &key.deployment, Some(&key.cluster))?;
            if let Some(task) = self.state.task_with_volume(key) {
                return Err(in_use(&format!("volume {key}"), &task.owner.to_string()).at("volume"));
            }
            self.request_volume_deletion(key.clone());
        }
        done(resource(key), changed)
    }

    fn delete_with_deployment(&mut self, tenant: &Name, deployment: &Name, force: bool) -> Decided {
        let row = self.state.deployment(tenant, deployment);
        let is_marked =
            row.map(|row| row.conditions.iter().any(|condition| condition.kind == DELETES_VOLUMES));
        let has_volumes = self.state.volumes_of(tenant, Some(deployment)).next().is_some();
        let mut changed = false;
        if is_marked.is_none() {
            self.need_no_newer_jobs(tenant, deployment, None)?;
        }
        if is_marked.is_some() || !has_volumes {
            // Rejects an unknown deployment.
            self.delete_deployment(tenant, deployment, force)?;
        }
        if is_marked == Some(false) {
            let (tenant, deployment) = (tenant.clone(), deployment.clone());
            self.emit(Event::DeploymentDeletesVolumes { tenant, deployment });
            changed = true;
        }
        let kept =
            self.state.volumes_of(tenant, Some(deployment)).filter(|(_, copy)| !copy.deleting);
        if self.fits(kept) {
            changed |= self.delete_volumes_of(tenant, Some(deployment));
        } else {
            self.defer(tenant, crate::Work::of(deployment, crate::DeploymentWork::Volumes));
            changed = true;
        }
        done(format!("tenants/{tenant}/deployments/{deployment}"), changed)
    }

    fn volume_exported(&mut self, key: &VolumeKey, digest: Digest) -> Decided {
        // The export of a job that runs is outdated at once.
        let changed = self.state.volumes.get(key).is_some_and(|copy| !copy.deleting)
            && self.state.users_of_volume(key).next().is_none();
        if changed {
            self.store_volume(key.clone(), |copy| copy.exported.0 = Some(Box::new(digest)));
        }
        done(resource(key), changed)
    }

    /// An import is a move if it brings the last export of the current copy to another host. Agents of earlier releases
    /// name no `digest`.
    fn volume_imported(&mut self, key: &VolumeKey, digest: Option<Digest>) -> Decided {
        self.check_can_become_current(key)?;
        let is_move = self.state.current_copy(key.clone()).is_some_and(|(from, copy)| {
            from.host != key.host
                && digest.is_none_or(|digest| copy.exported.as_deref() == Some(&digest))
        });
        self.make_current(key, is_move)
    }

    fn choose_volume(&mut self, key: &VolumeKey) -> Decided {
        if let Some(revision) = key.id.replaced_at()
            && !self.is_before(17)
            && self.state.users_of_volume(key).next().is_none()
        {
            return self.return_to_kept(key, revision);
        }
        self.check_can_become_current(key)?;
        let is_same = self.state.current_copy(key.clone()).is_some_and(|(current, copy)| {
            current == key && matches!(*copy.doubt, None | Some(CopyConflict::Superseded))
        });
        self.make_current(key, is_same)
    }

    fn make_current(&mut self, key: &VolumeKey, has_same_data: bool) -> Decided {
        if !has_same_data {
            self.data_replaced(key);
        }
        let used = self.context.revision;
        self.store_volume(key.clone(), |copy| {
            (copy.used, copy.left_on, copy.loss.0) = (used, None, None);
            (copy.doubt.0, copy.exported.0, copy.awaits_first_use.0) = (None, None, false);
        });
        self.end_other_losses(key);
        done(resource(key), true)
    }

    fn check_can_become_current(&self, key: &VolumeKey) -> Result<(), Rejection> {
        self.need_live_tenant(&key.tenant)?;
        self.need_trusted_host(&key.tenant, &key.host)?;
        self.check_not_restoring(key)?;
        if self.state.volumes.get(key).is_some_and(|copy| copy.deleting) {
            let message = format!("volume {key} on host {} is being deleted", key.host);
            return Err(Code::Deleting.reject(message).at("volume"));
        }
        for (copy, _) in self.state.copies_of(key.clone()).filter(|(copy, _)| copy.host != key.host)
        {
            let is_single = |job: &&JobKey| !matches!(job.slot, Slot::Host(_));
            if let Some(job) = self.state.users_of_volume(copy).find(is_single) {
                return Err(in_use(&format!("volume {key}"), &format!("jobs/{job}")).at("volume"));
            }
        }
        Ok(())
    }

    fn report_volumes(
        &mut self,
        (tenant, host): (&Name, &Name),
        found: &[VolumeKey],
        deleted: &[VolumeKey],
    ) -> Decided {
        self.need_trusted_host(tenant, host)?;
        let is_own = |key: &&VolumeKey| key.tenant == *tenant && key.host == *host;
        let mut changed = false;
        for key in deleted.iter().filter(is_own) {
            if self.state.volumes.get(key).is_some_and(|copy| copy.deleting) {
                self.emit(Event::VolumeRemoved { key: key.clone() });
                self.forget_update_copies(key, false);
                changed = true;
            }
        }
        let mut room = HOST_VOLUMES_MAX.saturating_sub(self.state.volumes_on(tenant, host).count());
        for key in found.iter().filter(is_own) {
            changed |= self.copy_reappeared(key);
            if room == 0 || self.state.volumes.contains(key) || !has_valid_path(key) {
                continue;
            }
            let is_used =
                self.state.users_of_volume(key).next().is_some() || self.was_used_last(key);
            let used = if is_used { self.context.revision } else { Revision(0) };
            let deleting = self.is_deleted_with_owner(key);
            self.store_volume(key.clone(), |copy| (copy.used, copy.deleting) = (used, deleting));
            (room, changed) = (room - 1, true);
        }
        done(format!("tenants/{tenant}/hosts/{host}"), changed)
    }

    /// Whether the job of a found copy is stopped on its host, or ran there last, and no copy is known as used.
    fn was_used_last(&self, key: &VolumeKey) -> bool {
        let job = key.job().and_then(|job| self.state.jobs.get(&job));
        job.and_then(|job| job.last_host()) == Some(&key.host)
            && self.state.copies_of(key.clone()).all(|(_, copy)| copy.used == Revision(0))
    }

    /// Whether a deletion that is under way includes a volume that was found after its request.
    fn is_deleted_with_owner(&self, key: &VolumeKey) -> bool {
        let tenant = super::deletion::meta(&self.state, &Key::Tenant(key.tenant.clone()));
        let row = self.state.deployment(&key.tenant, &key.deployment);
        tenant.is_some_and(|meta| meta.deletion.is_some())
            || row.is_some_and(|row| {
                row.conditions.iter().any(|condition| condition.kind == DELETES_VOLUMES)
            })
    }
}

fn has_valid_path(key: &VolumeKey) -> bool {
    match &key.id {
        VolumeId::Named(_) => true,
        VolumeId::OfJob { path, .. } => {
            path.is_empty() || is_plain(path) && path.len() <= PATH_MAX_BYTES
        }
    }
}

fn resource(key: &VolumeKey) -> String {
    format!("tenants/{}/volumes/{key}", key.tenant)
}
