//! The [`Kv`] store: the journal, the position of the state in the log, and below feature level 15
//! its rows (`migration`).
//!
//! Each log entry is one batch, so they agree after any crash. The position tells a start how far
//! the log is committed, and which hash the state has there. The store is only a copy: if it is
//! missing, damaged or has the wrong hash, the node empties it and rebuilds it from snapshot and
//! log. The journal is the history for watches, audits and reads of past revisions. After a rebuild
//! it starts at the snapshot. `journal` has its format and limits.

mod journal;
mod migration;

pub use journal::JournalRow;
pub(crate) use journal::{JournalLimits, JournalSize};
pub(crate) use migration::open_compacted;

use crate::{
    log::entry::AppliedCommand,
    state::{
        TURN_ROWS,
        position::{Position, StoredPosition, VersionedPosition, WRITES_HASH_FORMAT},
        row_interner::RowInterner,
    },
};
use bytes::Bytes;
use futures::future::BoxFuture;
use migration::StoreLayout;
use model::{Globals, JobsHash, Key, PlantedBug, Row, State, StateLoader};
use serde::{Deserialize, Serialize};
use std::{
    ops::ControlFlow,
    sync::{Arc, Mutex},
};
use storage::{
    Batch, Failpoint, Failpoints, Fault, Kv, codec,
    keyspace::KeyPrefix,
    kv::{self, VisitRow},
};

/// [`Kv`] without its type parameter.
pub(crate) trait AnyKv: Send + Sync + 'static {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault>;
    fn range(&self, from: &[u8], to: &[u8], max: usize) -> Result<Vec<(Vec<u8>, Bytes)>, Fault>;
    fn visit(&self, from: &[u8], to: &[u8], show: &mut VisitRow<'_>) -> Result<(), Fault>;
    fn apply(&self, batch: Batch) -> Result<(), Fault>;
    fn sync(&self) -> BoxFuture<'static, Result<(), Fault>>;
    fn mark_corrupt(&self, why: &Fault);
    fn format(&self) -> Result<u32, Fault>;
}

impl<K: Kv> AnyKv for K {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        Kv::get(self, key)
    }

    fn range(&self, from: &[u8], to: &[u8], max: usize) -> Result<Vec<(Vec<u8>, Bytes)>, Fault> {
        Kv::range(self, from, to, max)
    }

    fn visit(&self, from: &[u8], to: &[u8], show: &mut VisitRow<'_>) -> Result<(), Fault> {
        Kv::visit(self, from, to, show)
    }

    fn apply(&self, batch: Batch) -> Result<(), Fault> {
        Kv::apply(self, batch)
    }

    fn sync(&self) -> BoxFuture<'static, Result<(), Fault>> {
        Box::pin(Kv::sync(self))
    }

    fn mark_corrupt(&self, why: &Fault) {
        Kv::mark_corrupt(self, why);
    }

    fn format(&self) -> Result<u32, Fault> {
        kv::format_of(self)
    }
}

/// The stored position and size of the journal. Append only.
#[derive(Serialize, Deserialize)]
enum PositionRecord {
    /// Before the journal had a stored size.
    V1(Position),
    /// With the size of the journal.
    V2(Position, JournalSize),
    /// With the hash format, once it is no longer the first one.
    V3(VersionedPosition, JournalSize),
}

impl PositionRecord {
    /// The position of the rows, and the size of the journal.
    fn open(self) -> Result<(StoredPosition, Option<JournalSize>), Fault> {
        Ok(match self {
            PositionRecord::V1(position) => (StoredPosition::without_format(position), None),
            PositionRecord::V2(position, journal_size) => {
                (StoredPosition::without_format(position), Some(journal_size))
            }
            PositionRecord::V3(kept, journal_size) => (kept.open()?, Some(journal_size)),
        })
    }
}

const POSITION: &[u8] = b"state-position";

fn state_key(key: &Key) -> Result<Vec<u8>, Fault> {
    codec::encode(key).map(|bytes| KeyPrefix::State.key(&bytes))
}

/// The position in a store, and the state there if the store has its rows.
pub(crate) type StoreContent = (StoredPosition, Option<State>);

