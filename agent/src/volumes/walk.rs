//! Visits the entries of a volume.
//!
//! A job may change its volume while it is read. So every file is opened through its folder's descriptor, and no link
//! is followed: the agent would read the host's files otherwise.

use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::libc::{ELOOP, O_DIRECTORY, O_NOFOLLOW, O_NONBLOCK};

/// Most folders within each other.
const DEPTH_MAX: usize = 256;
/// The memory of this many names is released after their folder, because the next walk may have another thread.
const MANY_NAMES: usize = 20_000;

/// An entry of a volume. `at` leads to it through its folder's descriptor.
pub(crate) struct Entry<'a> {
    pub(crate) path: &'a Path,
    pub(crate) at: &'a Path,
    pub(crate) found: &'a Metadata,
    /// The sorted names in a folder, at the visit after them.
    pub(crate) children: Option<&'a [OsString]>,
}

impl Entry<'_> {
    /// Whether it belongs into a copy. Sockets and devices hold no data.
    pub(crate) fn has_data(&self) -> bool {
        let kind = self.found.file_type();
        kind.is_file() || kind.is_dir() || kind.is_symlink() || kind.is_fifo()
    }

    /// The room that it takes. The names of a file share that.
    pub(crate) fn disk_bytes(&self) -> u64 {
        let links = if self.found.is_dir() { 1 } else { self.found.nlink().max(1) };
        self.found.blocks() * 512 / links
    }
}

pub(crate) fn open(at: &Path, flags: i32) -> io::Result<File> {
    File::options().read(true).custom_flags(O_NOFOLLOW | O_NONBLOCK | flags).open(at)
}

/// Visits a file, or a folder and everything below it. Entries that disappear meanwhile are left out.
pub(crate) fn walk(
    path: &Path,
    at: &Path,
    visit: &mut impl FnMut(&Entry<'_>) -> io::Result<()>,
) -> io::Result<()> {
    walk_and_return(path, at, &mut |entry| {
        if entry.children.is_none() { visit(entry) } else { Ok(()) }
    })
}

/// Like [`walk`], and visits each folder again after its entries.
pub(crate) fn walk_and_return(
    path: &Path,
    at: &Path,
    visit: &mut impl FnMut(&Entry<'_>) -> io::Result<()>,
) -> io::Result<()> {
    if path.components().count() > DEPTH_MAX {
        return Err(io::Error::other(format!(
            "the volume's folders are nested more than {DEPTH_MAX} levels deep"
        )));
    }
    let named = |error: io::Error| {
        let is_gone = matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
            || error.raw_os_error() == Some(ELOOP);
        let message = format!("{}: {error}", path.display());
        if is_gone { Ok(()) } else { Err(io::Error::new(error.kind(), message)) }
    };
    let opened = fs::symlink_metadata(at).and_then(|found| {
        let listed = found.is_dir().then(|| list(at)).transpose()?;
        visit(&Entry { path, at, found: &found, children: None })?;
        Ok(listed.map(|listed| (found, listed)))
    });
    let (found, (folder, names)) = match opened {
        Ok(Some(opened)) => opened,
        Ok(None) => return Ok(()),
        Err(error) => return named(error),
    };
    let inside = path_of(&folder);
    let visited = names
        .iter()
        .try_for_each(|name| walk_and_return(&path.join(name), &inside.join(name), visit))
        .and_then(|()| {
            visit(&Entry { path, at: &inside.join("."), found: &found, children: Some(&names) })
                .or_else(named)
        });
    if names.len() >= MANY_NAMES {
        drop(names);
        storage::release_free_memory();
    }
    visited
}

fn path_of(folder: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", folder.as_raw_fd()))
}

fn list(at: &Path) -> io::Result<(File, Vec<OsString>)> {
    let folder = open(at, O_DIRECTORY)?;
    let names = fs::read_dir(path_of(&folder))?.map(|entry| Ok(entry?.file_name()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort_unstable();
    Ok((folder, names))
}
