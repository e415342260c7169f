//! A copy of a volume that follows its changes, so that jobs need to be paused only for the last of them.
//!
//! An update skips each file whose times are unchanged. Writes through `mmap` change the times only when they meet a page
//! that is on the disk already. So the times count only for files that had been at rest before the last [`TreeCopy::flush`],
//! and never on file systems such as tmpfs. All other files are compared.

mod contents;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Arc, atomic::AtomicU64};

use guard::files::{remove_tree, removed};
use nix::sys::stat::Mode;
use nix::sys::statfs::{self, statfs};
use nix::time::{ClockId, clock_gettime};

pub(crate) use self::contents::{can_clone, data_bytes};
pub(super) use self::contents::{next_data, read};
use super::properties::Properties;
use super::walk::{Entry, open, walk_and_return};

/// A file is at rest after this long. Some file systems keep only seconds, and a write ends later than its time says.
pub(crate) const REST_MS: i64 = 2_000;

/// Decides before each step, which writes about these bytes, whether the copy goes on.
pub(crate) type Check<'a> = &'a mut dyn FnMut(u64) -> io::Result<()>;

/// The stamps of the files and folders that were at rest when they were copied. That of a folder covers all below it.
#[derive(Default)]
pub(crate) struct Stamps(BTreeSet<u64>);

pub(crate) struct TreeCopy {
    from: PathBuf,
    to: PathBuf,
    can_clone: bool,
    flushed: Flush,
    stamps: Stamps,
    /// The bytes that it has written to files, for the check of an update to read.
    pub(crate) written: Arc<AtomicU64>,
}

/// The time and the device of a flush; `None` while the times of files prove nothing.
#[derive(Clone, Copy, Default)]
pub(crate) struct Flush(Option<(i64, u64)>);

impl Flush {
    /// Writes a volume's changed pages to the disk, so that each later write changes the times of its file, if the file
    /// system promises that.
    pub(crate) fn of(volume: &Path) -> io::Result<Self> {
        let known = [
            statfs::EXT4_SUPER_MAGIC,
            statfs::FsType(0x5846_5342), // XFS
            statfs::BTRFS_SUPER_MAGIC,
            statfs::F2FS_SUPER_MAGIC,
        ];
        if !known.contains(&statfs(volume)?.filesystem_type()) {
            return Ok(Self(None));
        }
        let (began_ms, folder) = (now_ms()?, File::open(volume)?);
        nix::unistd::syncfs(&folder)?;
        Ok(Self(Some((began_ms, folder.metadata()?.dev()))))
    }

    pub(crate) fn is_at_rest(self, found: &Metadata) -> bool {
        let changed_ms = found.ctime().saturating_mul(1_000) + found.ctime_nsec() / 1_000_000;
        self.0.is_some_and(|(flushed_ms, device)| {
            // A machine without a battery may have booted into the past.
            let is_ahead = || now_ms().is_ok_and(|now_ms| changed_ms > now_ms + REST_MS);
            found.dev() == device && (changed_ms < flushed_ms - REST_MS || is_ahead())
        })
    }
}

pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

pub(super) fn stamp(Entry { path, found, .. }: &Entry<'_>) -> u64 {
    let times = [found.ctime(), found.ctime_nsec(), found.mtime(), found.mtime_nsec()];
    hash((path, [found.dev(), found.ino(), found.len()], found.mode(), times))
}

fn now_ms() -> io::Result<i64> {
    let now = std::time::Duration::from(clock_gettime(ClockId::CLOCK_REALTIME)?);
    i64::try_from(now.as_millis()).map_err(io::Error::other)
}

/// The stamps of the folders that a walk is in; `None` for one with an entry that has none.
#[derive(Default)]
struct OpenFolders(Vec<Option<u64>>);

impl OpenFolders {
    /// Returns the stamp of a folder at the visit after its entries.
    fn add(&mut self, entry: &Entry<'_>, is_at_rest: bool) -> Option<u64> {
        // A file with several names may have one in a folder that has changed.
        let is_plain = entry.has_data() && (entry.found.is_dir() || entry.found.nlink() == 1);
        let mut stamp = (is_at_rest && is_plain).then(|| stamp(entry));
        if entry.children.is_some() {
            stamp = self.0.pop()?;
        } else if entry.found.is_dir() {
            self.0.push(stamp);
            return None;
        }
        if let Some(above) = self.0.last_mut() {
            *above = above.zip(stamp).map(hash);
        }
        entry.children.and(stamp)
    }
}

