//! The steps of a restore: download and check a backup, put it in place, and load its dump. A last step can undo them.

use std::collections::BTreeSet;
use std::time::Duration;

use api::v1::{self, RestoreStep};
use model::{BackupCause, BackupMethod, BackupOrder, Name, Revision, Slot, VolumeId, VolumeKey};

use super::{Chosen, Downloads};
use crate::backups::{
    Archive, BackupError, BackupHost, ClosingRecord, DataOwner, JobProgram, KeptData, LocalArchive,
    PlaceRequest, PutBackRequest, RepositoryAccess, journal::Key, operations::not_found,
};
use crate::volumes::host_folder::without_included;

/// Interval at which the job of a dump is asked whether it is ready.
const READY_EVERY: Duration = Duration::from_secs(2);
/// Time for that job to become ready. A new machine may have to download its image first.
const READY_WITHIN: Duration = Duration::from_secs(30 * 60);

fn whole_name(order: &v1::RestoreOrder, name: &str) -> String {
    format!("{}/{}/{name}", order.deployment, order.cluster)
}

pub(in crate::backups) fn load_program(
    policy: &BackupOrder,
    record: &ClosingRecord,
) -> Result<JobProgram, BackupError> {
    match &policy.method {
        BackupMethod::Dump(dump) if record.dump_application.as_ref() == Some(&dump.application) => {
            Ok(JobProgram {
                application: record.dump_application.clone(),
                command: dump.load.clone(),
                pod: dump.pod.0.clone(),
            })
        }
        _ => {
            let message =
                "the backup is a dump, and the policy has no load command for its application";
            Err(BackupError::new(BackupCause::Command, message))
        }
    }
}

fn dump_of(downloads: &[LocalArchive]) -> Result<&LocalArchive, BackupError> {
    let dump = downloads.iter().find(|local| local.archive.volume.is_none());
    dump.ok_or_else(|| BackupError::new(BackupCause::Damaged, "it has no dump"))
}

impl BackupHost {
    /// The name that a volume of a record has on this host, without deployment and cluster.
    pub(super) fn name_here(&self, record: &ClosingRecord, name: &str) -> Option<String> {
        let mut id = record.volume_id(name)?;
        if let VolumeId::OfJob { slot: Slot::Host(host), .. } = &mut id
            && *host == record.host
        {
            *host = self.name.clone();
        }
        Some(id.to_string())
    }

    /// Finds the backup of an order. It is never older than the one that control names, and never of another copy.
    async fn choose(
        &self,
        policy: &BackupOrder,
        order: &v1::RestoreOrder,
    ) -> Result<Chosen, BackupError> {
        // In later steps control has already checked the named one.
        let may_be_newer = order.step() == RestoreStep::Fetch;
        // A thief can add backups to a retired repository, so only the named one counts there.
        let fits = |id: &str, record: &ClosingRecord, is_present: bool| {
            id == order.backup
                || may_be_newer
                    && is_present
                    && record.copy == order.copy
                    && record.number >= order.number
        };
        let found = self.find_backup(policy, fits).await?;
        let (id, record, source) = found.ok_or_else(|| not_found(&order.backup))?;
        let record = record.for_restore(order.dump);
        if order.dump && record.dump_application.is_none() {
            let message = format!("the backup {id} has no dump");
            return Err(BackupError::new(BackupCause::NotFound, message));
        }
        let retired = Some(source.repository).filter(|address| *address != policy.repository);
        Ok(Chosen { id, record, retired: retired.into() })
    }

    /// Chooses the backup unless that is done, and creates the local set for it.
    pub(in crate::backups) async fn prepare(
        &self,
        policy: &BackupOrder,
        order: &v1::RestoreOrder,
        chosen: Option<Chosen>,
        set: String,
    ) -> Result<(Chosen, Downloads), BackupError> {
        let local = &self.parts.local;
        let volumes: Vec<_> = order.volumes.iter().map(|name| whole_name(order, name)).collect();
        if order.step() == RestoreStep::Fetch
            && !order.overwrite
            && local.has_files(&self.owner(policy), &volumes).await?
        {
            return Err(BackupError::new(BackupCause::NotEmpty, "a volume has files on this host"));
        }
        let chosen = match chosen {
            Some(chosen) => chosen,
            None => {
                let deployment =
                    Name::new(&order.from).unwrap_or_else(|_| policy.deployment.clone());
                self.choose(&BackupOrder { deployment, ..policy.clone() }, order).await?
            }
        };
        if chosen.record.dump_application.is_some() {
            // Without the command, the volumes would be emptied in vain.
            load_program(policy, &chosen.record)?;
        }
        let folder = local.stage(&set, chosen.record.size_bytes()).await?;
        Ok((chosen, Downloads { set, folder, archives: Vec::new() }))
    }

