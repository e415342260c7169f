//! The real [`Kv`]: sled 0.34.7 with one tree and a sync that survives power cuts.
//!
//! sled's own flush ends in `sync_file_range`, which does not survive a power cut. So a thread of
//! this module flushes and then syncs sled's files itself, once for all waiting callers. sled
//! starts threads of its own and reads the disk on the caller's, so it never runs in a simulation.
//! A torn store fails to open, or the damage is found later (`damage`): see
//! [`open_or_set_aside`](crate::kv::open_or_set_aside).
//!
//! sled's periodic thread is off, because it syncs the file even at rest. Space is reclaimed without
//! it: each page that a write replaces also moves one page out of a half-empty segment, and empty
//! segments are used again. So the file has about twice the size of its rows, but it hardly shrinks.

mod copy;
mod damage;

use std::collections::BTreeSet;
use std::fs::File;
use std::future::Future;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::disk::{LOCK_PAUSE, parent};
use crate::fault::Fault;
use crate::kv::sled::damage::{check, guarded, note, open_fault};
use crate::kv::{Batch, Kv, KvFactory, Row, VisitRow};
use crate::lock;

/// The directory and limits of a store.
#[derive(Debug, Clone)]
pub struct SledConfig {
    /// Its directory.
    pub path: PathBuf,
    /// Memory for cached pages. sled may exceed it a little.
    pub cache_bytes: u64,
    /// Callers that may wait for a sync; one more gets [`Fault::Stopped`].
    pub sync_waiters_max: usize,
    /// Stores set aside to keep for inspection; older ones are deleted.
    pub aside_max: usize,
    /// Milliseconds to wait for the lock of the directory. sled's own threads may keep the files a
    /// little longer than the last handle to a store.
    pub lock_wait_ms: u64,
}

impl SledConfig {
    /// 16 MiB of cache, 4,096 waiting callers, one store kept aside, 2 s of waiting for the lock.
    pub fn new(path: impl Into<PathBuf>) -> SledConfig {
        SledConfig {
            path: path.into(),
            cache_bytes: 16 << 20,
            sync_waiters_max: 4096,
            aside_max: 1,
            lock_wait_ms: 2_000,
        }
    }
}

/// The directory of a sled store.
#[derive(Debug, Clone)]
pub struct SledKvFactory {
    config: SledConfig,
}

impl SledKvFactory {
    /// Does not touch the directory yet.
    pub fn new(config: SledConfig) -> SledKvFactory {
        SledKvFactory { config }
    }

    /// Stores set aside earlier, oldest first, with their numbers.
    fn asides(&self) -> io::Result<Vec<(u64, PathBuf)>> {
        let Some(name) = self.config.path.file_name() else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        let prefix = format!("{}.aside-", name.to_string_lossy());
        let mut asides = Vec::new();
        for entry in std::fs::read_dir(parent(&self.config.path))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if let Some(number) = name.strip_prefix(&prefix).and_then(|rest| rest.parse().ok()) {
                asides.push((number, entry.path()));
            }
        }
        asides.sort();
        Ok(asides)
    }

    fn move_aside(&self) -> io::Result<String> {
        let mut asides = self.asides()?;
        let number = asides.last().map_or(1, |(number, _)| number + 1);
        let mut aside = self.config.path.clone().into_os_string();
        aside.push(format!(".aside-{number}"));
        let aside = PathBuf::from(aside);
        std::fs::rename(&self.config.path, &aside)?;
        File::open(parent(&self.config.path))?.sync_all()?;
        asides.push((number, aside.clone()));
        let surplus = asides.len().saturating_sub(self.config.aside_max.max(1));
        for (_, old) in asides.iter().take(surplus) {
            std::fs::remove_dir_all(old)?;
        }
        Ok(aside.display().to_string())
    }
}

impl KvFactory for SledKvFactory {
    type Kv = SledKv;

    fn place(&self) -> PathBuf {
        self.config.path.clone()
    }

    fn open(&self) -> Result<SledKv, Fault> {
        let path = &self.config.path;
        std::fs::create_dir_all(path).map_err(|source| Fault::io("create", path, source))?;
        copy::settle(path).map_err(|source| Fault::io("finish the copy of", path, source))?;
        check(path)?;
        let until = Instant::now() + Duration::from_millis(self.config.lock_wait_ms);
        loop {
            match self.open_once() {
                Err(Fault::Locked { .. }) if Instant::now() < until => {
                    thread::park_timeout(LOCK_PAUSE);
                }
                opened => return opened,
            }
        }
    }

