//! The storage of the Raft log: entries and hard state in one ordered, checksummed stream.
//!
//! ```text
//!  dir/segment-0000000002   dir/segment-0000000003   dir/segment-0000000001   dir/...0004
//! +------------------------+------------------------+------------------------+-----------+
//! | header: generation 7   | header: generation 8   | header: generation 9   | zeroes    |
//! | checkpoint, states     | checkpoint, states     | checkpoint, states     | (spare,   |
//! | entry 40 .. entry 61   | entry 62, state vote   | entry 75, entry 76     |  written  |
//! | purge 38, entry 62 ... | truncate 70, entry 70  | (what a former life    |  once)    |
//! | entry 64               | ... entry 74           |  of the file left)     |           |
//! +------------------------+------------------------+------------------------+-----------+
//!   oldest needed                                     active: appended to       prepared
//! ```
//! Files are preallocated, zeroed and reused, so that a sync writes no metadata. `record` and
//! `segment` show their bytes. A segment is retired when a durable purge has removed all its
//! entries. Each segment begins with a checkpoint (the range of stored entries) and every state, so
//! the log needs older files only for their entries.
//!
//! The stream has the order of the calls: a vote saved after an append is never durable before it.
//! A change is visible when its call returns, and durable when its `done` is called (or its future
//! ends): one fdatasync covers all calls that queued up during the one before. Any fault stops the
//! log for good; open it again. `recovery` explains how a torn tail differs from damage.

mod entry_index;
mod read;
mod recovery;
mod state;
mod writer;

pub(crate) mod record;
pub(crate) mod segment;

#[cfg(test)]
mod tests;

pub use crate::log::recovery::inspect::{
    LogInspection, SEGMENT_VERSION, SegmentInspection, SegmentUse,
};

use std::path::Path;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::JoinHandle;

use crate::disk::Disk;
use crate::fault::Fault;
use crate::lock;
use crate::log::state::{LogOperation, LogState};

/// The limits of a [`Log`].
#[derive(Debug, Clone)]
pub struct LogConfig {
    /// A segment file has this size. A larger entry gets a file of its own.
    pub segment_bytes: u64,
    /// This many unused segment files are kept for reuse.
    pub spare_segments_max: usize,
    /// Up to this many bytes are written and synced together.
    pub batch_bytes_max: usize,
    /// Further appends wait while this many bytes are not yet written.
    pub pending_bytes_max: usize,
    /// This many bytes of recent entries are kept in memory.
    pub cache_bytes_max: usize,
    /// The end of the log is marked after this idle time, so that later damage to its last records is detected.
    pub idle_mark_ms: u64,
    /// The node waits this long for the lock of the directory.
    pub lock_wait_ms: u64,
}

impl LogConfig {
    /// 16 MiB segments, 2 spare; batches of 1 MiB, 32 MiB waiting, 8 MiB cached; marked after 100
    /// ms; 2 s of waiting for the lock.
    pub fn new() -> LogConfig {
        LogConfig {
            segment_bytes: 16 << 20,
            spare_segments_max: 2,
            batch_bytes_max: 1 << 20,
            pending_bytes_max: 32 << 20,
            cache_bytes_max: 8 << 20,
            idle_mark_ms: 100,
            lock_wait_ms: 2_000,
        }
    }
}

impl Default for LogConfig {
    fn default() -> Self {
        LogConfig::new()
    }
}

/// The status of a log, for operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogStatus {
    /// The first stored index.
    pub first: u64,
    /// The index after the last one.
    pub next: u64,
    /// Entries below this index are durable.
    pub durable_next: u64,
    /// Files with entries, and the active one.
    pub segments: usize,
    /// Batches made durable since it was opened.
    pub syncs: u64,
}

pub(crate) struct LogShared<F> {
    view: Mutex<LogState<F>>,
    work: Notify,
    room: Arc<Semaphore>,
}

impl<F> LogShared<F> {
    fn new(view: LogState<F>, config: &LogConfig) -> LogShared<F> {
        let room = config.pending_bytes_max.clamp(1, u32::MAX as usize >> 1);
        LogShared {
            view: Mutex::new(view),
            work: Notify::new(),
            room: Arc::new(Semaphore::new(room.min(Semaphore::MAX_PERMITS))),
        }
    }
}

/// A log. Clones are handles on the same one. When the last one is dropped, the log writes its
/// queue and ends.
pub struct Log<D: Disk> {
    handle: Arc<LogHandle<D::File>>,
}

impl<D: Disk> Clone for Log<D> {
    fn clone(&self) -> Self {
        Log { handle: self.handle.clone() }
    }
}

