//! Reports and checks the ledger of a stopped node. It never writes.
//!
//! It reads log, snapshots and store with the code that a start uses. Beside checksums it checks
//! that entries are consecutive, that each snapshot has the stored hash, and that snapshot and log
//! produce the hash at the position of the store.

use crate::{
    log::{
        entry::LogEntry,
        log_store::{COMMITTED, PURGED, VOTE},
        raft_types::{LogId, RaftEntry, Vote},
    },
    snapshot::{
        self,
        files::{FileReader, StoredMeta},
        panic_file,
    },
    state::{
        panics::PanicList,
        position::{Position, StoredPosition},
        replay,
        state_store::{JournalLimits, StateStore},
    },
};
use model::State;
use openraft::EntryPayload;
use std::{collections::BTreeMap, path::Path, sync::Arc};
use storage::{
    Disk, Fault, Finding, Kv, Remedy, codec,
    log::LogInspection,
    snapshot::{SnapshotConfig, Snapshots},
};

/// Raft's log.
pub struct LogReport {
    /// The format of its files.
    pub format: u32,
    /// The segment files with their indexes.
    pub files: Vec<storage::log::SegmentInspection>,
    /// First index in the log.
    pub first: u64,
    /// Index after the last one.
    pub next: u64,
    /// The vote, in openraft's notation.
    pub vote: Option<String>,
    /// The last purged index.
    pub purged: Option<u64>,
    /// The last index known to be committed.
    pub committed: Option<u64>,
    /// Records that were never acknowledged.
    pub unacknowledged: usize,
}

/// One snapshot.
pub struct SnapshotReport {
    /// Name of its file.
    pub file: String,
    /// Its format.
    pub format: u32,
    /// Its size.
    pub bytes: u64,
    /// The log index it covers.
    pub index: Option<u64>,
    /// Its revision.
    pub revision: u64,
    /// The hash of its state.
    pub hash: u128,
}

/// The stored state.
pub struct StoreReport {
    /// The format of its rows.
    pub format: u32,
    /// The log index it has applied.
    pub applied: Option<u64>,
    /// Its revision.
    pub revision: u64,
    /// The hash of the state.
    pub hash: u128,
    /// Rows of the state by table. If the store lacks them, those that snapshot and log produce.
    pub rows: BTreeMap<String, u64>,
    /// Oldest and newest revision in the journal.
    pub journal: Option<(u64, u64)>,
    /// Bytes of the journal's rows, as stored beside it.
    pub journal_bytes: u64,
    /// Whether the state equals the result of snapshot and log; `None` if they were not compared.
    pub agrees_with_log: Option<bool>,
}

/// The result of [`inspect`].
#[derive(Default)]
pub struct LedgerReport {
    /// Raft's log, if there is one.
    pub log: Option<LogReport>,
    /// Snapshots, newest first.
    pub snapshots: Vec<SnapshotReport>,
    /// The store, if one was given and contains a state.
    pub store: Option<StoreReport>,
    /// Everything that is wrong.
    pub findings: Vec<Finding>,
}