impl Stamps {
    /// The highest folders of a volume that are still the same as in its copy.
    pub(crate) fn unchanged_folders(&self, volume: &Path) -> io::Result<Vec<PathBuf>> {
        let (mut open, mut all) = (OpenFolders::default(), Vec::<PathBuf>::new());
        walk_and_return(Path::new(""), volume, &mut |entry| {
            if open.add(entry, true).is_some_and(|stamp| self.0.contains(&stamp)) {
                while all.pop_if(|below| below.starts_with(entry.path)).is_some() {}
                all.push(entry.path.to_owned());
            }
            Ok(())
        })?;
        Ok(all)
    }
}

impl TreeCopy {
    /// A copy that has no files yet. Nobody else may write below `to`.
    pub(crate) fn new(from: PathBuf, to: PathBuf, can_clone: bool) -> Self {
        Self {
            from,
            to,
            can_clone,
            flushed: Flush::default(),
            stamps: Stamps::default(),
            written: Arc::default(),
        }
    }

    pub(crate) fn into_stamps(self) -> Stamps {
        self.stamps
    }

    /// See [`Flush::of`]. Returns whether the times of files count.
    pub(crate) fn flush(&mut self) -> io::Result<bool> {
        self.flushed = Flush::of(&self.from)?;
        Ok(self.flushed.0.is_some())
    }

    /// Makes the copy equal to the volume, if that does not change meanwhile. Returns whether all was at rest.
    pub(crate) fn update(&mut self, check: Check<'_>) -> io::Result<bool> {
        let (before, mut stamps) = (std::mem::take(&mut self.stamps).0, BTreeSet::new());
        let (mut open, mut linked, mut is_quiet) =
            (OpenFolders::default(), BTreeMap::<_, PathBuf>::new(), true);
        walk_and_return(Path::new(""), &self.from, &mut |entry| {
            let (found, to) = (entry.found, self.to.join(entry.path));
            let is_at_rest = self.flushed.is_at_rest(found);
            is_quiet &= is_at_rest;
            stamps.extend(open.add(entry, is_at_rest));
            check(0)?;
            if found.is_dir() {
                return update_folder(entry, &to);
            } else if let Some(first) = linked.get(&(found.dev(), found.ino())) {
                return update_link(first, &to);
            } else if !before.contains(&stamp(entry)) {
                self.update_file(entry, &to, check)?;
            }
            stamps.extend(is_at_rest.then(|| stamp(entry)));
            if found.nlink() > 1 && entry.has_data() {
                linked.insert((found.dev(), found.ino()), to);
            }
            Ok(())
        })?;
        self.stamps = Stamps(stamps);
        Ok(is_quiet)
    }

    fn update_file(&self, entry: &Entry<'_>, to: &Path, check: Check<'_>) -> io::Result<()> {
        let Entry { at, found, .. } = entry;
        if found.is_file() {
            let from = open(at, 0)?;
            if from.metadata().is_ok_and(|now| now.ino() != found.ino()) {
                return Err(ErrorKind::NotFound.into());
            }
            // Its other names may belong to another file by now.
            let is_alone =
                fs::symlink_metadata(to).is_ok_and(|old| old.is_file() && old.nlink() == 1);
            let old = is_alone.then(|| File::options().read(true).write(true).open(to).ok());
            let copy =
                old.flatten().map_or_else(|| remove(to).and_then(|()| File::create_new(to)), Ok)?;
            contents::update((&from, found.len()), &copy, (self.can_clone, &self.written), check)?;
        } else if found.is_symlink() {
            remove(to)?;
            // It fails if the link has become a file.
            symlink(fs::read_link(at).map_err(|_| ErrorKind::NotFound)?, to)?;
        } else if entry.has_data() {
            remove(to)?;
            nix::unistd::mkfifo(to, Mode::S_IRUSR)?;
        } else {
            return remove(to);
        }
        Properties::read(at, found)?.apply(to)
    }
}

pub(crate) fn remove(at: &Path) -> io::Result<()> {
    match fs::symlink_metadata(at) {
        Ok(found) if found.is_dir() => remove_tree(at),
        _ => removed(fs::remove_file(at)),
    }
}

fn update_folder(entry: &Entry<'_>, to: &Path) -> io::Result<()> {
    let Some(children) = entry.children else {
        return match fs::symlink_metadata(to) {
            // An ordinary user cannot change a folder that is read-only.
            Ok(old) if old.is_dir() => fs::set_permissions(to, PermissionsExt::from_mode(0o700)),
            _ => remove(to).and_then(|()| fs::create_dir(to)),
        };
    };
    for old in fs::read_dir(to)? {
        let old = old?;
        if children.binary_search(&old.file_name()).is_err() {
            remove(&old.path())?;
        }
    }
    Properties::read(entry.at, entry.found)?.apply(to)
}

fn update_link(first: &Path, to: &Path) -> io::Result<()> {
    let inode = |at: &Path| fs::symlink_metadata(at).ok().map(|found| found.ino());
    if inode(first) == inode(to) {
        return Ok(());
    }
    remove(to).and_then(|()| fs::hard_link(first, to))
}