    fn set_aside(&self) -> Result<String, Fault> {
        self.move_aside().map_err(|source| Fault::io("set aside", &self.config.path, source))
    }
}

impl SledKvFactory {
    fn open_once(&self) -> Result<SledKv, Fault> {
        let path = &self.config.path;
        let config = ::sled::Config::new()
            .path(path)
            .cache_capacity(self.config.cache_bytes)
            .flush_every_ms(None);
        let database = match catch_unwind(AssertUnwindSafe(|| config.open())) {
            Ok(Ok(database)) => database,
            Ok(Err(error)) => return Err(open_fault(path, error)),
            Err(_) => {
                return Err(Fault::corrupt(
                    "store",
                    path,
                    0,
                    "the engine panicked while opening it",
                ));
            }
        };
        SledKv::start(database, &self.config)
    }
}

/// A sled store.
#[derive(Clone)]
pub struct SledKv {
    tree: ::sled::Tree,
    flusher: Arc<Flusher>,
}

impl SledKv {
    fn start(database: ::sled::Db, config: &SledConfig) -> Result<SledKv, Fault> {
        let tree = ::sled::Tree::clone(&database);
        let shared = Arc::new(SyncQueue { queue: Mutex::default(), wake: Condvar::new() });
        let work =
            SyncWorker { database, path: config.path.clone(), synced_blobs: BTreeSet::new() };
        let queue = shared.clone();
        let thread = thread::Builder::new()
            .name("kv-sync".to_owned())
            .spawn(move || queue.work(work))
            .map_err(|source| Fault::io("start a thread for", &config.path, source))?;
        let flusher = Arc::new(Flusher {
            shared,
            thread: Some(thread),
            waiters_max: config.sync_waiters_max,
            path: config.path.clone(),
        });
        Ok(SledKv { tree, flusher })
    }

    /// Runs an operation of the engine.
    fn engine<T>(
        &self,
        attempted: &'static str,
        work: impl FnOnce() -> ::sled::Result<T>,
    ) -> Result<T, Fault> {
        guarded(attempted, &self.flusher.path, work)
    }
}

fn row((key, value): (::sled::IVec, ::sled::IVec)) -> Row {
    (key.to_vec(), Bytes::copy_from_slice(&value))
}

impl Kv for SledKv {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let value = self.engine("read", || self.tree.get(key))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn range(&self, from: &[u8], to: &[u8], rows_max: usize) -> Result<Vec<Row>, Fault> {
        if from >= to {
            return Ok(Vec::new());
        }
        let rows = self.tree.range(from..to).take(rows_max);
        self.engine("read", || rows.map(|found| found.map(row)).collect())
    }

    fn visit(&self, from: &[u8], to: &[u8], show: &mut VisitRow<'_>) -> Result<(), Fault> {
        if from >= to {
            return Ok(());
        }
        let mut rows = self.tree.range(from..to);
        while let Some((key, value)) = self.engine("read", || rows.next().transpose())? {
            if show(&key, &value)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Row>, Fault> {
        if from >= to {
            return Ok(None);
        }
        let found = self.engine("read", || self.tree.range(from..to).next_back().transpose())?;
        Ok(found.map(row))
    }

    fn apply(&self, batch: Batch) -> Result<(), Fault> {
        let mut changes = ::sled::Batch::default();
        for (key, value) in batch.into_changes() {
            match value {
                Some(value) => changes.insert(key, &*value),
                None => changes.remove(key),
            }
        }
        self.engine("write", || self.tree.apply_batch(changes))
    }

    fn mark_corrupt(&self, why: &Fault) {
        note(&self.flusher.path, why);
    }

    fn sync(&self) -> impl Future<Output = Result<(), Fault>> + Send + 'static {
        // Join the queue now, not when the future first runs: the sync covers the batches applied
        // before the call.
        let waiting = self.flusher.enqueue();
        async move {
            let gone = |_| Fault::stopped("store", "its sync thread has exited");
            waiting?.await.map_err(gone)?
        }
    }
}

type SyncAnswer = oneshot::Sender<Result<(), Fault>>;

/// Dropped with the last handle; waits for the thread, so that the directory is unlocked
/// afterwards.
struct Flusher {
    shared: Arc<SyncQueue>,
    thread: Option<JoinHandle<()>>,
    waiters_max: usize,
    path: PathBuf,
}

struct SyncQueue {
    queue: Mutex<SyncWaiters>,
    wake: Condvar,
}

#[derive(Default)]
struct SyncWaiters {
    waiters: Vec<SyncAnswer>,
    closed: bool,
}

impl Flusher {
    fn enqueue(&self) -> Result<oneshot::Receiver<Result<(), Fault>>, Fault> {
        let mut queue = lock(&self.shared.queue);
        if queue.waiters.len() >= self.waiters_max {
            return Err(Fault::stopped("store", "too many callers are waiting for a sync"));
        }
        let (answer, waiting) = oneshot::channel();
        queue.waiters.push(answer);
        self.shared.wake.notify_one();
        Ok(waiting)
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        lock(&self.shared.queue).closed = true;
        self.shared.wake.notify_one();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!(path = %self.path.display(), "the sync thread of a store panicked");
        }
    }
}

