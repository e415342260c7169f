//! Removes the copies of a volume before the volume itself, so that a confirmed deletion leaves nothing behind.
//!
//! The files go before the journal forgets them. After a power cut, control repeats the deletion.

use std::collections::BTreeSet;
use std::time::Duration;

use storage::Disk;

use crate::backups::{BackupRunner, Finished, LocalArchive};

const REMOVE_AGAIN: Duration = Duration::from_secs(5);

impl<D: Disk> BackupRunner<D> {
    /// Begins to remove the copies of these volumes, named `DEPLOYMENT/CLUSTER/NAME`. Returns those that have to wait.
    pub(crate) fn delete_copies_of(&mut self, volumes: &BTreeSet<String>) -> BTreeSet<String> {
        let (mut waiting, mut doomed) = (BTreeSet::new(), Vec::<LocalArchive>::new());
        for (key, entry) in &self.journal.entries {
            let prefix = format!("{}/{}/", key.0, key.1);
            let is_copying = self.copying.get(key).is_some_and(|work| work.task.is_some());
            // A copy may have a volume that is no longer listed, which goes with the last of the others.
            let is_last = !entry.is_ordered || entry.order.volumes.is_empty();
            for name in volumes.iter().filter(|name| name.starts_with(&prefix)) {
                let is_hit =
                    |local: &&LocalArchive| is_last || local.archive.volume.as_ref() == Some(name);
                let hit = Vec::from_iter(entry.update.archives().filter(is_hit).cloned());
                waiting.extend((is_copying || !hit.is_empty()).then(|| name.clone()));
                doomed.extend(hit);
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
