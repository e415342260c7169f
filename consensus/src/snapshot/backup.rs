//! Backups: a whole state in one file, outside of any node's folder.
//!
//! ```text
//! | mustrbak | version u32 | id of the cluster, 64 bytes | pieces of a snapshot ... | SHA-256 of all before |
//! ```
//! Zeros fill up a short id; version 1 had no id. The pieces are those of a snapshot, with an empty
//! log position, as a backup belongs to no log. The digest shows whether the file is complete and
//! unchanged, the hash in the pieces whether they decode to the right state. A backup contains no
//! private keys, and only hashes of tokens. It does contain all deployments and role bindings.

use crate::{
    snapshot::{self, ByteSink, SnapshotReader},
    state::position::Position,
};
use artifact::Hasher;
use bytes::Bytes;
use futures::{FutureExt, Stream, future::BoxFuture};
use model::State;
use std::{ops::Range, path::Path};
use storage::{Disk, DiskFile, Fault};
use tokio::sync::mpsc;

const WHAT: &str = "backup";
const MAGIC: &[u8; 8] = b"mustrbak";
/// The format of new backups, and the newest that can be read.
pub const VERSION: u32 = 2;
/// Bytes before the id of the cluster.
const PREAMBLE: usize = 12;
const CLUSTER_ID: usize = 64;
const DIGEST: usize = 32;
/// Largest size of a chunk, in bytes.
pub const CHUNK_BYTES: usize = 256 << 10;
/// Chunks prepared before the reader asks for them.
const AHEAD: usize = 2;

/// The content of a backup.
#[derive(Clone, Debug)]
pub struct Backup {
    /// The cluster of the backup, as named in its certificates; empty in a backup of version 1.
    pub cluster_id: String,
    /// The state of the cluster.
    pub state: State,
}

/// Encodes a backup in chunks of at most [`CHUNK_BYTES`]. A slow reader delays only this stream.
/// Dropping the stream ends the work.
pub fn chunks(backup: Backup) -> impl Stream<Item = Result<Bytes, Fault>> + Send + 'static {
    let (sender, receiver) = mpsc::channel(AHEAD);
    tokio::spawn(async move {
        let mut sink = ChunkSender { sender: sender.clone(), hasher: Hasher::new() };
        if let Err(fault) = put(&mut sink, &backup).await {
            // The reader may have left.
            let _ = sender.send(Err(fault)).await;
        }
    });
    futures::stream::unfold(receiver, async |mut receiver| {
        receiver.recv().await.map(|chunk| (chunk, receiver))
    })
}

async fn put(sink: &mut ChunkSender, Backup { cluster_id, state }: &Backup) -> Result<(), Fault> {
    let mut preamble = MAGIC.to_vec();
    preamble.extend_from_slice(&VERSION.to_le_bytes());
    preamble.extend_from_slice(cluster_id.as_bytes());
    preamble.resize(PREAMBLE + CLUSTER_ID, 0);
    sink.write(preamble.into()).await?;
    let (globals, hash) = (state.globals.clone(), state.hash());
    let position = Position { globals, hash, ..Position::default() };
    snapshot::put(sink, &position, state).await?;
    let digest = std::mem::take(&mut sink.hasher).finish();
    sink.write(Bytes::copy_from_slice(digest.as_bytes())).await
}

struct ChunkSender {
    sender: mpsc::Sender<Result<Bytes, Fault>>,
    hasher: Hasher,
}

impl ByteSink for ChunkSender {
    fn write(&mut self, mut bytes: Bytes) -> BoxFuture<'_, Result<(), Fault>> {
        async move {
            while !bytes.is_empty() {
                let chunk = bytes.split_to(bytes.len().min(CHUNK_BYTES));
                self.hasher.update(&chunk);
                if self.sender.send(Ok(chunk)).await.is_err() {
                    let detail = "its reader disconnected".to_owned();
                    return Err(Fault::Stopped { what: WHAT, detail });
                }
            }
            Ok(())
        }
        .boxed()
    }
}

/// Reads a backup and checks that it is complete.
///
/// # Errors
/// [`Fault::Corrupt`] for a file that is damaged, incomplete or no backup; [`Fault::Version`] for
/// one of a newer release; [`Fault::Io`] when it cannot be read.
pub async fn read<D: Disk>(disk: &D, path: &Path) -> Result<Backup, Fault> {
    let file = disk.open(path).await?;
    let pieces = verify(&file).await?;
    let cluster_id = file.read_at(PREAMBLE as u64, pieces.start as usize - PREAMBLE).await?;
    let Ok(cluster_id) = std::str::from_utf8(&cluster_id) else {
        let (path, detail) =
            (path.to_owned(), "the id of its control plane is not valid text".to_owned());
        return Err(Fault::Corrupt { what: WHAT, path, offset: PREAMBLE as u64, detail });
    };
    let cluster_id = cluster_id.trim_end_matches('\0').to_owned();
    let reader = BackupReader { file, next: pieces.start, end: pieces.end };
    let read = snapshot::read(Box::new(reader)).await;
    let (_, state) = read.map_err(|fault| named(path, pieces.start, fault))?;
    Ok(Backup { cluster_id, state })
}

