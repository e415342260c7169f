//! Applies entries of the log to a state that no ledger serves yet. It stores and announces nothing.

use crate::{
    log::{
        entry::{self, LogEntry},
        entry_run::EntryRun,
        log_store::LogStore,
        raft_types::{LogId, RaftEntry, StoredMembership},
    },
    state::{panics::PanicList, position::Position},
};
use model::State;
use openraft::{EntryPayload, storage::RaftLogReader as _};
use std::io;
use storage::{Disk, Fault};

/// The work of a replay.
#[derive(Default)]
pub(crate) struct Replayed {
    /// The number of changed rows.
    pub(crate) rows: u64,
    /// The first entry with a panic that the list lacks.
    pub(crate) new_panic: Option<u64>,
}

/// Applies one entry, and moves the log id and membership of `position` past it. The caller must know the entry's
/// feature level.
pub(crate) fn apply(
    entry: RaftEntry,
    panics: &mut PanicList,
    position: &mut Position,
    state: &mut State,
) -> Result<Replayed, Fault> {
    let (mut replayed, index) = (Replayed::default(), entry.log_id.index);
    match entry.payload {
        EntryPayload::Blank => {}
        EntryPayload::Membership(membership) => {
            position.membership = StoredMembership::new(Some(entry.log_id), membership);
        }
        EntryPayload::Normal(LogEntry::V1 { stamp, feature_level, commands, .. }) => {
            let commands = entry::decode(&commands)?;
            let rejected = panics.settled_at(index);
            let mut run = EntryRun::new(std::mem::take(state), stamp, feature_level, rejected);
            commands.into_iter().for_each(|command| run.apply(command));
            replayed.rows = run.steps.iter().map(|step| step.applied.changes.len() as u64).sum();
            if !panics.is_unsettled(index) {
                replayed.new_panic = run.panic.map(|_| index);
            } else if run.panic.is_none() {
                panics.entries.remove(&index);
            }
            *state = run.state;
        }
    }
    state.globals.applied_index = index;
    position.applied = Some(entry.log_id);
    Ok(replayed)
}

/// Applies the entries after `position` up to `last`, or up to the first one that the log lacks.
pub(crate) async fn up_to<D: Disk>(
    mut log: LogStore<D>,
    last: Option<LogId>,
    panics: &mut PanicList,
    position: &mut Position,
    state: &mut State,
) -> io::Result<Replayed> {
    let next_after = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
    let mut all = Replayed::default();
    loop {
        let next = next_after(position.applied);
        let page = log.limited_get_log_entries(next, next_after(last)).await?;
        if page.first().is_none_or(|entry| entry.log_id.index != next) {
            return Ok(all);
        }
        for entry in page {
            let Replayed { rows, new_panic } = apply(entry, panics, position, state)?;
            all = Replayed { rows: all.rows + rows, new_panic: all.new_panic.or(new_panic) };
        }
    }
}