    /// Downloads and checks the first file that is missing. Returns `None` if it has got only a part.
    pub(in crate::backups) async fn download_next(
        &self,
        policy: &BackupOrder,
        Chosen { id, record, retired }: &Chosen,
        downloads: &Downloads,
    ) -> Result<Option<LocalArchive>, BackupError> {
        let number = downloads.archives.len();
        let (file, archive) = record.files.iter().nth(number).ok_or_else(|| not_found(id))?;
        // Names from a repository never become paths.
        let path = downloads.folder.join(number.to_string());
        let source =
            policy.for_each_repository().find(|one| retired.as_ref() == Some(&one.repository));
        let access = self.access(source.as_ref().unwrap_or(policy)).await?;
        // Jobs wait for this data, so the policy's rate does not apply.
        let access = RepositoryAccess { bytes_per_second: 0, ..access };
        let is_complete = self.download(&access, id, file, archive, Some(&path)).await?;
        Ok(is_complete.then(|| LocalArchive { archive: archive.clone(), path, live: None.into() }))
    }

    /// Exchanges the volumes that the order names.
    pub(in crate::backups) async fn place(
        &self,
        policy: &BackupOrder,
        order: &v1::RestoreOrder,
        record: &ClosingRecord,
        downloads: &[LocalArchive],
    ) -> Result<(), BackupError> {
        let named = order.volumes.iter().map(|name| whole_name(order, name));
        let keys = named.filter_map(|name| VolumeKey::parse(&self.tenant, &name, &self.name));
        let keys = without_included(&keys.collect::<BTreeSet<_>>());
        let ordered = |name: &String| {
            // The name of a folder does not tell `+` from `/`.
            let (id, here) =
                (record.volume_id(name)?, self.name_here(record, name)?.replace('+', "/"));
            let found = keys.iter().find(|key| match id.host_folder() {
                Some(path) => key.id.host_folder() == Some(path),
                None => key.id.to_string().replace('+', "/") == here,
            });
            found.map(ToString::to_string)
        };
        let mut emptied =
            Vec::from_iter(order.set_aside.iter().map(|name| whole_name(order, name)));
        emptied.extend(record.dumped_volumes.iter().filter_map(ordered));
        let archives = downloads.iter().filter_map(|local| {
            let volume = ordered(local.archive.volume.as_ref()?)?;
            let volume = Some((!emptied.contains(&volume)).then_some(volume)?);
            let archive = Archive { volume, ..local.archive.clone() };
            Some(LocalArchive { archive, ..local.clone() })
        });
        let mut request = PlaceRequest {
            owner: self.owner(policy),
            revision: Revision(order.id),
            archives: archives.collect(),
            emptied,
            overwrite: order.overwrite,
        };
        if request.archives.len() + request.emptied.len() < keys.len() {
            let message = "the backup lacks one of the volumes that wait for it";
            return Err(BackupError::new(BackupCause::NotFound, message));
        }
        // The notes of a chart's dump define its claims.
        let dump = dump_of(downloads).ok().filter(|dump| dump.archive.is_of_chart());
        request.archives.extend(dump.cloned());
        self.parts.local.place(&request).await
    }

    pub(in crate::backups) async fn put_back(
        &self,
        (deployment, cluster): Key,
        order: &v1::RestoreOrder,
        data: KeptData,
    ) -> Result<(), BackupError> {
        let owner = DataOwner { tenant: self.tenant.clone(), deployment, cluster };
        let [volumes, emptied] = [&order.volumes, &order.set_aside]
            .map(|names| Vec::from_iter(names.iter().map(|name| whole_name(order, name))));
        let revision = Revision(order.id);
        self.parts.local.put_back(&PutBackRequest { owner, revision, volumes, emptied, data }).await
    }

    /// Waits until the dump can be loaded.
    pub(in crate::backups) async fn await_job(
        &self,
        policy: &BackupOrder,
        record: &ClosingRecord,
        downloads: &[LocalArchive],
    ) -> Result<(), BackupError> {
        let (owner, program) = (self.owner(policy), load_program(policy, record)?);
        if !self.parts.local.is_intact(dump_of(downloads)?).await {
            return Err(BackupError::new(BackupCause::Disk, "the downloaded dump has changed"));
        }
        let deadline = tokio::time::Instant::now() + READY_WITHIN;
        while !self.parts.local.is_ready(&owner, &program).await {
            if tokio::time::Instant::now() > deadline {
                let message = "its job has not become healthy on empty volumes within 30 minutes";
                return Err(BackupError::new(BackupCause::Command, message));
            }
            tokio::time::sleep(READY_EVERY).await;
        }
        Ok(())
    }

    pub(in crate::backups) async fn load(
        &self,
        policy: &BackupOrder,
        record: &ClosingRecord,
        downloads: &[LocalArchive],
    ) -> Result<(), BackupError> {
        let dump = dump_of(downloads)?;
        self.parts.local.load(&self.owner(policy), &load_program(policy, record)?, &dump.path).await
    }
}
