//! The local archives of a simulated machine. Each operation keeps the promises of the real one, and a power cut may
//! come between any two of its steps. The pause is the guard's work, so here a copy takes one instant.

use super::{
    VolumeDisk, sites,
    volumes::{Contents, DiskVolume, names},
};
use crate::oracle::{DataSet, Write};
use agent::backups::{
    Archive, BackupError, BackupParts, CaptureMethod, CapturePass, CaptureRequest, Captured,
    DataOwner, InPlace, JobProgram, KeptData, LocalArchive, LocalBackups, Outcome, PlaceRequest,
    PutBackRequest,
};
use futures::future::{BoxFuture, ready};
use model::{BackupCause, DataMark, Digest, Revision};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::time::Instant;

/// The content of an archive or a dump.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ArchiveFile {
    pub(super) set: DataSet,
    /// `None` for a dump.
    volume: Option<String>,
    pub(super) write: Write,
    pub(super) origin: u64,
    pub(super) is_damaged: bool,
}

impl ArchiveFile {
    pub(super) fn digest(&self) -> Digest {
        let mut bytes = [0; 32];
        let hash = crate::full_stack::message_transport::hash(format!("{self:?}").as_bytes());
        bytes[..4].copy_from_slice(&hash.to_be_bytes());
        Digest(bytes)
    }
}

fn set_of(owner: &DataOwner) -> DataSet {
    (owner.deployment.clone(), owner.cluster.clone())
}

pub(super) fn kept_name(name: &str, revision: Revision) -> String {
    let (above, volume) = name.rsplit_once('/').unwrap_or_default();
    format!("{above}/replaced-{revision}-{volume}")
}

impl Contents {
    /// Removes a volume, and keeps its data for the restore of a revision if that is given.
    pub(super) fn set_aside(&mut self, name: &String, revision: Option<Revision>) {
        if let Some((old, revision)) = self.remove(name).filter(|old| old.write > 0).zip(revision) {
            let kept = DiskVolume { mark: DataMark::default(), ..old };
            self.volumes.insert(kept_name(name, revision), kept);
        }
    }
}

pub(super) fn failure(cause: BackupCause) -> BackupError {
    BackupError::new(cause, format!("simulated: {cause:?}"))
}

impl VolumeDisk {
    /// The parts for this machine's agent.
    pub(in crate::full_stack) fn backup_parts(&self) -> BackupParts {
        let (local, repositories) = (Arc::new(self.clone()), Arc::new(self.clone()));
        BackupParts { local, repositories, host_key: format!("{:064x}", self.machine) }
    }

    pub(super) fn read(&self, path: &Path) -> Result<ArchiveFile, BackupError> {
        let contents = self.contents();
        let file = path.parent().and_then(|folder| contents.archives.get(folder)?.get(path));
        file.cloned().ok_or_else(|| failure(BackupCause::Disk))
    }

    pub(super) fn store(&self, path: &Path, file: ArchiveFile) -> Result<(), BackupError> {
        self.check_room()?;
        let mut contents = self.contents();
        let set = path.parent().and_then(|folder| contents.archives.get_mut(folder));
        set.ok_or_else(|| failure(BackupCause::Disk))?.insert(path.to_owned(), file);
        Ok(())
    }

    fn check_room(&self) -> Result<(), BackupError> {
        let is_full = self.contents().full_until.is_some_and(|until| Instant::now() < until);
        if is_full { Err(failure(BackupCause::NoSpace)) } else { Ok(()) }
    }

    fn serves(&self, owner: &DataOwner) -> bool {
        self.running(&set_of(owner)).iter().any(|app| app == sites::SERVER)
    }

    fn copy(&self, request: &CaptureRequest) -> Result<Captured, BackupError> {
        self.check_room()?;
        let (set, is_dump) =
            (set_of(&request.owner), matches!(request.method, CaptureMethod::Dump(..)));
        if is_dump && !self.serves(&request.owner) {
            return Err(failure(BackupCause::NotRunning));
        }
        let mut captured = Captured { needs_dump: is_dump, ..Captured::default() };
        captured.dumped.extend(names(&set).into_iter().filter(|_| is_dump));
        for (short, name) in sites::VOLUMES.into_iter().zip(names(&set)) {
            let volume = self.contents().volumes.get(&name).copied();
            let DiskVolume { write, mark, origin, .. } =
                volume.ok_or_else(|| failure(BackupCause::VolumeMissing))?;
            captured.origins.insert(name.clone(), origin.to_string());
            if is_dump && !captured.archives.is_empty() {
                continue;
            }
            let (volume, is_empty) = ((!is_dump).then_some(name), write == 0);
            let path = Path::new(&request.set).join(if is_dump { "dump" } else { short });
            let file = ArchiveFile {
                set: set.clone(),
                volume: volume.clone(),
                write,
                origin,
                is_damaged: false,
            };
            let archive = Archive {
                volume,
                bytes: 1_000,
                is_empty,
                digest: file.digest(),
                mark,
                driver: None,
                is_folder: (request.has_folders && !is_dump).into(),
            };
            self.store(&path, file)?;
            captured.archives.push(LocalArchive { archive, path, live: None.into() });
        }
        self.note(format_args!(
            "copies {set:?} as {}: {:?}",
            request.set,
            self.read(&captured.archives[0].path)
        ));
        if request.pass == CapturePass::Last {
            self.note_copy(&set, &request.set, self.read(&captured.archives[0].path)?.write);
        }
        Ok(captured)
    }