struct LogHandle<F> {
    shared: Arc<LogShared<F>>,
    writer: Mutex<Option<JoinHandle<()>>>,
    room_max: u32,
}

impl<F> Drop for LogHandle<F> {
    fn drop(&mut self) {
        lock(&self.shared.view).closed = true;
        self.shared.work.notify_one();
    }
}

fn check(config: &LogConfig) -> Result<(), Fault> {
    let segment_max = u64::from(u32::MAX);
    match config.segment_bytes {
        4096.. if config.segment_bytes <= segment_max => Ok(()),
        bytes => Err(Fault::TooLarge { what: "log segment", bytes, bytes_max: segment_max }),
    }
}

impl<D: Disk> Log<D> {
    /// Creates an empty log that begins at index 0 in `dir`, durable at return; an existing one
    /// stays unchanged. Only for a new node: [`Log::open`] never creates a log, because with an
    /// empty log in place of a lost one the node could vote twice.
    pub async fn make(disk: &D, dir: &Path, config: &LogConfig) -> Result<(), Fault> {
        check(config)?;
        recovery::make(disk, dir, config).await
    }

    /// Whether `dir` contains a log, damaged or not.
    pub async fn exists(disk: &D, dir: &Path) -> Result<bool, Fault> {
        if !disk.exists(dir).await? {
            return Ok(false);
        }
        let names = disk.list(dir).await?;
        Ok(names.iter().any(|name| segment_number(name).is_some()))
    }

    /// Opens the log in `dir` and starts its writer task on the current runtime. [`Fault::Corrupt`]
    /// when durable bytes are damaged or missing, or all of them: a node with such a log must not
    /// vote. [`Fault::Locked`] while another process uses `dir`.
    pub async fn open(disk: D, dir: &Path, config: LogConfig) -> Result<Log<D>, Fault> {
        check(&config)?;
        let mut writer = recovery::open(disk, dir, config).await?;
        writer.prepare();
        let shared = writer.shared.clone();
        let handle = LogHandle {
            room_max: shared.room.available_permits() as u32,
            shared,
            writer: Mutex::new(Some(tokio::spawn(writer.run()))),
        };
        Ok(Log { handle: Arc::new(handle) })
    }

    /// The first stored index: the one after the last purged entry.
    pub fn first_index(&self) -> u64 {
        lock(&self.handle.shared.view).first
    }

    /// The index that the next entry must have.
    pub fn next_index(&self) -> u64 {
        lock(&self.handle.shared.view).next
    }

    /// The last stored index; `None` if the log is empty.
    pub fn last_index(&self) -> Option<u64> {
        let view = lock(&self.handle.shared.view);
        view.next.checked_sub(1).filter(|last| *last >= view.first)
    }

    /// The lowest index from which the entries up to `last` take at most `bytes_max` bytes on disk.
    pub fn first_within(&self, last: u64, bytes_max: u64) -> u64 {
        let view = lock(&self.handle.shared.view);
        let mut bytes = 0;
        let held = view.first..view.next.min(last.saturating_add(1));
        let fits = |index: &u64| {
            bytes += view.length(*index).map_or(0, |length| record::size(length) as u64);
            bytes <= bytes_max
        };
        let end = held.end;
        held.rev().take_while(fits).last().unwrap_or(end)
    }

    /// Bytes on disk of the stored entries from `first` to `last`.
    pub fn bytes_of(&self, first: u64, last: u64) -> u64 {
        let view = lock(&self.handle.shared.view);
        let held = first.max(view.first)..view.next.min(last.saturating_add(1));
        held.filter_map(|index| view.length(index)).map(|length| record::size(length) as u64).sum()
    }

    /// Present status.
    pub fn status(&self) -> LogStatus {
        let view = lock(&self.handle.shared.view);
        LogStatus {
            first: view.first,
            next: view.next,
            durable_next: view.written.next,
            segments: view.files.len(),
            syncs: view.syncs,
        }
    }

    /// The fault that stopped the log, if one did.
    pub fn fault(&self) -> Option<Fault> {
        lock(&self.handle.shared.view).fault.clone()
    }

    /// The hard state last saved under `key`.
    pub fn state(&self, key: u8) -> Option<Bytes> {
        lock(&self.handle.shared.view).states.get(&key).cloned()
    }

