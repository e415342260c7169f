//! Snapshots: writes a whole state as a stream of pieces, and reads it back.
//!
//! ```text
//! | u32 length | header: position, number of rows | u32 length | rows | u32 length | rows | ...
//! ```
//! The position contains the hash of the state, and reading checks it. So a damaged snapshot never
//! becomes a state. Files and transfers to followers use the same bytes; chunks may end anywhere.

pub mod backup;
pub(crate) mod files;
pub(crate) mod panic_file;
pub(crate) mod transfers;
pub(crate) mod trigger;

use crate::{
    log::{
        entry::EncodedBytes,
        raft_types::{LeaderId, SnapshotMeta},
    },
    state::{
        TURN_ROWS,
        position::{Position, StoredPosition, VersionedPosition, WRITES_HASH_FORMAT},
        row_interner::RowInterner,
    },
};
use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use model::{Revision, State, StateLoader};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{path::PathBuf, sync::Arc, time::Duration};
use storage::{Fault, codec, snapshot::SnapshotName};
use tokio::time::Instant;

/// File that notes that this replica diverged from the majority.
pub(crate) const DIVERGENCE_NOTE: &str = "diverged";
/// File that notes from which snapshot such a replica was rebuilt.
pub(crate) const REBUILT_NOTE: &str = "diverged-before";
/// File with the hash of each row, to compare with other replicas.
pub(crate) const ROWS: &str = "state-hashes";

/// Approximate bytes of rows in one piece.
const PIECE_BYTES: usize = 256 << 10;
/// Other tasks get a turn after this many bytes of rows, however few the rows are.
const TURN_BYTES: usize = 16 << 10;
/// Largest accepted length of a piece.
const PIECE_BYTES_MAX: usize = 64 << 20;

/// Stores the snapshots of a node.
pub(crate) trait SnapshotStore: Send + Sync + 'static {
    /// Starts a new snapshot, under a temporary name.
    fn create<'a>(
        &'a self,
        meta: &'a SnapshotMeta,
    ) -> BoxFuture<'a, Result<Box<dyn SnapshotWriter>, Fault>>;
    /// The newest snapshot.
    fn current(&self) -> BoxFuture<'_, Result<Option<StoredSnapshot>, Fault>>;
    /// Registers a finished snapshot. The one before it stays, in case the newest is damaged. Older
    /// ones are deleted.
    fn finished(&self, stored: StoredSnapshot) -> BoxFuture<'_, Result<(), Fault>>;
    /// The log index up to which all stored snapshots cover the log, if there are at least two.
    /// Entries above it may be needed again.
    fn covered_twice(&self) -> Option<u64>;
    /// Reads a snapshot from its start.
    fn reader<'a>(
        &'a self,
        stored: &'a StoredSnapshot,
    ) -> BoxFuture<'a, Result<Box<dyn SnapshotReader>, Fault>>;
    /// Moves a damaged snapshot out of the way.
    fn set_aside<'a>(&'a self, stored: &'a StoredSnapshot) -> BoxFuture<'a, Result<(), Fault>>;
    /// Writes a file beside the snapshots and returns its path. It replaces an earlier one.
    fn note(&self, name: &'static str, content: Vec<u8>) -> BoxFuture<'_, Result<PathBuf, Fault>>;
    /// Drops a copy of the state, in the thread that writes snapshots. If many rows were written
    /// since, the drop takes as long as a hundred writes, and would delay them here.
    fn drop_in_background(&self, fork: State);
}

/// Receives the pieces of a snapshot, in order.
pub(crate) trait ByteSink: Send {
    /// Appends bytes.
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, Result<(), Fault>>;
}

/// A snapshot file that is being written.
pub(crate) trait SnapshotWriter: ByteSink + Sync {
    /// Makes the file durable and gives it its final name.
    fn finish(self: Box<Self>) -> BoxFuture<'static, Result<StoredSnapshot, Fault>>;
    /// Removes the file.
    fn discard(self: Box<Self>) -> BoxFuture<'static, Result<(), Fault>>;
}

/// A snapshot file that is being read.
pub(crate) trait SnapshotReader: Send + Sync {
    /// The next bytes, `None` at the end.
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, Fault>>;
}

/// A finished snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredSnapshot {
    pub(crate) name: SnapshotName,
    pub(crate) meta: SnapshotMeta,
}

