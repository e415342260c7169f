//! Migrates a store to the format without rows of the state, once its feature level is in force.
//!
//! The migration is one batch that sets the format. Below the level the store stays as earlier
//! releases wrote it, and they can take it back.
//!
//! Rows that the start loaded may be the only good copy of the state: the snapshots may be damaged,
//! or the log of an earlier release may produce another state here. So they are kept up to date until
//! a snapshot of that level is durable. A state that this run built from snapshot and log needs none.
//!
//! The old rows are never read again. A few, as in a new control plane, are removed with that batch.
//! Many stay until the next start, which replaces the store by a copy without them.

use super::{AnyKv, JournalLimits, StateStore};
use crate::state::position::Position;
use model::LEVEL_JOURNAL_STORE;
use std::sync::Arc;
use storage::{
    Fault,
    keyspace::KeyPrefix,
    kv::{self, FORMAT_JOURNAL_ONLY, KvFactory},
};

/// The most rows that the batch of the migration removes.
const REMOVED_ROWS_MAX: usize = 256;

/// The format of a store, and the work that it leaves to the next start.
#[derive(Default)]
pub(super) struct StoreLayout {
    /// Whether the store lacks the rows of the state.
    pub(super) journal_only: bool,
    /// Whether an earlier run stored a state.
    pub(super) had_state: bool,
    /// See [`StateStore::awaits_snapshot`].
    pub(super) awaits_snapshot: bool,
    /// See [`StateStore::rows_to_replay`].
    pub(super) rows_to_replay: u64,
}

impl StateStore {
    pub(super) fn layout<R>(&self, f: impl FnOnce(&mut StoreLayout) -> R) -> R {
        f(&mut storage::lock(&self.layout))
    }

    /// Whether the state is only in snapshots and log.
    pub(crate) fn is_journal_only(&self) -> bool {
        self.layout(|layout| layout.journal_only)
    }

    /// Whether the migration waits for a snapshot.
    pub(crate) fn awaits_snapshot(&self) -> bool {
        self.layout(|layout| layout.awaits_snapshot && !layout.journal_only)
    }

    /// The changes of rows since the last snapshot. Without rows in the store, a start computes them
    /// again.
    pub(crate) fn rows_to_replay(&self) -> u64 {
        self.layout(|layout| layout.rows_to_replay)
    }

    /// Sets [`StateStore::rows_to_replay`].
    pub(crate) fn set_rows_to_replay(&self, rows: u64) {
        self.layout(|layout| layout.rows_to_replay = rows);
    }

    fn is_migration_due(&self, position: &Position) -> bool {
        position.globals.feature_level >= LEVEL_JOURNAL_STORE && !self.is_journal_only()
    }

    /// Migrates the store before it gets `position`, or asks for the snapshot that must come first.
    pub(super) fn migrate_before_write(&self, position: &Position) -> Result<(), Fault> {
        if self.is_migration_due(position) && self.layout(|layout| layout.had_state) {
            self.layout(|layout| layout.awaits_snapshot = true);
            return Ok(());
        }
        self.migrate(position)
    }

    /// Migrates the store durably, if the durable snapshot at `position` has the feature level for it.
    pub(crate) async fn migrate_after_snapshot(&self, position: &Position) -> Result<(), Fault> {
        if !self.is_migration_due(position) {
            return Ok(());
        }
        // With this lock no other thread is writing an entry in the old format.
        self.noted(self.journal_size(|_| self.migrate(position)))?;
        self.sync().await
    }

    /// Migrates the store if `position` has the feature level for it. Snapshot and log must produce
    /// the state there.
    pub(super) fn migrate(&self, position: &Position) -> Result<(), Fault> {
        if !self.is_migration_due(position) {
            return Ok(());
        }
        let mut batch = kv::format_batch(FORMAT_JOURNAL_ONLY)?;
        let (from, to) = KeyPrefix::State.bounds();
        let rows = self.kv.range(&from, &to, REMOVED_ROWS_MAX + 1)?;
        let is_small = rows.len() <= REMOVED_ROWS_MAX;
        if is_small {
            rows.into_iter().for_each(|(key, _)| batch.remove(key));
        }
        self.kv.apply(batch)?;
        self.layout(|layout| layout.journal_only = true);
        tracing::info!(shrinks_at_next_start = !is_small, "the store now keeps only the journal");
        Ok(())
    }
}

/// Opens the store of `home`, or an empty one in place of a damaged one. If a migration left rows in
/// it, the store is rewritten first. If that fails, as on a full disk, the next start tries again.
pub(crate) async fn open_compacted<H: KvFactory>(home: &H) -> Result<H::Kv, Fault> {
    let kv = kv::open_or_set_aside(home)?.kv;
    // The caller finds the fault of an unreadable store itself.
    let Ok(Some(bytes)) = bytes_to_copy(Arc::new(kv.clone())) else { return Ok(kv) };
    tracing::info!(bytes, "copying the journal into a smaller store");
    if let Err(fault) = kv::rewrite_without(home, kv, KeyPrefix::State, bytes).await {
        tracing::warn!(%fault, "could not copy the journal: the store keeps its size until the next start");
    }
    Ok(kv::open_or_set_aside(home)?.kv)
}

/// The bytes of the journal, if a migration left rows of the state beside it.
fn bytes_to_copy(kv: Arc<dyn AnyKv>) -> Result<Option<u64>, Fault> {
    let (from, to) = KeyPrefix::State.bounds();
    if kv.format()? != FORMAT_JOURNAL_ONLY || kv.range(&from, &to, 1)?.is_empty() {
        return Ok(None);
    }
    let store = StateStore::open(kv, JournalLimits::none())?;
    Ok(Some(store.journal_size(|size| size.bytes)))
}
