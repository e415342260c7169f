//! Copies the volumes of a deployment into archives.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use model::{BackupCause, DataMark, DriverKind, VolumeKey};

use super::command::Dump;
use super::{Caller, DiskBackups, PART_BYTES, key_of, measure, of_volume};
use crate::backups::{Archive, BackupError, CaptureMethod, CaptureRequest, Captured, LocalArchive};
use crate::volumes::layout::{self, FolderInfo, JobFolders};
use crate::volumes::{VolumeError, archive, inventory, sync_above};

/// Most bytes of an archive's name, without its end.
const NAME_BYTES_MAX: usize = 200;

/// A volume to copy.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Source {
    pub(super) key: VolumeKey,
    folder: PathBuf,
    /// Identifies the folder, whatever its name is.
    origin: String,
}

/// Decides before each write whether the copy goes on.
pub(super) type Check<'a> = &'a mut dyn FnMut(u64) -> Result<(), BackupError>;

struct Checked<'a, W> {
    to: W,
    check: Check<'a>,
    refusal: Option<BackupError>,
}

impl<W: Write> Write for Checked<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Err(refusal) = (self.check)(bytes.len() as u64) {
            return Err(io::Error::other(self.refusal.get_or_insert(refusal).clone()));
        }
        self.to.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

impl Source {
    /// Writes the volume's archive.
    pub(super) fn pack(&self, to: impl Write, check: Check<'_>) -> Result<(), BackupError> {
        let mut checked = Checked { to, check, refusal: None };
        let buffered = BufWriter::with_capacity(PART_BYTES, &mut checked);
        let packed = archive::write(&[(".".into(), self.folder.clone())], buffered).map(drop);
        packed
            .map_err(|error| checked.refusal.unwrap_or_else(|| of_volume(&self.key, error.into())))
    }
}

pub(super) fn interrupted(message: impl Into<String>) -> BackupError {
    BackupError::new(BackupCause::Interrupted, message)
}

