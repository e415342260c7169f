//! Files on disk: segments of the Raft log, snapshots, agents' memory, unfinished uploads and backups. Each
//! file is read as it is, and again with corrected checksums.

use super::seal::{SEGMENT, SNAPSHOT, digested, seal, sealed};
use agent::agent_state::{AgentState, StateRecord, log::AgentStateLog};
use agent::config::AgentStateConfig;
use artifact::{Store, StoreConfig};
use bytes::Bytes;
use consensus::backup::Backup;
use model::Revision;
use std::path::Path;
use storage::{
    Disk, DiskFile, Fault,
    disk::simulated::{SimulatedDisk, SimulatedDiskConfig},
    kv::simulated::SimulatedKv,
    log::{Log, LogConfig},
    snapshot::{SnapshotConfig, SnapshotName, Snapshots},
};

const DATA: &str = "/data";

/// Runs a future on one thread, with paused time.
pub(super) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().expect("a runtime");
    runtime.block_on(future)
}

/// Feeds the bytes as they are, and with corrected checksums.
fn twice(bytes: &[u8], mended: &[u8], feed: impl Fn(&[u8]) -> bool) -> bool {
    let taken = feed(bytes);
    if mended == bytes {
        return taken;
    }
    feed(mended);
    taken
}

/// A disk with one file.
async fn disk_with(path: &str, bytes: &[u8]) -> Result<SimulatedDisk, Fault> {
    let disk = SimulatedDisk::new(SimulatedDiskConfig::default());
    let path = Path::new(path);
    disk.create_dir(path.parent().unwrap_or(path)).await?;
    let file = disk.create(path).await?;
    file.write_at_synced(0, Bytes::copy_from_slice(bytes)).await?;
    disk.sync_dir(path.parent().unwrap_or(path)).await?;
    Ok(disk)
}

/// Inspects the ledger like `muster storage verify`.
async fn looked_at(disk: &SimulatedDisk) -> usize {
    let store: Option<(&SimulatedKv, &Path)> = None;
    let report = consensus::inspect(disk, Path::new(DATA), store).await;
    report.map_or(1, |report| report.findings.len())
}

/// A segment of the Raft log.
pub(super) fn segments(bytes: &[u8]) -> bool {
    twice(bytes, &sealed(bytes, SEGMENT), |bytes| block_on(segment(bytes)).is_ok())
}

/// Settings with small segments.
pub(super) fn log_config() -> LogConfig {
    LogConfig { segment_bytes: 8 << 10, spare_segments_max: 0, ..LogConfig::default() }
}

async fn segment(bytes: &[u8]) -> Result<(), Fault> {
    let disk = disk_with("/data/log/segment-0000000001", bytes).await?;
    looked_at(&disk).await;
    let first = held(&disk).await?;
    let second = held(&disk).await.expect("a log that was opened is opened again");
    assert_eq!(first, second, "a log that was opened holds the same again");
    Ok(())
}

/// First and last index, entries and stored states of a log.
type LogContents = (u64, u64, Vec<(u64, Bytes)>, Vec<Option<Bytes>>);

async fn held(disk: &SimulatedDisk) -> Result<LogContents, Fault> {
    let log = Log::open(disk.clone(), Path::new("/data/log"), log_config()).await?;
    let (first, next) = (log.first_index(), log.next_index());
    let entries = log.read(first, next, u64::MAX).await.expect("entries of the log can be read");
    let states = (0..4).map(|key| log.state(key)).collect();
    log.close().await.expect("a log that does nothing ends well");
    Ok((first, next, entries, states))
}

/// A snapshot of the whole state.
pub(super) fn snapshots(bytes: &[u8]) -> bool {
    twice(bytes, &sealed(bytes, SNAPSHOT), |bytes| block_on(snapshot(bytes)).unwrap_or(false))
}

async fn snapshot(bytes: &[u8]) -> Result<bool, Fault> {
    // The order in the file's name is also in its first record.
    let order =
        bytes.get(32..40).and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_le_bytes);
    let name = SnapshotName { order, id: "term-1-0".to_owned() };
    let disk = disk_with(&format!("/data/snapshots/{}", name.file()), bytes).await?;
    let findings = looked_at(&disk).await;
    let files = Snapshots::open(disk, "/data/snapshots", SnapshotConfig::default()).await?;
    let (whole, _) = files.newest_whole().await?;
    Ok(whole.is_some() && findings == 0)
}

/// A backup of the whole state.
pub(super) fn backups(bytes: &[u8]) -> bool {
    twice(bytes, &digested(bytes), |bytes| block_on(backup(bytes)).is_ok())
}