    fn exchange(&self, request: &PlaceRequest) -> Result<(), BackupError> {
        let (set, revision) = (set_of(&request.owner), request.revision);
        let mut files = Vec::new();
        for local in &request.archives {
            let file = self.read(&local.path)?;
            if file.digest() != local.archive.digest {
                return Err(failure(BackupCause::Damaged));
            }
            files.extend(local.archive.volume.clone().map(|name| (name, file)));
        }
        if !self.running(&set).is_empty() {
            return Err(failure(BackupCause::InUse));
        }
        let (new, mut contents) = (self.new_volume(), self.contents());
        let replaced = contents.volumes.get(&names(&set)[0]).map_or(0, |volume| volume.write);
        if replaced > 0 && !request.overwrite {
            return Err(failure(BackupCause::NotEmpty));
        }
        for name in files.iter().map(|(name, _)| name).chain(&request.emptied) {
            contents.set_aside(name, Some(revision));
        }
        let mark = DataMark { revision, ..DataMark::default() };
        for (name, file) in &files {
            let volume = DiskVolume { write: file.write, mark, is_restored: true, ..new };
            contents.volumes.insert(name.clone(), volume);
            contents.register.insert(name.clone());
        }
        contents.placed.insert(set.clone(), (revision, replaced));
        drop(contents);
        self.note(format_args!(
            "places {files:?} and empties {:?} for {revision}",
            request.emptied
        ));
        if !files.is_empty() {
            self.judge_restore(&set);
        }
        Ok(())
    }

    fn return_kept(&self, request: &PutBackRequest) -> Result<(), BackupError> {
        let (set, revision) = (set_of(&request.owner), request.revision);
        let is_placed = self.contents().placed.get(&set).is_some_and(|(own, _)| *own == revision);
        let (kept, present) = match (request.data, is_placed) {
            (KeptData::Earlier(kept), false) => (kept, Some(revision)),
            (KeptData::Undo(present), true) => (revision, present),
            _ => return Ok(()),
        };
        if !self.running(&set).is_empty() {
            return Err(failure(BackupCause::InUse));
        }
        self.note(format_args!("puts {:?} back for {revision}", request.data));
        let (new, mut contents) = (self.new_volume(), self.contents());
        let is_gone = |name: &String| !contents.volumes.contains_key(&kept_name(name, kept));
        if !is_placed && request.volumes.iter().any(is_gone) {
            return Err(failure(BackupCause::VolumeMissing));
        }
        for name in &request.volumes {
            let earlier = contents.volumes.remove(&kept_name(name, kept));
            contents.set_aside(name, present);
            let Some(mut volume) = earlier else { continue };
            if !is_placed {
                volume = DiskVolume { write: volume.write, is_restored: true, ..new };
            }
            volume.mark.revision = revision;
            contents.volumes.insert(name.clone(), volume);
            contents.register.insert(name.clone());
        }
        if let Some(history) = contents.updates.get_mut(&set) {
            history.kept.remove(&kept);
        }
        if is_placed {
            contents.placed.remove(&set);
        } else {
            contents.placed.insert(set, (revision, 0));
        }
        Ok(())
    }

    /// Shows the volumes that a restore has just filled to the oracle.
    fn judge_restore(&self, set: &DataSet) {
        let contents = self.contents();
        let writes = names(set).map(|name| contents.volumes.get(&name).map_or(0, |own| own.write));
        let (order, replaced) = contents.placed.get(set).copied().unwrap_or_default();
        drop(contents);
        if self.world.has_updates {
            self.judge_return(set, writes);
        } else {
            let found = self.world.lock().oracle.restore((set, order), &writes, replaced);
            self.world.recorder.judge("data", found);
        }
        self.world.recorder.count(|figures| figures.restores += 1);
    }

