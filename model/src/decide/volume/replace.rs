//! Replaces the dead machine of a host. It is one command, because a declared loss alone frees jobs to start empty.

use crate::{
    BackedUpVolume, Backup, BackupKey, BackupMode, BackupRecord, CLAIM, ClusterSpec, Contact,
    CopyConflict, DataLoss, Draft, Event, Host, HostState, LossCause, Meta, Name, Rejection,
    RemovalReason, ReplaceHost, Replaced, ReplacedVolume, Restore, RestoreSource, RestoreStep,
    SERIAL, StoredVolume, TokenKind, UUID, VolumeFate, VolumeKey,
    decide::{Decided, Decision, check, check::CheckResult, done},
    infrastructure::waiting::SUCCESSOR,
    rejection::Code,
};
use std::sync::Arc;

fn draft_of(meta: &Meta) -> Draft {
    let (labels, annotations) = (meta.labels.clone(), meta.annotations.clone());
    Draft { name: meta.name.clone(), labels, annotations, if_revision: None }
}

fn refusal(code: Code, field: &str, message: String, remedy: impl Into<String>) -> Rejection {
    Rejection { remedy: remedy.into(), ..code.reject(message).at(field) }
}

impl Decision<'_> {
    pub(super) fn replace_host(&mut self, request: &ReplaceHost) -> Decided {
        let ReplaceHost { tenant, host, spare, .. } = request;
        if let Some(waiting) = self.state.waiting_spare(request).cloned() {
            self.need_trusted_host(tenant, &waiting.meta.name)?;
            self.replace_host(&ReplaceHost { spare: None, ..request.clone() })?;
            return self.give_machine((tenant, host), &waiting, None);
        }
        self.need_live_tenant(tenant)?;
        let old = self.need_host(tenant, host)?.clone();
        let resource = format!("tenants/{tenant}/hosts/{host}");
        if let Some(by) = old.replaced.as_ref().and_then(|own| own.by.as_ref()) {
            if spare.as_ref() == Some(by) {
                return done(resource, false);
            }
            let message = format!("host {by} has taken the place of {host}");
            return Err(refusal(
                Code::Replacement,
                "host",
                message,
                format!("replace {by} instead"),
            ));
        }
        self.check_dead(request, &old)?;
        let cluster = self.state.cluster_to_take_over(tenant, host).cloned();
        if let Some(spare) = spare {
            self.check_spare((tenant, host), spare, cluster.as_ref())?;
        }
        let plan = self.state.replacement(request)?;
        let needs_newer = |volume: &&ReplacedVolume| {
            let both = spare.as_ref().zip(volume.source.as_ref());
            volume.fate == VolumeFate::Restored
                && both.is_some_and(|(spare, source)| {
                    self.state.is_too_old_for(spare, &BackupKey::of(&volume.key), source)
                })
        };
        if let Some((volume, spare)) = plan.iter().find(needs_newer).zip(spare.as_ref()) {
            let message =
                format!("the agent of host {spare} is too old for the backup of {}", volume.key);
            let remedy = format!("upgrade it first with `muster host upgrade {spare}`");
            return Err(refusal(Code::Replacement, "spare", message, remedy));
        }
        self.bar_machine(tenant, &old, spare.as_ref())?;
        let target = spare.as_ref().unwrap_or(host);
        for volume in &plan {
            self.take_over(request, volume, (target, cluster.as_ref()))?;
        }
        if let Some(spare) = spare {
            self.pass_place(tenant, &old, spare)?;
        }
        if let Some(row) = cluster.and_then(|name| self.state.cluster(tenant, &name)) {
            let (draft, mut spec): (_, ClusterSpec) = (draft_of(&row.meta), row.spec.clone());
            spec.members.remove(host);
            spec.members.insert(target.clone());
            if spec != row.spec {
                self.apply_cluster(tenant, &draft, &spec)?;
            }
        }
        done(resource, true)
    }

    pub(super) fn adopt_machine(
        &mut self,
        (tenant, host): (&Name, &Name),
        agent_key: crate::Digest,
        issued_at: crate::Timestamp,
    ) -> Decided {
        let changed = self.state.is_lost_successor((tenant, host), agent_key, issued_at);
        if changed {
            if !self.state.is_unreported(tenant, host) {
                self.note_displaced(tenant, host);
            }
            self.emit_enrolment((tenant, host), (agent_key, None), 0, Some(issued_at));
        }
        done(format!("tenants/{tenant}/hosts/{host}"), changed)
    }

    fn check_dead(&self, request: &ReplaceHost, row: &Host) -> CheckResult {
        let ReplaceHost { tenant, host, spare, powered_off, .. } = request;
        check::need_live(Some(&row.meta), &format!("host {host}"))?;
        if matches!(row.contact, Contact::Connected { .. }) {
            let message = format!("host {host} is in contact, so its machine is not dead");
            return Err(Code::HostConnected.reject(message).at("host"));
        }
        if row.contact == Contact::Never && self.state.volumes_on(tenant, host).next().is_none() {
            let message = format!("host {host} has never been in contact");
            return Err(refusal(Code::Replacement, "host", message, "use `muster host add`"));
        }
        let needs_spare = self.is_before(17);
        if row.state == HostState::Untrusted && spare.is_none() && needs_spare {
            let message =
                format!("host {host} is not trusted, so no machine can join under its name");
            let remedy = "add the new machine under another name, and give that with --with";
            return Err(refusal(Code::Replacement, "spare", message, remedy));
        }
        match self.state.next_stop_wait(tenant, host).filter(|_| !powered_off) {
            Some(wait) => {
                let seconds = wait.waited_ms.div_ceil(1_000);
                let message = format!(
                    "host {host} may run a `stop` job for {seconds} s after it lost contact, because of stopAfter"
                );
                let remedy =
                    "wait until then, or add --powered-off if you know that the machine is off";
                Err(refusal(Code::Replacement, "powered_off", message, remedy))
            }
            None => Ok(()),
        }
    }

    fn check_spare(
        &self,
        (tenant, host): (&Name, &Name),
        spare: &Name,
        cluster: Option<&Name>,
    ) -> CheckResult {
        let row = self.need_trusted_host(tenant, spare).map_err(|unfit| unfit.at("spare"))?;
        check::need_live(Some(&row.meta), &format!("host {spare}"))?;
        let own = self.state.cluster_of(tenant, spare).filter(|own| Some(*own) != cluster);
        let (message, remedy) = if spare == host {
            (format!("host {host} cannot be its own spare"), "leave out --with".to_owned())
        } else if let Some(own) = own {
            let remedy = format!("run `muster cluster remove-host {own} {spare}` first");
            (format!("host {spare} is in the cluster {own}"), remedy)
        } else if row.declared_lost || row.cordoned {
            let state = if row.declared_lost { "declared lost" } else { "cordoned" };
            (format!("host {spare} is {state}"), "choose a host that takes jobs".to_owned())
        } else {
            return Ok(());
        };
        Err(refusal(Code::Replacement, "spare", message, remedy))
    }

    /// Takes the host's name from its machine, and ends all that this machine was ordered to do.
    fn bar_machine(&mut self, tenant: &Name, old: &Host, spare: Option<&Name>) -> CheckResult {
        let host = &old.meta.name;
        // Without a key, the identifiers were registered for the new machine.
        if old.agent_key.is_some() || old.meta.annotations.contains_key(SUCCESSOR) {
            let mut draft = old.draft();
            draft
                .annotations
                .retain(|key, _| ![SERIAL, UUID, CLAIM, SUCCESSOR].contains(&key.as_str()));
            self.apply_host(tenant, &draft, old.site.as_ref(), old.zone.as_ref())?;
        }
        self.declare_host_lost(tenant, host, true)?;
        let replaced = Replaced { by: spare.cloned(), at: self.context.revision };
        self.emit(Event::HostReplaced { tenant: tenant.clone(), host: host.clone(), replaced });
        let is_earlier_line = |kind: &TokenKind| {
            matches!(kind, TokenKind::Agent { tenant: of, rules }
                if of == tenant && rules.host.as_ref() == Some(host))
        };
        self.token_ids(is_earlier_line).iter().for_each(|id| self.end_token(id));
        let copies = self.state.jobs_on(tenant, host).flat_map(|(key, job)| {
            let here = job.placements.iter().filter(|copy| copy.host == *host);
            here.map(move |copy| (key.clone(), copy.assignment))
        });
        for (key, assignment) in copies.collect::<Vec<_>>() {
            let why = RemovalReason::Evicted;
            self.emit(Event::PlacementRemoved { key: key.clone(), assignment, why });
            self.remove_if_empty(&key);
        }
        Ok(())
    }

    /// Gives a spare the site, zone and labels by which jobs chose the old host, and its configurations.
    fn pass_place(&mut self, tenant: &Name, old: &Host, spare: &Name) -> CheckResult {
        self.pass_configs(tenant, &old.meta.name, spare)?;
        let row = self.need_host(tenant, spare)?.clone();
        let mut draft = draft_of(&row.meta);
        draft.labels.extend(old.meta.labels.clone());
        let (site, zone) =
            (old.site.as_ref().or(row.site.as_ref()), old.zone.as_ref().or(row.zone.as_ref()));
        self.apply_host(tenant, &draft, site, zone).map(drop)
    }

    fn take_over(
        &mut self,
        request: &ReplaceHost,
        volume: &ReplacedVolume,
        (target, cluster): (&Name, Option<&Name>),
    ) -> CheckResult {
        let Some(old) = self.state.volumes.get(&volume.key).cloned() else { return Ok(()) };
        let (key, new) = (&volume.key, volume.key.moved_to(target));
        let is_kept = match (volume.fate, &volume.source) {
            (VolumeFate::Restored, Some(source)) => {
                self.await_restore(request, (key, &old), &new, source)?;
                true
            }
            (VolumeFate::Lost, _) => {
                self.pass_loss((key, &old), &new, None);
                true
            }
            (VolumeFate::Empty, _) => self.give_up((key, &old), &new, cluster),
            _ => false,
        };
        if !is_kept || new != *key {
            self.emit(Event::VolumeRemoved { key: key.clone() });
        }
        Ok(())
    }

    fn await_restore(
        &mut self,
        request: &ReplaceHost,
        (key, old): (&VolumeKey, &StoredVolume),
        new: &VolumeKey,
        source: &RestoreSource,
    ) -> CheckResult {
        let present = self.state.volumes.get(new).filter(|_| new != key);
        let set = self.state.restore_at(&BackupKey::of(new)).map(|set| set.restore.clone());
        let (joined, other) = match set {
            Some(set) if set.id == self.context.revision => (Some(set), None),
            other => (None, other.filter(|_| new != key)),
        };
        if other.is_some() || present.is_some_and(|copy| copy.deleting) {
            let message =
                format!("host {} is restoring or deleting volumes of {}", new.host, key.deployment);
            return Err(refusal(Code::Replacement, "spare", message, "wait until that has ended"));
        }
        let before = old.restore.as_deref().filter(|own| own.step != RestoreStep::Undo);
        let mut restore = joined.unwrap_or_else(|| Restore {
            id: self.context.revision,
            since: self.context.time,
            source: source.clone(),
            overwrite: request.overwrite,
            allow_newer: request.allow_newer || before.is_some_and(|own| own.allow_newer),
            step: RestoreStep::Fetch,
            dump_application: before.and_then(|own| own.dump_application.clone()),
            failure: None,
            earlier: None.into(),
            set_aside: Vec::new().into(),
            keeps_jobs: false.into(),
        });
        // The spare's own copy is an older one, or the request has named it.
        restore.overwrite |= present.is_some();
        let restore = Arc::new(restore);
        self.pass_loss((key, old), new, Some(restore.clone()));
        // All rows of a set agree on `overwrite`.
        let set = self.state.volumes_in(&new.tenant, &new.deployment, &new.cluster).filter(
            |(at, copy)| {
                at.host == new.host
                    && copy
                        .restore
                        .as_ref()
                        .is_some_and(|own| own.id == restore.id && *own != restore)
            },
        );
        for at in set.map(|(at, _)| at.clone()).collect::<Vec<_>>() {
            self.store_volume(at, |copy| copy.restore.0 = Some(restore.clone()));
        }
        Ok(())
    }

    /// Keeps the job of a dead copy from starting on `new` before its data is back.
    fn pass_loss(
        &mut self,
        (key, old): (&VolumeKey, &StoredVolume),
        new: &VolumeKey,
        restore: Option<Arc<Restore>>,
    ) {
        let present = self.state.volumes.get(new).filter(|_| new != key);
        let is_in_use =
            present.is_some_and(|copy| copy.used > old.used || self.state.is_per_host(new));
        let lost = DataLoss {
            since: self.context.time,
            host: key.host.clone(),
            cause: LossCause::Missing,
        };
        self.store_volume(new.clone(), |copy| {
            copy.restore.0 = restore;
            if !is_in_use {
                (copy.used, copy.left_on, copy.exported.0) = (old.used, None, None);
                copy.loss.0 = Some(Box::new(old.lack().cloned().unwrap_or(lost)));
                copy.doubt.0 = Some(CopyConflict::Lost);
            }
        });
    }

    /// Accepts the loss of a volume. Returns whether `new` has a row for it, which keeps its job from an older copy.
    fn give_up(
        &mut self,
        (key, old): (&VolumeKey, &StoredVolume),
        new: &VolumeKey,
        cluster: Option<&Name>,
    ) -> bool {
        if !self.state.is_live_copy(key) {
            self.end_other_losses(key);
            return false;
        }
        self.data_replaced(key);
        let has_copy = new != key && self.state.volumes.contains(new);
        let is_needed = cluster == Some(&key.cluster)
            && !self.state.is_per_host(key)
            && self.state.copies_of(key.clone()).count() > 1;
        if is_needed {
            let is_older = has_copy && !self.state.is_on_spare((key, old), &new.host);
            let older = DataLoss {
                since: self.context.time,
                host: key.host.clone(),
                cause: LossCause::Moved,
            };
            self.store_volume(new.clone(), |copy| {
                (copy.used, copy.left_on, copy.restore.0) = (old.used, None, None);
                (copy.doubt.0, copy.exported.0) = (None, None);
                // The spare's older copy is not the empty one that the operator has accepted.
                copy.loss.0 = is_older.then(|| Box::new(older));
                copy.awaits_first_use.0 = !has_copy;
            });
        }
        is_needed
    }

    /// Makes the restored backup the newest one of its host, which may die before its next one.
    pub(super) fn record_restored(
        &mut self,
        key: &BackupKey,
        restore: &Restore,
        volumes: &[VolumeKey],
    ) {
        let RestoreSource { id, time, version, host, options, .. } = &restore.source;
        if options.from.is_some() || options.kept.is_some() || *options.is_local {
            // No backup of this name has that data, and the last one has the data that was replaced.
            if let Some(before) = self.state.backups.get(key).filter(|own| own.newest.is_some()) {
                let record = Some(Box::new(BackupRecord { newest: None, ..before.clone() }));
                self.emit(Event::BackupStored { key: key.clone(), record });
            }
            return;
        }
        let Some(time) = time else { return };
        let policy = self.state.backup_policy_of(&key.tenant, &key.deployment);
        let Some((_, policy)) = policy else { return };
        let from = BackupKey { host: host.as_ref().unwrap_or(&key.host).clone(), ..key.clone() };
        let known = self.state.backups.get(&from).and_then(|record| record.newest.clone());
        let replaced_copy = known.as_ref().map(|own| own.copy.clone()).unwrap_or_default();
        let repository = self.state.filled_repository(key, policy, known.as_ref());
        let mut backup = known.filter(|own| own.id == *id).unwrap_or_else(|| Backup {
            id: id.clone(),
            copy: replaced_copy,
            number: 0,
            time: (*time).min(self.context.time),
            mode: match restore.dump_application {
                Some(_) => BackupMode::Dump,
                None => BackupMode::Pause,
            },
            size_bytes: 0,
            sent_bytes: 0,
            pause_ms: 0,
            volumes: Vec::new(),
            version: version.clone(),
            repository,
            has_folders: (*policy.format == crate::BackupPolicy::FOLDERS).into(),
            omission: None.into(),
        });
        // Later backups of that copy have the data which the restore has replaced.
        backup.number = u64::MAX;
        for volume in &mut backup.volumes {
            volume.id = from.volume(volume.id.clone()).moved_to(&key.host).id;
        }
        for volume in volumes {
            if !backup.has(&volume.id) {
                let (id, mark) = (volume.id.clone(), Default::default());
                backup.volumes.push(BackedUpVolume { id, size_bytes: 0, mark });
            }
        }
        let before = self.state.backups.get(key).cloned().unwrap_or_default();
        let password = Some(policy.password.clone());
        let record = BackupRecord { newest: Some(backup), password, ..before.clone() };
        if record != before {
            self.emit(Event::BackupStored { key: key.clone(), record: Some(Box::new(record)) });
        }
        let is_empty = self.state.data_to_back_up(&from).next().is_none();
        if from != *key && is_empty && self.state.backups.contains(&from) {
            self.emit(Event::BackupStored { key: from, record: None });
        }
    }
}
