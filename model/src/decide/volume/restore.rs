//! Begins and advances restores. `volume::restore` has the rules.

use super::restore_source::no_backup;
use crate::{
    Backup, BackupKey, DataLoss, JobKey, LossCause, Name, Rejection, Restore, RestoreCommand,
    RestoreOptions, RestoreProgress, RestoreSource, RestoreStep, Revision, Slot, VolumeId,
    VolumeKey,
    decide::{Decided, Decision, check, check::CheckResult, done},
    limits::{HOST_VOLUMES_MAX, TEXT_MAX_BYTES},
    rejection::Code,
};
use std::sync::Arc;

/// The longest version that a host may report.
const VERSION_MAX_BYTES: usize = 128;

fn resource(key: &BackupKey) -> String {
    format!("tenants/{}/deployments/{}", key.tenant, key.deployment)
}

/// The command that begins the restore anew.
fn command_for(key: &BackupKey) -> String {
    format!("muster volume restore {}/{} --host {}", key.deployment, key.cluster, key.host)
}

impl Decision<'_> {
    pub(super) fn restore_command(&mut self, command: &RestoreCommand) -> Decided {
        match command {
            RestoreCommand::ReplaceHost(request) => self.replace_host(request),
            RestoreCommand::Begin { key, backup, allow_newer, options } => {
                self.begin_restore(key, (backup.as_deref(), options), *allow_newer)
            }
            RestoreCommand::Cancel(key) => {
                self.need_tenant(&key.tenant)?;
                let changed = self.cancel_with_undo(key);
                done(resource(key), changed)
            }
            RestoreCommand::Adopt { tenant, host, agent_key, issued_at } => {
                self.adopt_machine((tenant, host), *agent_key, *issued_at)
            }
            RestoreCommand::Report { key, id, progress } => self.report_restore(key, *id, progress),
            RestoreCommand::ReturnCopies(request) => self.return_copies(request),
        }
    }

    /// Rejects a change of a volume that a restore is about to fill.
    pub(super) fn check_not_restoring(&self, key: &VolumeKey) -> CheckResult {
        let mut copies = self.state.displaced_copies(key).into_iter();
        let is_restoring = |at: &&VolumeKey| {
            self.state.volumes.get(*at).is_some_and(|copy| copy.restore.is_some())
        };
        let Some(at) = copies.find(is_restoring) else { return Ok(()) };
        let remedy =
            format!("wait, or end that with `{} --cancel`", command_for(&BackupKey::of(at)));
        let message = format!("volume {key} is being restored on host {}", at.host);
        Err(Rejection { remedy, ..Code::Restoring.reject(message).at("volume") })
    }

    /// Rejects the restore of a host folder to which a job of another deployment may be writing.
    pub(super) fn check_folders_unshared(&self, volumes: &[VolumeKey]) -> CheckResult {
        for key in volumes {
            let Some((job, _)) = self.state.other_users_of_folder(key).next() else { continue };
            let (path, JobKey { deployment, cluster, .. }) =
                (key.id.host_folder().unwrap_or_default(), job);
            let message = format!("job {job} can write to the host path {path} on {}", key.host);
            let remedy = format!(
                "run `muster stop {deployment} --cluster {cluster} --wait` first, and start it after the restore"
            );
            let rejection = Code::InUse.reject(message).with("by", format!("jobs/{job}"));
            return Err(Rejection { remedy, ..rejection.at("resource") });
        }
        Ok(())
    }

    pub(super) fn restore_with_volumes(
        &self,
        key: &BackupKey,
    ) -> Option<(Restore, Vec<VolumeKey>)> {
        let set = self.state.restore_at(key)?;
        Some((set.restore.clone(), set.volumes.into_iter().cloned().collect()))
    }

    pub(super) fn store_restore(&mut self, volumes: &[VolumeKey], restore: Restore) {
        let restore = Arc::new(restore);
        for key in volumes {
            self.store_volume(key.clone(), |copy| {
                copy.restore.0 = Some(restore.clone());
                // The host may make the claim anew, which is then no sign that its data is back.
                if copy.is_of_deleted_host(&key.host) {
                    copy.loss.0.iter_mut().for_each(|loss| loss.cause = LossCause::Missing);
                }
            });
        }
    }

    pub(super) fn check_host_of_restore(&self, key: &BackupKey) -> CheckResult {
        let BackupKey { tenant, cluster, host, .. } = key;
        self.need_live_tenant(tenant)?;
        check::need_live(
            Some(&self.need_trusted_host(tenant, host)?.meta),
            &format!("host {host}"),
        )?;
        if self.state.cluster_of(tenant, host) != Some(cluster) {
            let message = format!("host {host} is not in the cluster {cluster}");
            return no_backup("host", message, "name a host of that cluster with --host");
        }
        Ok(())
    }

    fn begin_restore(
        &mut self,
        key: &BackupKey,
        (id, options): (Option<&str>, &RestoreOptions),
        allow_newer: bool,
    ) -> Decided {
        let BackupKey { tenant, deployment, cluster, host } = key;
        self.check_host_of_restore(key)?;
        let copy = self.state.backups.get(key).and_then(|record| record.update.find(id?));
        let is_local = copy.is_some() && !self.is_before(18);
        if !is_local && self.state.backup_policy_of(tenant, deployment).is_none() {
            let message = format!("no backup policy names the deployment {deployment}");
            return no_backup(
                "resource",
                message,
                "apply a policy with the repository and password of its backups",
            );
        }
        let pending = self.restore_with_volumes(key);
        if let Some((_, volumes)) = pending.as_ref().filter(|(own, _)| own.earlier.is_some()) {
            // The way back to the earlier data would end with it.
            volumes.iter().try_for_each(|volume| self.check_not_restoring(volume))?;
        }
        let replaced = self.copies_to_replace(key)?;
        self.check_claims_to_restore(host, &replaced)?;
        let source = self.choose_source(key, (id, options), &replaced)?;
        if !allow_newer {
            self.state.check_backup_version(key, (&source.version, options))?;
        }
        let mut volumes: Vec<VolumeKey> = replaced.iter().map(|at| at.moved_to(host)).collect();
        if volumes.is_empty() {
            let recorded = self.state.backups.get(key).and_then(|record| record.newest.as_ref());
            let recorded = options.from.as_ref().map_or(recorded, |name| self.newest_of(key, name));
            volumes.extend(
                recorded.iter().flat_map(|own| &own.volumes).map(|own| key.volume(own.id.clone())),
            );
        }
        if let Some(name) = options.from.as_ref().filter(|_| volumes.is_empty()) {
            let earlier = self.state.volumes_in(tenant, name, cluster).map(|(at, _)| &at.id);
            volumes.extend(earlier.filter(|id| !id.is_replaced()).map(|id| key.volume(id.clone())));
            volumes.dedup();
        }
        let is_unbound =
            |key: &VolumeKey| self.state.claim_facts(key).is_some_and(|facts| !facts.has_data());
        volumes.retain(|volume| !self.state.is_left_out(volume) || is_unbound(volume));
        if volumes.is_empty() {
            let message = format!("deployment {deployment} has no volume on the cluster {cluster}");
            return no_backup("resource", message, "start it once, and then restore");
        }
        self.check_folders_unshared(&volumes)?;
        self.cancel_restore(key);
        for volume in &volumes {
            self.check_not_restoring(volume)?;
            if self.state.volumes.get(volume).is_some_and(|copy| copy.deleting) {
                let message = format!("volume {volume} on host {host} is being deleted");
                return Err(Code::Deleting.reject(message).at("volume"));
            }
        }
        let restore = Restore {
            id: self.context.revision,
            since: self.context.time,
            source,
            overwrite: true,
            allow_newer,
            step: RestoreStep::Fetch,
            // A server that has half a dump stays hidden from its users.
            dump_application: pending.and_then(|(own, _)| own.dump_application),
            failure: None,
            earlier: None.into(),
            set_aside: Vec::new().into(),
            keeps_jobs: false.into(),
        };
        self.store_restore(&volumes, restore);
        done(resource(key), true)
    }

    fn report_restore(
        &mut self,
        key: &BackupKey,
        id: Revision,
        progress: &RestoreProgress,
    ) -> Decided {
        self.need_trusted_host(&key.tenant, &key.host)?;
        let pending = self.restore_with_volumes(key).filter(|(restore, _)| restore.id == id);
        let Some((before, mut volumes)) = pending else { return done(resource(key), false) };
        let (events, mut restore) = (self.events.len(), before.clone());
        let again = command_for(key);
        if before.step == RestoreStep::Undo || *progress == RestoreProgress::Undone {
            self.report_undo(key, (restore, &volumes), progress);
            return done(resource(key), self.events.len() > events);
        }
        match progress {
            // After a restore of the control plane, the host may be further than the state.
            RestoreProgress::Done => {
                self.finish_restore(key, &restore, &volumes);
                return done(resource(key), true);
            }
            RestoreProgress::Fetched { .. } if restore.step == RestoreStep::Fetch => {
                restore.failure = self.take_backup(key, &mut restore, &mut volumes, progress).err();
            }
            RestoreProgress::Emptied
                if restore.step == RestoreStep::Exchange && restore.dump_application.is_some() =>
            {
                (restore.step, restore.failure) = (RestoreStep::Load, None);
                volumes.iter().for_each(|volume| self.await_dump(volume, &restore));
            }
            RestoreProgress::Emptied if restore.step == RestoreStep::Fetch => {
                restore.failure = Some(format!("its progress was lost; `{again}` begins anew"));
                volumes.iter().for_each(|volume| self.open_loss_of(volume));
            }
            RestoreProgress::Fetched { .. }
            | RestoreProgress::Emptied
            | RestoreProgress::Undone
            | RestoreProgress::Fetching => restore.failure = None,
            RestoreProgress::Failed(text) => {
                restore.failure = Some(check::cut(text, TEXT_MAX_BYTES / 2).to_owned());
            }
            RestoreProgress::NotEmpty => {
                restore.failure = Some(format!(
                    "the host has files in these volumes, which may be newer than the backup; `{again}` replaces them, \
                     and with --cancel and `muster volume use` the jobs start on them"
                ));
            }
        }
        let is_untouched = *progress != RestoreProgress::Emptied;
        if restore != before && !(is_untouched && self.end_failed_restore(&restore, &volumes)) {
            if restore.failure.is_some() && restore.earlier.is_some() {
                restore.step = RestoreStep::Undo;
            }
            let stops_jobs = restore.step != before.step && restore.step != RestoreStep::Load;
            self.store_restore(&volumes, restore);
            if stops_jobs {
                self.stop_for_restore(key);
            }
        }
        done(resource(key), self.events.len() > events)
    }

    /// Accepts the backup that a host has fetched, and lets the restore have its volumes. The error is a failure's text.
    fn take_backup(
        &mut self,
        key: &BackupKey,
        restore: &mut Restore,
        volumes: &mut Vec<VolumeKey>,
        progress: &RestoreProgress,
    ) -> Result<(), String> {
        let RestoreProgress::Fetched { backup, time, version, volumes: ids, dump_application } =
            progress
        else {
            return Ok(());
        };
        let is_asked = *backup == restore.source.id || restore.source.or_later.is_some();
        if !is_asked
            || !Backup::is_id(backup)
            || version.len() > VERSION_MAX_BYTES
            || ids.len() > HOST_VOLUMES_MAX
        {
            return Err("the host has fetched another backup".to_owned());
        }
        if let Err(newer) = self.state.check_backup_version(key, (version, &restore.source.options))
            && !restore.allow_newer
        {
            let again = command_for(key);
            return Err(format!(
                "{newer}; `{again} --backup {backup} --allow-newer` restores it nevertheless"
            ));
        }
        dump_application.iter().try_for_each(|name| self.check_loader(key, name, volumes))?;
        let is_unknown =
            |id: &&VolumeId| self.state.copies_of(key.volume((*id).clone())).next().is_none();
        let unknown = ids.iter().filter(is_unknown).map(|id| key.volume(id.clone()));
        let is_valid = |at: &VolumeKey| super::has_valid_path(at) || self.state.is_saved_folder(at);
        let unknown: Vec<VolumeKey> = unknown.filter(is_valid).collect();
        let is_restored = |id: &&VolumeId| {
            volumes.iter().chain(&unknown).any(|at| at.id.includes(id) && id.includes(&at.id))
        };
        let ids: Vec<&VolumeId> = ids.iter().filter(is_restored).collect();
        let is_in_backup = |volume: &VolumeKey| ids.iter().any(|id| id.includes(&volume.id));
        if ids.is_empty() {
            return Err(format!("the backup {backup} has none of these volumes"));
        }
        let source =
            RestoreSource { time: Some(*time), version: version.clone(), ..restore.source.clone() };
        restore.keeps_jobs.0 = self.keeps_jobs(key, &source, dump_application.is_some())?;
        // The repair of a loss leaves alone what has survived.
        let has_loss = volumes.iter().any(|volume| self.state.open_loss(volume).is_some());
        if restore.overwrite && source.options.from.is_none() && !has_loss {
            let lacking = volumes.iter().filter(|volume| !is_in_backup(volume));
            let later = lacking.filter(|at| self.may_set_aside(at, *time) && !self.is_declared(at));
            restore.set_aside.0 = later.map(|volume| volume.id.clone()).collect();
        }
        // Any other volume that the backup lacks stays as it is, and so does its loss.
        let stays = |at: &VolumeKey| !is_in_backup(at) && !restore.set_aside.contains(&at.id);
        for volume in volumes.extract_if(.., |volume| stays(volume)).collect::<Vec<_>>() {
            self.leave_restore(volume, restore);
        }
        volumes.extend(unknown);
        // Half of an earlier dump is no data to return to.
        if restore.dump_application.is_none() {
            restore.earlier.0 = self.earlier_volumes(key, volumes);
        }
        restore.source = RestoreSource { id: backup.clone(), ..source };
        (restore.step, restore.dump_application) =
            (RestoreStep::Exchange, dump_application.clone());
        if dump_application.is_some() {
            // The host is about to empty them, and the load may fail.
            volumes.iter().for_each(|volume| self.open_loss_of(volume));
        }
        Ok(())
    }

    /// Checks that exactly one job is there to load a dump.
    fn check_loader(
        &self,
        key: &BackupKey,
        application: &Name,
        volumes: &[VolumeKey],
    ) -> Result<(), String> {
        let jobs =
            || self.state.jobs_of_deployment_cluster(&key.tenant, &key.deployment, &key.cluster);
        let own = || jobs().filter(|(job, row)| job.application == *application && row.active);
        let loaders = own().filter(|(job, row)| {
            // A job follows its volumes to a spare.
            let follows = || {
                let own = self.state.volumes_of_job(job, &row.workload);
                !matches!(job.slot, Slot::Host(_)) && volumes.iter().any(|at| own.contains(&at.id))
            };
            row.last_host() == Some(&key.host) || follows()
        });
        if loaders.count() > 1 {
            return Err(
                "the dump is of one job; scale its application to one job on this host".to_owned()
            );
        }
        // After a rename, the restore would wait for the old application, and the new one for the restore.
        if !self.is_before(18) && own().next().is_none() && jobs().any(|(_, row)| row.active) {
            return Err(format!(
                "the dump is of the application {application}, which this version does not run"
            ));
        }
        Ok(())
    }

    fn open_loss_of(&mut self, key: &VolumeKey) {
        let loss = DataLoss {
            since: self.context.time,
            host: key.host.clone(),
            cause: LossCause::Missing,
        };
        let earlier =
            self.state.current_copy(key.clone()).and_then(|(_, copy)| copy.lack().cloned());
        self.store_volume(key.clone(), |copy| copy.add_loss(earlier.unwrap_or(loss)));
    }

    /// Makes an emptied copy the one on which the server starts. Its loss stays open until the dump is loaded.
    fn await_dump(&mut self, key: &VolumeKey, restore: &Restore) {
        let used = self.context.revision;
        self.store_volume(key.clone(), |copy| {
            (copy.used, copy.left_on, copy.doubt.0, copy.exported.0) = (used, None, None, None);
        });
        if restore.earlier.is_none() {
            self.end_other_losses(key);
        }
    }
}
