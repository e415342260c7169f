//! Opens a store of a release before 0.15, which has the rows of the state.
//!
//! Those rows may be the only good copy of the state, and the node may have to return to its release. So rows and
//! position stay as they are, and only the journal grows, until a snapshot at the minimum feature level is durable.
//! Then one batch sets the format and the position.

use super::{POSITION, StateStore, put_position};
use crate::state::{position::Position, row_interner::RowInterner};
use model::{FEATURE_LEVEL_MIN, Globals, State, StateLoader};
use storage::{
    Fault,
    keyspace::KeyPrefix,
    kv::{self, FORMAT_JOURNAL_ONLY, FORMAT_WITH_STATE},
};

/// The format of a store, and the work that it leaves to the next start.
#[derive(Default)]
pub(super) struct StoreLayout {
    /// Whether the store lacks the rows of the state.
    pub(super) journal_only: bool,
    /// The newest position, while the store has that of its rows.
    pub(super) unwritten: Option<Position>,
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

    /// The changes of rows since the last snapshot, which a start computes again.
    pub(crate) fn rows_to_replay(&self) -> u64 {
        self.layout(|layout| layout.rows_to_replay)
    }

    /// Sets [`StateStore::rows_to_replay`].
    pub(crate) fn set_rows_to_replay(&self, rows: u64) {
        self.layout(|layout| layout.rows_to_replay = rows);
    }

    pub(super) fn load_rows(&self, globals: Globals) -> Result<State, Fault> {
        let (mut loading, mut rows) = (StateLoader::new(globals), RowInterner::default());
        self.walk(KeyPrefix::State, |key, value| {
            let (key, row) = rows.apart(key.get(1..).unwrap_or_default(), value)?;
            loading.put(key, row);
            Ok(())
        })?;
        Ok(loading.finish())
    }

    /// Gives up the rows, if the durable snapshot at `snapshot` has the minimum feature level.
    pub(crate) async fn migrate_after_snapshot(&self, snapshot: &Position) -> Result<(), Fault> {
        if self.is_journal_only() || snapshot.globals.feature_level < FEATURE_LEVEL_MIN {
            return Ok(());
        }
        // With this lock no other thread is writing an entry.
        self.noted(self.journal_size(|size| {
            // An earlier run may have written some of the same rows.
            *size = self.count_journal()?;
            let newest = self.layout(|layout| layout.unwritten.take());
            let mut batch = kv::format_batch(FORMAT_JOURNAL_ONLY)?;
            put_position(&mut batch, newest.as_ref().unwrap_or(snapshot), *size)?;
            self.kv.apply(batch)?;
            self.layout(|layout| layout.journal_only = true);
            Ok(())
        }))?;
        self.remove_all(KeyPrefix::State).await?;
        tracing::info!("the store now keeps only the journal");
        self.sync().await
    }

    /// Lets a release before 0.15 open a store that this one has begun. That release rebuilds it.
    pub(crate) async fn give_back(&self, feature_level: u32) -> Result<(), Fault> {
        self.write_tail()?;
        if self.is_journal_only() && feature_level < 15 {
            self.journal_size(|_| {
                let mut batch = kv::format_batch(FORMAT_WITH_STATE)?;
                batch.remove(KeyPrefix::Meta.key(POSITION));
                self.layout(|layout| layout.journal_only = false);
                self.kv.apply(batch)
            })?;
        }
        self.sync().await
    }
}
