//! The [`Kv`] store: the journal, and the position of the state in the log.
//!
//! One batch has both, so they agree after any crash. The position tells a start how far
//! the log is committed, and which hash the state has there. The store is only a copy: if it is
//! missing, damaged or has the wrong hash, the node empties it and rebuilds it from snapshot and
//! log. The journal is the history for watches, audits and reads of past revisions. After a rebuild
//! it starts at the snapshot. `journal` has its format and limits, and `tail` decides when a batch is due.

mod journal;
mod migration;
mod tail;

pub use journal::JournalRow;
pub(crate) use journal::{JournalLimits, JournalSize};

use crate::state::{
    TURN_ROWS,
    position::{Position, StoredPosition, VersionedPosition, WRITES_HASH_FORMAT},
};
use bytes::Bytes;
use futures::future::BoxFuture;
use migration::StoreLayout;
use model::{PlantedBug, Revision, State};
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
    /// It is locked before `journal_size`.
    tail: Arc<Mutex<tail::Tail>>,
    /// The failpoints of the disk beside the store.
    points: Failpoints,
}

impl StateStore {
    /// Opens the state in a store. If the size of the journal is not stored, it is counted.
    pub(crate) fn open(kv: Arc<dyn AnyKv>, limits: JournalLimits) -> Result<Self, Fault> {
        let journal_only = kv.format()? >= kv::FORMAT_JOURNAL_ONLY;
        let (journal_size, layout, tail, points) = Default::default();
        let store = Self { kv, limits, journal_size, layout, tail, points };
        store.layout(|layout| layout.journal_only = journal_only);
        let journal_size = match store.position()? {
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

    /// Stores encoded rows of the journal, with the position after them. They are durable some time later.
    fn write_batch(&self, position: &Position, rows: Vec<(Revision, Bytes)>) -> Result<(), Fault> {
        self.noted(self.journal_size(|current| {
            let mut journal_size = *current;
            let mut batch = Batch::new();
            if PlantedBug::JournalAfterState.is_planted() {
                let mut after = Batch::new();
                self.put_journal(&mut after, &mut journal_size, rows)?;
                self.advance(&mut batch, position, journal_size)?;
                self.kv.apply(batch)?;
                self.kv.apply(after)?;
                *current = journal_size;
                return Ok(());
            }
            self.put_journal(&mut batch, &mut journal_size, rows)?;
            self.advance(&mut batch, position, journal_size)?;
            self.points.check(Failpoint::StoreBeforeBatch)?;
            self.kv.apply(batch)?;
            self.points.reach(Failpoint::StoreAfterBatch);
            *current = journal_size;
            Ok(())
        }))
    }

    /// Adds the position to a batch, unless the stored one belongs to rows.
    fn advance(&self, batch: &mut Batch, to: &Position, size: JournalSize) -> Result<(), Fault> {
        if self.is_journal_only() {
            return put_position(batch, to, size);
        }
        self.layout(|layout| layout.unwritten = Some(to.clone()));
        Ok(())
    }

    /// Replaces everything stored by the position of a durable snapshot.
    pub(crate) async fn replace(&self, position: &Position) -> Result<(), Fault> {
        self.points.attempt(Failpoint::StoreBeforeClear).await?;
        self.clear().await?;
        self.set_rows_to_replay(0);
        self.points.attempt(Failpoint::StoreBeforeFill).await?;
        let mut batch = Batch::new();
        put_position(&mut batch, position, JournalSize::default())?;
        self.points.attempt(Failpoint::StoreBeforePosition).await?;
        self.kv.apply(batch)
    }

    /// Empties the store, and gives it the newest format. The position goes first, so that the rest counts for nothing
    /// after a crash.
    pub(crate) async fn clear(&self) -> Result<(), Fault> {
        self.write_tail()?;
        let mut batch = kv::format_batch(kv::FORMAT_JOURNAL_ONLY)?;
        batch.remove(KeyPrefix::Meta.key(POSITION));
        self.kv.apply(batch)?;
        self.layout(|layout| layout.journal_only = true);
        self.journal_size(|current| *current = JournalSize::default());
        self.remove_all(KeyPrefix::State).await?;
        self.remove_all(KeyPrefix::Journal).await
    }

    /// Removes the rows of a space, [`TURN_ROWS`] at a time.
    pub(crate) async fn remove_all(&self, space: KeyPrefix) -> Result<(), Fault> {
        let (from, to) = space.bounds();
        loop {
            let page = self.kv.range(&from, &to, TURN_ROWS)?;
            if page.is_empty() {
                return Ok(());
            }
            let mut batch = Batch::new();
            page.into_iter().for_each(|(key, _)| batch.remove(key));
            self.kv.apply(batch)?;
            tokio::task::yield_now().await;
        }
    }

    /// Makes all writes durable.
    pub(crate) async fn sync(&self) -> Result<(), Fault> {
        self.write_tail()?;
        self.points.attempt(Failpoint::StoreBeforeSync).await?;
        self.kv.sync().await?;
        self.points.pass(Failpoint::StoreAfterSync).await;
        Ok(())
    }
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
pub(crate) mod tests;
