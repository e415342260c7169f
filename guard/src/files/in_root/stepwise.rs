//! Resolves a path like `openat2` with `RESOLVE_IN_ROOT` and `RESOLVE_NO_MAGICLINKS`, where that call cannot be used.
//!
//! The kernel gets one name at a time, relative to an open folder, and follows no link. The text of a link is read from
//! the open link and resolved here. So a program that changes the tree meanwhile cannot lead the search out of it.

use std::ffi::OsStr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, openat, readlinkat};
use nix::libc::{PATH_MAX, S_IFDIR, S_IFLNK, S_IFMT};
use nix::sys::stat::{FileStat, Mode, fstat};
use nix::sys::statfs::{PROC_SUPER_MAGIC, fstatfs};

use super::ResolvedPath;

/// Links that Linux follows in one path.
const LINKS_MAX: u32 = 40;

/// An open file, folder or link.
struct Step {
    file: OwnedFd,
    stat: FileStat,
}

impl Step {
    fn open(folder: impl AsFd, name: &[u8]) -> nix::Result<Self> {
        let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let file = openat(folder, OsStr::from_bytes(name), flags, Mode::empty())?;
        Ok(Self { stat: fstat(&file)?, file })
    }

    fn inode(&self) -> (u64, u64) {
        (self.stat.st_dev, self.stat.st_ino)
    }

    /// The text of a link. Links of `/proc` that stand for an open file are rejected.
    fn target(&self) -> nix::Result<Vec<u8>> {
        let text = readlinkat(&self.file, "")?.into_vec();
        let names_open_file = text.starts_with(b"/") || text.contains(&b':');
        if names_open_file && fstatfs(&self.file)?.filesystem_type() == PROC_SUPER_MAGIC {
            return Err(Errno::ELOOP);
        }
        Ok(text)
    }
}

/// The names of a path, the last one first. A name is empty beside a `/` at either end.
fn names_of(path: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    path.rsplit(|byte| *byte == b'/').map(<[u8]>::to_vec)
}

/// Opens an existing file below `root`. Fails with `EAGAIN` if a folder on the way was moved meanwhile.
pub(super) fn open(root: &OwnedFd, path: &Path, flags: OFlag) -> nix::Result<OwnedFd> {
    let path = path.as_os_str().as_bytes();
    if path.len() >= PATH_MAX.unsigned_abs() as usize {
        return Err(Errno::ENAMETOOLONG);
    }
    let mut names: Vec<_> = names_of(path).collect();
    let mut here = Step::open(root, b".")?;
    // The folders above are not kept open, because a deep tree would use up the agent's descriptors.
    let (mut above, mut links) = (Vec::new(), 0);
    while let Some(name) = names.pop() {
        match name.as_slice() {
            b"" if here.stat.st_mode & S_IFMT == S_IFDIR => {}
            b"" => return Err(Errno::ENOTDIR),
            b".." if !above.is_empty() => {
                here = Step::open(&here.file, b"..")?;
                if above.pop() != Some(here.inode()) {
                    return Err(Errno::EAGAIN);
                }
            }
            b"." | b".." => here = Step::open(&here.file, b".")?,
            name => {
                let next = Step::open(&here.file, name)?;
                if next.stat.st_mode & S_IFMT != S_IFLNK {
                    above.push(std::mem::replace(&mut here, next).inode());
                    continue;
                }
                links += 1;
                if links > LINKS_MAX {
                    return Err(Errno::ELOOP);
                }
                let target = next.target()?;
                if target.starts_with(b"/") {
                    (here, above) = (Step::open(root, b".")?, Vec::new());
                }
                names.extend(names_of(&target));
            }
        }
    }
    if flags == OFlag::O_PATH {
        return Ok(here.file);
    }
    let found = ResolvedPath(here.file);
    nix::fcntl::open(&found.path(), flags | OFlag::O_CLOEXEC, Mode::empty())
}

#[cfg(test)]
mod tests;
