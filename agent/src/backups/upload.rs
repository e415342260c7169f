//! Uploads a set, and closes it only after a check has shown that the repository has all its data.

use futures::future::join;
use model::{BackupCause, BackupOrder, PlantedBug};

use super::health::RepositoryHealth;
use super::journal::WaitingSet;
use super::{
    BackupError, BackupHost, ClosingRecord, Damage, Depth, InPlace, NewSet, RepositoryAccess,
    Uploaded,
};

/// One attempt to upload a set.
pub(super) struct Upload {
    pub(super) order: BackupOrder,
    pub(super) set: WaitingSet,
    /// The id of this host's last backup in the repository.
    pub(super) last: Option<String>,
    pub(super) health: RepositoryHealth,
    /// The damage that it has found, for people.
    pub(super) damage: Option<String>,
}

impl BackupHost {
    /// Returns `None` if the local set is no longer usable.
    pub(super) async fn upload(
        &self,
        upload: &mut Upload,
    ) -> Result<Option<Uploaded>, BackupError> {
        for local in &upload.set.archives {
            if !self.parts.local.is_intact(local).await {
                return Ok(None);
            }
        }
        let access = self.access(&upload.order).await?;
        let saved = self.save_and_close(&access, upload).await;
        if saved.is_err() && PlantedBug::ReportUnfinishedBackup.is_planted() {
            return Ok(Some(Uploaded { id: upload.set.name.clone(), added_bytes: 0 }));
        }
        saved
    }

    async fn save_and_close(
        &self,
        access: &RepositoryAccess,
        upload: &mut Upload,
    ) -> Result<Option<Uploaded>, BackupError> {
        // A stored order of an earlier release asks for no check.
        let saved = match *upload.order.format {
            0 => self.save(access, upload).await?,
            _ => self.save_and_check(access, upload).await?,
        };
        for local in upload.set.archives.iter().filter(|local| local.live.is_some()) {
            if !self.parts.local.is_intact(local).await {
                return Ok(None);
            }
        }
        let record = serde_json::to_string(&upload.set.record)
            .map_err(|error| BackupError::new(BackupCause::Other, error.to_string()))?;
        self.parts.repositories.close(access, &saved.id, &record).await?;
        Ok(Some(saved))
    }

    async fn save_and_check(
        &self,
        access: &RepositoryAccess,
        upload: &mut Upload,
    ) -> Result<Uploaded, BackupError> {
        let repositories = &self.parts.repositories;
        let (mut damage, mut was_repaired) = (Damage::default(), false);
        if upload.health.is_suspect {
            damage = self.check(access, Depth::All, upload).await?;
            upload.health.is_suspect = false;
        }
        let (mut id, mut added_bytes) = (String::new(), 0);
        let (last, mut has_last) = (upload.last.clone(), false);
        for is_last in [false, true] {
            if damage.needs_repair || !upload.health.corrupt.is_empty() {
                upload.health.corrupt = repositories.repair(access, &upload.health.corrupt).await?;
                was_repaired = true;
            }
            match self.save(access, upload).await {
                Ok(saved) => (id, added_bytes) = (saved.id, added_bytes + saved.added_bytes),
                Err(error) if error.cause == BackupCause::Damaged && !is_last => {
                    damage.needs_repair = true;
                    continue;
                }
                Err(error) => return Err(error),
            }
            // Both only read, and most of their time goes into deriving the key.
            let check = self.check(access, Depth::Structure, upload);
            let (checked, listed) = join(check, self.has_set(access, last.as_deref())).await;
            (damage, has_last) = (checked?, listed == Ok(true));
            // The lost data may be that of this set, and a second save stores all that the index lacks.
            if is_last || damage == Damage::default() {
                break;
            } else if damage.needs_repair
                && damage.absent.is_empty()
                && upload.health.corrupt.is_empty()
            {
                // Only a check that reads the packs can name them.
                self.check(access, Depth::All, upload).await?;
            }
        }
        let bad = &damage.absent | &upload.health.corrupt;
        let is_affected = match bad.first() {
            Some(_) => repositories.needs_packs(access, &id, &bad).await?,
            None => damage.needs_repair,
        };
        let unrepaired = bad.first().map(|pack| format!("the pack {pack} is missing or damaged"));
        upload.damage = unrepaired.or(Some(damage.detail).filter(|detail| !detail.is_empty()));
        if is_affected {
            let detail = upload.damage.as_deref().unwrap_or_default();
            let message =
                format!("{detail}, and the host cannot repair that, so it makes no backup");
            return Err(BackupError::new(BackupCause::Damaged, message));
        }
        // A check that finds damage removes the cache, which may have spoilt the list beside it.
        if let Some(last) = last.as_deref().filter(|_| !has_last)
            && !self.has_set(access, Some(last)).await?
        {
            upload.damage = Some(format!("the backup {last} has vanished from the repository"));
        }
        let mended = || {
            "its storage has lost or changed data, which the last backup has mended; the next one ends this problem".to_owned()
        };
        upload.damage = upload.damage.take().or_else(|| was_repaired.then(mended));
        Ok(Uploaded { id, added_bytes })
    }

    async fn has_set(
        &self,
        access: &RepositoryAccess,
        id: Option<&str>,
    ) -> Result<bool, BackupError> {
        let Some(id) = id else { return Ok(false) };
        Ok(self.parts.repositories.list(access).await?.iter().any(|set| set.id == id))
    }

    async fn check(
        &self,
        access: &RepositoryAccess,
        depth: Depth,
        upload: &mut Upload,
    ) -> Result<Damage, BackupError> {
        let damage = self.parts.repositories.check(access, depth).await?.unwrap_or_default();
        upload.health.corrupt.extend(damage.corrupt.iter().cloned());
        Ok(damage)
    }

    /// restic stores the inode and the time of change of each file, and those of a copy are new each time. So folders that
    /// have not changed since their copy are read from the volume. If one changes meanwhile, the set is saved again.
    async fn save(
        &self,
        access: &RepositoryAccess,
        upload: &Upload,
    ) -> Result<Uploaded, BackupError> {
        let Upload { order, set, .. } = upload;
        let mut new = NewSet {
            files: set.archives.iter().map(|local| local.path.clone()).collect(),
            bytes: set.record.size_bytes(),
            in_place: self.in_place(set, true).await,
            tags: vec![ClosingRecord::tag(&order.deployment)],
            must_exist: *order.has_backups || upload.last.is_some(),
        };
        let (mut added_bytes, mut is_first) = (0, true);
        loop {
            let saved = self.parts.repositories.save(access, &new).await;
            added_bytes += saved.as_ref().map_or(0, |saved| saved.added_bytes);
            if new.in_place == self.in_place(set, false).await {
                return saved.map(|saved| Uploaded { added_bytes, ..saved });
            }
            let now = self.in_place(set, true).await;
            // A host that cannot mount the folders after all still has their copy.
            let is_local = |error: &BackupError| error.cause == BackupCause::Other;
            if now == new.in_place && !saved.as_ref().is_err_and(is_local) {
                return saved.map(|saved| Uploaded { added_bytes, ..saved });
            }
            let tries_again = std::mem::take(&mut is_first) && now != new.in_place;
            new.in_place = if tries_again { now } else { self.in_place(set, false).await };
        }
    }

    /// The folders that have no copy, and `with_copies` also the unchanged ones.
    async fn in_place(&self, set: &WaitingSet, with_copies: bool) -> Vec<InPlace> {
        let mut all = Vec::new();
        for local in set.archives.iter().filter(|local| with_copies || local.live.is_some()) {
            all.extend(self.parts.local.in_place(local).await);
        }
        all
    }
}
