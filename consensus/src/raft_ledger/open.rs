//! Opens and checks the files of a ledger: a store that can be rebuilt, and a log that cannot.

use crate::{
    BadConfig, LedgerConfig, StopReason,
    log::{log_store::LogStore, raft_types::LogId},
    snapshot::{
        SnapshotStore as _,
        files::{PastDivergence, SnapshotFiles},
        panic_file,
    },
    state::{
        panics::PanicList,
        position::Position,
        replay,
        state_store::{JournalLimits, StateStore, StoreContent},
    },
};
use model::State;
use openraft::{
    EntryPayload,
    storage::{RaftLogReader as _, RaftLogStorage as _},
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};
use storage::{
    Disk, Failpoint, Failpoints, Fault,
    keyspace::KeyPrefix,
    kv::{self, KvFactory},
    log::{Log, LogConfig},
};

/// [`survived_index`] reads this many entries. Half of them is more than a leader has in flight.
const TAIL_ENTRIES: u64 = 16;

/// The reason why a ledger cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] BadConfig),
    /// A file of log or snapshots cannot be read or written.
    #[error("could not open the ledger's files")]
    Storage(#[from] Fault),
    /// The log is missing, damaged, or older than the state built from it. With it this node lost
    /// votes that it gave and entries that it acknowledged, so it must not vote again. The same is
    /// true if neither store nor snapshot contain the entries that were purged from the log.
    #[error(
        "the raft log in {} cannot be trusted: {detail}; this node must not vote again under its id",
        dir.display()
    )]
    LogLost {
        /// The log's folder.
        dir: PathBuf,
        /// The defect of the log.
        detail: String,
    },
    /// The cluster uses a feature level that this build does not know.
    #[error("{0}; the data on its disk is undamaged")]
    FeatureLevel(StopReason),
    /// The state differed from that of the majority, even after it was rebuilt from this node's own
    /// files.
    #[error(
        "the state of this node was rebuilt from its own snapshot and log, and it differs again from \
         that of a majority of the control nodes, so snapshot or log is wrong: remove this node from \
         the cluster, empty its data folder and join it again with a join token; {} has the hashes of \
         all nodes", note.display()
    )]
    Diverged {
        /// The file with the hashes of all nodes.
        note: PathBuf,
    },
    /// A rule panics on an entry that this node has applied without a panic before.
    #[error(
        "this program panics on log entry {index}, which the node has applied before: start the node with the \
         program that it ran until now, and report the bug; the data on its disk is undamaged"
    )]
    PanicInReplay {
        /// The log index of the entry.
        index: u64,
    },
    /// openraft rejected the stored data.
    #[error("could not start raft: {0}")]
    Raft(String),
}

/// Opens the snapshots from which a log that is purged up to `purged` can continue, and the list of panics beside them.
pub(super) async fn open_snapshots<D: Disk>(
    disk: D,
    dir: &Path,
    purged: Option<LogId>,
) -> Result<(SnapshotFiles<D>, PanicList), Fault> {
    let dir = dir.join("snapshots");
    let panics = panic_file::read(&disk, &dir).await?;
    let snapshots = SnapshotFiles::open(disk, &dir).await?;
    snapshots.ignore_before_log(purged.as_ref()).await;
    Ok((snapshots, panics))
}

