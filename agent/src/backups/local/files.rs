//! Saves the files of volumes in a set: as a copy from one instant, or by a reference to a volume in use.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, atomic::Ordering};
use std::time::Duration;

use guard::files::{boottime_ms, remove_tree};
use model::{BackupCause, DumpFiles};

use super::capture::{Source, interrupted};
use super::pause::Check;
use super::survey::{Notes, Survey};
use super::{Caller, DiskBackups, Original, PART_BYTES, measure, of_volume};
use crate::backups::{
    Archive, BackupError, CaptureMethod, CapturePass, CaptureRequest, LocalArchive,
};
use crate::volumes::archive::{self, Files};
use crate::volumes::copy::{self, REST_MS, TreeCopy};
use crate::volumes::inventory;

/// Most updates of a copy before the pause.
const UPDATES_MAX: u32 = 3;
/// After a first pass that is this quick, comparing all files again costs less than waiting for them to rest.
const QUICK_MS: u64 = 200;
/// For larger files on average, restic's list of them is too small to matter.
const SMALL_FILE_BYTES: u64 = 1 << 20;

/// The work on the volumes of one capture.
pub(super) struct Saving<'a> {
    pub(super) backups: &'a DiskBackups,
    pub(super) request: &'a CaptureRequest,
    /// All volumes of the deployment.
    pub(super) all: &'a [Source],
    pub(super) set: &'a Path,
    pub(super) caller: &'a Caller,
}

struct Checked<'a, W>(W, copy::Check<'a>);

impl<W: Write> Write for Checked<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (self.1)(bytes.len() as u64)?;
        self.0.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[expect(clippy::disallowed_methods, reason = "it waits for time to pass, on a thread of its own")]
fn wait_for_rest(since_ms: u64) {
    let until_ms = since_ms + REST_MS.unsigned_abs() + 20;
    std::thread::sleep(Duration::from_millis(until_ms.saturating_sub(boottime_ms())));
}