/// The content of a snapshot, as openraft passes it on.
pub(crate) enum SnapshotContent {
    /// A stored snapshot, and its store.
    Stored(Arc<dyn SnapshotStore>, StoredSnapshot),
    /// A snapshot received from the leader, without a name yet.
    Received(Box<dyn SnapshotWriter>),
}

#[derive(Serialize, Deserialize)]
enum SnapshotHeader {
    /// Before the hash format was stored.
    V1 {
        position: Box<Position>,
        rows: u64,
    },
    V2 {
        position: VersionedPosition,
        rows: u64,
    },
}

impl SnapshotHeader {
    /// The position of the rows, and their number.
    fn open(self) -> Result<(StoredPosition, u64), Fault> {
        Ok(match self {
            SnapshotHeader::V1 { position, rows } => {
                (StoredPosition::without_format(*position), rows)
            }
            SnapshotHeader::V2 { position, rows } => (position.open()?, rows),
        })
    }
}

fn piece<T: Serialize>(value: &T) -> Result<Bytes, Fault> {
    let mut bytes = vec![0; 4];
    codec::encode_into(&mut bytes, value)?;
    let length = bytes.len() - 4;
    match u32::try_from(length) {
        Ok(prefix) if length <= PIECE_BYTES_MAX => {
            bytes[..4].copy_from_slice(&prefix.to_le_bytes());
            Ok(bytes.into())
        }
        Ok(_) | Err(_) => {
            let (bytes, bytes_max) = (length as u64, PIECE_BYTES_MAX as u64);
            Err(Fault::TooLarge { what: "piece of a snapshot", bytes, bytes_max })
        }
    }
}

/// Writes a state to a new file.
pub(crate) async fn write(
    mut writer: Box<dyn SnapshotWriter>,
    position: &Position,
    state: &State,
) -> Result<StoredSnapshot, Fault> {
    put(&mut *writer, position, state).await?;
    writer.finish().await
}

/// Writes a state as pieces. Other tasks on this thread never wait for more than a few rows of it.
pub(crate) async fn put<S: ByteSink + ?Sized>(
    writer: &mut S,
    position: &Position,
    state: &State,
) -> Result<(), Fault> {
    let rows = state.rows_count() as u64;
    let header = if WRITES_HASH_FORMAT {
        SnapshotHeader::V2 { position: VersionedPosition::new(position)?, rows }
    } else {
        SnapshotHeader::V1 { position: Box::new(position.clone()), rows }
    };
    writer.write(piece(&header)?).await?;
    let mut page = Vec::new();
    let (mut bytes, mut turn) = (0, (0, 0));
    for (key, row) in state.rows() {
        let encoded = codec::encode(&(key, row))?;
        bytes += encoded.len();
        turn = (turn.0 + 1, turn.1 + encoded.len());
        page.push(EncodedBytes(encoded));
        if bytes >= PIECE_BYTES {
            bytes = 0;
            writer.write(piece(&std::mem::take(&mut page))?).await?;
        }
        if turn.0 >= TURN_ROWS || turn.1 >= TURN_BYTES {
            turn = (0, 0);
            tokio::task::yield_now().await;
        }
    }
    if !page.is_empty() {
        writer.write(piece(&page)?).await?;
    }
    Ok(())
}

/// Copies a stored snapshot to another store.
pub(crate) async fn copy(
    from: &dyn SnapshotStore,
    stored: &StoredSnapshot,
    to: &dyn SnapshotStore,
) -> Result<StoredSnapshot, Fault> {
    let mut reader = from.reader(stored).await?;
    let mut writer = to.create(&stored.meta).await?;
    while let Some(bytes) = reader.next().await? {
        writer.write(bytes).await?;
    }
    writer.finish().await
}

/// Reads a snapshot for installation, and checks that it has the log position of its metadata.
pub(crate) async fn read_installed(
    snapshots: &dyn SnapshotStore,
    stored: &StoredSnapshot,
    meta: &SnapshotMeta,
) -> Result<(Position, State), Fault> {
    let (position, state) = read(snapshots.reader(stored).await?).await?;
    if position.applied != meta.last_log_id {
        let detail = "its content and its metadata have different log positions".to_owned();
        let path = PathBuf::from(stored.name.file());
        return Err(Fault::Corrupt { what: "snapshot", path, offset: 0, detail });
    }
    Ok((position, state))
}

