//! The files of a copy that replaces its store.
//!
//! The copy is written in a folder inside the store, so that moving or deleting the store takes it
//! along. The name of that folder tells how to continue after a crash:
//!
//! | name | state | the next opening |
//! |---|---|---|
//! | `copy` | it is being written | deletes it |
//! | `copy-complete` | it is durable | deletes the store's old files, and renames the folder |
//! | `copy-moving` | the old files are gone | moves its files into the store |

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const WRITING: &str = "copy";
const COMPLETE: &str = "copy-complete";
const MOVING: &str = "copy-moving";

/// Bytes of free space that a copy needs for each byte of its rows. sled takes about two, and the
/// log on the same disk must not find it full.
const SPACE_FACTOR: u64 = 3;

/// The folder for a copy with `bytes` bytes of rows. Fails if the disk has too little space.
pub(super) fn folder(store: &Path, bytes: u64) -> io::Result<PathBuf> {
    let space = rustix::fs::statvfs(store)?;
    let free = space.f_bavail.saturating_mul(space.f_frsize);
    // Some network file systems state no size.
    if space.f_blocks > 0 && free < bytes.saturating_mul(SPACE_FACTOR) {
        return Err(io::ErrorKind::StorageFull.into());
    }
    Ok(store.join(WRITING))
}

/// Records durably that the copy replaces the store.
pub(super) fn adopt(store: &Path) -> io::Result<()> {
    fs::rename(store.join(WRITING), store.join(COMPLETE))?;
    File::open(store)?.sync_all()
}

/// Puts an adopted copy in the place of the store, or deletes an unfinished one.
pub(super) fn settle(store: &Path) -> io::Result<()> {
    while step(store)? {
        File::open(store)?.sync_all()?;
    }
    Ok(())
}

/// Makes the next change of [`settle`]. Returns false if none was left.
fn step(store: &Path) -> io::Result<bool> {
    let [writing, complete, moving] = [WRITING, COMPLETE, MOVING].map(|name| store.join(name));
    if complete.try_exists()? {
        match file_of_sled(store)?.map(|name| store.join(name)) {
            Some(old) if old.is_dir() => fs::remove_dir_all(old)?,
            Some(old) => fs::remove_file(old)?,
            None => fs::rename(complete, moving)?,
        }
    } else if moving.try_exists()? {
        match file_of_sled(&moving)? {
            Some(name) => fs::rename(moving.join(&name), store.join(&name))?,
            None => fs::remove_dir_all(moving)?,
        }
    } else if writing.try_exists()? {
        fs::remove_dir_all(writing)?;
    } else {
        return Ok(false);
    }
    Ok(true)
}

/// The name of any file or folder that sled created in `folder`.
fn file_of_sled(folder: &Path) -> io::Result<Option<OsString>> {
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name();
        let is_of_sled =
            |name: &str| ["conf", "db", "blobs"].contains(&name) || name.starts_with("snap.");
        if name.to_str().is_some_and(is_of_sled) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::Fault;
    use crate::keyspace::KeyPrefix;
    use crate::kv::sled::{SledConfig, SledKv, SledKvFactory};
    use crate::kv::{Batch, Kv, KvFactory, Row, rewrite_without};

    /// A store with 1 MiB of state rows, and a few small rows before and after them.
    fn filled(store: &Path) -> (SledKvFactory, SledKv) {
        let home = SledKvFactory::new(SledConfig::new(store));
        let kv = home.open().unwrap();
        let mut batch = Batch::new();
        for number in 0..=u8::MAX {
            batch.put(KeyPrefix::Journal.key(&[number]), vec![number; 10]);
            batch.put(KeyPrefix::State.key(&[number]), vec![number; 4 << 10]);
        }
        batch.put("t", "last");
        kv.apply(batch).unwrap();
        (home, kv)
    }

    fn rows(kv: &SledKv) -> Vec<Row> {
        kv.range(b"", b"z", usize::MAX).unwrap()
    }

    #[tokio::test]
    async fn power_cut_after_any_step_leaves_the_whole_copy_and_returns_the_space() {
        for steps in 0.. {
            let place = tempfile::tempdir().unwrap();
            let (home, kv) = filled(place.path());
            let mut kept = rows(&kv);
            kept.retain(|(key, _)| !key.starts_with(b"s"));
            fs::create_dir(place.path().join("lost+found")).unwrap();
            rewrite_without(&home, kv, KeyPrefix::State, 0).await.unwrap();
            let interrupted = (0..steps).all(|_| step(place.path()).unwrap());
            assert_eq!(rows(&home.open().unwrap()), kept, "after {steps} steps");
            assert!(fs::metadata(place.path().join("db")).unwrap().len() <= 1 << 20);
            assert!(!step(place.path()).unwrap() && place.path().join("lost+found").exists());
            if !interrupted {
                assert!(steps > 8, "three files are deleted and three are moved");
                break;
            }
        }
    }

    #[tokio::test]
    async fn store_stays_whole_if_its_copy_is_unfinished_or_has_no_space() {
        let place = tempfile::tempdir().unwrap();
        let (home, kv) = filled(place.path());
        let all = rows(&kv);
        drop(home.open_copy(0).unwrap());
        let fault = rewrite_without(&home, kv, KeyPrefix::State, u64::MAX).await.unwrap_err();
        assert!(matches!(fault, Fault::Full { .. }), "{fault}");
        assert_eq!(rows(&home.open().unwrap()), all);
        assert!(!place.path().join(WRITING).exists());
    }
}