/// Inspects the ledger in `dir`, and a copy of its store with the original path.
///
/// # Errors
/// When a folder cannot be read at all. Damage is a finding.
pub async fn inspect<D: Disk, K: Kv>(
    disk: &D,
    dir: &Path,
    store: Option<(&K, &Path)>,
) -> Result<LedgerReport, Fault> {
    let mut report = LedgerReport::default();
    let newest = snapshots(disk, &dir.join("snapshots"), &mut report).await?;
    let mut kept = None;
    if let Some((kv, path)) = store {
        match load(kv, path) {
            Ok(found) => (report.store, kept) = found.unzip(),
            Err(fault) => report.findings.push(Finding::of(&fault, path, Remedy::Nothing)),
        }
    }
    let made = report.snapshots.first().and_then(|newest| newest.index);
    if let (Some(found), Some((_, path))) = (&report.store, store)
        && found.applied < made
    {
        // A node syncs its store before it writes a snapshot, so the store must have been at that
        // index once.
        let (found, made) = (found.applied.unwrap_or(0), made.unwrap_or(0));
        let detail = format!(
            "it is at log index {found}, but there is a snapshot at index {made}: the changes \
             after {found} are lost, or were never stored"
        );
        report.findings.push(Finding::new(path, 0, detail, Remedy::Nothing));
    }
    let log_dir = dir.join("log");
    if disk.exists(&log_dir).await? {
        let look = LogInspection::at(disk, &log_dir).await?;
        let log = log_report(&look, &log_dir, &mut report.findings);
        let has_rows = |store: &&StoreReport| store.format == storage::kv::FORMAT_WITH_STATE;
        let applied = report.store.as_ref().filter(has_rows).and_then(|store| store.applied);
        if log.purged > applied.max(made) {
            let detail =
                "neither an undamaged snapshot nor the store has the entries before its first one";
            report.findings.push(Finding::new(&log_dir, 0, detail, Remedy::Rejoin));
        }
        report.log = Some(log);
        let end = kept.as_ref().and_then(|stored| stored.position.applied).map(|id| id.index);
        let mut panics = panic_file::read(disk, &dir.join("snapshots")).await?;
        let state = replayed(&look, &mut panics, newest, end, &mut report.findings).await?;
        if let (Some(found), Some((_, path)), Some(stored), Some(state)) =
            (&mut report.store, store, kept, state)
        {
            report.findings.extend(compare(found, path, stored, &state));
        }
    }
    Ok(report)
}

/// Reads a store after checking its format; `None` if it has no position.
fn load<K: Kv>(kv: &K, path: &Path) -> Result<Option<(StoreReport, StoredPosition)>, Fault> {
    storage::kv::check_format(kv, path)?;
    let store = StateStore::open(Arc::new(kv.clone()), JournalLimits::none())?;
    let Some((stored, state)) = store.load()? else { return Ok(None) };
    let position = &stored.position;
    let report = StoreReport {
        applied: position.applied.map(|id| id.index),
        format: storage::kv::format_of(kv)?,
        revision: position.globals.revision.0,
        hash: position.hash,
        rows: state.as_ref().map(rows_by_table).unwrap_or_default(),
        journal: store.journal_bounds()?,
        journal_bytes: store.stored_journal_size()?.bytes,
        agrees_with_log: None,
    };
    Ok(Some((report, stored)))
}

/// Compares a store with the state that snapshot and log produce at its position.
fn compare(
    store: &mut StoreReport,
    path: &Path,
    stored: StoredPosition,
    state: &State,
) -> Option<Finding> {
    if store.format != storage::kv::FORMAT_WITH_STATE {
        store.rows = rows_by_table(state);
    }
    let agrees = stored.verify(state).is_ok();
    store.agrees_with_log = Some(agrees);
    (!agrees).then(|| {
        let (found, hash) = (store.hash, state.hash());
        let detail = format!("its hash is {found:032x}, but snapshot and log produce {hash:032x}");
        Finding::new(path, 0, detail, Remedy::Nothing)
    })
}

/// Reads every snapshot. Returns the state of the newest undamaged one.
async fn snapshots<D: Disk>(
    disk: &D,
    dir: &Path,
    report: &mut LedgerReport,
) -> Result<Option<(Position, State)>, Fault> {
    let mut newest = None;
    if !disk.exists(dir).await? {
        return Ok(None);
    }
    let files = Snapshots::open_read_only(disk.clone(), dir, SnapshotConfig::new());
    for name in files.list().await? {
        let path = dir.join(name.file());
        let read = async {
            let reader = files.reader(&name).await?;
            let bytes = reader.file_bytes();
            let StoredMeta::V1(meta) = codec::decode(reader.meta())?;
            let (position, state) = snapshot::read(Box::new(FileReader(reader))).await?;
            let index = meta.last_log_id.map(|id| id.index);
            Ok::<_, Fault>((bytes, index, position, state))
        };
        match read.await {
            Ok((bytes, index, position, state)) => {
                report.snapshots.push(SnapshotReport {
                    file: name.file(),
                    format: storage::snapshot::VERSION,
                    bytes,
                    index,
                    revision: position.globals.revision.0,
                    hash: position.hash,
                });
                newest = newest.or(Some((position, state)));
            }
            Err(fault) => report.findings.push(Finding::of(&fault, &path, Remedy::Nothing)),
        }
    }
    Ok(newest)
}

