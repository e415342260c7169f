//! Applies entries of the log to a state that no ledger serves yet. It stores and announces nothing.

use crate::{
    log::{
        entry::{self, LogEntry},
        log_store::LogStore,
        raft_types::{LogId, RaftEntry, StoredMembership},
    },
    state::position::Position,
};
use model::State;
use openraft::{EntryPayload, storage::RaftLogReader as _};
use std::io;
use storage::{Disk, Fault};

/// Applies one entry, and moves the log id and membership of `position` past it. Returns the number
/// of changed rows. The caller must know the entry's feature level.
pub(crate) fn apply(
    entry: RaftEntry,
    position: &mut Position,
    state: &mut State,
) -> Result<u64, Fault> {
    let mut rows = 0;
    match entry.payload {
        EntryPayload::Blank => {}
        EntryPayload::Membership(membership) => {
            position.membership = StoredMembership::new(Some(entry.log_id), membership);
        }
        EntryPayload::Normal(LogEntry::V1 { stamp, feature_level, commands, .. }) => {
            let steps = entry::apply(state, stamp, feature_level, entry::decode(&commands)?);
            rows = steps.iter().map(|step| step.applied.changes.len() as u64).sum();
        }
    }
    state.globals.applied_index = entry.log_id.index;
    position.applied = Some(entry.log_id);
    Ok(rows)
}

/// Applies the entries after `position` up to `last`, or up to the first one that the log lacks.
/// Returns the number of changed rows.
pub(crate) async fn up_to<D: Disk>(
    mut log: LogStore<D>,
    last: Option<LogId>,
    position: &mut Position,
    state: &mut State,
) -> io::Result<u64> {
    let next_after = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
    let mut rows = 0;
    loop {
        let next = next_after(position.applied);
        let page = log.limited_get_log_entries(next, next_after(last)).await?;
        if page.first().is_none_or(|entry| entry.log_id.index != next) {
            return Ok(rows);
        }
        for entry in page {
            rows += apply(entry, position, state)?;
        }
    }
}