    fn fill(&self, owner: &DataOwner, dump: &ArchiveFile) {
        let set = set_of(owner);
        self.note(format_args!("loads {dump:?}"));
        for name in names(&set) {
            let mut contents = self.contents();
            let Some(volume) = contents.volumes.get_mut(&name) else { continue };
            if volume.write > 0 || dump.is_damaged {
                let detail = format!("{dump:?} is loaded into {name}, which has {volume:?}");
                self.world.recorder.fail("data", detail);
            }
            (volume.write, volume.is_restored) = (dump.write, true);
        }
        self.judge_restore(&set);
    }
}

impl LocalBackups for VolumeDisk {
    fn capture<'a>(&'a self, request: &'a CaptureRequest) -> Outcome<'a, Captured> {
        Box::pin(async move {
            self.contents().archives.insert(request.set.clone().into(), [].into());
            self.step().await;
            let captured = self.copy(request);
            if captured.is_err() {
                self.contents().archives.remove(Path::new(&request.set));
            }
            self.step().await;
            captured
        })
    }

    fn stage<'a>(&'a self, set: &'a str, _bytes: u64) -> Outcome<'a, PathBuf> {
        Box::pin(async move {
            self.step().await;
            self.check_room()?;
            self.contents().archives.insert(set.into(), [].into());
            Ok(set.into())
        })
    }

    fn duplicate<'a>(&'a self, local: &'a LocalArchive, to: &'a Path) -> Outcome<'a, ()> {
        Box::pin(async move {
            self.step().await;
            self.store(to, self.read(&local.path)?)
        })
    }

    fn is_intact<'a>(&'a self, local: &'a LocalArchive) -> BoxFuture<'a, bool> {
        Box::pin(ready(
            self.read(&local.path).is_ok_and(|file| file.digest() == local.archive.digest),
        ))
    }

    fn in_place<'a>(&'a self, _: &'a LocalArchive) -> BoxFuture<'a, Option<InPlace>> {
        Box::pin(ready(None))
    }

    fn sets(&self) -> BoxFuture<'_, Vec<String>> {
        let names = self.contents().archives.keys().map(|own| own.display().to_string()).collect();
        Box::pin(ready(names))
    }

    fn discard<'a>(&'a self, set: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move { drop(self.contents().archives.remove(Path::new(set))) })
    }

    fn remove<'a>(&'a self, local: &'a LocalArchive) -> Outcome<'a, ()> {
        self.contents().archives.values_mut().for_each(|set| drop(set.remove(&local.path)));
        Box::pin(ready(Ok(())))
    }

    fn place<'a>(&'a self, request: &'a PlaceRequest) -> Outcome<'a, ()> {
        Box::pin(async move {
            let set = set_of(&request.owner);
            let starts = || self.contents().updates.get(&set).map_or(0, |own| own.now.starts);
            let starts_before = starts();
            self.step().await;
            let placed = self.contents().placed.get(&set).map(|(own, _)| *own);
            if placed != Some(request.revision) {
                self.exchange(request)?;
            }
            self.step().await;
            if starts() != starts_before {
                self.fail_data(&set, "a job has started while its volumes were exchanged");
            }
            Ok(())
        })
    }

    fn put_back<'a>(&'a self, request: &'a PutBackRequest) -> Outcome<'a, ()> {
        Box::pin(async move {
            self.step().await;
            self.return_kept(request)?;
            self.step().await;
            Ok(())
        })
    }

    fn has_files<'a>(&'a self, _: &'a DataOwner, volumes: &'a [String]) -> Outcome<'a, bool> {
        let contents = self.contents();
        let mut own = volumes.iter().filter_map(|name| contents.volumes.get(name));
        Box::pin(ready(Ok(own.any(|volume| volume.write > 0))))
    }

    fn is_ready<'a>(&'a self, owner: &'a DataOwner, _: &'a JobProgram) -> BoxFuture<'a, bool> {
        Box::pin(ready(self.serves(owner)))
    }

    fn load<'a>(
        &'a self,
        owner: &'a DataOwner,
        _: &'a JobProgram,
        dump: &'a Path,
    ) -> Outcome<'a, ()> {
        Box::pin(async move {
            let dump = self.read(dump)?;
            if !self.serves(owner) {
                return Err(failure(BackupCause::NotRunning));
            }
            self.step().await;
            if !self.serves(owner) || self.world.fails_load() {
                return Err(failure(BackupCause::Command));
            }
            self.fill(owner, &dump);
            self.step().await;
            Ok(())
        })
    }
}
