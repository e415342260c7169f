//! Reads from /proc which process holds a lock. Trying the lock could make the start of an agent or a node fail.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path};

/// The process that has locked a file.
pub(super) fn lock_holder(file: &Path) -> io::Result<Option<u32>> {
    let own = match fs::metadata(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        found => found?,
    };
    // On btrfs and overlays the list names another device than the file does, so the open files decide.
    let has_open = |pid: &u32| match fs::read_dir(format!("/proc/{pid}/fd")) {
        Ok(open) => open
            .flatten()
            .filter_map(|entry| fs::metadata(entry.path()).ok())
            .any(|other| (other.dev(), other.ino()) == (own.dev(), own.ino())),
        Err(error) => error.kind() == io::ErrorKind::PermissionDenied,
    };
    // The list is read in pieces, and a line is missed if another lock ends in between.
    for _ in 0..3 {
        let locks = fs::read_to_string("/proc/locks")?;
        if let Some(pid) = holders(&locks, own.ino()).find(has_open) {
            return Ok(Some(pid));
        }
    }
    Ok(None)
}

/// Lines are `1: FLOCK ADVISORY WRITE PID MAJOR:MINOR:INODE 0 EOF`. Those of waiting processes have one more word.
fn holders(locks: &str, inode: u64) -> impl Iterator<Item = u32> {
    locks.lines().filter_map(move |line| {
        let mut words = line.split_whitespace().skip(4);
        let (pid, file) = (words.next()?.parse().ok()?, words.next()?);
        (file.rsplit(':').next()?.parse() == Ok(inode)).then_some(pid)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holder_of_a_lock_is_found_while_it_holds_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(lock_holder(file.path()).unwrap(), None);
        file.as_file().lock().unwrap();
        assert_eq!(lock_holder(file.path()).unwrap(), Some(std::process::id()));
        file.as_file().unlock().unwrap();
        assert_eq!(lock_holder(file.path()).unwrap(), None);
    }
}