impl SyncQueue {
    fn work(&self, mut work: SyncWorker) {
        loop {
            let waiters = {
                let mut queue = lock(&self.queue);
                while queue.waiters.is_empty() && !queue.closed {
                    queue =
                        self.wake.wait(queue).unwrap_or_else(std::sync::PoisonError::into_inner);
                }
                std::mem::take(&mut queue.waiters)
            };
            if waiters.is_empty() {
                return;
            }
            let answer = work.sync();
            for waiter in waiters {
                // The caller may be gone.
                drop(waiter.send(answer.clone()));
            }
        }
    }
}

/// The state of the sync thread.
struct SyncWorker {
    database: ::sled::Db,
    path: PathBuf,
    /// Blob files are written once and never changed.
    synced_blobs: BTreeSet<PathBuf>,
}

impl SyncWorker {
    fn sync(&mut self) -> Result<(), Fault> {
        guarded("flush", &self.path, || self.database.flush())?;
        self.sync_files().map_err(|source| Fault::io("sync", &self.path, source))
    }

    /// Syncs every file that a recovery reads. A sync through any handle covers the whole file.
    fn sync_files(&mut self) -> io::Result<()> {
        let mut present = BTreeSet::new();
        let blobs = self.path.join("blobs");
        if blobs.is_dir() {
            for entry in std::fs::read_dir(&blobs)? {
                let blob = entry?.path();
                if !self.synced_blobs.contains(&blob) {
                    sync_if_there(&blob)?;
                }
                present.insert(blob);
            }
            if present != self.synced_blobs {
                File::open(&blobs)?.sync_all()?;
            }
        }
        self.synced_blobs = present;
        File::open(self.path.join("db"))?.sync_data()?;
        sync_if_there(&self.path.join("conf"))?;
        File::open(&self.path)?.sync_all()
    }
}