/// Opens the store and returns the state at its position. Sets the store aside, to be rebuilt, in
/// three cases:
///
/// - It is damaged, or the state at its position has another hash.
/// - Its state had diverged.
/// - It is ahead of both log and snapshot. That can happen, as a node may apply an entry that is
///   durable only on a majority of other nodes. openraft would then purge the log up to there,
///   although only the store had the entries, or find entries that were truncated since and not
///   start.
pub(super) async fn open_state<D: Disk, H: KvFactory>(
    (config, points): (&LedgerConfig, &Failpoints),
    home: &H,
    (log, log_dir): (&LogStore<D>, &Path),
    snapshots: &SnapshotFiles<D>,
    panics: &mut PanicList,
) -> Result<(H::Kv, StateStore, Position, State), StartError> {
    let limits =
        JournalLimits { rows_max: config.journal_rows_max, bytes_max: config.journal_bytes_max };
    let store = |kv: &H::Kv| {
        StateStore::open(Arc::new(kv.clone()), limits).map(|store| store.at(points.clone()))
    };
    let kv = kv::open_or_set_aside(home)?.kv;
    let diverged = match snapshots.divergence().await? {
        PastDivergence::None => false,
        PastDivergence::Found => true,
        PastDivergence::Again { note } => return Err(StartError::Diverged { note }),
    };
    let loaded = if diverged {
        Err(Fault::Stopped {
            what: "state",
            detail: "it differed from that of the majority".to_owned(),
        })
    } else {
        kv::check_format(&kv, &home.place())
            .and_then(|()| store(&kv))
            .and_then(|kept| Ok((kept.load()?, kept)))
    };
    let fault = match loaded {
        Ok((None, kept)) => {
            kept.clear().await?;
            return Ok((kv, kept, Position::default(), State::default()));
        }
        Ok((Some(content), kept)) => {
            match Box::pin(resume(config, (&kept, content), (log, log_dir), snapshots, panics))
                .await?
            {
                Ok((position, state)) => return Ok((kv, kept, position, state)),
                Err(detail) => Fault::Stopped { what: "state", detail },
            }
        }
        Err(fault) if diverged || fault.is_corrupt() => fault,
        Err(fault) => return Err(fault.with_path(&home.place()).into()),
    };
    drop(kv);
    points.attempt(Failpoint::StoreBeforeSetAside).await?;
    let moved_to = home.set_aside()?;
    points.attempt(Failpoint::StoreAfterSetAside).await?;
    if diverged {
        snapshots.archive_divergence().await?;
    }
    tracing::warn!(%fault, moved_to, "set the stored state aside, it will be rebuilt");
    let kv = home.open()?;
    kv::check_format(&kv, &home.place())?;
    let kept = store(&kv)?;
    kept.clear().await?;
    Ok((kv, kept, Position::default(), State::default()))
}

/// The state at the position of a store, or the reason why the store does not fit log and snapshots.
///
/// Without rows in the store, the log is applied to the newest undamaged snapshot. That ends exactly
/// at the stored position, so the journal has every revision already, and Raft continues with the
/// next entry.
async fn resume<D: Disk>(
    config: &LedgerConfig,
    (store, (stored, rows)): (&StateStore, StoreContent),
    (log, log_dir): (&LogStore<D>, &Path),
    snapshots: &SnapshotFiles<D>,
    panics: &mut PanicList,
) -> Result<Result<(Position, State), String>, StartError> {
    let applied = stored.position.applied;
    // Check before the store is set aside: it may be the only evidence that the log is an old one.
    check_vote(log, log_dir, applied)?;
    let ends = log.clone().get_log_state().await.map_err(unread)?;
    let snapshot = snapshots.current().await?.and_then(|newest| newest.meta.last_log_id);
    if ends.last_log_id.max(snapshot) < applied {
        return Ok(Err("it is ahead of log and snapshot".to_owned()));
    }
    check_feature_level(config, &stored.position)?;
    if let Some(mut state) = rows {
        // After a crash during the migration the snapshot is newer, and its installation would empty the journal.
        let mut position = stored.position;
        let replayed = replay::up_to(log.clone(), snapshot, panics, &mut position, &mut state);
        if let Some(index) = replayed.await.map_err(unread)?.new_panic {
            return Err(StartError::PanicInReplay { index });
        }
        (position.globals, position.hash) = (state.globals.clone(), state.hash());
        return Ok(Ok((position, state)));
    }
    // A migration may have left them. They are never read, so a fault only costs their space.
    if let Err(fault) = store.remove_all(KeyPrefix::State).await {
        tracing::warn!(%fault, "could not remove the old rows of the state");
    }
    if snapshot > applied {
        // openraft installs the snapshot, which also empties the journal.
        return Ok(Ok(Default::default()));
    }
    let (mut position, mut state) = snapshots.newest_state().await?.unwrap_or_default();
    let purged = ends.last_purged_log_id;
    if position.applied < purged {
        // `check_log` rejects the node. The journal stays, in case a snapshot can be brought back.
        snapshots.ignore_before_log(purged.as_ref()).await;
        return Ok(Ok(Default::default()));
    }
    let replayed = replay::up_to(log.clone(), applied, panics, &mut position, &mut state);
    let replayed = replayed.await.map_err(unread)?;
    store.set_rows_to_replay(replayed.rows);
    if position.applied != applied {
        return Ok(Err("the log does not lead to its position".to_owned()));
    }
    match (stored.verify(&state), replayed.new_panic) {
        (Ok(position), _) => Ok(Ok((position, state))),
        // A rebuilt state would lack a change that was acknowledged.
        (Err(_), Some(index)) => Err(StartError::PanicInReplay { index }),
        (Err(detail), None) => Ok(Err(format!("snapshot and log produce another state: {detail}"))),
    }
}

