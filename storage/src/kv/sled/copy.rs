//! Opens a store that a release from 0.15 to 0.17 was replacing by a smaller copy when it stopped.
//!
//! The copy is a folder inside the store, whose name tells how to continue:
//!
//! | name | state | the next opening |
//! |---|---|---|
//! | `copy` | it is being written | deletes it |
//! | `copy-complete` | it is durable | deletes the store's old files, and renames the folder |
//! | `copy-moving` | the old files are gone | moves its files into the store |

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::Path;

const WRITING: &str = "copy";
const COMPLETE: &str = "copy-complete";
const MOVING: &str = "copy-moving";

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
    use crate::kv::sled::{SledConfig, SledKvFactory};
    use crate::kv::{Batch, Kv, KvFactory};

    async fn write_store(path: &Path, value: &'static str) {
        let kv = SledKvFactory::new(SledConfig::new(path)).open().unwrap();
        let mut batch = Batch::new();
        batch.put("key", value);
        kv.apply(batch).unwrap();
        kv.sync().await.unwrap();
    }

    #[tokio::test]
    async fn only_a_complete_copy_replaces_the_store_wherever_that_was_interrupted() {
        for (folder, expected) in [(WRITING, "store"), (COMPLETE, "copy")] {
            for steps in 0.. {
                let place = tempfile::tempdir().unwrap();
                write_store(place.path(), "store").await;
                write_store(&place.path().join(folder), "copy").await;
                fs::create_dir(place.path().join("lost+found")).unwrap();
                let interrupted = (0..steps).all(|_| step(place.path()).unwrap());
                let kv = SledKvFactory::new(SledConfig::new(place.path())).open().unwrap();
                assert_eq!(kv.get(b"key").unwrap().unwrap(), expected, "after {steps} steps");
                assert!(!step(place.path()).unwrap() && place.path().join("lost+found").exists());
                if !interrupted {
                    break;
                }
            }
        }
    }
}
