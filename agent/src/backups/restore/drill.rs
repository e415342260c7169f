//! Restores the newest backup for a rehearsal, into other volumes than the host's.

use std::path::PathBuf;
use std::sync::Arc;

use model::{BackupCause, BackupOrder, Name, Revision, VolumeKey};
use storage::Disk;

use super::load_program;
use crate::backups::restoring::{BACKOFF, quiet_failures};
use crate::backups::{
    BackupError, BackupHost, BackupParts, BackupRunner, ClosingRecord, JobProgram, LocalArchive,
    LocalBackups, PlaceRequest, VolumeFilter, journal::Key, operations::not_found,
};

/// A dump up to this size is read, because it may have only white space.
const BLANK_BYTES_MAX: u64 = 4 << 10;

/// The id of a backup, its record, and the order for its repository.
type Chosen = (String, ClosingRecord, BackupOrder);

/// The way to the newest backup of a deployment's data on this host.
pub(crate) struct Drill {
    host: Arc<BackupHost>,
    policy: BackupOrder,
    /// The id of the backup that control knows as the newest; empty without one.
    known: String,
    /// The present copy of the data, and the number of its newest backup.
    copy: Option<(String, u64)>,
    chosen: Option<Chosen>,
}

/// The parts of a backup that are in place.
pub(crate) struct Restored {
    pub(crate) volumes: usize,
    /// The application, the command and the file of the load that has to follow.
    pub(crate) dump: Option<(Name, JobProgram, PathBuf)>,
    /// The application of a dump that a restore loads only on request.
    pub(crate) spare_dump: Option<Name>,
}

impl<D: Disk> BackupRunner<D> {
    /// Notes whether a rehearsal uses the disk. Returns whether that has to give its room back, which spares the copies.
    pub(crate) fn share_disk(&mut self, is_crowded: bool) -> bool {
        self.is_crowded = is_crowded;
        is_crowded && std::mem::take(&mut self.lacks_room)
    }

    /// `None` unless the deployment has a backup policy.
    pub(crate) fn drill(&self, key: &Key) -> Option<Drill> {
        let entry = self.journal.entries.get(key).filter(|entry| entry.is_backed_up())?;
        let newest = entry.report.newest.as_ref();
        Some(Drill {
            host: self.host.clone(),
            policy: entry.order.clone(),
            known: newest.map_or(&entry.restored_id, |newest| &newest.id).clone(),
            copy: newest.map(|newest| (newest.copy.clone(), newest.number)),
            chosen: None,
        })
    }
}

impl Drill {
    /// The id of the backup; empty until one is found.
    pub(crate) fn backup(&self) -> String {
        self.chosen.as_ref().map(|(id, ..)| id.clone()).unwrap_or_default()
    }

    /// Downloads and checks the wanted volumes and the dump, and puts the volumes in place. Each call uses the same backup.
    pub(crate) async fn restore(
        &mut self,
        local: Arc<dyn LocalBackups>,
        uses_dump: bool,
        is_wanted: VolumeFilter,
    ) -> Result<Restored, BackupError> {
        let host = BackupHost {
            parts: BackupParts { local, ..self.host.parts.clone() },
            tenant: self.host.tenant.clone(),
            name: self.host.name.clone(),
            clock: self.host.clock.clone(),
            secrets: self.host.secrets.clone(),
        };
        let chosen = match self.chosen.take() {
            Some(chosen) => chosen,
            None => Box::pin(self.choose()).await.map_err(|error| host.cleaned(&error))?,
        };
        let (id, record, source) = self.chosen.insert(chosen).clone();
        let with_dump = load_program(&self.policy, &record.clone().for_restore(true));
        let spare = with_dump.ok().filter(|_| record.spare_dump.is_some());
        let chosen = (id, record.for_restore(uses_dump), source);
        let filled = Box::pin(host.fill(&self.policy, chosen, is_wanted)).await;
        let spare_dump = spare.and_then(|program| program.application);
        Ok(Restored { spare_dump, ..filled.map_err(|error| host.cleaned(&error))? })
    }

    async fn choose(&self) -> Result<Chosen, BackupError> {
        let fits = |id: &str, record: &ClosingRecord, is_present: bool| {
            let is_later = match &self.copy {
                Some((copy, number)) => record.copy == *copy && record.number >= *number,
                None => self.known.is_empty() && record.host == self.host.name,
            };
            id == self.known || is_present && is_later
        };
        self.host.find_backup(&self.policy, fits).await?.ok_or_else(|| not_found(&self.known))
    }
}

impl BackupHost {
    async fn fill(
        &self,
        policy: &BackupOrder,
        (id, record, source): Chosen,
        is_wanted: VolumeFilter,
    ) -> Result<Restored, BackupError> {
        let mut files = record.files.clone();
        files.retain(|_, archive| {
            let Some(name) = &mut archive.volume else { return true };
            let here = self.name_here(&record, name).unwrap_or_default();
            *name = format!("{}/{}/{here}", policy.deployment, policy.cluster);
            VolumeKey::parse(&self.tenant, name, &self.name).is_some_and(|key| is_wanted(&key.id))
        });
        if files.is_empty() {
            let message = "the backup has only data of applications that are left out";
            return Err(BackupError::new(BackupCause::NoVolumes, message));
        } else if files.values().all(|archive| archive.is_empty) {
            return Err(BackupError::new(BackupCause::Damaged, "its volumes have no files"));
        }
        // No job waits for this data, so the policy's rate applies.
        let (access, local) = (self.access(&source).await?, &self.parts.local);
        let bytes = files.values().map(|archive| archive.bytes).fold(0, u64::saturating_add);
        let (folder, mut all) = (local.stage("drill", bytes).await?, Vec::new());
        for (file, archive) in files {
            let (path, mut failures) = (folder.join(all.len().to_string()), 0);
            loop {
                match self.download(&access, &id, &file, &archive, Some(&path)).await {
                    Ok(true) => break,
                    Ok(false) => failures = 0,
                    Err(error) if failures >= quiet_failures(&error, true) => return Err(error),
                    Err(_) => {
                        tokio::time::sleep(BACKOFF.pause(failures)).await;
                        failures += 1;
                    }
                }
            }
            all.push(LocalArchive { archive, path, live: None.into() });
        }
        let (dumps, archives): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|own| own.archive.volume.is_none());
        let mut dump = None;
        if let Some(server) = record.dump_application.clone() {
            let file = dumps.first().filter(|own| {
                own.archive.bytes > BLANK_BYTES_MAX
                    || !std::fs::read(&own.path).is_ok_and(|text| text.trim_ascii().is_empty())
            });
            let file =
                file.ok_or_else(|| BackupError::new(BackupCause::Damaged, "its dump is empty"))?;
            dump = Some((server, load_program(policy, &record)?, file.path.clone()));
        }
        let (owner, revision, volumes) = (self.owner(policy), Revision(1), archives.len());
        let request =
            PlaceRequest { owner, revision, archives, emptied: Vec::new(), overwrite: false };
        local.place(&request).await?;
        Ok(Restored { volumes, dump, spare_dump: None })
    }
}
