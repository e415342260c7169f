//! Removes the copies of a volume before the volume itself, so that a confirmed deletion leaves nothing behind.
//!
//! The files go before the journal forgets them. After a power cut, control repeats the deletion.

use std::collections::BTreeSet;
use std::time::Duration;

use storage::Disk;

use super::Arrival;
use crate::backups::{BackupRunner, Finished, LocalArchive};

const REMOVE_AGAIN: Duration = Duration::from_secs(5);

impl<D: Disk> BackupRunner<D> {
    /// Begins to remove the copies of these volumes, named `DEPLOYMENT/CLUSTER/NAME`. Returns those that have to wait.
    /// `present` are the volumes on the disk, once they are known.
    pub(crate) fn delete_copies_of(
        &mut self,
        volumes: &BTreeSet<String>,
        present: Option<&BTreeSet<String>>,
    ) -> BTreeSet<String> {
        let (mut waiting, mut doomed) = (BTreeSet::new(), Vec::<LocalArchive>::new());
        for name in volumes {
            let Some(volume) = self.key_of_volume(name) else { continue };
            let key = (volume.deployment, volume.cluster);
            let (entry, prefix) = (self.journal.entries.get(&key), format!("{}/{}/", key.0, key.1));
            let arrived = self.journal.arrivals.values().filter(|arrival| arrival.key == key);
            let adopted = entry.into_iter().flat_map(|entry| entry.update.archives());
            // A copy may have a volume that is gone, which goes with the last of the others. Orders lack those left behind.
            let stays = |other: &String| other.starts_with(&prefix) && !volumes.contains(other);
            let may_be_last = entry
                .is_none_or(|entry| !entry.is_ordered || entry.order.volumes.is_empty())
                && !present.into_iter().flatten().any(stays);
            let is_hit =
                |local: &&LocalArchive| may_be_last || local.archive.volume.as_ref() == Some(name);
            let hit =
                Vec::from_iter(adopted.chain(arrived.flat_map(Arrival::archives)).filter(is_hit));
            let is_copying = self.copying.get(&key).is_some_and(|work| work.task.is_some());
            waiting.extend((is_copying || !hit.is_empty()).then(|| name.clone()));
            if present.is_some() || !may_be_last {
                doomed.extend(hit.into_iter().cloned());
            }
        }
        if !doomed.is_empty() && self.discards.is_empty() {
            let local = self.host.parts.local.clone();
            self.discards.spawn(async move {
                let (mut paths, mut has_failed) = (Vec::new(), false);
                for archive in &doomed {
                    match local.remove(archive).await {
                        Ok(()) => paths.push(archive.path.clone()),
                        Err(error) => {
                            tracing::warn!(%error, "could not delete a copy from before an update");
                            has_failed = true;
                        }
                    }
                }
                if has_failed {
                    tokio::time::sleep(REMOVE_AGAIN).await;
                }
                Finished::Removed(paths)
            });
        }
        waiting
    }
}
