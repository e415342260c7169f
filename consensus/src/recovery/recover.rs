//! Recovers a cluster that lost a majority of its voters for good: the remaining node continues
//! alone.
//!
//! The node keeps its newest complete state and every later entry of its log, committed or not, as
//! an entry may have been acknowledged before this node knew. Entries that only the other nodes had
//! are lost. Then a new history starts:
//!
//! - The node is the only member, in a term for which only this node voted.
//! - The state records the other nodes as removed, so that they are rejected if they return.
//! - Revisions continue far above any that the others may have assigned. So no revision is assigned
//!   twice, and watchers must read the state again. Agents may have orders with lost revisions, so
//!   each gets all of its orders again ([`State::begin_history`]). This also applies to a node that
//!   was alone before, as its folder may be an old copy.
//!
//! The new history takes effect in one step, when the snapshot gets its name. Before that only a
//! vote was written. After it the older log is ignored.

use crate::{
    Peer,
    log::{entry::LogEntry, raft_types::RaftEntry},
    recovery::{
        inspect::check,
        new_history::{
            NewHistory, allow_waits_for_hosts, begin_history, need_feature_level,
            next_history_revision, note_removed,
        },
    },
    snapshot::{
        files::{PastDivergence, SnapshotFiles},
        panic_file,
    },
    state::{
        panics::PanicList,
        position::Position,
        replay,
        state_store::{JournalLimits, StateStore},
    },
};
use model::{Clock, NodeId, Revision, State};
use openraft::EntryPayload;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};
use storage::{
    Disk, Fault, Finding, Kv,
    log::{Log, LogConfig, LogInspection},
};

/// The files of a node to be recovered. The node must not run, and no other process may use its
/// files.
pub struct StoppedNode<'a, D: Disk, K: Kv> {
    /// The node.
    pub node_id: NodeId,
    /// Its files.
    pub disk: D,
    /// The folder of log and snapshots.
    pub dir: &'a Path,
    /// The log's settings.
    pub log_config: LogConfig,
    /// Its store, if it can be opened.
    pub store: Option<(K, &'a Path)>,
    /// The clock for new entries.
    pub clock: &'a dyn Clock,
}

/// The result of a recovery or restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Members that are now recorded as removed, with their addresses; empty if the node was alone
    /// before.
    pub removed: BTreeMap<NodeId, Peer>,
    /// The newest revision before.
    pub found: Revision,
    /// The first revision of the new history.
    pub revision: Revision,
}

/// The reason why a node cannot be recovered. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// A file cannot be read or written.
    #[error("could not use the ledger's files")]
    Storage(#[from] Fault),
    /// The log is damaged, and the entries after the damage may have been acknowledged.
    #[error("{} is damaged at {}: {}", found.path.display(), found.offset, found.detail)]
    Damaged {
        /// The damage.
        found: Box<Finding>,
    },
    /// The log starts after the newest complete state.
    #[error("the log starts at index {first}, and there is no complete state before it")]
    Gap {
        /// The first index of the log.
        first: u64,
    },
    /// The state needs a newer release.
    #[error("feature level {level} is in force, and this release knows levels up to {known} only")]
    FeatureLevel {
        /// The level.
        level: u32,
        /// The newest level known here.
        known: u32,
    },
    /// The node is not a member of any cluster.
    #[error("node {node} does not belong to a control plane yet, so there is nothing to recover")]
    Nothing {
        /// The node.
        node: NodeId,
    },
    /// The node's state is wrong, or the rules reject a command.
    #[error("the node cannot continue alone: {0}")]
    Refused(String),
}

