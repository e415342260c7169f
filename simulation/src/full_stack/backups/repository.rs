//! The simulated repositories of all clusters. They are unreachable or full at times, lose answers, and damage files.
//! Hosts reach them also while they cannot reach control.

use super::{
    BackupWorld, VolumeDisk,
    archives::{ArchiveFile, failure},
};
use crate::{oracle::CompleteBackup, rng::Rng};
use agent::backups::{
    Archive, BackupError, BackupRepositories, ClosingRecord, Damage, Depth, NewSet, Outcome, Packs,
    RepositoryAccess, StoredSet, Uploaded,
};
use model::{BackupCause, Digest};
use std::{collections::BTreeMap, path::Path, time::Duration};
use tokio::time::Instant;

/// A set with its files, by their names.
struct Snapshot {
    address: String,
    listed: StoredSet,
    files: BTreeMap<String, ArchiveFile>,
}

#[derive(Default)]
pub(super) struct Repository {
    /// The password with which each address was created.
    passwords: BTreeMap<String, Vec<u8>>,
    snapshots: BTreeMap<String, Snapshot>,
    /// The error of calls until a time.
    refusal: Option<(BackupCause, Instant)>,
    /// Whether no upload is cut.
    is_calm: bool,
}

impl BackupWorld {
    /// Lets calls fail for a while. A full repository can still be read.
    pub(super) fn refuse(&self, cause: BackupCause, lasts: Duration) {
        self.recorder.line(format_args!("for {lasts:?} {}", cause.as_str()));
        self.lock().repository.refusal = Some((cause, Instant::now() + lasts));
    }

    /// Damages a file of some set.
    pub(super) fn damage(&self, rng: &mut Rng) {
        let snapshots = &mut self.lock().repository.snapshots;
        let at = rng.index(snapshots.len());
        if let Some((id, snapshot)) = snapshots.iter_mut().nth(at)
            && let Some(file) = snapshot.files.values_mut().last()
        {
            self.recorder.line(format_args!("backup {id} is damaged"));
            file.is_damaged = true;
        }
    }

    /// Whether a load command fails now, so that its restore has to be undone.
    pub(super) fn fails_load(&self) -> bool {
        self.rng().permille(300) && !self.lock().repository.is_calm
    }

    pub(super) fn end_faults(&self) {
        let repository = &mut self.lock().repository;
        (repository.refusal, repository.is_calm) = (None, true);
    }
}

impl VolumeDisk {
    /// One exchange with the server.
    async fn call(&self, access: &RepositoryAccess, writes: bool) -> Result<(), BackupError> {
        self.step().await;
        let is_cut = self.world.rng().permille(30);
        let repository = &mut self.world.lock().repository;
        match repository.refusal.filter(|(_, until)| Instant::now() < *until) {
            Some((cause, _)) if writes || cause != BackupCause::RepositoryFull => {
                return Err(failure(cause));
            }
            _ if is_cut && !repository.is_calm => return Err(failure(BackupCause::Unreachable)),
            _ => {}
        }
        let password = access.password.expose();
        if writes {
            repository.passwords.entry(access.address.clone()).or_insert_with(|| password.clone());
        }
        match repository.passwords.get(&access.address) {
            None => Err(failure(BackupCause::NoRepository)),
            Some(own) if own != password => Err(failure(BackupCause::WrongPassword)),
            Some(_) => Ok(()),
        }
    }

    /// Stores the closing record of a set, unless that was removed meanwhile.
    fn store_record(&self, id: &str, record: &str) -> Result<(), BackupError> {
        let mut shared = self.world.lock();
        let snapshot = shared.repository.snapshots.get_mut(id);
        let snapshot = snapshot.ok_or_else(|| failure(BackupCause::NotFound))?;
        snapshot.listed.record = Some(record.to_owned());
        let files: Vec<ArchiveFile> = snapshot.files.values().cloned().collect();
        self.note(format_args!("completes backup {id}: {files:?}, {record}"));
        match (files.first().cloned(), serde_json::from_str(record)) {
            (Some(ArchiveFile { set, write, origin, .. }), Ok(ClosingRecord { copy, .. }))
                if files.iter().all(|own| own.write == write) =>
            {
                let backup = CompleteBackup { set, write, origin, copy, seen_at: None };
                shared.oracle.close(id.to_owned(), backup);
            }
            _ => self.world.recorder.fail("data", format!("backup {id} mixes {files:?}")),
        }
        self.world.recorder.count(|figures| figures.backups += 1);
        Ok(())
    }
}

