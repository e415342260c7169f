//! Backups: the rules for policies and their secrets, requests of operators, and reports of agents.

use super::{Decided, Decision, check, check::CheckResult, done};
use crate::{
    Backup, BackupCause, BackupCommand, BackupFailure, BackupKey, BackupPolicy, BackupRecord,
    BackupReport, CopyEventKind, Event, Name, ObjectSpec, Rejection, Secret, UpdateCopies,
    VolumeId, VolumeKey,
    limits::{BACKUP_POLICIES_MAX, HOST_VOLUMES_MAX, PATH_MAX_BYTES, TEXT_MAX_BYTES},
    rejection::Code,
};

/// The time for which a stored failure stays although attempts fail for other reasons too, so that they do not flood the log.
const FAILURE_STAYS_MS: u64 = 600_000;

fn orphans(message: String, key: &BackupKey) -> Rejection {
    let remedy = format!(
        "use a new secret with a new repository; once no policy names the deployment, \
         `muster backup forget {}` gives its backups up",
        key.deployment
    );
    Rejection {
        remedy,
        ..Code::InUse.reject(message).with("by", format!("backups/{}", key.deployment))
    }
}

fn is_bounded(report: &BackupReport) -> bool {
    let is_short = |text: &String| text.len() <= TEXT_MAX_BYTES;
    let is_brief = |failure: &BackupFailure| is_short(&failure.detail);
    let is_volume = |id: &VolumeId| id.to_string().len() <= 2 * PATH_MAX_BYTES;
    let is_valid = |backup: &Backup| {
        Backup::is_id(&backup.id)
            && [&backup.copy, &backup.version, &backup.repository].into_iter().all(is_short)
            && backup.omission.iter().all(is_brief)
            && backup.volumes.len() <= HOST_VOLUMES_MAX
            && backup.volumes.iter().all(|own| is_volume(&own.id))
    };
    let UpdateCopies { copies, event } = &*report.update;
    report.newest.iter().all(is_valid)
        && (report.versions.iter())
            .all(|all| all.len() <= Backup::VERSIONS_MAX && all.iter().all(is_short))
        && copies.len() <= UpdateCopies::MAX
        && copies.iter().all(|copy| {
            Backup::is_id(&copy.id)
                && copy.volumes.len() <= HOST_VOLUMES_MAX
                && copy.volumes.iter().all(is_volume)
        })
        && event.iter().all(|event| match &event.kind {
            CopyEventKind::Skipped(failure)
            | CopyEventKind::Blocked(failure)
            | CopyEventKind::NotReturned(failure) => is_brief(failure),
            CopyEventKind::Returned(_) => true,
        })
        && report.failure.iter().chain(&*report.damage).all(is_brief)
        && report
            .verification
            .iter()
            .all(|own| is_short(&own.id) && own.failure.iter().all(is_brief))
}