/// The stored state of one node.
#[derive(Clone)]
pub(crate) struct StateStore {
    kv: Arc<dyn AnyKv>,
    limits: JournalLimits,
    /// The current size of the journal.
    journal_size: Arc<Mutex<JournalSize>>,
    layout: Arc<Mutex<StoreLayout>>,
    /// The failpoints of the disk beside the store.
    points: Failpoints,
}

impl StateStore {
    /// Opens the state in a store. If the size of the journal is not stored, it is counted.
    pub(crate) fn open(kv: Arc<dyn AnyKv>, limits: JournalLimits) -> Result<Self, Fault> {
        let journal_only = kv.format()? >= kv::FORMAT_JOURNAL_ONLY;
        let (journal_size, layout, points) = Default::default();
        let store = Self { kv, limits, journal_size, layout, points };
        let position = store.position()?;
        let had_state = position.is_some();
        store.layout(|layout| (layout.journal_only, layout.had_state) = (journal_only, had_state));
        let journal_size = match position {
            Some((_, Some(journal_size))) => journal_size,
            Some((_, None)) => store.count_journal()?,
            None => JournalSize::default(),
        };
        store.journal_size(|current| *current = journal_size);
        Ok(store)
    }

    /// Sets the failpoints of the disk beside the store.
    pub(crate) fn at(self, points: Failpoints) -> Self {
        Self { points, ..self }
    }

    /// The failpoints of this machine.
    pub(crate) fn failpoints(&self) -> &Failpoints {
        &self.points
    }

    fn position(&self) -> Result<Option<(StoredPosition, Option<JournalSize>)>, Fault> {
        let found = self.kv.get(&KeyPrefix::Meta.key(POSITION))?;
        found.map(|bytes| codec::decode::<PositionRecord>(&bytes)?.open()).transpose()
    }

    fn journal_size<R>(&self, f: impl FnOnce(&mut JournalSize) -> R) -> R {
        f(&mut storage::lock(&self.journal_size))
    }

    /// Loads the content; `None` if it is empty or incomplete. Rows with a wrong hash are corrupt.
    pub(crate) fn load(&self) -> Result<Option<StoreContent>, Fault> {
        let Some((stored, _)) = self.position()? else { return Ok(None) };
        if self.is_journal_only() {
            return Ok(Some((stored, None)));
        }
        let state = self.load_rows(stored.position.globals.clone())?;
        let position = stored.verify(&state).map_err(|detail| {
            let path = "stored state".into();
            Fault::Corrupt { what: "state", path, offset: 0, detail }
        })?;
        Ok(Some((StoredPosition::of_this_build(position), Some(state))))
    }

    fn load_rows(&self, globals: Globals) -> Result<State, Fault> {
        let (mut loading, mut hash) = (StateLoader::new(globals), JobsHash::default());
        // Each thread decodes for itself. A loaded row must be allocated by the thread that will
        // change it, or that thread could not reuse its memory.
        let (mut here, mut there) = (RowInterner::default(), RowInterner::default());
        let (from, to) = KeyPrefix::State.bounds();
        kv::parallel_scan(
            &|from, show| self.kv.visit(from, &to, show),
            &from,
            &mut |key, value| {
                let (key, row) = there.apart(key.get(1..).unwrap_or_default(), value)?;
                hash.add(&key, &row);
                Ok(())
            },
            &mut |key, value| {
                let (key, row) = here.apart(key.get(1..).unwrap_or_default(), value)?;
                loading.put_unhashed(key, row);
                Ok(ControlFlow::Continue(()))
            },
        )?;
        loading.add_hash(hash);
        Ok(loading.finish())
    }

    fn walk(
        &self,
        space: KeyPrefix,
        mut row: impl FnMut(&[u8], &[u8]) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let (from, to) = space.bounds();
        self.kv.visit(&from, &to, &mut |key, value| {
            row(key, value)?;
            Ok(ControlFlow::Continue(()))
        })
    }

    /// Marks the store as corrupt if `result` is such a fault. The fault stops this run or a watch,
    /// and would do so after every restart. The next start therefore sets the store aside.
    fn noted<T>(&self, result: Result<T, Fault>) -> Result<T, Fault> {
        result.inspect_err(|fault| {
            if fault.is_corrupt() {
                self.kv.mark_corrupt(fault);
            }
        })
    }

