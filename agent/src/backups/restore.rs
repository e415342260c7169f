//! The steps of a restore: download and check a backup, put it in place, and load its dump.
//!
//! Each step may be repeated after a kill, except the load: the journal notes its beginning first.

use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use api::v1::{self, RestoreStep, restore_report::State};
use model::{BackupCause, BackupMethod, BackupOrder, Revision, Slot, VolumeId};
use serde::{Deserialize, Serialize};

use super::operations::{BackupHost, not_found};
use super::{
    Archive, BackupError, ClosingRecord, JobProgram, LocalArchive, PlaceRequest, RepositoryAccess,
};

/// Interval at which the job of a dump is asked whether it is ready.
const READY_EVERY: Duration = Duration::from_secs(2);

/// The progress of a deployment's last restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct SavedRestore {
    /// The id of its order.
    pub(super) id: u64,
    /// Whether that order stands.
    pub(super) is_ordered: bool,
    pub(super) stage: Stage,
    /// The backup. Once control has heard of it, no other takes its place.
    pub(super) chosen: Option<Chosen>,
    pub(super) downloads: Option<Downloads>,
    /// The highest id that is done. A control plane that was restored may order it again.
    pub(super) done_id: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum Stage {
    /// No volume has changed, or the change may be repeated.
    #[default]
    Untouched,
    /// The volumes are ready for the dump.
    Emptied,
    /// The load command may have begun.
    Loading,
    /// The load has failed for this reason. A second one would meet half of the first.
    Broken(String),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Chosen {
    pub(super) id: String,
    pub(super) record: ClosingRecord,
}

/// A local set for the files of the chosen backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Downloads {
    pub(super) set: String,
    folder: PathBuf,
    /// The files that are complete and checked, in the order of the record.
    pub(super) archives: Vec<LocalArchive>,
}

/// A piece of work in the background.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Choose the backup, and make room for it.
    Choose,
    /// See whether the repository answers again, so that a failure does not stand for the hours of a download.
    Reconnect,
    /// Download one file, so that a broken link costs only that one.
    Download,
    Place,
    AwaitJob,
    Load,
}

impl SavedRestore {
    pub(super) fn set(&self) -> Option<&String> {
        self.downloads.as_ref().map(|downloads| &downloads.set)
    }

    fn is_downloaded(&self) -> bool {
        let both = self.chosen.as_ref().zip(self.downloads.as_ref());
        both.is_some_and(|(chosen, own)| own.archives.len() == chosen.record.files.len())
    }

    /// Whether the deployment's data may be about to change, so that it gets no backup.
    pub(super) fn is_open(&self) -> bool {
        self.is_ordered && self.id > self.done_id
    }

    pub(super) fn follow(&mut self, order: &v1::RestoreOrder) {
        if self.id != order.id {
            *self = Self { id: order.id, done_id: self.done_id, ..Self::default() };
        }
        self.is_ordered = true;
        if self.is_open() && self.stage == Stage::Untouched && order.step() == RestoreStep::Load {
            self.break_off("the agent has lost its notes, so a part of the dump may be loaded");
        }
    }

    /// Notes that the order has ended. Jobs may write from now on, so a dump must not follow later.
    pub(super) fn cancel(&mut self) {
        if matches!(self.stage, Stage::Emptied | Stage::Loading) {
            self.break_off("the restore was cancelled before the dump was loaded");
        }
        (self.is_ordered, self.chosen, self.downloads) = (false, None, None);
    }

    pub(super) fn break_off(&mut self, reason: &str) {
        self.stage = Stage::Broken(format!("{reason}; begin again with `muster volume restore`"));
        self.downloads = None;
    }

    pub(super) fn finish(&mut self) {
        (self.done_id, self.stage, self.downloads) = (self.id, Stage::Untouched, None);
    }

