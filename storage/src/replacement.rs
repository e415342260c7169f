//! Atomic replacement of a real file. Code that the simulation runs uses [`crate::Disk::replace_file`].

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The next content of a file, under a temporary name. A link at either name is replaced, not followed.
/// The temporary file is removed on drop, so that a full disk does not fill with incomplete files.
pub struct Replacement {
    /// The temporary file.
    pub file: File,
    temporary: PathBuf,
    path: PathBuf,
    is_renamed: bool,
}

impl Replacement {
    /// Uses a unique temporary name, so writers may overlap. The file has `mode`, less the umask, from the start.
    pub fn new(path: &Path, mode: u32) -> io::Result<Self> {
        let unique = RandomState::new().hash_one(std::process::id());
        // A killed writer may leave a key or a large archive, so the name shows its origin, within 255 bytes.
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        Self::via(path.with_file_name(format!(".{name:.50}.{unique:x}.new")), path, mode)
    }

    /// Uses a fixed temporary name, so that crashes of a single writer leave at most one file behind.
    pub fn via(temporary: PathBuf, path: &Path, mode: u32) -> io::Result<Self> {
        let create = || File::options().write(true).create_new(true).mode(mode).open(&temporary);
        let file = create().or_else(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => fs::remove_file(&temporary).and_then(|()| create()),
            _ => Err(error),
        })?;
        Ok(Self { file, temporary, path: path.to_owned(), is_renamed: false })
    }

    /// Appends bytes.
    pub fn with(mut self, bytes: impl AsRef<[u8]>) -> io::Result<Self> {
        self.file.write_all(bytes.as_ref()).map(|()| self)
    }

    /// Replaces the file durably: a power cut leaves the old or the new content.
    pub fn commit(self) -> io::Result<()> {
        let folder = crate::disk::parent(&self.path).to_owned();
        self.file.sync_all()?;
        self.commit_unsynced()?;
        File::open(folder)?.sync_all()
    }

    /// Replaces the file atomically for readers, but a power cut may damage it.
    pub fn commit_unsynced(mut self) -> io::Result<()> {
        fs::rename(&self.temporary, &self.path).map(|()| self.is_renamed = true)
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        if !self.is_renamed {
            drop(fs::remove_file(&self.temporary));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{MetadataExt, symlink};

    #[test]
    fn replacement_is_private_follows_no_link_and_leaves_nothing_behind() {
        let folder = tempfile::tempdir().unwrap();
        let [path, stale] = ["key", "key.new"].map(|name| folder.path().join(name));
        symlink("other", &path).and_then(|()| symlink("other", &stale)).unwrap();
        let new = Replacement::via(stale, &path, 0o600).unwrap();
        assert_eq!(new.file.metadata().unwrap().mode() & 0o777, 0o600);
        new.with("whole").unwrap().commit().unwrap();
        drop(Replacement::new(&path, 0o600).unwrap().with("half").unwrap());
        assert_eq!(fs::read(&path).unwrap(), b"whole");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn temporary_name_shows_its_origin_and_is_never_too_long() {
        let folder = tempfile::tempdir().unwrap();
        let new = Replacement::new(&folder.path().join("key".repeat(85)), 0o600).unwrap();
        assert!(new.temporary.to_string_lossy().contains("/.keykey"));
    }
}