impl DiskBackups {
    /// Adds the archives of the volumes that no dump stands for to a set, and makes it durable.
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
        // The files that another application writes are not in the dump, even if its job may write them too.
        let jobs = self.store.prepared(&self.cluster(&request.owner))?;
        let is_dumped = |Source { key, .. }: &&Source| {
            let mut writers = jobs.iter().filter(|job| !job.spec.is_task() && job.writes(&key.id));
            dump.as_ref().is_some_and(|Dump { job, .. }| {
                job.writes(&key.id) && writers.all(|own| own.key.application == job.key.application)
            })
        };
        let (dumped, sources): (Vec<&Source>, Vec<&Source>) = all.iter().partition(is_dumped);
        let mut bytes = 0_u64;
        for Source { key, folder, .. } in &sources {
            let size = archive::size(folder).map_err(|error| of_volume(key, error.into()))?;
            bytes = bytes.saturating_add(size);
        }
        self.check_space(bytes, 0)?;
        let (paths, mut written) = (paths_in(set, &sources), 0);
        let mut are_empty = Vec::new();
        let mut copy = |check: Check<'_>| {
            for (source, path) in sources.iter().zip(&paths) {
                are_empty.push(!inventory::has_files(self.store.root(), &source.key));
                source.pack(File::create(path)?, &mut |more| {
                    caller.check().and_then(|()| check(more))?;
                    self.check_space(more, written).map(|()| written += more)
                })?;
            }
            if self.sources(request)? != all {
                return Err(interrupted(
                    "a volume was created, replaced or deleted during the copy",
                ));
            }
            Ok(())
        };
        let paused_ms = if request.method == CaptureMethod::Live || sources.is_empty() {
            copy(&mut |_| Ok(())).map(|()| 0)?
        } else {
            self.while_paused(request, (&sources, bytes), caller, &mut copy)?
        };
        let mut archives = Vec::new();
        if let Some(dump) = dump {
            let marks = dumped.iter().filter_map(|source| self.store.mark(&source.key));
            let mark = marks.max_by_key(|mark| mark.revision).unwrap_or_default();
            archives.push(finish(dump.path, mark, caller)?);
        }
        for ((Source { key, folder, .. }, path), is_empty) in
            sources.iter().copied().zip(paths).zip(are_empty)
        {
            let mut local = finish(path, self.store.mark(key).unwrap_or_default(), caller)?;
            let (volume, driver) = (Some(key.to_string()), self.driver_of(key, folder));
            local.archive = Archive { volume, is_empty, driver, ..local.archive };
            archives.push(local);
        }
        File::open(set)?.sync_all().and_then(|()| sync_above(set, self.store.root()))?;
        let origins = all.into_iter().map(|source| (source.key.to_string(), source.origin));
        Ok(Captured { archives, origins: origins.collect(), paused_ms })
    }

    /// The volumes of the deployment, without the data that restores have replaced.
    fn sources(&self, request: &CaptureRequest) -> Result<Vec<Source>, BackupError> {
        let (store, owner) = (&self.store, &request.owner);
        store.settle(&self.cluster(owner))?;
        let listed = store.list(&owner.tenant, &BTreeMap::new());
        let mut keys: BTreeSet<VolumeKey> =
            listed.iter().filter_map(|name| key_of(owner, name).ok()).collect();
        for name in &request.required {
            let key = key_of(owner, name)?;
            // Control also lists the volume of a job that has never started.
            if store.has_had(&key)? || !matches!(self.source(&key), Err(VolumeError::Missing)) {
                keys.insert(key);
            }
        }
        keys.into_iter()
            // A job that has started on such data has left a mark.
            .filter(|key| !key.id.is_replaced() || store.mark(key).is_some())
            .map(|key| self.source(&key).map_err(|error| of_volume(&key, error)))
            .collect()
    }

    fn source(&self, key: &VolumeKey) -> Result<Source, VolumeError> {
        self.store.check_disk_of(key)?;
        let folder = layout::folder_of(self.store.root(), key).filter(|folder| folder.exists());
        let folder = folder.ok_or(VolumeError::Missing)?;
        let found = fs::symlink_metadata(&folder)?;
        if !found.is_dir() {
            // Its archive would have the link, and none of the data.
            return Err(io::Error::other(format!("{} is not a folder", folder.display())).into());
        }
        // Some file systems number their inodes anew at each boot, and others keep no time of birth.
        let born = found.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let born = born.map(|time| time.as_nanos()).filter(|nanos| *nanos > 0);
        let origin = born.unwrap_or_else(|| found.ino().into()).to_string();
        Ok(Source { key: key.clone(), folder, origin })
    }

    /// The driver of the job that owns a data folder, which decides where that lies.
    fn driver_of(&self, key: &VolumeKey, folder: &Path) -> Option<DriverKind> {
        let job =
            JobFolders::of_volume(self.store.root(), key).filter(|_| key.id.is_data_folder())?;
        let current = || FolderInfo::guessed(job.current().as_deref().unwrap_or(folder));
        let is_container = job.info().unwrap_or_else(current).container;
        Some(if is_container { DriverKind::Container } else { DriverKind::Exec })
    }
}

/// A file for each volume, with a name that people recognise in the repository.
fn paths_in(set: &Path, sources: &[&Source]) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for source in sources {
        let is_odd = |c: char| !c.is_ascii_alphanumeric() && c != '-';
        let mut name = source.key.id.to_string().replace(is_odd, "_");
        name.truncate(NAME_BYTES_MAX);
        let path = set.join(format!("{name}.tar"));
        let is_taken = paths.contains(&path);
        paths.push(if is_taken { set.join(format!("{name}.{}.tar", paths.len())) } else { path });
    }
    paths
}

/// Makes a file durable, and describes it as a dump.
fn finish(path: PathBuf, mark: DataMark, caller: &Caller) -> Result<LocalArchive, BackupError> {
    File::open(&path)?.sync_all()?;
    let (bytes, digest) = measure(&path, caller)?;
    let archive = Archive { volume: None, bytes, is_empty: false, digest, mark, driver: None };
    Ok(LocalArchive { archive, path })
}