impl Decision<'_> {
    /// Completes a policy that names no format. People's scripts may read the tar files of one that exists.
    pub(super) fn with_backup_format(
        &self,
        spec: &ObjectSpec,
        before: Option<&ObjectSpec>,
    ) -> Option<ObjectSpec> {
        if self.is_before(17) {
            return None;
        }
        let ObjectSpec::BackupPolicy(policy) = spec else { return None };
        let format = match before {
            Some(ObjectSpec::BackupPolicy(before)) => before.format,
            _ => BackupPolicy::FOLDERS.into(),
        };
        (*policy.format == 0)
            .then(|| ObjectSpec::BackupPolicy(BackupPolicy { format, ..policy.clone() }))
    }

    pub(super) fn check_backup_policy(
        &self,
        tenant: &Name,
        name: &Name,
        policy: &BackupPolicy,
    ) -> CheckResult {
        let others = || self.state.backup_policies(tenant).filter(|(meta, _)| meta.name != *name);
        if others().count() >= BACKUP_POLICIES_MAX {
            return Err(check::too_many("name", BACKUP_POLICIES_MAX + 1, BACKUP_POLICIES_MAX));
        }
        for (meta, other) in others() {
            let shared = policy.deployments.keys().find(|own| other.deployments.contains_key(*own));
            let (field, message, remedy) = if let Some(deployment) = shared {
                let message = format!("the backup policy {} names {deployment} already", meta.name);
                ("spec.deployments", message, "remove it from that policy first")
            } else if other.repository_after(name, 0) == policy.repository_after(name, 0)
                && other.password != policy.password
            {
                let message = format!(
                    "the backup policy {} has this repository with another password",
                    meta.name
                );
                ("spec.password", message, "name the same secret, or another repository")
            } else if other.is_login(&policy.password) || policy.is_login(&other.password) {
                let message = format!(
                    "one secret would be a login and a password, with the backup policy {}",
                    meta.name
                );
                ("spec.password", message, "give the password a secret of its own")
            } else {
                continue;
            };
            let by = format!("backuppolicies/{}", meta.name);
            let rejection = Code::InUse.reject(message).at(field).with("by", by);
            return Err(Rejection { remedy: remedy.to_owned(), ..rejection });
        }
        // A policy whose deployment has got a folder since shows a problem, and may be applied again.
        if !self.state.backup_policies(tenant).any(|(_, stored)| stored == policy) {
            self.state.check_host_paths(tenant, policy)?;
        }
        let mut known = self.state.backup_policies(tenant);
        if !known.any(|(_, own)| own.password == policy.password)
            && let Some(user) = self.state.other_user_of_password(tenant, policy)
        {
            let message = format!("{user} uses the secret {} too", policy.password);
            let rejection = Code::InUse.reject(message).at("spec.password").with("by", user);
            let remedy = "give the password a secret of its own".to_owned();
            return Err(Rejection { remedy, ..rejection });
        }
        let orphan = self.state.backups_of(tenant, None, None).find(|(key, record)| {
            record.password.as_ref().is_some_and(|secret| *secret != policy.password)
                && record.newest.as_ref().is_some_and(|backup| {
                    self.state.names_repository(key, policy, &backup.repository)
                })
        });
        orphan.map_or(Ok(()), |(key, _)| {
            let message = format!("the repository has backups of {key} with another password");
            Err(orphans(message, key).at("spec.password"))
        })
    }

    /// Rejects a deployment whose jobs would get the password from which those of all clusters derive.
    pub(super) fn check_no_backup_password(&self, tenant: &Name, deployment: &Name) -> CheckResult {
        let Some(row) = self.state.deployment(tenant, deployment) else { return Ok(()) };
        for (meta, policy) in self.state.backup_policies(tenant) {
            let password = (policy.password.clone(), BackupPolicy::PASSWORD_KEY.to_owned());
            if self.state.secrets_at(tenant, row, row.workload_revision).contains(&password) {
                let user = format!("backuppolicies/{}", meta.name);
                let message = format!("the secret {} has the password of {user}", policy.password);
                let rejection = Code::InUse.reject(message).at("spec").with("by", user);
                return Err(Rejection {
                    remedy: "give the jobs another secret".to_owned(),
                    ..rejection
                });
            }
        }
        Ok(())
    }

    /// Rejects a change or the deletion of a secret if backups or a policy need its values.
    pub(super) fn check_backup_secret(
        &self,
        tenant: &Name,
        name: &Name,
        now: &Secret,
    ) -> CheckResult {
        let Some(was) = self.state.secret(tenant, name) else { return Ok(()) };
        let digest = |secret: &Secret| Some(secret.values.get(BackupPolicy::PASSWORD_KEY)?.digest);
        if digest(was).is_some() && digest(was) != digest(now) {
            let mut records = self.state.backups_of(tenant, None, None);
            if let Some((key, _)) = records.find(|(_, own)| own.password.as_ref() == Some(name)) {
                let message =
                    format!("only the password in the secret {name} opens the backups of {key}");
                return Err(orphans(message, key).at("spec.values"));
            }
        }
        for (meta, policy) in self.state.backup_policies(tenant) {
            let is_removed =
                |key: &str| was.values.contains_key(key) && !now.values.contains_key(key);
            if let Some(key) = policy.keys_in(name).into_iter().find(|key| is_removed(key)) {
                let user = format!("backuppolicies/{}", meta.name);
                return Err(
                    super::package::in_use(&format!("the value {key}"), &user).at("spec.values")
                );
            }
        }
        Ok(())
    }

    pub(super) fn backup_command(&mut self, key: &BackupKey, command: &BackupCommand) -> Decided {
        self.need_tenant(&key.tenant)?;
        let before = self.state.backups.get(key).cloned().unwrap_or_default();
        let mut record = before.clone();
        match command {
            BackupCommand::Report(report) => self.add_backup_report(key, report, &mut record)?,
            BackupCommand::Run => {
                self.check_can_back_up(key, true)?;
                record.run = self.context.revision;
            }
            BackupCommand::Verify { id } => {
                self.check_can_back_up(key, false)?;
                // After a move, a restore would take the backup of the host that had the data.
                let loss =
                    self.state.data_to_back_up(key).find_map(|(_, copy)| copy.loss.as_deref());
                let host = loss.map_or(&key.host, |loss| &loss.host).clone();
                let source = self.state.backups.get(&BackupKey { host, ..key.clone() });
                let newest = source.and_then(|own| Some(&own.newest.as_ref()?.id));
                let Some(id) = Some(id).filter(|id| !id.is_empty()).or(newest) else {
                    return Err(Code::NoBackup.reject("there is no backup yet"));
                };
                if !Backup::is_id(id) {
                    let remedy = BackupCause::NotFound.remedy().to_owned();
                    let rejection =
                        Code::NoBackup.reject("this is not the id of a backup").at("id");
                    return Err(Rejection { remedy, ..rejection });
                }
                (record.verify, record.verify_id) = (self.context.revision, id.clone());
            }
            BackupCommand::Rehearse(plan) => {
                self.request_rehearsal(key, plan.as_deref(), &mut record.rehearsals)?
            }
            BackupCommand::Rehearsed(result) => {
                self.add_rehearsal(key, result, &mut record.rehearsals)
            }
            BackupCommand::Forget => {
                if let Some(target) = self.state.backup_target(&key.tenant, key.clone()) {
                    let user = format!("backuppolicies/{}", target.meta.name);
                    return Err(super::package::in_use("the record of its backups", &user));
                }
                if self.state.may_need_backups(key) {
                    let message = "lost data may need this backup";
                    let remedy = "restore the data or accept its loss first".to_owned();
                    return Err(Rejection { remedy, ..Code::InUse.reject(message) });
                }
                record = BackupRecord { rehearsals: record.rehearsals, ..Default::default() };
                if self.state.keeps_copies(key) {
                    record.update.clone_from(&before.update);
                }
            }
        }
        if record.update.returned() > before.update.returned() {
            let time = record.update.event.as_ref().map(|event| event.time);
            let mut copies = record.update.copies.iter().chain(&before.update.copies);
            self.follow_return(key, copies.find(|copy| Some(copy.time) == time));
        }
        let changed = record != before;
        if changed {
            self.store_backup_record(key.clone(), record);
        }
        done(format!("tenants/{}/deployments/{}", key.tenant, key.deployment), changed)
    }

    fn store_backup_record(&mut self, key: BackupKey, record: BackupRecord) {
        let record = (record != BackupRecord::default()).then(|| Box::new(record));
        self.emit(Event::BackupStored { key, record });
    }

    /// Forgets the copies from before updates once their last volume or their host is gone, which ends the reports.
    pub(super) fn forget_update_copies(&mut self, volume: &VolumeKey, is_host_gone: bool) {
        let key = BackupKey::of(volume);
        if !self.is_before(18)
            && (is_host_gone || !self.state.keeps_copies(&key))
            && let Some(known) = self.state.backups.get(&key)
            && *known.update != UpdateCopies::default()
        {
            let record = BackupRecord { update: Default::default(), ..known.clone() };
            self.store_backup_record(key, record);
        }
    }

    fn check_can_back_up(&self, key: &BackupKey, is_run: bool) -> CheckResult {
        let host = self.need_trusted_host(&key.tenant, &key.host)?;
        let Some(target) = self.state.backup_target(&key.tenant, key.clone()) else {
            return Err(Code::NoBackup.reject(format!("no backup policy covers data of {key}")));
        };
        let (message, remedy) = if *host.is_outdated || host.facts.has_restic().is_none() {
            ("the host's agent is too old for backups".to_owned(), "upgrade that agent")
        } else if let Some(missing) =
            self.state.missing_backup_secret(&key.tenant, target.policy, Some(&key.cluster))
        {
            (missing, "set it with `muster secret set`")
        } else if self.state.holds_backups(key) && is_run {
            (
                "its data is lost or being restored".to_owned(),
                "restore it or accept its loss first; see `muster status`",
            )
        } else if let Some(reason) = self.state.backup_obstacle(&target) {
            let is_old = self.is_before(18) && reason == BackupCause::NotAllowed;
            let remedy = if is_old { crate::replay::v17::ALLOW_FOLDER } else { reason.remedy() };
            (reason.as_str().to_owned(), remedy)
        } else {
            return Ok(());
        };
        Err(Rejection { remedy: remedy.to_owned(), ..Code::BackupFailed.reject(message) })
    }

    fn add_backup_report(
        &self,
        key: &BackupKey,
        report: &BackupReport,
        record: &mut BackupRecord,
    ) -> CheckResult {
        self.need_trusted_host(&key.tenant, &key.host)?;
        if !is_bounded(report) {
            return Err(Code::BackupFailed.reject("the report of a backup breaks the limits"));
        }
        // An agent cannot make records up, and the report of an order that has ended is late.
        let Some(target) = self.state.backup_target(&key.tenant, key.clone()) else {
            if self.state.keeps_copies(key) {
                record.update.0.clone_from(&report.update.0);
            }
            return Ok(());
        };
        let now = self.context.time;
        let address = self.state.repository_of(&key.tenant, target.policy, &key.cluster);
        let known = record.newest.as_ref();
        let new = report.newest.as_ref().filter(|backup| {
            let same_copy =
                known.filter(|own| (&own.copy, &own.repository) == (&backup.copy, &address));
            backup.repository == address
                && same_copy.map_or_else(
                    || !self.state.holds_backups(key),
                    |own| own.number < backup.number,
                )
        });
        let is_news = new.is_some() || report.ran.min(record.run) > record.ran;
        if let Some(backup) = new {
            let has_moved = known.is_some_and(|own| own.repository != address);
            // The new backup has been checked, so its repository is there again.
            let is_checked = !self.is_before(17);
            record.damage.take_if(|(failure, _)| {
                has_moved || is_checked && failure.cause == crate::BackupCause::NoRepository
            });
            record.newest = Some(Backup { time: backup.time.min(now), ..backup.clone() });
            record.password = Some(target.policy.password.clone());
        }
        record.update.0.clone_from(&report.update.0);
        record.versions.0 =
            report.versions.0.clone().or(record.versions.0.take().filter(|_| !is_news));
        record.ran = record.ran.max(report.ran.min(record.run));
        record.failure = match (record.failure.take(), &report.failure) {
            (_, None) => None,
            (Some((was, since)), Some(is)) if was.cause == is.cause => {
                Some((if is_news { is.clone() } else { was }, since))
            }
            (Some(was), Some(_)) if !is_news && now.since_ms(was.1) < FAILURE_STAYS_MS => Some(was),
            (_, Some(is)) => Some((is.clone(), now)),
        };
        record.repository_damage.0 = match (record.repository_damage.0.take(), &*report.damage) {
            (_, None) => None,
            (Some((was, since)), Some(is)) => Some((if is_news { is.clone() } else { was }, since)),
            (None, Some(is)) => Some((is.clone(), now)),
        };
        let known = record.verification.as_ref().map(|(own, _)| own.request);
        if let Some(own) = &report.verification
            && own.request == record.verify
            && known != Some(own.request)
        {
            record.verification = Some((own.clone(), now));
            let is_newest = record.newest.as_ref().is_some_and(|newest| newest.id == own.id);
            match own.failure.as_ref().map(|failure| failure.cause) {
                None if is_newest => record.damage = None,
                Some(BackupCause::NotFound | BackupCause::NoRepository) if !is_newest => {}
                Some(BackupCause::Damaged | BackupCause::NotFound | BackupCause::NoRepository) => {
                    let named = |BackupFailure { cause, detail }| BackupFailure {
                        cause,
                        detail: format!("{}: {detail}", own.id),
                    };
                    record.damage = own.failure.clone().map(|failure| (named(failure), now));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
