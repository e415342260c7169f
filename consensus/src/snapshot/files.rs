//! Stores the snapshots of one node on its [`Disk`].

use crate::{
    log::raft_types::{LogId, SnapshotMeta},
    snapshot::{
        ByteSink, DIVERGENCE_NOTE, REBUILT_NOTE, SnapshotReader, SnapshotStore, SnapshotWriter,
        StoredSnapshot, read_installed,
    },
    state::position::Position,
};
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use model::State;
use std::{
    path::{Path, PathBuf},
    sync::{
        Mutex as StdMutex,
        atomic::{AtomicU64, Ordering},
    },
};
use storage::{
    Disk, DiskFile, Fault, codec,
    snapshot::{self, SnapshotConfig, SnapshotName},
};
use tokio::sync::Mutex;

/// Largest note that is read, in bytes.
const NOTE_BYTES_MAX: u64 = 64 << 10;

/// Stored snapshots. With only one, a single flipped bit could cost everything purged from the log.
const KEPT: usize = 2;

/// A folder with the newest two snapshots.
pub(crate) struct SnapshotFiles<D> {
    disk: D,
    dir: PathBuf,
    files: snapshot::Snapshots<D>,
    /// The number of the next snapshot. Of two at the same log index, the higher number is newer.
    next: AtomicU64,
    current: Mutex<Option<StoredSnapshot>>,
    /// See [`SnapshotStore::covered_twice`].
    covered_twice: StdMutex<Option<u64>>,
}

impl<D: Disk> SnapshotFiles<D> {
    /// Opens the folder, creates it if needed, and checks the newest snapshot.
    pub(crate) async fn open(disk: D, dir: &Path) -> Result<Self, Fault> {
        let config = SnapshotConfig::new();
        let files = snapshot::Snapshots::open(disk.clone(), dir, config).await?;
        let current = newest_whole(&files).await?;
        let numbers = files.list().await?.into_iter().filter_map(|name| number(&name.id));
        let next = AtomicU64::new(numbers.max().map_or(0, |last| last + 1));
        let current = Mutex::new(current);
        let covered_twice = StdMutex::default();
        let opened = Self { disk, dir: dir.to_path_buf(), files, next, current, covered_twice };
        opened.look().await?;
        Ok(opened)
    }

    /// Updates `covered_twice` from the files.
    async fn look(&self) -> Result<(), Fault> {
        let names = self.files.list().await?;
        let oldest = names.last().filter(|_| names.len() >= KEPT);
        // The name contains the index after the last covered one.
        let covered = oldest.and_then(|name| name.order.checked_sub(1));
        *storage::lock(&self.covered_twice) = covered;
        Ok(())
    }

    /// Reads the newest snapshot whose state has the right hash. Newer ones are set aside.
    pub(crate) async fn newest_state(&self) -> Result<Option<(Position, State)>, Fault> {
        while let Some(stored) = self.current().await? {
            let fault = match Box::pin(read_installed(self, &stored, &stored.meta)).await {
                Err(fault) if fault.is_corrupt() => fault,
                read => return read.map(Some),
            };
            tracing::warn!(%fault, file = stored.name.file(), "set a snapshot aside");
            self.set_aside(&stored).await?;
            let older = newest_whole(&self.files).await?;
            *self.current.lock().await = older;
        }
        Ok(None)
    }

    /// Ignores a snapshot that ends before the first entry of the log: no follower could continue
    /// from it. Raft then makes a new one.
    pub(crate) async fn ignore_before_log(&self, purged: Option<&LogId>) {
        let mut current = self.current.lock().await;
        if current.as_ref().is_some_and(|snapshot| snapshot.meta.last_log_id.as_ref() < purged) {
            *current = None;
        }
    }

    /// Removes all but the newest snapshot: the others belong to a history that ended.
    pub(crate) async fn keep_newest_only(&self) -> Result<(), Fault> {
        self.files.retain(1).await?;
        self.look().await
    }

    /// The result of the last comparison with the majority. The state is rebuilt once from each
    /// snapshot.
    pub(crate) async fn divergence(&self) -> Result<PastDivergence, Fault> {
        let (note, before) = (self.dir.join(DIVERGENCE_NOTE), self.dir.join(REBUILT_NOTE));
        if !self.disk.exists(&note).await? {
            return Ok(PastDivergence::None);
        }
        let rebuilt = self.disk.exists(&before).await?
            && self.first_line(&before).await? == self.basis().await;
        Ok(if rebuilt { PastDivergence::Again { note } } else { PastDivergence::Found })
    }

    /// Describes the snapshot from which the state would be rebuilt now.
    async fn basis(&self) -> String {
        let basis = self.current.lock().await.as_ref().map(|stored| stored.name.file());
        format!("rebuilt from {}", basis.as_deref().unwrap_or("the log"))
    }

    /// Renames the note of a divergence, after the diverged state was set aside.
    pub(crate) async fn archive_divergence(&self) -> Result<(), Fault> {
        let (note, before) = (self.dir.join(DIVERGENCE_NOTE), self.dir.join(REBUILT_NOTE));
        let basis = self.basis().await;
        let text = self.disk.read_file(&note, NOTE_BYTES_MAX).await?;
        let text = format!("{basis}\n{}", String::from_utf8_lossy(&text));
        self.disk.replace_file(&before, Bytes::from(text)).await?;
        self.disk.remove(&note).await?;
        self.disk.sync_dir(&self.dir).await
    }

