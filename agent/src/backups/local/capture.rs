//! Chooses the volumes of a capture, and completes its set.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use model::{BackupCause, DriverKind, DumpFiles, VolumeKey};

use super::command::{Dump, Server};
use super::files::Saving;
use super::survey::Notes;
use super::{Caller, DiskBackups, VolumeFilter, key_of, measure, of_volume};
use crate::backups::{Archive, BackupError, CaptureMethod, CaptureRequest, Captured, LocalArchive};
use crate::volumes::VolumeError;
use crate::volumes::host_folder::without_included;
use crate::volumes::layout::{FolderInfo, JobFolders};

/// Most bytes of an archive's name, without its end.
const NAME_BYTES_MAX: usize = 200;

/// A volume to copy.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Source {
    pub(super) key: VolumeKey,
    pub(super) folder: PathBuf,
    /// See [`origin_of`].
    pub(super) origin: String,
    /// Its name in a set, which people recognise in the repository.
    pub(super) name: String,
}

/// Identifies a folder, whatever its name is.
pub(super) fn origin_of(folder: &Path) -> io::Result<String> {
    let found = fs::symlink_metadata(folder)?;
    if !found.is_dir() {
        // Its archive would have the link, and none of the data.
        return Err(io::Error::other(format!("{} is not a folder", folder.display())));
    }
    // Some file systems number their inodes anew at each boot, and others keep no time of birth.
    let born = found.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let born = born.map(|time| time.as_nanos()).filter(|nanos| *nanos > 0);
    Ok(born.unwrap_or_else(|| found.ino().into()).to_string())
}

pub(super) fn interrupted(message: impl Into<String>) -> BackupError {
    BackupError::new(BackupCause::Interrupted, message)
}

impl DiskBackups {
    /// The same for copies of some volumes. Their failures delay no backup.
    pub(crate) fn limited_to(&self, only: VolumeFilter) -> Self {
        Self { only: Some(only), setbacks: Default::default(), ..self.clone() }
    }

    /// Adds the archives of the volumes to a set, and makes it durable.
    pub(super) fn complete_set(
        &self,
        request: &CaptureRequest,
        dump: Option<Dump>,
        set: &Path,
        caller: &Caller,
    ) -> Result<Captured, BackupError> {
        let all = self.sources(request)?;
        if all.is_empty() && dump.is_none() {
            let message = "the deployment has no volume on this host";
            return Err(BackupError::new(BackupCause::NoVolumes, message));
        }
        let jobs = self.store.prepared(&self.cluster(&request.owner))?;
        let is_dumped =
            |source: &&Source| dump.as_ref().is_some_and(|dump| dump.covers(&source.key, &jobs));
        let (dumped, others): (Vec<&Source>, Vec<&Source>) = all.iter().partition(is_dumped);
        let folders = Vec::from_iter(all.iter().filter_map(|source| source.key.id.host_folder()));
        let files = match (&dump, &request.method) {
            // An agent of 0.16 would load this dump on top of the files.
            (Some(dump), _) if !request.has_folders && dump.may_have_other_data(&folders) => {
                DumpFiles::Omitted
            }
            (Some(_), CaptureMethod::Dump(_, files)) => *files,
            _ => DumpFiles::Paused,
        };
        // Files that do not fit must not cost the dump.
        let mut choices = vec![Vec::from_iter(&all), others, Vec::new()];
        choices.drain(..usize::from(files == DumpFiles::Omitted));
        choices.dedup();
        let (saving, mut captured) =
            (Saving { backups: self, request, all: &all, set, caller }, Captured::default());
        for sources in choices {
            match saving.save(&sources) {
                Err(error)
                    if dump.is_some()
                        && !sources.is_empty()
                        && error.cause != BackupCause::Interrupted =>
                {
                    captured.omission.get_or_insert(error);
                    self.remove_volumes_from(set)?;
                }
                saved => {
                    (captured.archives, captured.paused_ms) = saved?;
                    break;
                }
            }
        }
        if let Some(dump) = dump {
            let has_files = files == DumpFiles::Paused && captured.omission.is_none();
            let has_folder = |Source { key, .. }: &Source| {
                key.id.host_folder().is_some()
                    && matches!(&dump.server, Server::Job(job) if job.writes(&key.id))
            };
            let has_data = !dumped.is_empty() || all.iter().any(has_folder);
            captured.needs_dump = !has_files || !has_data || dump.may_have_other_data(&folders);
            captured.dumped = dumped.iter().map(|source| source.key.to_string()).collect();
            captured.archives.insert(0, self.describe_dump(dump.path, &dumped, caller)?);
        }
        nix::unistd::syncfs(File::open(set)?).map_err(io::Error::from)?;
        captured.origins =
            all.into_iter().map(|source| (source.key.to_string(), source.origin)).collect();
        Ok(captured)
    }

