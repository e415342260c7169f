//! Measures the folder of a volume, and notes what a restic older than 0.17 cannot restore in batches.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use model::{Digest, VolumeKey};
use serde::{Deserialize, Serialize};

use crate::volumes::copy::data_bytes;
use crate::volumes::properties::Properties;
use crate::volumes::walk::{Entry, open, walk};

const BLOCK_BYTES: u64 = 4_096;
/// A file with smaller holes counts with its whole length, because an old restic needs a run for each sparse file.
const HOLES_BYTES_MIN: u64 = 8 << 20;

/// A file beside each folder of a backup. Its keys are paths below that folder.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::backups) struct Notes {
    /// The further names of files, each with the first.
    pub(in crate::backups) links: BTreeMap<String, String>,
    pub(in crate::backups) sparse: BTreeMap<String, Properties>,
    /// The targets of symbolic links that are not UTF-8, which such a restic changes when it saves them.
    pub(in crate::backups) targets: BTreeMap<String, OsString>,
    /// The definitions of the claims that the archive stands for, in hexadecimal, by [`Self::claim_name`]. They may have
    /// secrets.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::backups) claims: BTreeMap<String, String>,
}

impl Notes {
    pub(in crate::backups) fn file_name(folder: &str) -> String {
        format!(".{folder}.json")
    }

    /// The file with the notes of the archive at this path.
    pub(in crate::backups) fn beside(archive: &Path) -> PathBuf {
        let name = archive.file_name().unwrap_or_default().to_string_lossy();
        archive.with_file_name(Self::file_name(&name))
    }

    pub(super) fn claim_name(key: &VolumeKey) -> Option<String> {
        key.id.claim().map(|(namespace, name)| format!("{namespace}/{name}"))
    }

    pub(in crate::backups) fn write_beside(&self, archive: &Path) -> io::Result<()> {
        let (path, text) = (Self::beside(archive), serde_json::to_vec(self)?);
        if self.claims.is_empty() {
            return std::fs::write(path, text);
        }
        guard::files::write_with_mode(&path, &text, 0o600)
    }
}

#[derive(Debug, Default)]
pub(in crate::backups) struct Survey {
    /// The room that a restore needs.
    pub(super) bytes: u64,
    pub(super) entries: u64,
    /// The lengths of the files under all their names.
    lengths: u64,
    /// Whether another file system is mounted inside.
    pub(super) has_mounts: bool,
    pub(super) notes: Notes,
}

impl Survey {
    pub(in crate::backups) fn of(folder: &Path) -> io::Result<Self> {
        let (mut survey, mut firsts) = (Self::default(), BTreeMap::new());
        let device = folder.symlink_metadata()?.dev();
        walk(Path::new(""), folder, &mut |entry| {
            survey.has_mounts |= entry.found.dev() != device;
            survey.entries += u64::from(entry.has_data());
            if entry.found.is_file() {
                return survey.add_file(entry, &mut firsts);
            }
            let target = entry.found.is_symlink().then(|| entry.at.read_link().ok()).flatten();
            let odd = target.filter(|target| target.to_str().is_none()).map(OsString::from);
            survey.notes.targets.extend(entry.path.to_str().map(str::to_owned).zip(odd));
            survey.bytes += if entry.found.is_dir() { BLOCK_BYTES } else { 0 };
            Ok(())
        })?;
        Ok(survey)
    }

    fn add_file(
        &mut self,
        Entry { path, at, found, .. }: &Entry<'_>,
        firsts: &mut BTreeMap<(u64, u64), String>,
    ) -> io::Result<()> {
        let (mut bytes, inode) = (found.len(), (found.dev(), found.ino()));
        self.lengths = self.lengths.wrapping_add(bytes);
        // restic cannot be told a name that is not UTF-8.
        if let Some(path) = path.to_str() {
            if let Some(first) = firsts.get(&inode) {
                self.notes.links.insert(path.to_owned(), first.clone());
                return Ok(());
            }
            firsts.extend((found.nlink() > 1).then(|| (inode, path.to_owned())));
        }
        if found.blocks() * 512 + HOLES_BYTES_MIN < bytes {
            // A file system that compresses uses few blocks too.
            bytes = data_bytes(&open(at, 0)?, bytes);
            if let Some(path) = path.to_str().filter(|_| bytes + HOLES_BYTES_MIN < found.len()) {
                self.notes.sparse.insert(path.to_owned(), Properties::read(at, found)?);
            }
        }
        self.bytes = self.bytes.saturating_add(bytes.next_multiple_of(BLOCK_BYTES));
        Ok(())
    }

    /// Shows whether a folder is complete. restic checks the contents of its files.
    pub(in crate::backups) fn digest(&self) -> Digest {
        let text = format!("{} entries, {} bytes", self.entries, self.lengths);
        Digest(*artifact::Digest::of(text.as_bytes()).as_bytes())
    }
}