fn log_report<D: Disk>(
    look: &LogInspection<D>,
    dir: &Path,
    findings: &mut Vec<Finding>,
) -> LogReport {
    findings.extend(look.findings.iter().cloned());
    let (vote, fault) = state::<D, Vote>(look, VOTE);
    let (purged, second) = state::<D, LogId>(look, PURGED);
    let (committed, third) = state::<D, Option<LogId>>(look, COMMITTED);
    let faults = [fault, second, third].into_iter().flatten();
    findings.extend(faults.map(|fault| Finding::of(&fault, dir, Remedy::Rejoin)));
    LogReport {
        format: storage::log::SEGMENT_VERSION,
        files: look.segments.clone(),
        first: look.first,
        next: look.next,
        vote: vote.map(|vote| vote.to_string()),
        purged: purged.map(|id| id.index),
        committed: committed.flatten().map(|id| id.index),
        unacknowledged: look.unacknowledged,
    }
}

fn state<D: Disk, T: serde::de::DeserializeOwned>(
    look: &LogInspection<D>,
    key: u8,
) -> (Option<T>, Option<Fault>) {
    match look.states.get(&key).map(|bytes| codec::decode(bytes)).transpose() {
        Ok(value) => (value, None),
        Err(fault) => (None, Some(fault)),
    }
}

/// Reads every entry of the log, and applies them to a snapshot. Returns the state at the log index
/// `end`, if the log reaches it.
async fn replayed<D: Disk>(
    look: &LogInspection<D>,
    panics: &mut PanicList,
    newest: Option<(Position, State)>,
    end: Option<u64>,
    findings: &mut Vec<Finding>,
) -> Result<Option<State>, Fault> {
    let applied = |position: &Position| position.applied.map(|id| id.index);
    let mut base = newest.or_else(|| (look.first == 0).then(Default::default));
    let mut term = 0;
    for index in look.first..look.next {
        let bytes = look.entry(index).await?;
        let checked = check(&bytes, index, &mut term);
        let entry = match checked {
            Ok(entry) => entry,
            Err(detail) => {
                let (path, offset) = look.place(index).unwrap_or_default();
                findings.push(Finding::new(&path, offset, detail, Remedy::Rejoin));
                return Ok(None);
            }
        };
        if let Some((position, state)) = &mut base
            && applied(position).map_or(Some(0), |applied| applied.checked_add(1)) == Some(index)
            && end.is_some_and(|end| index <= end)
        {
            if let EntryPayload::Normal(LogEntry::V1 { feature_level, .. }) = &entry.payload
                && *feature_level > model::FEATURE_LEVEL_MAX
            {
                // A newer release wrote the entry, with rules that this one does not know.
                return Ok(None);
            }
            replay::apply(entry, panics, position, state)?;
        }
    }
    let reached = base.filter(|(position, _)| end.is_some() && applied(position) == end);
    Ok(reached.map(|(_, state)| state))
}

/// Decodes an entry and checks that it follows the one before it.
pub(crate) fn check(bytes: &[u8], index: u64, term: &mut u64) -> Result<RaftEntry, String> {
    let entry: RaftEntry = codec::decode(bytes).map_err(|fault| fault.to_string())?;
    let its_term = entry.log_id.committed_leader_id().term;
    if entry.log_id.index != index {
        return Err(format!("the entry at {index} has the index {}", entry.log_id.index));
    }
    if its_term < *term {
        return Err(format!("entry {index} has term {its_term}, the one before has {term}"));
    }
    *term = its_term;
    Ok(entry)
}

fn rows_by_table(state: &State) -> BTreeMap<String, u64> {
    let mut rows: BTreeMap<String, u64> = BTreeMap::new();
    for (key, _) in state.rows() {
        // The name of the variant, which is also the name of the table.
        let text = format!("{key:?}");
        let table = text.split(['(', '{', ' ']).next().unwrap_or_default().to_owned();
        *rows.entry(table).or_default() += 1;
    }
    rows
}