    fn remove_volumes_from(&self, set: &Path) -> io::Result<()> {
        storage::lock(&self.originals).retain(|copy, _| !copy.starts_with(set));
        for entry in fs::read_dir(set)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                guard::files::remove_tree(&entry.path())?;
            } else if entry.file_name() != Dump::FILE {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    fn describe_dump(
        &self,
        path: PathBuf,
        dumped: &[&Source],
        caller: &Caller,
    ) -> Result<LocalArchive, BackupError> {
        let marks = dumped.iter().filter_map(|source| self.store.mark(&source.key));
        let mark = marks.max_by_key(|mark| mark.revision).unwrap_or_default();
        let ((bytes, digest), is_folder) = (measure(&path, caller)?, false.into());
        // The backup may lack the files of these claims, and a new machine has to create them nevertheless.
        let mut notes = Notes::default();
        self.add_definitions(&mut notes, &Vec::from_iter(dumped.iter().map(|source| &source.key)))?;
        let driver = (!notes.claims.is_empty()).then_some(DriverKind::Helm);
        if driver.is_some() {
            notes.write_beside(&path)?;
        }
        let archive =
            Archive { volume: None, bytes, is_empty: false, digest, mark, driver, is_folder };
        Ok(LocalArchive { archive, path, live: None.into() })
    }

    /// The volumes of the deployment, without the data that restores have replaced.
    pub(super) fn sources(&self, request: &CaptureRequest) -> Result<Vec<Source>, BackupError> {
        let (store, owner) = (&self.store, &request.owner);
        store.settle(&self.cluster(owner))?;
        let listed = store.list(&owner.tenant, &BTreeMap::new());
        let mut keys: BTreeSet<VolumeKey> =
            listed.iter().filter_map(|name| key_of(owner, name).ok()).collect();
        let mut claims = self.claims_of(owner);
        claims.retain(|claim| claim.folder.as_ref().is_some_and(|folder| folder.exists()));
        keys.extend(claims.into_iter().map(|claim| claim.key));
        for name in &request.required {
            let key = key_of(owner, name)?;
            // Control also lists the volume of a job that has never started.
            if key.id.host_folder().is_some()
                || key.id.claim().is_some()
                || store.has_had(&key)?
                || !matches!(self.source(&key), Err(VolumeError::Missing))
            {
                keys.insert(key);
            }
        }
        // A job that has started on such data has left a mark.
        keys.retain(|key| !key.id.is_replaced() || store.mark(key).is_some());
        keys.retain(|key| self.only.as_ref().is_none_or(|is_wanted| is_wanted(&key.id)));
        let mut all = Vec::<Source>::new();
        for key in without_included(&keys) {
            let mut source = self.source(&key).map_err(|error| of_volume(&key, error))?;
            let is_taken =
                source.name == Dump::FILE && matches!(request.method, CaptureMethod::Dump(..));
            if is_taken || all.iter().any(|other| other.name == source.name) {
                source.name = format!("{}.{}", source.name, all.len());
            }
            all.push(source);
        }
        Ok(all)
    }

    fn source(&self, key: &VolumeKey) -> Result<Source, VolumeError> {
        self.store.check_disk_of(key)?;
        let folder = match key.id.host_folder() {
            Some(path) => Some(self.store.host_folder(path)?),
            None => self.store.files_of(key)?,
        };
        let folder = folder.filter(|folder| folder.exists()).ok_or(VolumeError::Missing)?;
        let is_odd = |c: char| !c.is_ascii_alphanumeric() && c != '-';
        let mut name = key.id.to_string().replace(is_odd, "_");
        name.truncate(NAME_BYTES_MAX);
        Ok(Source { key: key.clone(), origin: origin_of(&folder)?, folder, name })
    }

    /// The driver of the job that owns a data folder, which decides where that lies.
    pub(super) fn driver_of(&self, key: &VolumeKey, folder: &Path) -> Option<DriverKind> {
        if key.id.claim().is_some() {
            return Some(DriverKind::Helm);
        }
        let job =
            JobFolders::of_volume(self.store.root(), key).filter(|_| key.id.is_data_folder())?;
        let current = || FolderInfo::guessed(job.current().as_deref().unwrap_or(folder));
        let is_container = job.info().unwrap_or_else(current).container;
        Some(if is_container { DriverKind::Container } else { DriverKind::Exec })
    }
}
