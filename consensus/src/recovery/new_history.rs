//! Starts a new history of a cluster with one node and an existing state. Recovery and restore use
//! it.

use crate::{
    Peer, RecoverError,
    log::{
        entry::{self, QueuedCommand},
        log_store::{LogStore, VOTE},
        raft_types::{LeaderId, LogId, SnapshotMeta, StoredMembership, Vote},
    },
    snapshot::{self, SnapshotStore as _, files::SnapshotFiles},
    state::position::Position,
};
use bytes::Bytes;
use model::{Caller, Clock, Command, NodeId, Revision, State};
use openraft::{Membership, vote::RaftLeaderIdExt as _};
use std::collections::{BTreeMap, BTreeSet};
use storage::{Disk, Fault, codec, log::Log};

/// The start of a new history.
pub(crate) struct NewHistory<D: Disk> {
    /// The only member.
    pub(crate) node_id: NodeId,
    /// Its addresses.
    pub(crate) peer: Peer,
    /// Its log. The state contains all of its entries.
    pub(crate) log: Log<D>,
    /// The last entry in the state.
    pub(crate) applied: Option<LogId>,
    /// The state.
    pub(crate) state: State,
}

impl<D: Disk> NewHistory<D> {
    /// Makes the node vote for itself in a new term. Then writes the state as the only snapshot,
    /// which makes the new history take effect.
    pub(crate) async fn write(self, snapshots: &SnapshotFiles<D>) -> Result<(), RecoverError> {
        let Self { node_id, peer, log, applied, mut state } = self;
        let log_id = begin_term(log, node_id, applied).await?;
        state.globals.applied_index = log_id.index;
        let members = BTreeMap::from([(node_id.0, peer)]);
        let membership = Membership::new(vec![BTreeSet::from([node_id.0])], members);
        let membership = membership.map_err(|error| RecoverError::Refused(error.to_string()))?;
        let position = Position {
            applied: Some(log_id),
            membership: StoredMembership::new(Some(log_id), membership),
            globals: state.globals.clone(),
            hash: state.hash(),
        };
        let last_membership = position.membership.clone();
        let meta = SnapshotMeta { last_log_id: position.applied, last_membership };
        let stored = snapshot::write(snapshots.create(&meta).await?, &position, &state).await?;
        snapshots.finished(stored).await?;
        Ok(snapshots.keep_newest_only().await?)
    }
}

/// The first revision of a new history, above all revisions that may have been assigned after
/// `found`.
///
/// It is the clock's time in microseconds: no cluster writes that fast, so it is also higher if the
/// same state is recovered again. If the clock is behind `found`, it is `found` plus 1,000,000,000.
pub(crate) fn next_history_revision(found: Revision, clock: &dyn Clock) -> Revision {
    let now_us = clock.now().0.saturating_mul(1_000);
    Revision(if now_us > found.0 { now_us } else { found.0.saturating_add(1_000_000_000) })
}

/// Begins a history at `revision`. `found` and `found_time` are those of the last change that has survived: the commands
/// of a recovery have advanced the state since.
pub(crate) fn begin_history(
    state: &mut State,
    revision: Revision,
    found: Revision,
    found_time: model::Timestamp,
) {
    state.begin_history(revision);
    state.globals.restored_from.0 = state.globals.restored_from.map(|_| found_time);
    if let Some(lost) = state.globals.lost.last_mut() {
        lost.after = found;
    }
}

/// Rejects a state with a feature level that this release does not know.
pub(crate) fn need_feature_level(level: u32) -> Result<(), RecoverError> {
    let known = model::FEATURE_LEVEL_MAX;
    if level <= known { Ok(()) } else { Err(RecoverError::FeatureLevel { level, known }) }
}

/// Applies a command to a state outside of any log.
pub(crate) fn apply_command(
    state: &mut State,
    command: Command,
    clock: &dyn Clock,
) -> Result<(), model::Rejection> {
    let queued = QueuedCommand { caller: Caller::System, request_id: None, command };
    let feature_level = entry::feature_level_in_force(state);
    entry::apply_command(state, clock.now(), feature_level, queued).applied.outcome.result.map(drop)
}

/// Records the removal of nodes in the state, as an operator's removal does. Old feature levels
/// have no such record. Then the first round removes the rows, so that the level can be raised for
/// the second.
pub(crate) fn note_removed(
    state: &mut State,
    removed: &BTreeMap<NodeId, Peer>,
    clock: &dyn Clock,
) -> Result<(), RecoverError> {
    for _ in 0..2 {
        let mut refused = None;
        for id in removed.keys() {
            refused =
                apply_command(state, Command::RemoveNode { id: *id }, clock).err().or(refused);
        }
        if removed.keys().all(|id| state.was_removed(*id)) {
            return Ok(());
        }
        let raised = apply_command(
            state,
            Command::RaiseFeatureLevel { level: model::FEATURE_LEVEL_MAX },
            clock,
        );
        if let Err(rejection) = raised {
            return Err(RecoverError::Refused(refused.unwrap_or(rejection).message));
        }
    }
    Err(RecoverError::Refused("the other nodes could not be recorded as removed".to_owned()))
}

/// Raises the feature level to the minimum if there are any hosts, so that they report their data and their newer jobs.
/// `node` is the only one.
pub(crate) fn allow_waits_for_hosts(
    state: &mut State,
    (id, peer): (NodeId, &Peer),
    clock: &dyn Clock,
) -> Result<(), RecoverError> {
    let level = model::FEATURE_LEVEL_MIN;
    if state.globals.feature_level >= level || state.hosts.is_empty() {
        return Ok(());
    }
    // The node's row may be of an earlier release.
    let Peer { peer_addr, client_addr } = peer.clone();
    let feature_level_max = model::FEATURE_LEVEL_MAX;
    let apply = Command::ApplyNode { id, peer_addr, client_addr, feature_level_max };
    for command in [apply, Command::RaiseFeatureLevel { level }] {
        apply_command(state, command, clock)
            .map_err(|rejection| RecoverError::Refused(rejection.message))?;
    }
    Ok(())
}

/// Votes for this node in a new term. Returns the log position at which the term starts.
async fn begin_term<D: Disk>(
    log: Log<D>,
    me: NodeId,
    applied: Option<LogId>,
) -> Result<LogId, Fault> {
    let store = LogStore::new(log.clone(), u64::MAX)?;
    let voted = store.vote()?.map_or(0, |vote| vote.leader_id.term);
    drop(store);
    let applied_term = applied.map_or(0, |id| id.committed_leader_id().term);
    let term = voted.max(applied_term) + 1;
    let vote = codec::encode(&Vote::new(term, me.0))?;
    log.save_state(VOTE, Bytes::from(vote)).await?;
    log.close().await?;
    let index = applied.map_or(0, |id| id.index + 1);
    Ok(LogId::new(LeaderId::new_committed(term, me.0), index))
}
