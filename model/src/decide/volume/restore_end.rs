//! Ends restores: with success, by a failure, or at an operator's command.

use crate::{
    BackupKey, Event, Restore, RestoreStep, Revision, StoredVolume, VolumeKey, decide::Decision,
};
use std::sync::Arc;

impl Decision<'_> {
    pub(super) fn finish_restore(
        &mut self,
        key: &BackupKey,
        restore: &Restore,
        volumes: &[VolumeKey],
    ) {
        for volume in volumes {
            self.data_replaced(volume);
            if restore.set_aside.contains(&volume.id) {
                self.emit(Event::VolumeRemoved { key: volume.clone() });
                continue;
            }
            let used = self.context.revision;
            self.store_volume(volume.clone(), |copy| {
                (copy.used, copy.left_on, copy.restore.0, copy.loss.0) = (used, None, None, None);
                (copy.doubt.0, copy.exported.0) = (None, None);
                copy.awaits_first_use.0 = false;
            });
            self.end_other_losses(volume);
        }
        if restore.source.options.kept.is_none() && !*restore.source.options.is_local {
            self.forget_deletions(key, volumes);
        }
        let filled = volumes.iter().filter(|volume| !restore.set_aside.contains(&volume.id));
        self.record_restored(key, restore, &Vec::from_iter(filled.cloned()));
    }

    /// Ends a restore whose download has failed, if jobs may write to the data that it would replace. Returns whether it has.
    pub(super) fn end_failed_restore(&mut self, restore: &Restore, volumes: &[VolumeKey]) -> bool {
        let ends = restore.failure.is_some()
            && restore.step == RestoreStep::Fetch
            // A server that has half a dump has to stay hidden from its users.
            && restore.dump_application.is_none()
            && self.have_data(volumes);
        let failed = Arc::new(restore.clone());
        for key in volumes.iter().filter(|_| ends) {
            self.store_volume(key.clone(), |copy| {
                (copy.restore.0, copy.failed_restore.0) = (None, Some(failed.clone()));
            });
        }
        ends
    }

    /// Whether jobs have data in the copies that a restore of these volumes displaces.
    pub(super) fn have_data(&self, volumes: &[VolumeKey]) -> bool {
        let is_written = |key: &VolumeKey| {
            let has_data = |copy: &StoredVolume| !copy.is_lost() && copy.used > Revision(0);
            self.state.is_live_copy(key) && self.state.volumes.get(key).is_some_and(has_data)
        };
        volumes.iter().flat_map(|key| self.state.displaced_copies(key)).any(is_written)
    }

    /// Also forgets the restores of the cluster that have failed and ended. Returns whether there was any restore.
    pub(super) fn cancel_restore(&mut self, key: &BackupKey) -> bool {
        let events = self.events.len();
        let all = self.state.volumes_in(&key.tenant, &key.deployment, &key.cluster);
        let failed =
            all.filter_map(|(at, copy)| Some((at.clone(), copy.failed_restore.0.clone()?)));
        for (volume, restore) in failed.collect::<Vec<_>>() {
            self.leave_restore(volume, &restore);
        }
        if let Some((restore, volumes)) = self.restore_with_volumes(key) {
            for volume in volumes {
                if restore.step != RestoreStep::Fetch {
                    // The host may have exchanged it already.
                    self.data_replaced(&volume);
                }
                self.leave_restore(volume, &restore);
            }
        }
        self.events.len() > events
    }

    /// Takes a volume out of its restore. A row that the restore has made goes with it.
    pub(super) fn leave_restore(&mut self, key: VolumeKey, restore: &Restore) {
        let is_made = self.state.volumes.get(&key).is_some_and(|copy| {
            copy.used == Revision(0) && copy.loss.is_none() && copy.created_at == restore.since
        });
        if is_made {
            self.emit(Event::VolumeRemoved { key });
        } else {
            self.store_volume(key, |copy| (copy.restore.0, copy.failed_restore.0) = (None, None));
        }
    }
}