impl BackupRepositories for VolumeDisk {
    fn save<'a>(&'a self, access: &'a RepositoryAccess, set: &'a NewSet) -> Outcome<'a, Uploaded> {
        Box::pin(async move {
            self.call(access, true).await?;
            let mut files = BTreeMap::new();
            for path in &set.files {
                let name = path.file_name().unwrap_or_default().display().to_string();
                files.insert(name, self.read(path)?);
            }
            let id = format!("{:08x}", self.world.rng().next_u64() >> 32);
            let (host, tags) = (access.host.to_string(), set.tags.clone());
            let listed = StoredSet { id: id.clone(), host, tags, record: None };
            let snapshot = Snapshot { address: access.address.clone(), listed, files };
            self.world.lock().repository.snapshots.insert(id.clone(), snapshot);
            Ok(Uploaded { id, added_bytes: 1_000 })
        })
    }

    fn close<'a>(
        &'a self,
        access: &'a RepositoryAccess,
        id: &'a str,
        record: &'a str,
    ) -> Outcome<'a, ()> {
        Box::pin(async move {
            self.call(access, true).await?;
            self.store_record(id, record)?;
            // The answer may get lost.
            self.call(access, false).await
        })
    }

    /// Sets share no data here, so damage never needs a repair.
    fn check<'a>(
        &'a self,
        access: &'a RepositoryAccess,
        depth: Depth,
    ) -> Outcome<'a, Option<Damage>> {
        Box::pin(async move {
            self.call(access, false).await?;
            let shared = self.world.lock();
            let all =
                shared.repository.snapshots.values().filter(|set| set.address == access.address);
            let is_damaged = all.flat_map(|set| set.files.values()).any(|file| file.is_damaged);
            let damage = Damage { detail: "simulated".to_owned(), ..Damage::default() };
            Ok((is_damaged && depth != Depth::Structure).then_some(damage))
        })
    }

    fn repair<'a>(&'a self, access: &'a RepositoryAccess, _: &'a Packs) -> Outcome<'a, Packs> {
        Box::pin(async move { self.call(access, true).await.map(|()| Packs::new()) })
    }

    fn needs_packs<'a>(
        &'a self,
        access: &'a RepositoryAccess,
        _: &'a str,
        _: &'a Packs,
    ) -> Outcome<'a, bool> {
        Box::pin(async move { self.call(access, false).await.map(|()| false) })
    }

    fn list<'a>(&'a self, access: &'a RepositoryAccess) -> Outcome<'a, Vec<StoredSet>> {
        Box::pin(async move {
            self.call(access, false).await?;
            let shared = self.world.lock();
            let own =
                shared.repository.snapshots.values().filter(|own| own.address == access.address);
            Ok(own.map(|own| own.listed.clone()).collect())
        })
    }

    fn download<'a>(
        &'a self,
        access: &'a RepositoryAccess,
        id: &'a str,
        (file, _): (&'a str, &'a Archive),
        to: Option<&'a Path>,
    ) -> Outcome<'a, Option<Digest>> {
        Box::pin(async move {
            self.call(access, false).await?;
            let found = |own: &Snapshot| {
                own.files.get(file).filter(|_| own.address == access.address).cloned()
            };
            let found = self.world.lock().repository.snapshots.get(id).and_then(found);
            let file = found.ok_or_else(|| failure(BackupCause::NotFound))?;
            let digest = file.digest();
            to.map_or(Ok(()), |path| self.store(path, file)).map(|()| Some(digest))
        })
    }

    fn forget<'a>(&'a self, access: &'a RepositoryAccess, ids: &'a [String]) -> Outcome<'a, ()> {
        Box::pin(async move {
            self.call(access, false).await?;
            self.note(format_args!("forgets {ids:?}"));
            let mut shared = self.world.lock();
            for id in ids {
                shared.repository.snapshots.remove(id);
                self.world.recorder.judge("data", shared.oracle.remove(id));
            }
            Ok(())
        })
    }

    fn prune<'a>(&'a self, access: &'a RepositoryAccess) -> Outcome<'a, ()> {
        Box::pin(self.call(access, false))
    }
}
