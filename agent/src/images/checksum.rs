//! Detects damage in an unpacked folder, and mends it in place.
//!
//! The checksum is an extended attribute of the folder, so it needs no pruning and an earlier agent leaves it alone.

use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use artifact::{Digest, Hasher};
use guard::files::copy_permissions;
use nix::unistd::{geteuid, syncfs};

use super::modules::digest_of_file;

/// Images cannot set names with `.overlay.`.
const CHECKSUM: &str = "user.muster.overlay.checksum";

/// Records the present content of a folder as correct. A failure only costs a comparison with the original later.
pub(super) fn record(folder: &Path) {
    if let Err(error) = of_tree(folder).and_then(|sum| xattr::set(folder, CHECKSUM, sum.as_bytes()))
    {
        tracing::debug!(folder = %folder.display(), %error, "could not record a checksum");
    }
}

/// Whether a folder has a checksum and matches it. `None` if its file system cannot store one.
pub(super) fn is_intact(folder: &Path) -> Option<bool> {
    match xattr::get(folder, CHECKSUM) {
        Ok(Some(sum)) => Some(of_tree(folder).is_ok_and(|found| sum == found.as_bytes())),
        Err(error) if error.raw_os_error() == Some(nix::libc::EOPNOTSUPP) => None,
        Ok(None) | Err(_) => Some(false),
    }
}

fn of_tree(root: &Path) -> io::Result<Digest> {
    let (mut hasher, mut folders) = (Hasher::new(), vec![root.to_owned()]);
    while let Some(folder) = folders.pop() {
        let mut entries = fs::read_dir(folder)?.collect::<io::Result<Vec<_>>>()?;
        entries.sort_by_cached_key(fs::DirEntry::file_name);
        for entry in entries {
            hasher.update(entry.file_name().as_bytes());
            hasher.update(of_entry(&entry.path())?.as_bytes());
            if entry.file_type()?.is_dir() {
                folders.push(entry.path());
            }
        }
        hasher.update(b"/");
    }
    Ok(hasher.finish())
}

/// The type, mode, owner and content of one entry. Follows no link.
fn of_entry(path: &Path) -> io::Result<String> {
    let found = fs::symlink_metadata(path)?;
    let content = if found.is_file() {
        digest_of_file(path)?
    } else if found.is_symlink() {
        Digest::of(fs::read_link(path)?.as_os_str().as_bytes())
    } else {
        Digest::of(&found.rdev().to_le_bytes())
    };
    Ok(format!("/{} {} {} {}", found.mode(), found.uid(), found.gid(), content.to_hex()))
}

/// Moves the entries of `fresh` that are missing or different in `folder` there, and removes `fresh`. All other entries
/// stay untouched, because running jobs use them.
pub(super) fn mend(folder: &Path, fresh: &Path) -> io::Result<()> {
    let (mut pairs, mut replaced) = (vec![(fresh.to_owned(), folder.to_owned())], 0_u64);
    while let Some((from, to)) = pairs.pop() {
        let is_equal = of_entry(&to).ok() == Some(of_entry(&from)?);
        let was_folder = fs::symlink_metadata(&to).ok().map(|found| found.is_dir());
        match (fs::symlink_metadata(&from)?.is_dir(), was_folder) {
            (true, Some(true)) => {
                if !is_equal {
                    copy_permissions(&from, &to, geteuid().is_root())?;
                }
                for entry in fs::read_dir(&from)? {
                    let name = entry?.file_name();
                    pairs.push((from.join(&name), to.join(&name)));
                }
                continue;
            }
            _ if is_equal => continue,
            (true, Some(false)) => fs::remove_file(&to)?,
            (false, Some(true)) => fs::remove_dir_all(&to)?,
            _ => {}
        }
        fs::rename(&from, &to)?;
        replaced += 1;
    }
    if replaced > 0 {
        tracing::warn!(folder = %folder.display(), replaced, "repaired damaged files of an image");
    }
    record(folder);
    syncfs(File::open(folder)?)?;
    guard::files::remove_tree(fresh)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(folder: &Path) {
        fs::create_dir_all(folder.join("app")).unwrap();
        fs::write(folder.join("app/run"), "right").unwrap();
        fs::write(folder.join("shared"), "in use").unwrap();
    }

    #[test]
    fn only_damaged_entries_are_replaced() {
        let damages: [fn(&Path) -> io::Result<()>; 5] = [
            |app| fs::remove_file(app.join("run")),
            |app| fs::write(app.join("run"), ""),
            |app| fs::write(app.join("run"), "wrong"),
            |app| fs::remove_dir_all(app).and_then(|()| fs::write(app, "")),
            |app| fs::remove_dir_all(app).and_then(|()| std::os::unix::fs::symlink("..", app)),
        ];
        let root = tempfile::tempdir().unwrap();
        let (folder, fresh) = (root.path().join("layer"), root.path().join("fresh"));
        fill(&folder);
        assert_ne!(is_intact(&folder), Some(true), "an earlier release has unpacked it");
        record(&folder);
        let state =
            || (of_tree(&folder).unwrap(), fs::metadata(folder.join("shared")).unwrap().ino());
        let before = state();
        for damage in damages {
            assert_ne!(is_intact(&folder), Some(false));
            damage(&folder.join("app")).unwrap();
            assert_ne!(is_intact(&folder), Some(true));
            fill(&fresh);
            mend(&folder, &fresh).unwrap();
            assert_eq!(state(), before);
        }
    }
}