/// Checks the digest. Returns where in the file the pieces are.
async fn verify<F: DiskFile>(file: &F) -> Result<Range<u64>, Fault> {
    let corrupt = |offset, detail: &str| {
        let path = file.path().to_owned();
        Fault::Corrupt { what: WHAT, path, offset, detail: detail.to_owned() }
    };
    let length = file.len().await?;
    let preamble = file.read_at(0, PREAMBLE).await?;
    let version = preamble.strip_prefix(MAGIC).and_then(|rest| rest.try_into().ok());
    let Some(version) = version.map(u32::from_le_bytes) else {
        return Err(corrupt(0, "it has no backup header"));
    };
    let start = match version {
        1 => PREAMBLE as u64,
        VERSION => (PREAMBLE + CLUSTER_ID) as u64,
        found => {
            let (path, known) = (file.path().to_owned(), VERSION);
            return Err(Fault::Version { what: WHAT, path, found, known });
        }
    };
    let end = length.saturating_sub(DIGEST as u64).max(start);
    let mut hasher = Hasher::new();
    let mut at = 0;
    while at < end {
        let bytes = file.read_at(at, CHUNK_BYTES.min((end - at) as usize)).await?;
        if bytes.is_empty() {
            return Err(corrupt(at, "it is incomplete"));
        }
        hasher.update(&bytes);
        at += bytes.len() as u64;
    }
    if file.read_at(end, DIGEST).await?[..] == hasher.finish().as_bytes()[..] {
        Ok(start..end)
    } else {
        Err(corrupt(end, "its content does not match its digest"))
    }
}

/// Corrects path and offset of a fault in the pieces, which start at `start`.
fn named(file: &Path, start: u64, fault: Fault) -> Fault {
    if let Fault::Corrupt { offset, detail, .. } = fault {
        let path = file.to_owned();
        return Fault::Corrupt { what: WHAT, path, offset: offset + start, detail };
    }
    fault.with_path(file)
}

struct BackupReader<F> {
    file: F,
    next: u64,
    end: u64,
}

impl<F: DiskFile> SnapshotReader for BackupReader<F> {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, Fault>> {
        async move {
            let left = usize::try_from(self.end - self.next).unwrap_or(usize::MAX);
            let bytes = self.file.read_at(self.next, left.min(CHUNK_BYTES)).await?;
            self.next += bytes.len() as u64;
            Ok((!bytes.is_empty()).then_some(bytes))
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::test_cluster::tenant;
    use futures::StreamExt;
    use model::{Caller, Stamp, Timestamp};
    use storage::disk::simulated::{SimulatedDisk, SimulatedDiskConfig};

    fn state(tenants: usize) -> State {
        let mut state = State::default();
        for number in 0..tenants {
            let (time, caller) = (Timestamp(1), Caller::System);
            let stamp = Stamp { time, feature_level: 1, caller, request_id: None };
            state.apply(&stamp, &tenant(&format!("tenant-{number}")));
        }
        state
    }

    async fn bytes(state: State) -> Vec<u8> {
        let chunks: Vec<_> = chunks(Backup { cluster_id: "c1".to_owned(), state }).collect().await;
        let chunks: Vec<_> = chunks.into_iter().map(Result::unwrap).collect();
        assert!(chunks.iter().all(|chunk| chunk.len() <= CHUNK_BYTES));
        chunks.concat()
    }

    /// Reads `bytes` as a backup file.
    async fn read_back(bytes: &[u8]) -> Result<Backup, Fault> {
        let disk = SimulatedDisk::new(SimulatedDiskConfig::default());
        let path = Path::new("/backup");
        let file = disk.create(path).await.unwrap();
        file.write_at(0, Bytes::copy_from_slice(bytes)).await.unwrap();
        read(&disk, path).await
    }

    #[tokio::test]
    async fn backup_is_read_back_as_written() {
        for tenants in [0, 1, 3_000] {
            let state = state(tenants);
            let bytes = bytes(state.clone()).await;
            let found = read_back(&bytes).await.unwrap();
            assert_eq!(found.cluster_id, "c1");
            let found = found.state;
            assert_eq!((found.hash(), &found.globals), (state.hash(), &state.globals));
        }
    }

    #[tokio::test]
    async fn damaged_backup_is_rejected() {
        let whole = bytes(state(20)).await;
        for length in [0, 7, 12, 40, 76, 90, whole.len() - 1] {
            let fault = read_back(&whole[..length]).await.unwrap_err();
            assert!(fault.is_corrupt(), "cut to {length}: {fault}");
        }
        for at in (12..whole.len()).step_by(97).chain([0, whole.len() - 1]) {
            let mut bent = whole.clone();
            bent[at] ^= 1;
            let fault = read_back(&bent).await.unwrap_err();
            assert!(fault.is_corrupt(), "bent at {at}: {fault}");
        }
        let mut newer = whole.clone();
        newer[8] = 3;
        let fault = read_back(&newer).await.unwrap_err();
        assert!(matches!(fault, Fault::Version { found: 3, known: 2, .. }), "{fault}");
    }
}