    /// The step that the order allows next.
    pub(super) fn next_step(&self, order: &v1::RestoreOrder) -> Option<Step> {
        match (&self.stage, order.step()) {
            _ if !self.is_open() => None,
            (Stage::Loading | Stage::Broken(_), _) => None,
            _ if self.downloads.is_none() => Some(Step::Choose),
            _ if !self.is_downloaded() => Some(Step::Download),
            (Stage::Untouched, RestoreStep::Exchange) => Some(Step::Place),
            (Stage::Emptied, RestoreStep::Load) => Some(Step::AwaitJob),
            _ => None,
        }
    }

    /// The report for control; `None` before the first result.
    pub(super) fn report(
        &self,
        host: &BackupHost,
        order: &v1::RestoreOrder,
        failure: Option<&BackupError>,
    ) -> Option<v1::RestoreReport> {
        let (state, message) = match (&self.stage, failure) {
            _ if !self.is_open() => (State::Done, String::new()),
            // A control plane that was restored does not know that the volumes have changed.
            (stage, _) if *stage != Stage::Untouched && order.step() == RestoreStep::Fetch => {
                (State::Emptied, String::new())
            }
            (Stage::Broken(reason), _) => (State::Failed, reason.clone()),
            (_, Some(error)) if error.cause == BackupCause::NotEmpty => {
                (State::NotEmpty, error.message.clone())
            }
            (_, Some(error)) => (State::Failed, with_remedy(error)),
            (Stage::Emptied | Stage::Loading, None) => (State::Emptied, String::new()),
            (Stage::Untouched, None) if self.is_downloaded() => (State::Fetched, String::new()),
            (Stage::Untouched, None) => (self.set().map(|_| State::Fetching)?, String::new()),
        };
        let mut report = v1::RestoreReport {
            id: order.id,
            deployment: order.deployment.clone(),
            cluster: order.cluster.clone(),
            state: state.into(),
            message,
            ..Default::default()
        };
        if let Some(Chosen { id, record }) = &self.chosen {
            let archived = record.files.values().filter_map(|archive| archive.volume.as_ref());
            let names = archived.chain(&record.dumped_volumes);
            report.volumes = names.filter_map(|name| host.name_here(record, name)).collect();
            report.backup.clone_from(id);
            report.taken_at = Some((UNIX_EPOCH + Duration::from_millis(record.time.0)).into());
            report.version.clone_from(&record.version);
            let application = record.dump_application.as_ref();
            report.dump_application = application.map(ToString::to_string).unwrap_or_default();
        }
        Some(report)
    }
}

/// The remedies of the causes are those for making a backup, and some of them do not help a restore.
fn with_remedy(error: &BackupError) -> String {
    let failure = error.failure();
    match error.cause {
        BackupCause::Damaged => format!("{failure}; `muster backup list` shows the other backups"),
        BackupCause::NoSpace => format!("{error}; make room on the host's disk"),
        cause => format!("{failure}; {}", cause.remedy()),
    }
}

/// Finds the backup of an order. It is never older than the one that control names, and never of another copy.
pub(super) fn choose(
    newest_first: Vec<(String, ClosingRecord)>,
    order: &v1::RestoreOrder,
) -> Result<Chosen, BackupError> {
    // In later steps control has already checked the named one.
    let may_be_newer = order.step() == RestoreStep::Fetch;
    let found = newest_first.into_iter().find(|(id, record)| {
        *id == order.backup
            || may_be_newer && record.copy == order.copy && record.number >= order.number
    });
    found.map(|(id, record)| Chosen { id, record }).ok_or_else(|| not_found(&order.backup))
}

fn whole_name(order: &v1::RestoreOrder, name: &str) -> String {
    format!("{}/{}/{name}", order.deployment, order.cluster)
}

fn load_program(policy: &BackupOrder, record: &ClosingRecord) -> Result<JobProgram, BackupError> {
    match &policy.method {
        BackupMethod::Dump(dump) if record.dump_application.as_ref() == Some(&dump.application) => {
            Ok(JobProgram {
                application: record.dump_application.clone(),
                command: dump.load.clone(),
            })
        }
        _ => {
            let message =
                "the backup is a dump, and the policy has no load command for its application";
            Err(BackupError::new(BackupCause::Command, message))
        }
    }
}

