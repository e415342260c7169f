//! Key and certificate files. They are written to a temporary file, synced and renamed, so that a
//! crash leaves the old file or the new one. Reads have a size limit, and private files need a
//! private mode.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use storage::Replacement;
use zeroize::Zeroize;

use crate::error::{Error, PEM_BYTES_MAX};

/// Read permission of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileAccess {
    /// The owner only: 0600.
    Private,
    /// All users: 0644.
    Public,
}

/// Replaces the file in one step, durable on return. Several processes may do so at once: each
/// CLI renews its operator's certificate.
pub(crate) fn write(path: &Path, text: &str, access: FileAccess) -> Result<(), Error> {
    let failed = |source| Error::File { action: "write", path: path.to_owned(), source };
    let mode = match access {
        FileAccess::Private => 0o600,
        FileAccess::Public => 0o644,
    };
    let write = || {
        let new = Replacement::new(path, mode)?;
        // The process's umask may have removed bits from a public file.
        new.file.set_permissions(fs::Permissions::from_mode(mode))?;
        keep_owner(&new.file, path)?;
        new.with(text)?.commit()
    };
    write().map_err(failed)
}

/// Gives a new file the owner of the old one, or of the folder: root may write files that another
/// user reads.
fn keep_owner(file: &File, path: &Path) -> io::Result<()> {
    let folder = path.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let owner = fs::metadata(path).or_else(|_new| fs::metadata(folder))?;
    let made = file.metadata()?;
    if (made.uid(), made.gid()) == (owner.uid(), owner.gid()) || made.uid() != 0 {
        Ok(())
    } else {
        fchown(file, Some(owner.uid()), Some(owner.gid()))
    }
}

/// Reads the whole text. Fails unless it is UTF-8 and at most `PEM_BYTES_MAX` long, and a private
/// file is accessible only to its owner.
pub(crate) fn read(path: &Path, access: FileAccess) -> Result<String, Error> {
    let failed = |source| Error::File { action: "read", path: path.to_owned(), source };
    let file = File::open(path).map_err(failed)?;
    if access == FileAccess::Private {
        let mode = file.metadata().map_err(failed)?.permissions().mode() & 0o777;
        if mode & 0o077 != 0 {
            return Err(Error::FileMode { path: path.to_owned(), mode });
        }
    }
    let mut bytes = Vec::with_capacity(PEM_BYTES_MAX + 1); // never moves, so it leaves no copy
    file.take(PEM_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map_err(failed)?;
    if bytes.len() > PEM_BYTES_MAX {
        bytes.zeroize();
        return Err(Error::TooLong { noun: "PEM file", bytes_max: PEM_BYTES_MAX });
    }
    String::from_utf8(bytes).map_err(|_bytes| Error::Pem { noun: "PEM file" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_are_set_and_a_second_write_replaces() {
        let folder = tempfile::tempdir().unwrap();
        for (access, mode) in [(FileAccess::Private, 0o600), (FileAccess::Public, 0o644)] {
            let path = folder.path().join(format!("{access:?}"));
            write(&path, "one", access).unwrap();
            write(&path, "two", access).unwrap();
            assert_eq!(read(&path, access).unwrap(), "two");
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, mode);
        }
    }

    #[test]
    fn a_private_file_others_may_read_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        write(&path, "key", FileAccess::Public).unwrap();
        let refused = read(&path, FileAccess::Private).unwrap_err();
        assert!(matches!(refused, Error::FileMode { mode: 0o644, .. }), "{refused}");
    }

    #[test]
    fn a_file_over_the_limit_is_refused_at_the_limit() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("long");
        write(&path, &"a".repeat(PEM_BYTES_MAX), FileAccess::Public).unwrap();
        assert_eq!(read(&path, FileAccess::Public).unwrap().len(), PEM_BYTES_MAX);
        write(&path, &"a".repeat(PEM_BYTES_MAX + 1), FileAccess::Public).unwrap();
        assert!(matches!(read(&path, FileAccess::Public), Err(Error::TooLong { .. })));
    }
}