/// sled's own threads may remove blobs and snapshots at any moment.
fn sync_if_there(path: &Path) -> io::Result<()> {
    match File::open(path) {
        Ok(file) => file.sync_data(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Seek, SeekFrom, Write};

    use super::*;
    use crate::kv::open_or_set_aside;
    use crate::rng::Rng;

    fn home(place: &tempfile::TempDir) -> SledKvFactory {
        SledKvFactory::new(SledConfig::new(place.path().join("kv")))
    }

    fn put(kv: &SledKv, key: &str, value: Vec<u8>) {
        let mut batch = Batch::new();
        batch.put(key, value);
        kv.apply(batch).unwrap();
    }

    #[tokio::test]
    async fn a_store_in_use_is_locked_and_not_set_aside() {
        let place = tempfile::tempdir().unwrap();
        let kv = home(&place).open().unwrap();
        put(&kv, "a", b"1".to_vec());
        let mut impatient = SledConfig::new(place.path().join("kv"));
        impatient.lock_wait_ms = 50;
        let fault = open_or_set_aside(&SledKvFactory::new(impatient)).err().unwrap();
        assert!(matches!(fault, Fault::Locked { .. }), "{fault}");
        drop(kv);
        let opened = open_or_set_aside(&home(&place)).unwrap();
        assert_eq!(opened.kv.get(b"a").unwrap().unwrap(), "1");
    }

    #[tokio::test]
    async fn power_cut_whatever_the_damage_there_is_a_store_afterwards() {
        for seed in 0..8 {
            let place = tempfile::tempdir().unwrap();
            let kv = home(&place).open().unwrap();
            for number in 0..200 {
                put(&kv, &format!("key {number}"), vec![number as u8; 300]);
            }
            kv.sync().await.unwrap();
            drop(kv);
            let mut rng = Rng::new(seed);
            // sled checks its settings file as a whole, but may miss damage among its pages.
            let (name, writes) = if seed < 4 { ("conf", 3) } else { ("db", 20) };
            let path = place.path().join("kv").join(name);
            let mut file = File::options().write(true).open(&path).unwrap();
            let bytes = file.metadata().unwrap().len();
            for _ in 0..writes {
                file.seek(SeekFrom::Start(rng.below(bytes.min(60_000)))).unwrap();
                file.write_all(&rng.next_u64().to_le_bytes()).unwrap();
            }
            drop(file);
            let opened = open_or_set_aside(&home(&place)).unwrap();
            assert!(opened.set_aside.is_some() || name == "db", "damaged settings opened");
            if let Some((fault, moved_to)) = opened.set_aside {
                assert!(fault.is_corrupt() && Path::new(&moved_to).is_dir());
                assert!(opened.kv.range(b"", b"z", 9).unwrap().is_empty());
            }
            put(&opened.kv, "after", b"1".to_vec());
            opened.kv.sync().await.unwrap();
        }
    }

    /// The reader gets a fault, and the next opening starts with an empty store.
    #[tokio::test]
    async fn power_cut_damage_found_while_reading_is_remembered_and_set_aside() {
        let mut found = 0;
        for seed in 0..4 {
            let place = tempfile::tempdir().unwrap();
            let kv = home(&place).open().unwrap();
            for number in 0..2_000 {
                put(&kv, &format!("key {number:04}"), vec![number as u8; 300]);
            }
            kv.sync().await.unwrap();
            drop(kv);
            // sled reads pages when they are needed: the pages read at opening were intact.
            let kv = home(&place).open().unwrap();
            let path = place.path().join("kv").join("db");
            let mut file = File::options().write(true).open(&path).unwrap();
            let (mut rng, bytes) = (Rng::new(seed), file.metadata().unwrap().len());
            for _ in 0..50 {
                file.seek(SeekFrom::Start(rng.below(bytes))).unwrap();
                file.write_all(&rng.next_u64().to_le_bytes()).unwrap();
            }
            drop(file);
            let Err(fault) = kv.range(b"", b"z", usize::MAX) else { continue };
            assert!(fault.is_corrupt(), "{fault}");
            found += 1;
            drop(kv);
            let opened = open_or_set_aside(&home(&place)).unwrap();
            let (fault, _) = opened.set_aside.expect("it is set aside");
            assert!(fault.to_string().contains("an earlier run found"), "{fault}");
            assert!(opened.kv.range(b"", b"z", 9).unwrap().is_empty());
        }
        assert!(found > 0, "no damage was found while reading");
    }

    #[test]
    fn space_of_removed_rows_is_used_again() {
        const KEPT: u64 = 32;
        const BATCHES: u64 = 16 * KEPT;
        let place = tempfile::tempdir().unwrap();
        let kv = home(&place).open().unwrap();
        // Like a full journal: 1 MiB of rows stays, and 16 MiB pass through.
        let key = |number: u64, part: u8| format!("{number:08} {part}");
        for number in 0..BATCHES {
            let mut batch = Batch::new();
            for part in 0..8 {
                batch.put(key(number, part), vec![part; 4 << 10]);
                if let Some(oldest) = number.checked_sub(KEPT) {
                    batch.remove(key(oldest, part));
                }
            }
            kv.apply(batch).unwrap();
            if number.is_multiple_of(8) {
                kv.tree.flush().unwrap();
            }
        }
        // sled writes each row about six times.
        let bytes = std::fs::metadata(place.path().join("kv/db")).unwrap().len();
        assert!(bytes < 16 << 20, "the file has {bytes} bytes");
    }

    #[tokio::test]
    async fn only_the_newest_stores_set_aside_are_kept() {
        let place = tempfile::tempdir().unwrap();
        for _ in 0..3 {
            drop(home(&place).open().unwrap());
            home(&place).set_aside().unwrap();
        }
        let asides = home(&place).asides().unwrap();
        assert_eq!(asides.iter().map(|(number, _)| *number).collect::<Vec<_>>(), [3]);
    }
}
