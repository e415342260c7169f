//! Restores a cluster from a backup if all control nodes are lost. The new cluster has one node.
//!
//! A backup is a state without a log. The node gets a new id, an empty log, and the state as its
//! snapshot. All nodes in the state are recorded as removed. Everything written after the backup is
//! lost.

use crate::{
    Peer, RecoverError, RecoveryReport,
    raft_ledger::RaftLedger,
    recovery::new_history::{
        NewHistory, allow_waits_for_hosts, apply_command, begin_history, need_feature_level,
        next_history_revision, note_removed,
    },
    snapshot::files::SnapshotFiles,
};
use model::{Clock, Command, NodeId, State};
use std::{collections::BTreeMap, path::Path};
use storage::{
    Disk,
    log::{Log, LogConfig},
};

/// The files of the new cluster's first node.
pub struct FirstNode<'a, D: Disk> {
    /// Its files.
    pub disk: D,
    /// The folder for log and snapshots. It must be empty.
    pub dir: &'a Path,
    /// The log's settings.
    pub log_config: LogConfig,
    /// The clock for new entries.
    pub clock: &'a dyn Clock,
}

/// Writes log and snapshot of a new node with `state`. Returns its id, and the result.
///
/// # Errors
/// See [`RecoverError`].
pub async fn restore<D: Disk>(
    first_node: FirstNode<'_, D>,
    mut state: State,
) -> Result<(NodeId, RecoveryReport), RecoverError> {
    let FirstNode { disk, dir, log_config, clock } = first_node;
    need_feature_level(state.globals.feature_level)?;
    let (found, found_time) = (state.globals.revision, state.globals.time);
    let later = next_history_revision(found, clock);
    let node_id = NodeId(later.0);
    let removed = state.nodes.iter().map(|(id, node)| {
        let (peer_addr, client_addr) = (node.peer_addr.clone(), node.client_addr.clone());
        (*id, Peer { peer_addr, client_addr })
    });
    let removed: BTreeMap<_, _> = removed.collect();
    // The node has the address of a former one until it announces its own.
    let peer = removed.values().next().cloned().unwrap_or_else(|| Peer {
        peer_addr: "localhost:7401".to_owned(),
        client_addr: "localhost:7400".to_owned(),
    });
    let Peer { peer_addr, client_addr } = peer.clone();
    let feature_level_max = model::FEATURE_LEVEL_MAX;
    let apply = Command::ApplyNode { id: node_id, peer_addr, client_addr, feature_level_max };
    apply_command(&mut state, apply, clock)
        .map_err(|rejection| RecoverError::Refused(rejection.message))?;
    note_removed(&mut state, &removed, clock)?;
    allow_waits_for_hosts(&mut state, (node_id, &peer), clock)?;
    // The confirmation of the restored access needs that level, also if the nodes raise none by themselves.
    if state.globals.unconfirmed_restore.level() > state.globals.feature_level {
        let raise = Command::RaiseFeatureLevel { level: state.globals.unconfirmed_restore.level() };
        apply_command(&mut state, raise, clock)
            .map_err(|rejection| RecoverError::Refused(rejection.message))?;
    }
    begin_history(&mut state, later, found, found_time);
    let revision = state.globals.revision;
    RaftLedger::make_log(&disk, dir, &log_config).await?;
    let log = Log::open(disk.clone(), &dir.join("log"), log_config).await?;
    let snapshots = SnapshotFiles::open(disk, &dir.join("snapshots")).await?;
    NewHistory { node_id, peer, log, applied: None, state }.write(&snapshots).await?;
    Ok((node_id, RecoveryReport { removed, found, revision }))
}