impl Saving<'_> {
    fn is_live(&self) -> bool {
        matches!(self.request.method, CaptureMethod::Live | CaptureMethod::Dump(_, DumpFiles::Live))
    }

    /// Returns the archives of these volumes, and the length of the pause.
    pub(super) fn save(
        &self,
        sources: &[&Source],
    ) -> Result<(Vec<LocalArchive>, u64), BackupError> {
        if self.request.pass != CapturePass::Whole {
            return self.save_pass(sources);
        }
        let (mut archives, mut copied, mut bytes) = (Vec::new(), Vec::new(), 0_u64);
        let can_clone = copy::can_clone(self.set);
        for source in sources.iter().copied() {
            let survey = self.on(source, &mut |_| Ok(()), |_| Survey::of(&source.folder))?;
            let is_in_place = self.is_live() && self.request.has_folders && !survey.has_mounts;
            if is_in_place && restic::can_read_in_place(&source.folder) {
                archives.push(self.refer_to(source, survey)?);
                continue;
            }
            let mut size = if can_clone { 0 } else { survey.bytes };
            if !self.request.has_folders {
                size = self.on(source, &mut |_| Ok(()), |_| archive::size(&source.folder))?;
            }
            bytes = bytes.saturating_add(size);
            copied.push(source);
        }
        self.backups.check_space(bytes, 0)?;
        let new = |source: &&Source| {
            TreeCopy::new(source.folder.clone(), self.copy_of(source), can_clone)
        };
        let mut copies = Vec::from_iter(copied.iter().map(new));
        let mut paused_ms = 0;
        if !self.is_live() && !copied.is_empty() {
            paused_ms = self.copy_one_instant(&copied, &mut copies)?;
        } else if self.request.has_folders {
            self.update(&copied, &mut copies, &mut |_| Ok(()))?;
        }
        for (source, copy) in copied.into_iter().zip(copies) {
            let is_folder = self.request.has_folders;
            archives.push(if is_folder { self.keep(source, copy)? } else { self.pack(source)? });
        }
        self.check_sources()?;
        Ok((archives, paused_ms))
    }

    /// Like [`Self::save`], in two passes. Jobs are down during the last one, so it only takes the changes.
    fn save_pass(&self, sources: &[&Source]) -> Result<(Vec<LocalArchive>, u64), BackupError> {
        let (can_clone, drafts) = (copy::can_clone(self.set), &self.backups.drafts);
        let (mut copies, mut bytes) = (Vec::new(), 0_u64);
        self.remove_all_but(sources)?;
        for source in sources {
            let draft = storage::lock(drafts).remove(&self.copy_of(source));
            if draft.is_none() && !can_clone {
                let survey = self.on(source, &mut |_| Ok(()), |_| Survey::of(&source.folder))?;
                let taken_over = Survey::of(&self.copy_of(source)).map_or(0, |own| own.bytes);
                bytes = bytes.saturating_add(survey.bytes.saturating_sub(taken_over));
            }
            let new = || TreeCopy::new(source.folder.clone(), self.copy_of(source), can_clone);
            copies.push(draft.unwrap_or_else(new));
        }
        self.check_limits(bytes, 0)?;
        self.backups.check_space(bytes, 0)?;
        if self.request.pass == CapturePass::First {
            if self.is_live() || self.request.is_requested {
                // The writers that rule out a pause may be those that stop before the last pass.
                self.catch_up(sources, &mut copies)?;
            } else {
                self.prepare_pause(sources, &mut copies)?;
            }
            let paths = sources.iter().map(|source| self.copy_of(source));
            storage::lock(drafts).extend(paths.zip(copies));
            return Ok((Vec::new(), 0));
        }
        let paused_ms = if self.is_live() {
            self.update(sources, &mut copies, &mut |_| Ok(())).map(|_| 0)?
        } else {
            let bytes = self.backups.check_may_pause(self.request, sources)?;
            self.update_paused((sources, bytes), &mut copies)?
        };
        let kept = sources.iter().zip(copies).map(|(source, copy)| self.keep(source, copy));
        let archives = kept.collect::<Result<Vec<_>, _>>()?;
        self.check_sources().map(|()| (archives, paused_ms))
    }

    /// Removes what an earlier copy or pass has left of other volumes.
    fn remove_all_but(&self, sources: &[&Source]) -> io::Result<()> {
        for entry in fs::read_dir(self.set)? {
            let path = entry?.path();
            if sources.iter().all(|source| self.copy_of(source) != path) {
                copy::remove(&path)?;
            }
        }
        Ok(())
    }

    /// Fails if a first pass that has written some bytes, and needs room for more, is over its limits.
    fn check_limits(&self, more: u64, written: u64) -> Result<(), BackupError> {
        let is_first = self.request.pass == CapturePass::First;
        let Some(bytes_max) = self.request.bytes_max.filter(|_| is_first) else { return Ok(()) };
        // As for `df`, blocks that only root may use are neither free nor a part of the disk.
        let disk = rustix::fs::statvfs(self.set).map_err(io::Error::from)?;
        let used = disk.f_blocks.saturating_sub(disk.f_bfree);
        let [used, free] = [used, disk.f_bavail].map(|blocks| blocks.saturating_mul(disk.f_frsize));
        let excess = if more.saturating_add(written) > bytes_max {
            format!("write more than {} GiB", bytes_max >> 30)
        } else if free.saturating_sub(more) < used.saturating_add(free) / 5 {
            "leave less than a fifth of the disk free".to_owned()
        } else {
            return Ok(());
        };
        let message = format!(
            "it would {excess}; a backup policy or `beforeUpdate: required` in the strategy lifts that limit"
        );
        Err(BackupError::new(BackupCause::OverLimit, message))
    }

    fn copy_of(&self, source: &Source) -> PathBuf {
        self.set.join(&source.name)
    }

    fn check_sources(&self) -> Result<(), BackupError> {
        if self.backups.sources(self.request)? != self.all {
            return Err(interrupted("a volume was created, replaced or deleted during the copy"));
        }
        Ok(())
    }

    /// Does work on a volume, as long as the caller waits, the disk has room, and `check` agrees.
    fn on<T>(
        &self,
        source: &Source,
        check: Check<'_>,
        work: impl FnOnce(copy::Check<'_>) -> io::Result<T>,
    ) -> Result<T, BackupError> {
        let (mut refusal, mut written) = (None, 0);
        let result = work(&mut |bytes| {
            let room = || if bytes > 0 { self.backups.check_space(bytes, written) } else { Ok(()) };
            let checked = self.caller.check().and_then(|()| check(bytes)).and_then(|()| room());
            written += bytes;
            checked.map_err(|error| io::Error::other(refusal.insert(error).clone()))
        });
        result.map_err(|error| refusal.unwrap_or_else(|| of_volume(&source.key, error.into())))
    }

    /// Returns whether all files were at rest.
    fn update(
        &self,
        sources: &[&Source],
        copies: &mut [TreeCopy],
        check: Check<'_>,
    ) -> Result<bool, BackupError> {
        let mut is_quiet = true;
        let counts = Vec::from_iter(copies.iter().map(|copy| copy.written.clone()));
        let mut check = |bytes: u64| {
            if bytes > 0 {
                self.check_limits(0, counts.iter().map(|own| own.load(Ordering::Relaxed)).sum())?;
            }
            check(bytes)
        };
        for (source, copy) in sources.iter().zip(copies) {
            is_quiet &= self.on(source, &mut check, |check| copy.update(check))?;
        }
        Ok(is_quiet)
    }

    pub(super) fn copy_one_instant(
        &self,
        sources: &[&Source],
        copies: &mut [TreeCopy],
    ) -> Result<u64, BackupError> {
        let bytes = self.prepare_pause(sources, copies)?;
        self.update_paused((sources, bytes), copies)
    }

    /// Updates the copies, and fails if a pause would be in vain. Returns the size of the sources.
    fn prepare_pause(
        &self,
        sources: &[&Source],
        copies: &mut [TreeCopy],
    ) -> Result<u64, BackupError> {
        let bytes = self.backups.check_may_pause(self.request, sources)?;
        if !self.catch_up(sources, copies)? {
            return Err(self.backups.too_large(bytes));
        }
        Ok(bytes)
    }

    /// Updates the copies while the jobs run. Returns whether the last changes may fit into a pause.
    fn catch_up(&self, sources: &[&Source], copies: &mut [TreeCopy]) -> Result<bool, BackupError> {
        let backups = self.backups;
        for number in 1..=UPDATES_MAX {
            let (flushed_ms, mut has_times) = (boottime_ms(), true);
            for copy in copies.iter_mut() {
                has_times &= copy.flush()?;
            }
            let began_ms = boottime_ms();
            let is_quiet = self.update(sources, copies, &mut |_| Ok(()))?;
            let took_ms = boottime_ms() - began_ms;
            // The first update writes everything, so only a later one foretells the pause.
            if number == UPDATES_MAX && took_ms > 2 * backups.pause_ms_max {
                return Ok(false);
            } else if (is_quiet || number > 1) && took_ms < backups.pause_ms_max.min(1_000)
                || self.request.pass == CapturePass::First && took_ms < QUICK_MS
            {
                break;
            } else if number == 1 && has_times && !is_quiet {
                wait_for_rest(flushed_ms);
            }
        }
        Ok(true)
    }

    fn update_paused(
        &self,
        (sources, bytes): (&[&Source], u64),
        copies: &mut [TreeCopy],
    ) -> Result<u64, BackupError> {
        self.backups.while_paused(self.request, (sources, bytes), &mut |check| {
            self.update(sources, copies, check).and_then(|_| self.check_sources())
        })
    }

    fn describe(
        &self,
        source: &Source,
        path: PathBuf,
        (bytes, digest): (u64, model::Digest),
    ) -> LocalArchive {
        let (store, key) = (&self.backups.store, &source.key);
        let archive = Archive {
            volume: Some(key.to_string()),
            bytes,
            is_empty: !if key.id.is_data_folder() {
                inventory::has_files(store.root(), key)
            } else {
                inventory::has_other_files(&source.folder, &Default::default())
            },
            digest,
            mark: store.mark(key).unwrap_or_default(),
            driver: self.backups.driver_of(key, &source.folder),
            is_folder: self.request.has_folders.into(),
        };
        LocalArchive { archive, path, live: None.into() }
    }

    fn write_notes(
        &self,
        source: &Source,
        mut notes: Notes,
        archive: &Path,
    ) -> Result<(), BackupError> {
        self.backups.add_definitions(&mut notes, &[&source.key])?;
        Ok(notes.write_beside(archive)?)
    }

    fn refer_to(&self, source: &Source, survey: Survey) -> Result<LocalArchive, BackupError> {
        fs::create_dir(self.copy_of(source))?;
        self.write_notes(source, survey.notes, &self.copy_of(source))?;
        let local = self.describe(source, self.copy_of(source), (survey.bytes, Archive::UNKNOWN));
        Ok(LocalArchive {
            live: Some((source.folder.clone(), source.origin.clone())).into(),
            ..local
        })
    }

    fn keep(&self, source: &Source, copy: TreeCopy) -> Result<LocalArchive, BackupError> {
        let (path, volume) = (self.copy_of(source), source.folder.clone());
        let mut survey = Survey::of(&path)?;
        self.write_notes(source, std::mem::take(&mut survey.notes), &path)?;
        if self.request.pass == CapturePass::Whole
            && survey.bytes / survey.entries.max(1) <= SMALL_FILE_BYTES
            && restic::can_read_in_place(&volume)
        {
            let original = Arc::new(Original { volume, stamps: copy.into_stamps() });
            storage::lock(&self.backups.originals).insert(path.clone(), original);
        }
        Ok(self.describe(source, path, (survey.bytes, survey.digest())))
    }

    fn pack(&self, source: &Source) -> Result<LocalArchive, BackupError> {
        let (copy, path) = (self.copy_of(source), self.set.join(format!("{}.tar", source.name)));
        let (from, files) = if self.is_live() {
            (source.folder.clone(), Files::Keep)
        } else {
            (copy.clone(), Files::Consume)
        };
        self.on(source, &mut |_| Ok(()), |check| {
            let to = BufWriter::with_capacity(PART_BYTES, Checked(File::create(&path)?, check));
            archive::write(&[(".".into(), from)], to, files).map(drop)
        })?;
        remove_tree(&copy)?;
        if source.key.id.claim().is_some() {
            self.write_notes(source, Notes::default(), &path)?;
        }
        let measured = measure(&path, self.caller)?;
        Ok(self.describe(source, path, measured))
    }
}