/// The revision of the newest snapshot, or 0 without one. Reads only its header.
pub(crate) async fn newest_revision(snapshots: &dyn SnapshotStore) -> Result<Revision, Fault> {
    let Some(stored) = snapshots.current().await? else { return Ok(Revision(0)) };
    let mut pieces = PieceReader::of(snapshots.reader(&stored).await?);
    let (stored, _) = pieces.next::<SnapshotHeader>().await?.open()?;
    Ok(stored.position.globals.revision)
}

/// Reads a whole snapshot and checks the hash of its state.
pub(crate) async fn read(reader: Box<dyn SnapshotReader>) -> Result<(Position, State), Fault> {
    let mut pieces = PieceReader::of(reader);
    let (stored, rows) = pieces.next::<SnapshotHeader>().await?.open()?;
    let mut loading = StateLoader::new(stored.position.globals.clone());
    let mut decoded = RowInterner::default();
    let mut found = 0;
    while found < rows {
        let page: Vec<EncodedBytes> = pieces.next().await?;
        if page.is_empty() {
            return Err(pieces.damaged("it has an empty piece"));
        }
        found += page.len() as u64;
        for (number, blob) in page.into_iter().enumerate() {
            let (key, row) = decoded.pair(&blob.0)?;
            loading.put(key, row);
            if number % TURN_ROWS == 0 {
                tokio::task::yield_now().await;
            }
        }
    }
    let state = loading.finish();
    match stored.verify(&state) {
        Ok(position) => Ok((position, state)),
        Err(detail) => Err(pieces.damaged(detail)),
    }
}

struct PieceReader {
    reader: Box<dyn SnapshotReader>,
    buffer: BytesMut,
    offset: u64,
}

impl PieceReader {
    fn of(reader: Box<dyn SnapshotReader>) -> Self {
        Self { reader, buffer: BytesMut::new(), offset: 0 }
    }

    fn damaged(&self, detail: impl Into<String>) -> Fault {
        let path = PathBuf::from("current snapshot");
        Fault::Corrupt { what: "snapshot", path, offset: self.offset, detail: detail.into() }
    }

    async fn fill(&mut self, bytes: usize) -> Result<(), Fault> {
        while self.buffer.len() < bytes {
            match self.reader.next().await? {
                Some(chunk) => self.buffer.extend_from_slice(&chunk),
                None => return Err(self.damaged("it is incomplete")),
            }
        }
        Ok(())
    }

    async fn next<T: DeserializeOwned>(&mut self) -> Result<T, Fault> {
        self.fill(4).await?;
        let length = self.buffer.get_u32_le() as usize;
        if length > PIECE_BYTES_MAX {
            return Err(self.damaged(format!("a piece claims {length} bytes")));
        }
        self.fill(length).await?;
        let bytes = self.buffer.split_to(length);
        self.offset += 4 + length as u64;
        codec::decode(&bytes)
    }
}

/// A snapshot that is being received in chunks.
pub(crate) struct IncomingSnapshot {
    leader: LeaderId,
    meta: SnapshotMeta,
    writer: Box<dyn SnapshotWriter>,
    next: u64,
    since: Instant,
}

impl IncomingSnapshot {
    pub(crate) async fn begin(
        snapshots: &dyn SnapshotStore,
        leader: LeaderId,
        meta: SnapshotMeta,
    ) -> Result<Self, Fault> {
        let writer = snapshots.create(&meta).await?;
        Ok(Self { leader, meta, writer, next: 0, since: Instant::now() })
    }

    /// Whether a chunk belongs to this transfer: it has the same leader and snapshot, and arrived
    /// within `idle`.
    pub(crate) fn is_of(&self, whose: (LeaderId, &SnapshotMeta), idle: Duration) -> bool {
        whose == (self.leader, &self.meta) && self.since.elapsed() < idle
    }

    /// The position of the next byte.
    pub(crate) fn position(&self) -> u64 {
        self.next
    }

    /// Cancels the transfer.
    pub(crate) async fn discard(self) -> Result<(), Fault> {
        self.writer.discard().await
    }

    pub(crate) async fn append(&mut self, bytes: Bytes) -> Result<(), Fault> {
        self.next += bytes.len() as u64;
        self.since = Instant::now();
        self.writer.write(bytes).await
    }

    /// Ends the transfer after its last chunk.
    pub(crate) fn into_content(self) -> SnapshotContent {
        SnapshotContent::Received(self.writer)
    }
}