impl BackupHost {
    /// The name that a volume of a record has on this host, without deployment and cluster.
    fn name_here(&self, record: &ClosingRecord, name: &str) -> Option<String> {
        let mut id = record.volume_id(name)?;
        if let VolumeId::OfJob { slot: Slot::Host(host), .. } = &mut id
            && *host == record.host
        {
            *host = self.name.clone();
        }
        Some(id.to_string())
    }

    /// Chooses the backup unless that is done, and creates the local set for it.
    pub(super) async fn prepare(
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
            None => choose(self.backups(policy).await?, order)?,
        };
        if chosen.record.dump_application.is_some() {
            // Without the command, the volumes would be emptied in vain.
            load_program(policy, &chosen.record)?;
        }
        let folder = local.stage(&set, chosen.record.size_bytes()).await?;
        Ok((chosen, Downloads { set, folder, archives: Vec::new() }))
    }

    /// Downloads and checks the first file that is missing.
    pub(super) async fn download_next(
        &self,
        policy: &BackupOrder,
        Chosen { id, record }: &Chosen,
        downloads: &Downloads,
    ) -> Result<LocalArchive, BackupError> {
        let number = downloads.archives.len();
        let (file, archive) = record.files.iter().nth(number).ok_or_else(|| not_found(id))?;
        // Names from a repository never become paths.
        let path = downloads.folder.join(number.to_string());
        // Jobs wait for this data, so the policy's rate does not apply.
        let access = RepositoryAccess { bytes_per_second: 0, ..self.access(policy).await? };
        self.download(&access, id, file, archive, Some(&path)).await?;
        Ok(LocalArchive { archive: archive.clone(), path })
    }

    /// Exchanges the volumes that the order names.
    pub(super) async fn place(
        &self,
        policy: &BackupOrder,
        order: &v1::RestoreOrder,
        record: &ClosingRecord,
        downloads: &[LocalArchive],
    ) -> Result<(), BackupError> {
        let ordered = |name: &String| {
            // The name of a folder does not tell `+` from `/`.
            let own = self.name_here(record, name)?.replace('+', "/");
            let found = order.volumes.iter().find(|name| name.replace('+', "/") == own)?;
            Some(whole_name(order, found))
        };
        let archives = downloads.iter().filter_map(|local| {
            let volume = Some(ordered(local.archive.volume.as_ref()?)?);
            let archive = Archive { volume, ..local.archive.clone() };
            Some(LocalArchive { archive, path: local.path.clone() })
        });
        let request = PlaceRequest {
            owner: self.owner(policy),
            revision: Revision(order.id),
            archives: archives.collect(),
            emptied: record.dumped_volumes.iter().filter_map(ordered).collect(),
            overwrite: order.overwrite,
        };
        if request.archives.len() + request.emptied.len() < order.volumes.len() {
            let message = "the backup lacks one of the volumes that wait for it";
            return Err(BackupError::new(BackupCause::NotFound, message));
        }
        self.parts.local.place(&request).await
    }

    /// Waits until the dump can be loaded.
    pub(super) async fn await_job(
        &self,
        policy: &BackupOrder,
        record: &ClosingRecord,
        downloads: &[LocalArchive],
    ) -> Result<(), BackupError> {
        let (owner, program) = (self.owner(policy), load_program(policy, record)?);
        if !self.are_intact(downloads).await {
            return Err(BackupError::new(BackupCause::Disk, "the downloaded dump has changed"));
        }
        while !self.parts.local.is_ready(&owner, &program).await {
            tokio::time::sleep(READY_EVERY).await;
        }
        Ok(())
    }

    pub(super) async fn load(
        &self,
        policy: &BackupOrder,
        record: &ClosingRecord,
        downloads: &[LocalArchive],
    ) -> Result<(), BackupError> {
        let dump = downloads.iter().find(|local| local.archive.volume.is_none());
        let dump = dump.ok_or_else(|| BackupError::new(BackupCause::Damaged, "it has no dump"))?;
        self.parts.local.load(&self.owner(policy), &load_program(policy, record)?, &dump.path).await
    }
}
