//! The folder beside a named volume, which no container sees: the record of the shipped files, and the paths that running
//! containers have mounted. Use it only under the lock of the volumes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use artifact::Digest;
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};

use super::item::Item;
use crate::files::{read_json, remove_tree, removed, write_whole};
use crate::layout::notes_beside;

const RECORD: &str = "record.json";
const CHANGED: &str = "changed.json";

/// The paths at which the site's version has stayed in place of a shipped one, each with whether the next sync replaces it.
pub(super) type Changed = BTreeMap<String, bool>;

/// The paths of a named volume at which the site's version has stayed in place of a shipped one.
pub fn changed_files(volume: &Path) -> Vec<String> {
    Notes::of(volume).changed().into_keys().collect()
}

/// Has the next start on a volume replace those of its [`changed_files`] that are `wanted`.
///
/// # Errors
/// Those of the disk.
pub fn take_shipped(volume: &Path, wanted: impl Fn(&str) -> bool) -> io::Result<()> {
    let all = File::open(volume.parent().unwrap_or(volume))?;
    let _alone = Flock::lock(all, FlockArg::LockExclusive).map_err(|(_, error)| error)?;
    let notes = Notes::of(volume);
    let mut changed = notes.changed();
    for (path, is_taken) in &mut changed {
        *is_taken |= wanted(path);
    }
    notes.write_changed(&changed)
}

/// The shipped files of a volume.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Record {
    /// The content and part that were synced last; empty while a sync is incomplete.
    pub(super) applied: String,
    /// The shipped state of each path. After an interrupted sync it may be any of several.
    pub(super) files: BTreeMap<String, Vec<Item>>,
    /// The container's last version of each replaced file: the shipped state that it had changed, and its name now.
    #[serde(default)]
    pub(super) kept: BTreeMap<String, (Item, String)>,
}

/// The notes about one volume.
pub(in crate::container) struct Notes(PathBuf);

impl Notes {
    pub(in crate::container) fn of(volume: &Path) -> Self {
        Self(notes_beside(volume))
    }

    pub(in crate::container) fn remove(&self) -> io::Result<()> {
        remove_tree(&self.0)
    }

    /// `None` if it is missing or damaged.
    pub(super) fn record(&self) -> Option<Record> {
        read_json(&self.0.join(RECORD)).ok()
    }

    pub(super) fn write(&self, record: &Record) -> io::Result<()> {
        fs::create_dir_all(&self.0)?;
        write_whole(&self.0.join(RECORD), &serde_json::to_vec(record)?, true)
    }

    /// They have a file of their own, because the agent reads them often, and the record is large.
    pub(super) fn changed(&self) -> Changed {
        read_json(&self.0.join(CHANGED)).unwrap_or_default()
    }

    pub(super) fn write_changed(&self, changed: &Changed) -> io::Result<()> {
        if changed.is_empty() {
            return removed(fs::remove_file(self.0.join(CHANGED)));
        }
        write_whole(&self.0.join(CHANGED), &serde_json::to_vec(changed)?, true)
    }

    /// A free path at which a file or folder is completed before it enters the volume.
    pub(in crate::container) fn spare(&self) -> io::Result<PathBuf> {
        let folder = self.0.join("new");
        remove_tree(&folder)?;
        fs::create_dir_all(&folder)?;
        Ok(folder.join("entry"))
    }

    /// The lock is not on the file itself, because databases lock their files.
    fn pin_of(&self, path: &str) -> PathBuf {
        self.0.join(Digest::of(path.as_bytes()).to_hex())
    }

    /// Says that a path of the volume is the source or the target of a mount, for as long as the result lives.
    pub(in crate::container) fn pin(&self, path: &str) -> io::Result<Flock<File>> {
        fs::create_dir_all(&self.0)?;
        let file = File::create(self.pin_of(path))?;
        Ok(Flock::lock(file, FlockArg::LockShared).map_err(|(_, error)| error)?)
    }

    /// Whether a running container would lose a mount if the path were removed or replaced.
    pub(super) fn is_pinned(&self, path: &str) -> bool {
        let file = File::open(self.pin_of(path));
        file.is_ok_and(|file| Flock::lock(file, FlockArg::LockExclusiveNonblock).is_err())
    }
}
