//! The file system trait under all data that cannot be rebuilt: files, directories, and the moment
//! they are durable.
//!
//! The Raft log, snapshots and an agent's state file use [`Disk`]. [`real::RealDisk`] is the
//! operating system's file system; [`simulated::SimulatedDisk`] loses, tears and fails writes by
//! its seed. `conformance::disk` tests both against the contracts below.
//!
//! An operation begins when its future is first polled. Operations that are awaited one after the
//! other happen in that order; two concurrent ones may happen in either. If a future is dropped,
//! its operation may be done, undone or still to come: so a writer that can be cancelled must not
//! use that file again.

pub mod real;
pub mod simulated;

use std::future::Future;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use crate::failpoints::Failpoints;
use crate::fault::Fault;

/// Pause between two attempts to take a lock.
pub(crate) const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// A file system. Clones are handles on the same one.
pub trait Disk: Clone + Send + Sync + 'static {
    /// An open file.
    type File: DiskFile;
    /// Holds a lock until it is dropped.
    type Lock: Send + Sync + 'static;

    /// Creates an empty file, open for reading and writing. Fails when the name exists. The name is
    /// durable after [`Disk::sync_dir`] of its directory.
    fn create(&self, path: &Path) -> impl Future<Output = Result<Self::File, Fault>> + Send;

    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> impl Future<Output = Result<Self::File, Fault>> + Send;

    /// Whether a file or directory has this name.
    fn exists(&self, path: &Path) -> impl Future<Output = Result<bool, Fault>> + Send;

    /// The names of the files and directories in `dir`, sorted. A missing directory is a fault
    /// (see [`Fault::is_not_found`]).
    fn list(&self, dir: &Path) -> impl Future<Output = Result<Vec<String>, Fault>> + Send;

    /// Renames `from` to `to`, replacing an existing file, atomically. Durable after
    /// [`Disk::sync_dir`] of the directory of `to`. Files only.
    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = Result<(), Fault>> + Send;

    /// Removes a file's name. Open handles keep working.
    fn remove(&self, path: &Path) -> impl Future<Output = Result<(), Fault>> + Send;

    /// Creates a directory and its parents, durable at return. Succeeds if it exists.
    fn create_dir(&self, dir: &Path) -> impl Future<Output = Result<(), Fault>> + Send;

    /// Makes the names in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> impl Future<Output = Result<(), Fault>> + Send;

    /// The bytes that may still be written to the file system of `dir`, as in `df`.
    fn free_bytes(&self, dir: &Path) -> impl Future<Output = Result<u64, Fault>> + Send;

    /// The failpoints of this disk's machine, for tests.
    fn failpoints(&self) -> Failpoints {
        Failpoints::default()
    }

    /// Locks the file `path` (created when missing), or returns [`Fault::Locked`] at once. The lock
    /// ends with the process.
    fn lock(&self, path: &Path) -> impl Future<Output = Result<Self::Lock, Fault>> + Send;

    /// Drops a large value on one of the disk's threads, if there are any, so that the caller does
    /// not wait.
    fn drop_in_background(&self, what: Box<dyn Send>) {
        drop(what);
    }

    /// As [`Disk::lock`], but waits up to `wait_ms` milliseconds for the present holder: a stopped
    /// node releases its files a little later than it reports its end.
    fn lock_within(
        &self,
        path: &Path,
        wait_ms: u64,
    ) -> impl Future<Output = Result<Self::Lock, Fault>> + Send {
        async move {
            let until = Instant::now() + Duration::from_millis(wait_ms);
            loop {
                match self.lock(path).await {
                    Err(Fault::Locked { .. }) if Instant::now() < until => sleep(LOCK_PAUSE).await,
                    answered => return answered,
                }
            }
        }
    }

    /// Reads a whole file of at most `bytes_max` bytes.
    fn read_file(
        &self,
        path: &Path,
        bytes_max: u64,
    ) -> impl Future<Output = Result<Bytes, Fault>> + Send {
        async move {
            let file = self.open(path).await?;
            let bytes = file.len().await?;
            if bytes > bytes_max {
                return Err(Fault::TooLarge { what: "file", bytes, bytes_max });
            }
            file.read_at(0, bytes as usize).await
        }
    }

    /// Replaces the content of `path` durably: after a power cut the file has the old or the new
    /// content, never a mixture. Writes `<name>.new`, syncs and renames it.
    fn replace_file(
        &self,
        path: &Path,
        bytes: Bytes,
    ) -> impl Future<Output = Result<(), Fault>> + Send {
        async move {
            let mut aside = path.as_os_str().to_os_string();
            aside.push(".new");
            let aside = Path::new(&aside);
            if self.exists(aside).await? {
                self.remove(aside).await?;
            }
            let file = self.create(aside).await?;
            file.write_at_synced(0, bytes).await?;
            self.rename(aside, path).await?;
            self.sync_dir(parent(path)).await
        }
    }
}

/// An open file. Clones are handles on the same one.
#[expect(clippy::len_without_is_empty, reason = "asking the disk can fail; nobody wants is_empty")]
pub trait DiskFile: Clone + Send + Sync + 'static {
    /// The name it was opened by.
    fn path(&self) -> &Path;

    /// Its size in bytes.
    fn len(&self) -> impl Future<Output = Result<u64, Fault>> + Send;

    /// Up to `bytes` bytes from `offset`; fewer only at the end of the file.
    fn read_at(
        &self,
        offset: u64,
        bytes: usize,
    ) -> impl Future<Output = Result<Bytes, Fault>> + Send;

    /// Writes all of `bytes` at `offset`, growing the file as needed (a hole reads as zeroes).
    /// Visible at return; durable after [`DiskFile::sync`].
    fn write_at(&self, offset: u64, bytes: Bytes)
    -> impl Future<Output = Result<(), Fault>> + Send;

    /// Makes the content durable (fdatasync): every write that was awaited before. After a failed
    /// sync the writes since the last successful one may be lost, even if a later sync succeeds.
    fn sync(&self) -> impl Future<Output = Result<(), Fault>> + Send;

    /// [`DiskFile::write_at`] and [`DiskFile::sync`] in one operation.
    fn write_at_synced(
        &self,
        offset: u64,
        bytes: Bytes,
    ) -> impl Future<Output = Result<(), Fault>> + Send;

    /// Truncates the file, or extends it with zeroes. Durable after [`DiskFile::sync`].
    fn set_len(&self, bytes: u64) -> impl Future<Output = Result<(), Fault>> + Send;

    /// Makes the file `bytes` long and writes zeroes over all of it, durable at return, so that
    /// later syncs of writes inside it change no metadata (twice as fast).
    fn preallocate(&self, bytes: u64) -> impl Future<Output = Result<(), Fault>> + Send;
}

/// The directory that holds `path`.
pub(crate) fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}
