//! The ways back to the data that a restore replaces: after its failure, at its cancellation, or long after its success.

use super::restore_source::{no_backup, source_with_id};
use crate::{
    BackupKey, EarlierVolume, Event, Name, Restore, RestoreProgress, RestoreStep, Revision,
    VolumeId, VolumeKey,
    decide::{Decided, Decision, check, done},
    limits::TEXT_MAX_BYTES,
    rejection::Code,
    state::index::in_contact,
};
use std::sync::Arc;

impl Decision<'_> {
    /// See [`Restore::earlier`].
    pub(super) fn earlier_volumes(
        &self,
        key: &BackupKey,
        volumes: &[VolumeKey],
    ) -> Option<Vec<EarlierVolume>> {
        let level = self.state.host(&key.tenant, &key.host)?.agent.feature_level;
        let earlier = volumes.iter().filter_map(|key| {
            let copy = self.state.volumes.get(key).filter(|copy| copy.used > Revision(0))?;
            let (id, loss) = (key.id.clone(), copy.loss.0.clone());
            Some(EarlierVolume { id, used: copy.used, loss, doubt: *copy.doubt })
        });
        (!self.is_before(17) && level >= 17 && self.have_data(volumes)).then(|| earlier.collect())
    }

    /// Follows an operator's cancellation. A second one ends the wait for a host that cannot undo the restore now.
    pub(super) fn cancel_with_undo(&mut self, key: &BackupKey) -> bool {
        let host = self.state.host(&key.tenant, &key.host);
        let is_able = host.is_some_and(|row| in_contact(row) && row.agent.feature_level >= 17)
            && self.state.cluster_of(&key.tenant, &key.host) == Some(&key.cluster);
        let pending = self.restore_with_volumes(key).filter(|(restore, _)| {
            restore.earlier.is_some() && (is_able || restore.step != RestoreStep::Undo)
        });
        let Some((before, volumes)) = pending else { return self.cancel_restore(key) };
        if before.step == RestoreStep::Undo {
            return false;
        }
        let allowed = self.state.restore_at(key).map(|set| self.state.allowed_step(&set));
        let restore = Restore { step: RestoreStep::Undo, failure: None, ..before };
        if allowed == Some(RestoreStep::Fetch) {
            // A job has yet to stop, perhaps on an absent host, so nothing was exchanged.
            self.finish_undo(restore, &volumes);
        } else {
            self.store_restore(&volumes, restore);
            self.stop_for_restore(key);
        }
        true
    }

    /// Takes a report on a restore that is being undone. After a restore of the control plane, only its host may know that.
    pub(super) fn report_undo(
        &mut self,
        key: &BackupKey,
        (mut restore, volumes): (Restore, &[VolumeKey]),
        progress: &RestoreProgress,
    ) {
        let is_ordered = self.state.restore_at(key).map(|set| self.state.allowed_step(&set))
            == Some(RestoreStep::Undo);
        match progress {
            RestoreProgress::Undone => {
                if restore.step == RestoreStep::Fetch {
                    restore.earlier.0 = self.earlier_volumes(key, volumes);
                }
                restore.step = RestoreStep::Undo;
                self.finish_undo(restore, volumes);
            }
            RestoreProgress::Failed(text) if is_ordered => {
                let failure = Some(check::cut(text, TEXT_MAX_BYTES / 2).to_owned());
                if restore.failure != failure {
                    self.store_restore(volumes, Restore { failure, ..restore });
                }
            }
            _ => {}
        }
    }

    fn finish_undo(&mut self, mut restore: Restore, volumes: &[VolumeKey]) {
        let earlier = restore.earlier.0.take();
        let failed = restore.failure.is_some().then(|| Arc::new(restore));
        for key in volumes {
            let before = earlier.iter().flatten().find(|volume| volume.id == key.id);
            // A failure needs a row, also if the earlier data is on another host.
            let is_made = earlier.as_ref().is_some_and(|all| !all.is_empty() || failed.is_none());
            if before.is_none() && is_made {
                self.emit(Event::VolumeRemoved { key: key.clone() });
                continue;
            }
            self.store_volume(key.clone(), |copy| {
                (copy.restore.0, copy.failed_restore.0) = (None, failed.clone());
                if earlier.is_some() {
                    copy.used = before.map_or(Revision(0), |before| before.used);
                    copy.loss.0 = before.and_then(|before| before.loss.clone());
                    copy.doubt.0 = before.and_then(|before| before.doubt);
                }
            });
        }
    }

    /// Rejects the deletion of data to which a restore may yet return.
    pub(super) fn check_not_kept_for_restore(&self, key: &VolumeKey) -> check::CheckResult {
        let pending = self.state.restore_at(&BackupKey::of(key)).filter(|set| {
            let Restore { id, earlier, source, .. } = set.restore;
            let needed = [earlier.as_ref().map(|_| *id), source.options.kept];
            key.id.is_replaced() && needed.contains(&key.id.replaced_at())
        });
        pending
            .iter()
            .flat_map(|set| &set.volumes)
            .try_for_each(|key| self.check_not_restoring(key))
    }

    /// Begins to exchange a deployment's volumes with all data that one restore has set aside on a host.
    pub(super) fn return_to_kept(&mut self, kept: &VolumeKey, revision: Revision) -> Decided {
        let key = &BackupKey::of(kept);
        self.check_host_of_restore(key)?;
        let is_there =
            |key: &VolumeKey| self.state.volumes.get(key).is_some_and(|copy| !copy.deleting);
        if !is_there(kept) {
            let message = format!("host {} has no volume {kept}", key.host);
            return Err(Code::UnknownVolume.reject(message).at("volume"));
        }
        let is_kept = |volume: &VolumeKey| {
            let name = Name::new(&volume.id.kept_name(revision, 1));
            name.is_ok_and(|name| is_there(&key.volume(VolumeId::Named(name))))
        };
        let replaced = self.copies_to_replace(key)?;
        replaced.iter().try_for_each(|volume| self.check_not_restoring(volume))?;
        let volumes = replaced.iter().map(|volume| volume.moved_to(&key.host));
        let volumes = volumes.chain(self.former_volumes(key));
        let (mut volumes, mut later): (Vec<_>, Vec<_>) = volumes.partition(is_kept);
        if volumes.is_empty() {
            let message = format!("{} no longer has the volume that {kept} was", key.deployment);
            let remedy = "move the data with `muster volume export` and `muster volume import`";
            return no_backup("volume", message, remedy);
        }
        self.check_folders_unshared(&volumes)?;
        let mut source = source_with_id(&format!("replaced-{revision}"));
        source.options.kept = Some(revision);
        self.check_agent_restores(key, &source)?;
        let time = self.state.volumes.get(kept).map(|copy| copy.created_at).unwrap_or_default();
        later.retain(|volume| self.may_set_aside(volume, time) && !self.is_declared(volume));
        volumes.extend(later.iter().cloned());
        let keeps_jobs = self.keeps_jobs(key, &source, false);
        let keeps_jobs = keeps_jobs.map_err(|text| Code::Conflict.reject(text).at("volume"))?;
        let restore = self.local_restore(key, source, &volumes, &later);
        self.store_restore(&volumes, Restore { keeps_jobs: keeps_jobs.into(), ..restore });
        self.stop_for_restore(key);
        done(super::resource(kept), true)
    }
}