async fn backup(bytes: &[u8]) -> Result<(), Fault> {
    let Backup { cluster_id, state } = backed_up(bytes).await?;
    let backup = Backup { cluster_id: cluster_id.clone(), state: state.clone() };
    let written = consensus::decoders::backup(backup).await.expect("a state is written");
    let Backup { cluster_id: named, state: again } =
        backed_up(&written).await.expect("a written value can be read");
    let same = (again.hash(), &again.globals) == (state.hash(), &state.globals);
    assert!(same, "a state is another one after its way back");
    assert_eq!(named, cluster_id);
    Ok(())
}

async fn backed_up(bytes: &[u8]) -> Result<Backup, Fault> {
    const PATH: &str = "/data/backup";
    let disk = disk_with(PATH, bytes).await?;
    consensus::backup::read(&disk, Path::new(PATH)).await
}

/// A file of a node's folder `last-seen/`. It ends with a digest, like a backup.
pub(super) fn last_seen(bytes: &[u8]) -> bool {
    twice(bytes, &digested(bytes), node::LastSeen::accepts_file)
}

/// An agent's memory.
pub(super) fn memory(bytes: &[u8]) -> bool {
    twice(bytes, &sealed(bytes, SEGMENT), |bytes| block_on(remembered(bytes)).is_ok())
}

async fn remembered(bytes: &[u8]) -> Result<(), Fault> {
    const PATH: &str = "/data/memory";
    let disk = disk_with(PATH, bytes).await?;
    let open = async || {
        let log =
            AgentStateLog::open(disk.clone(), Path::new(PATH), AgentStateConfig::default()).await?;
        Ok::<_, Fault>(log)
    };
    let before: AgentState = open().await?.state().clone();
    let mut log = open().await.expect("a memory that was opened is opened again");
    assert_eq!(log.state(), &before, "a memory that was opened is the same again");
    let heard = StateRecord::OrdersReceived {
        revision: Revision(before.orders_revision().0.saturating_add(1)),
    };
    log.remember(&[heard]).await?;
    let after = log.state().clone();
    assert_eq!(open().await?.state(), &after, "recorded data is there after a restart");
    Ok(())
}

/// An unfinished upload: the length of its content in two bytes, the content, and the progress file.
pub(super) fn uploads(bytes: &[u8]) -> bool {
    let Some((length, rest)) = bytes.split_first_chunk() else { return false };
    let length = usize::from(u16::from_le_bytes(*length)).min(rest.len());
    let (content, progress) = rest.split_at(length);
    let taken = block_on(upload(content, progress)).unwrap_or(false);
    let mut mended = progress.to_vec();
    for (from, to) in sealed_parts(mended.len()) {
        seal(&mut mended, from, to - 4, to - 4);
    }
    if mended != progress {
        let _ = block_on(upload(content, &mended));
    }
    taken
}

/// The parts of a progress file, each with its checksum at the end (`artifact::upload`).
fn sealed_parts(bytes: usize) -> impl Iterator<Item = (usize, usize)> {
    let records = (48..bytes).step_by(20).map(|from| (from, from + 20));
    [(0, 48)].into_iter().chain(records).filter(move |(_, to)| *to <= bytes)
}

/// Limits for a small upload.
pub(super) fn store_config() -> StoreConfig {
    StoreConfig {
        chunk_bytes_max: 1 << 10,
        chunk_bytes_min: 16,
        blob_bytes_max: 1 << 16,
        ..StoreConfig::default()
    }
}

async fn upload(content: &[u8], progress: &[u8]) -> Result<bool, Fault> {
    let disk = disk_with("/data/uploads/fuzz", content).await?;
    let file = disk.create(Path::new("/data/uploads/fuzz.progress")).await?;
    file.write_at_synced(0, Bytes::copy_from_slice(progress)).await?;
    disk.sync_dir(Path::new("/data/uploads")).await?;
    let Ok(store) = Store::open(disk, Path::new(DATA), store_config(), 0).await else {
        return Ok(false);
    };
    let uploads = store.uploads();
    let [found] = &uploads[..] else { return Ok(false) };
    let begun = store.begin(&found.id, found.digest, found.size_bytes, 0).await;
    let finished = store.finish(&found.id, 0).await;
    if let Ok(blob) = &finished {
        assert_eq!((blob.digest, blob.size_bytes), (found.digest, found.size_bytes));
    }
    Ok(begun.is_ok() && finished.is_ok())
}