    /// Stores the changes of an entry. They are visible at return, and durable some time later.
    /// Returns the size of each command's journal row, in bytes.
    pub(crate) fn write(
        &self,
        position: &Position,
        steps: &[AppliedCommand],
    ) -> Result<Vec<usize>, Fault> {
        let rows: u64 = steps.iter().map(|step| step.applied.changes.len() as u64).sum();
        self.layout(|layout| layout.rows_to_replay += rows);
        self.noted(self.journal_size(|current| {
            self.migrate_before_write(position)?;
            let mut journal_size = *current;
            let mut batch = Batch::new();
            if !self.is_journal_only() {
                for change in steps.iter().flat_map(|step| &step.applied.changes) {
                    put_row(&mut batch, &change.key, change.after.as_ref())?;
                }
            }
            if PlantedBug::JournalAfterState.is_planted() {
                let mut after = Batch::new();
                let sizes = self.put_journal(&mut after, &mut journal_size, steps)?;
                put_position(&mut batch, position, journal_size)?;
                self.kv.apply(batch)?;
                self.kv.apply(after)?;
                *current = journal_size;
                return Ok(sizes);
            }
            let sizes = self.put_journal(&mut batch, &mut journal_size, steps)?;
            put_position(&mut batch, position, journal_size)?;
            self.points.check(Failpoint::StoreBeforeBatch)?;
            self.kv.apply(batch)?;
            self.points.reach(Failpoint::StoreAfterBatch);
            *current = journal_size;
            Ok(sizes)
        }))
    }

    /// Replaces everything stored by the `state` of a durable snapshot, [`TURN_ROWS`] rows at a time.
    /// After a crash half-way there is no position, so the rows are not taken for a state.
    pub(crate) async fn replace(&self, position: &Position, state: &State) -> Result<(), Fault> {
        self.points.attempt(Failpoint::StoreBeforeClear).await?;
        self.migrate(position)?;
        self.clear().await?;
        self.set_rows_to_replay(0);
        self.points.attempt(Failpoint::StoreBeforeFill).await?;
        let mut batch = Batch::new();
        if !self.is_journal_only() {
            for (key, row) in state.rows() {
                put_row(&mut batch, &key, Some(&row))?;
                if batch.len() >= TURN_ROWS {
                    self.kv.apply(std::mem::take(&mut batch))?;
                    tokio::task::yield_now().await;
                }
            }
        }
        put_position(&mut batch, position, JournalSize::default())?;
        self.points.attempt(Failpoint::StoreBeforePosition).await?;
        self.kv.apply(batch)
    }

    /// Removes state and journal, [`TURN_ROWS`] rows at a time. Other data in the store stays, and
    /// so do the rows that a migration left for the next start.
    pub(crate) async fn clear(&self) -> Result<(), Fault> {
        let mut batch = Batch::new();
        batch.remove(KeyPrefix::Meta.key(POSITION));
        self.kv.apply(batch)?;
        self.journal_size(|current| *current = JournalSize::default());
        let rows = (!self.is_journal_only()).then_some(KeyPrefix::State);
        for space in rows.into_iter().chain([KeyPrefix::Journal]) {
            let (from, to) = space.bounds();
            loop {
                let page = self.kv.range(&from, &to, TURN_ROWS)?;
                if page.is_empty() {
                    break;
                }
                let mut batch = Batch::new();
                page.into_iter().for_each(|(key, _)| batch.remove(key));
                self.kv.apply(batch)?;
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Makes all writes durable.
    pub(crate) async fn sync(&self) -> Result<(), Fault> {
        self.points.attempt(Failpoint::StoreBeforeSync).await?;
        self.kv.sync().await?;
        self.points.pass(Failpoint::StoreAfterSync).await;
        Ok(())
    }
}

fn put_row(batch: &mut Batch, key: &Key, row: Option<&Row>) -> Result<(), Fault> {
    match row {
        Some(row) => batch.put(state_key(key)?, codec::encode(row)?),
        None => batch.remove(state_key(key)?),
    }
    Ok(())
}

fn put_position(
    batch: &mut Batch,
    position: &Position,
    journal_size: JournalSize,
) -> Result<(), Fault> {
    let stored = if WRITES_HASH_FORMAT {
        PositionRecord::V3(VersionedPosition::new(position)?, journal_size)
    } else {
        PositionRecord::V2(position.clone(), journal_size)
    };
    batch.put(KeyPrefix::Meta.key(POSITION), codec::encode(&stored)?);
    Ok(())
}

#[cfg(test)]
mod tests;
