//! Visits the files of a folder that containers wrote, at any depth and without following a link.

use std::fs::{self, File, FileType};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::libc::{O_NOFOLLOW, O_PATH};

/// Calls `visit` for `top` and for everything below it whose type is `wanted`. The path that it gets stands for that very
/// file or link, even if a running program replaces it meanwhile.
pub(super) fn each(
    top: &Path,
    wanted: fn(&FileType) -> bool,
    mut visit: impl FnMut(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let (mut folders, mut next) = (Vec::new(), Some(top.to_owned()));
    loop {
        if let Some(file) = next.take().map(|path| open(&path)).transpose()?.flatten() {
            let path = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
            visit(&path)?;
            if file.metadata()?.is_dir() {
                folders.push((fs::read_dir(path)?, file));
            }
        }
        let Some((entries, _)) = folders.last_mut() else { return Ok(()) };
        match entries.next().transpose()? {
            Some(entry) => next = wanted(&entry.file_type()?).then(|| entry.path()),
            None => drop(folders.pop()),
        }
    }
}

/// `None` if the file has just been removed.
fn open(path: &Path) -> io::Result<Option<File>> {
    match File::options().read(true).custom_flags(O_PATH | O_NOFOLLOW).open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}