    async fn first_line(&self, path: &Path) -> Result<String, Fault> {
        let text = self.disk.read_file(path, NOTE_BYTES_MAX).await?;
        let text = String::from_utf8_lossy(&text);
        Ok(text.lines().next().unwrap_or_default().to_owned())
    }
}

/// The newest snapshot with right checksums. Newer ones are set aside.
async fn newest_whole<D: Disk>(
    files: &snapshot::Snapshots<D>,
) -> Result<Option<StoredSnapshot>, Fault> {
    let (Some(reader), _) = files.newest_whole().await? else { return Ok(None) };
    let StoredMeta::V1(meta) = codec::decode(reader.meta())?;
    Ok(Some(StoredSnapshot { name: reader.name().clone(), meta }))
}

/// The number at the start of a snapshot's id.
fn number(id: &str) -> Option<u64> {
    id.split_once('-')?.0.parse().ok()
}

/// A divergence that this replica noted before its restart.
pub(crate) enum PastDivergence {
    /// None.
    None,
    /// The state differed from that of the majority.
    Found,
    /// The state differed again after it was rebuilt from the current snapshot.
    Again {
        /// The file with the note.
        note: PathBuf,
    },
}

/// Metadata stored beside the content of a file. Append only.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) enum StoredMeta {
    V1(SnapshotMeta),
}

impl<D: Disk> SnapshotStore for SnapshotFiles<D> {
    fn create<'a>(
        &'a self,
        meta: &'a SnapshotMeta,
    ) -> BoxFuture<'a, Result<Box<dyn SnapshotWriter>, Fault>> {
        async move {
            let number = self.next.fetch_add(1, Ordering::Relaxed);
            let (order, term) = match &meta.last_log_id {
                Some(log_id) => (log_id.index + 1, log_id.committed_leader_id().term),
                None => (0, 0),
            };
            let name = SnapshotName { order, id: format!("{number:010}-term-{term}") };
            let bytes = codec::encode(&StoredMeta::V1(meta.clone()))?;
            let file = self.files.create(name, Bytes::from(bytes)).await?;
            let writer: Box<dyn SnapshotWriter> = Box::new(FileWriter { file, meta: meta.clone() });
            Ok(writer)
        }
        .boxed()
    }

    fn current(&self) -> BoxFuture<'_, Result<Option<StoredSnapshot>, Fault>> {
        async move { Ok(self.current.lock().await.clone()) }.boxed()
    }

    fn finished(&self, stored: StoredSnapshot) -> BoxFuture<'_, Result<(), Fault>> {
        async move {
            {
                let mut current = self.current.lock().await;
                // A new snapshot of the same index replaces a damaged one.
                if current.as_ref().is_none_or(|current| current.name.order <= stored.name.order) {
                    *current = Some(stored);
                }
            }
            self.files.retain(KEPT).await?;
            self.look().await
        }
        .boxed()
    }

    fn covered_twice(&self) -> Option<u64> {
        *storage::lock(&self.covered_twice)
    }

    fn reader<'a>(
        &'a self,
        stored: &'a StoredSnapshot,
    ) -> BoxFuture<'a, Result<Box<dyn SnapshotReader>, Fault>> {
        async move {
            let file = self.files.reader(&stored.name).await?;
            let reader: Box<dyn SnapshotReader> = Box::new(FileReader(file));
            Ok(reader)
        }
        .boxed()
    }

    fn set_aside<'a>(&'a self, stored: &'a StoredSnapshot) -> BoxFuture<'a, Result<(), Fault>> {
        async move {
            match self.files.set_aside(&stored.name).await {
                // Another task moved it, or a newer pair replaced it.
                Err(fault) if fault.is_not_found() => {}
                moved => moved?,
            }
            self.look().await
        }
        .boxed()
    }

    fn note(&self, name: &'static str, content: Vec<u8>) -> BoxFuture<'_, Result<PathBuf, Fault>> {
        let path = self.dir.join(name);
        async move {
            self.disk.replace_file(&path, Bytes::from(content)).await?;
            Ok(path)
        }
        .boxed()
    }

    fn drop_in_background(&self, fork: State) {
        self.disk.drop_in_background(Box::new(fork));
    }
}

struct FileWriter<D: Disk> {
    file: snapshot::SnapshotWriter<D>,
    meta: SnapshotMeta,
}

impl<D: Disk> ByteSink for FileWriter<D> {
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, Result<(), Fault>> {
        async move { self.file.write(&bytes).await }.boxed()
    }
}

impl<D: Disk> SnapshotWriter for FileWriter<D> {
    fn finish(self: Box<Self>) -> BoxFuture<'static, Result<StoredSnapshot, Fault>> {
        async move { Ok(StoredSnapshot { name: self.file.finish().await?, meta: self.meta }) }
            .boxed()
    }

    fn discard(self: Box<Self>) -> BoxFuture<'static, Result<(), Fault>> {
        self.file.discard().boxed()
    }
}

/// Reads a stored snapshot.
pub(crate) struct FileReader<F>(pub(crate) snapshot::SnapshotReader<F>);

impl<F: DiskFile> SnapshotReader for FileReader<F> {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, Fault>> {
        self.0.next_chunk().boxed()
    }
}