    /// Appends entries, whose indexes must follow the last one. They are readable when this returns
    /// and durable when `done` is called with `Ok`. Waits only while more than `pending_bytes_max`
    /// are unwritten; if its future is dropped meanwhile, nothing is appended. On a fault nothing
    /// is appended and `done` is dropped.
    pub async fn append(
        &self,
        entries: Vec<(u64, Bytes)>,
        done: impl FnOnce(Result<(), Fault>) + Send + 'static,
    ) -> Result<(), Fault> {
        for (_, bytes) in &entries {
            if bytes.len() > record::PAYLOAD_MAX {
                let (bytes, bytes_max) = (bytes.len() as u64, record::PAYLOAD_MAX as u64);
                return Err(Fault::TooLarge { what: "log entry", bytes, bytes_max });
            }
        }
        let bytes = entries.iter().map(|(_, bytes)| bytes.len()).sum();
        let room = self.room(bytes).await?;
        let mut view = lock(&self.handle.shared.view);
        view.check()?;
        view.append(entries, Box::new(done), Some(room))?;
        drop(view);
        self.handle.shared.work.notify_one();
        Ok(())
    }

    /// Appends entries and waits until they are durable.
    pub async fn append_durably(&self, entries: Vec<(u64, Bytes)>) -> Result<(), Fault> {
        let (done, waiting) = completion();
        self.append(entries, done).await?;
        wait(waiting).await
    }

    /// Saves hard state under `key` and waits until it and all earlier calls are durable.
    pub async fn save_state(&self, key: u8, bytes: Bytes) -> Result<(), Fault> {
        let (done, waiting) = completion();
        {
            let mut view = lock(&self.handle.shared.view);
            view.check()?;
            view.save_state(key, bytes, Box::new(done));
        }
        self.handle.shared.work.notify_one();
        wait(waiting).await
    }

    /// Saves hard state that a crash may lose: it is written with the next batch. After a recovery
    /// it is never newer than the recovered entries.
    pub fn save_state_later(&self, key: u8, bytes: Bytes) -> Result<(), Fault> {
        let mut view = lock(&self.handle.shared.view);
        view.check()?;
        view.save_state_later(key, bytes);
        Ok(())
    }

    /// Drops the entries after `last_kept`; for `None` all. Visible at return. Entries appended
    /// later are never durable without it.
    pub fn truncate_after(&self, last_kept: Option<u64>) -> Result<(), Fault> {
        self.change(|view| view.truncate(last_kept.map_or(0, |index| index.saturating_add(1))))
    }

    /// Drops the entries up to and including `index`. If that is past the last one, the log is
    /// empty and continues at `index + 1`. Files are freed once the purge is durable.
    pub fn purge_upto(&self, index: u64) -> Result<(), Fault> {
        self.change(|view| view.purge(index.saturating_add(1)))
    }

    fn change(&self, work: impl FnOnce(&mut LogState<D::File>)) -> Result<(), Fault> {
        let mut view = lock(&self.handle.shared.view);
        view.check()?;
        work(&mut view);
        drop(view);
        self.handle.shared.work.notify_one();
        Ok(())
    }

    /// Waits until all earlier calls are durable.
    pub async fn flush(&self) -> Result<(), Fault> {
        let (done, waiting) = completion();
        self.change(|view| view.enqueue(LogOperation::Barrier, Some(Box::new(done)), None))?;
        wait(waiting).await
    }

    /// Writes the queue and ends the log for all its handles. At return its directory may be opened
    /// again.
    pub async fn close(self) -> Result<(), Fault> {
        lock(&self.handle.shared.view).closed = true;
        self.handle.shared.work.notify_one();
        let writer = lock(&self.handle.writer).take();
        if let Some(writer) = writer {
            let lost = |_| Fault::stopped("log", "its writer was cancelled");
            writer.await.map_err(lost)?;
        }
        self.fault().map_or(Ok(()), Err)
    }

    async fn room(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Fault> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.handle.room_max);
        let room = self.handle.shared.room.clone().acquire_many_owned(bytes).await;
        room.map_err(|_| self.fault().unwrap_or_else(|| Fault::stopped("log", "it ended")))
    }
}

type Completed = oneshot::Receiver<Result<(), Fault>>;

fn completion() -> (impl FnOnce(Result<(), Fault>) + Send + 'static, Completed) {
    let (done, waiting) = oneshot::channel();
    // The receiver may be gone: then the result is dropped.
    (move |result| drop(done.send(result)), waiting)
}

async fn wait(waiting: Completed) -> Result<(), Fault> {
    waiting.await.map_err(|_| Fault::stopped("log", "its writer was cancelled"))?
}

fn segment_name(number: u64) -> String {
    format!("segment-{number:010}")
}

fn segment_number(name: &str) -> Option<u64> {
    name.strip_prefix("segment-")?.parse().ok()
}