/// Makes a node the only member of its cluster. Safe to repeat.
///
/// # Errors
/// See [`RecoverError`].
pub async fn recover<D: Disk, K: Kv>(
    stopped_node: StoppedNode<'_, D, K>,
) -> Result<RecoveryReport, RecoverError> {
    let StoppedNode { node_id, disk, dir, log_config, store, clock } = stopped_node;
    let log_dir = dir.join("log");
    let snapshots = SnapshotFiles::open(disk.clone(), &dir.join("snapshots")).await?;
    if !matches!(snapshots.divergence().await?, PastDivergence::None) {
        let why = "its state differs from that of a majority: recover another node";
        return Err(RecoverError::Refused(why.to_owned()));
    }
    let look = LogInspection::at(&disk, &log_dir).await?;
    if let Some(found) = look.findings.first() {
        return Err(RecoverError::Damaged { found: Box::new(found.clone()) });
    }
    let base = base(&snapshots, store, look.first).await?;
    let mut panics = panic_file::read(&disk, &dir.join("snapshots")).await?;
    let (position, mut state) = replayed(&look, &mut panics, base).await?;
    drop(look);
    let (found, found_time) = (state.globals.revision, state.globals.time);
    let Some(own) = position.membership.get_node(&node_id.0).cloned() else {
        return Err(RecoverError::Nothing { node: node_id });
    };
    if state.was_removed(node_id) {
        let why = "it was being removed from the control plane: recover another node";
        return Err(RecoverError::Refused(why.to_owned()));
    }
    let removed = others(node_id, &position, &state);
    note_removed(&mut state, &removed, clock)?;
    allow_waits_for_hosts(&mut state, (node_id, &own), clock)?;
    let first = next_history_revision(state.globals.revision, clock);
    begin_history(&mut state, first, found, found_time);
    let revision = state.globals.revision;
    let log = Log::open(disk.clone(), &log_dir, log_config).await?;
    let applied = position.applied;
    NewHistory { node_id, peer: own, log, applied, state }.write(&snapshots).await?;
    // The new history may use the indexes of its entries again.
    let panics_path = dir.join("snapshots").join(panic_file::FILE);
    if disk.exists(&panics_path).await? {
        disk.remove(&panics_path).await?;
    }
    Ok(RecoveryReport { removed, found, revision })
}

/// The newest complete state from which the log can continue.
async fn base<D: Disk, K: Kv>(
    snapshots: &SnapshotFiles<D>,
    store: Option<(K, &Path)>,
    first: u64,
) -> Result<(Position, State), RecoverError> {
    let mut known = Vec::from_iter(snapshots.newest_state().await?);
    // Ignore an unreadable store: the node rebuilds it when it starts.
    known.extend(store.and_then(|(kv, path)| {
        storage::kv::check_format(&kv, path).ok()?;
        let store = StateStore::open(Arc::new(kv), JournalLimits::none()).ok()?;
        let (stored, rows) = store.load().ok()??;
        Some((stored.position, rows?))
    }));
    known.push((Position::default(), State::default()));
    let next = |position: &Position| position.applied.map_or(0, |id| id.index + 1);
    let newest = known.into_iter().filter(|(position, _)| next(position) >= first);
    newest.max_by_key(|(position, _)| next(position)).ok_or(RecoverError::Gap { first })
}

/// Applies the rest of the log to a state.
async fn replayed<D: Disk>(
    look: &LogInspection<D>,
    panics: &mut PanicList,
    (mut position, mut state): (Position, State),
) -> Result<(Position, State), RecoverError> {
    let mut term = 0;
    let from = position.applied.map_or(0, |id| id.index + 1);
    for index in look.first.max(from)..look.next {
        let bytes = look.entry(index).await?;
        let entry = check(&bytes, index, &mut term).map_err(|detail| {
            let (path, offset): (PathBuf, u64) = look.place(index).unwrap_or_default();
            let remedy = storage::Remedy::Rejoin;
            RecoverError::Damaged { found: Box::new(Finding::new(&path, offset, detail, remedy)) }
        })?;
        apply(entry, panics, &mut position, &mut state)?;
    }
    need_feature_level(state.globals.feature_level)?;
    Ok((position, state))
}

fn apply(
    entry: RaftEntry,
    panics: &mut PanicList,
    position: &mut Position,
    state: &mut State,
) -> Result<(), RecoverError> {
    if let EntryPayload::Normal(LogEntry::V1 { feature_level, .. }) = &entry.payload {
        need_feature_level(*feature_level)?;
    }
    if let Some(index) = replay::apply(entry, panics, position, state)?.new_panic {
        let why = format!(
            "this program panics on log entry {index}: recover with the program that wrote it"
        );
        return Err(RecoverError::Refused(why));
    }
    need_feature_level(state.globals.feature_level)
}

/// All other nodes that are members or have a row in the state.
fn others(me: NodeId, position: &Position, state: &State) -> BTreeMap<NodeId, Peer> {
    let rows = state.nodes.iter().map(|(id, node)| {
        let (peer_addr, client_addr) = (node.peer_addr.clone(), node.client_addr.clone());
        (*id, Peer { peer_addr, client_addr })
    });
    let members = position.membership.nodes().map(|(id, peer)| (NodeId(*id), peer.clone()));
    rows.chain(members).filter(|(id, _)| *id != me).collect()
}