/// The newest log index after `applied` that is followed by so many commands that its leader cannot have ended at it.
pub(super) async fn survived_index<D: Disk>(
    log: &LogStore<D>,
    applied: Option<LogId>,
) -> Result<Option<u64>, StartError> {
    let mut log = log.clone();
    let ends = log.get_log_state().await.map_err(unread)?;
    let next_after = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
    let end = next_after(ends.last_log_id);
    let from =
        next_after(applied.max(ends.last_purged_log_id)).max(end.saturating_sub(TAIL_ENTRIES));
    let tail = log.try_get_log_entries(from.min(end)..end).await.map_err(unread)?;
    let mut normal = tail.iter().filter(|entry| matches!(entry.payload, EntryPayload::Normal(_)));
    Ok(normal.nth_back(TAIL_ENTRIES as usize / 2).map(|entry| entry.log_id.index))
}

pub(super) fn unread(error: std::io::Error) -> StartError {
    match Fault::from_io(&error) {
        Some(fault) => StartError::Storage(fault.clone()),
        None => StartError::Raft(error.to_string()),
    }
}

/// Rejects a state with a feature level that this build does not know.
pub(super) fn check_feature_level(
    config: &LedgerConfig,
    position: &Position,
) -> Result<(), StartError> {
    let (level, known) = (position.globals.feature_level, config.feature_level_max);
    if level <= known {
        Ok(())
    } else {
        Err(StartError::FeatureLevel(StopReason::FeatureLevelUnknown { level, known }))
    }
}

/// Opens the log of a node that must have one; see [`StartError::LogLost`].
pub(super) async fn open_log<D: Disk>(
    disk: D,
    dir: &Path,
    config: LogConfig,
) -> Result<Log<D>, StartError> {
    let opened = Log::open(disk, dir, config).await;
    opened.map_err(|fault| {
        if fault.is_corrupt() {
            StartError::LogLost { dir: dir.to_owned(), detail: fault.to_string() }
        } else {
            StartError::Storage(fault)
        }
    })
}

/// Rejects a log that is older than the snapshot. Also rejects one whose first entries were purged,
/// if neither store nor snapshot contain them.
pub(super) fn check_log<D: Disk>(
    (log, dir): (&LogStore<D>, &Path),
    purged: Option<LogId>,
    [applied, snapshot]: [Option<LogId>; 2],
) -> Result<(), StartError> {
    check_vote(log, dir, snapshot)?;
    match purged.filter(|_| applied.max(snapshot) < purged) {
        None => Ok(()),
        Some(purged) => {
            let detail = format!(
                "it starts after entry {}, and neither a snapshot nor the store has the entries before",
                purged.index
            );
            Err(StartError::LogLost { dir: dir.to_owned(), detail })
        }
    }
}

/// Rejects a log that is older than the state or snapshot beside it.
///
/// State and snapshot may be ahead of the log's end, as a node may apply an entry that is durable
/// only on a majority of other nodes. But the vote for the leader that sent the entry was durable
/// here before the entry arrived. So if the newest vote has a lower term than an applied entry,
/// votes were lost, and perhaps entries too.
fn check_vote<D: Disk>(
    log: &LogStore<D>,
    dir: &Path,
    applied: impl IntoIterator<Item = LogId>,
) -> Result<(), StartError> {
    let voted = log.vote()?.map(|vote| vote.leader_id.term);
    match applied.into_iter().map(|id| id.committed_leader_id().term).max() {
        Some(term) if voted.is_none_or(|voted| voted < term) => {
            let voted = voted.map_or_else(|| "none".to_owned(), |term| format!("of term {term}"));
            let detail = format!(
                "its newest vote is {voted}, but the state built from it has an entry of term {term}"
            );
            Err(StartError::LogLost { dir: dir.to_owned(), detail })
        }
        Some(_) | None => Ok(()),
    }
}
