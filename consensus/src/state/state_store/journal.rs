//! The journal: one row per revision, limited in rows and bytes.
//!
//! The size is stored beside the position and changes with it, so it need not be counted. The batch
//! that adds rows also removes the oldest ones.
//!
//! The row of a large command has hundreds of kilobytes, so it is stored in parts of 4 KiB. The key
//! of a further part ends with its number. sled writes the rows of a page together. It stores
//! larger values in files of their own, and those stay in memory whatever the size of its cache.

use super::StateStore;
use crate::{WatchEvent, ledger::publish::EventHistory};
use bytes::Bytes;
use model::{
    Caller, Command, Event, Outcome, PlantedBug, RequestId, Revision, RowChange, Timestamp,
};
use serde::{Deserialize, Serialize};
use std::{ops::ControlFlow, sync::Arc};
use storage::{Batch, Failpoint, Fault, codec, keyspace::KeyPrefix};

/// Limits of the journal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JournalLimits {
    /// Rows.
    pub(crate) rows_max: u64,
    /// Bytes of rows. The rows of the newest entry stay in any case.
    pub(crate) bytes_max: u64,
}

impl JournalLimits {
    /// No limits, for readers.
    pub(crate) fn none() -> Self {
        Self { rows_max: u64::MAX, bytes_max: u64::MAX }
    }
}

/// The size of the journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JournalSize {
    /// Rows.
    pub(crate) rows: u64,
    /// Their bytes, without keys.
    pub(crate) bytes: u64,
    /// The lowest revision that may have a row.
    pub(crate) oldest: u64,
}

/// Rows removed with one batch, in addition to the number it adds. So the journal shrinks gradually
/// after its limit was lowered.
const SURPLUS_ROWS_MAX: usize = 64;

/// The planted bug skips one revision of this many.
const PLANTED_SKIP: u64 = 16;

/// One revision in the journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalRow {
    /// The revision.
    pub revision: Revision,
    /// Its time.
    pub time: Timestamp,
    /// The caller.
    pub caller: Caller,
    /// The id of the request.
    pub request_id: Option<RequestId>,
    /// The command.
    pub command: Command,
    /// The outcome. Rejections are part of the history too.
    pub outcome: Outcome,
    /// The events.
    pub events: Vec<Event>,
    /// The changed rows in key order, before and after.
    pub changes: Arc<[RowChange]>,
}

#[derive(Serialize, Deserialize)]
enum StoredJournalRow<R> {
    V1(R),
}

fn journal_key(revision: Revision) -> Vec<u8> {
    KeyPrefix::Journal.key(&revision.0.to_be_bytes())
}

/// Bytes of one part of a row.
const PART_BYTES: usize = 4 << 10;

/// The key of a further part of a row. `part` counts from 1.
fn part_key(revision: Revision, part: u16) -> Vec<u8> {
    let mut key = journal_key(revision);
    key.extend_from_slice(&part.to_be_bytes());
    key
}

/// The revision in a key of the journal, and whether it is the first part of a row.
fn revision_of(key: &[u8]) -> Result<(u64, bool), Fault> {
    let bytes = key.get(1..9).and_then(|bytes| bytes.try_into().ok());
    let revision = bytes.map(u64::from_be_bytes).ok_or_else(|| Fault::Codec {
        attempted: "decode",
        detail: format!("a journal key has {} bytes", key.len()),
    })?;
    Ok((revision, key.len() == 9))
}

fn put_parts(batch: &mut Batch, revision: Revision, row: Bytes) -> Result<(), Fault> {
    let too_large = || {
        let (bytes, bytes_max) = (row.len() as u64, (PART_BYTES * usize::from(u16::MAX)) as u64);
        Fault::TooLarge { what: "journal row", bytes, bytes_max }
    };
    for (part, bytes) in row.chunks(PART_BYTES).enumerate() {
        let key = match u16::try_from(part).map_err(|_| too_large())? {
            0 => journal_key(revision),
            part => part_key(revision, part),
        };
        batch.put(key, row.slice_ref(bytes));
    }
    Ok(())
}

pub(super) fn encode(row: &JournalRow) -> Result<Vec<u8>, Fault> {
    codec::encode(&StoredJournalRow::V1(row))
}

fn decode(row: &[u8]) -> Result<JournalRow, Fault> {
    let StoredJournalRow::V1(row) = codec::decode(row)?;
    Ok(row)
}

impl StateStore {
    /// Adds encoded rows to a batch, and removes the oldest rows over the limits.
    pub(super) fn put_journal(
        &self,
        batch: &mut Batch,
        journal_size: &mut JournalSize,
        rows: Vec<(Revision, Bytes)>,
    ) -> Result<(), Fault> {
        let Some(&(first, _)) = rows.first() else { return Ok(()) };
        if journal_size.rows == 0 {
            journal_size.oldest = first.0;
        }
        let removed_max = rows.len() + SURPLUS_ROWS_MAX;
        for (revision, row) in rows {
            journal_size.rows += 1;
            journal_size.bytes += row.len() as u64;
            let skipped = revision.0.is_multiple_of(PLANTED_SKIP)
                && PlantedBug::SkipJournalEntry.is_planted();
            if !skipped {
                put_parts(batch, revision, row)?;
            }
        }
        self.prune(batch, journal_size, (first, removed_max))
    }

    /// Removes the oldest rows below `end` while the journal is over its limits, at most `rows_max`
    /// rows.
    fn prune(
        &self,
        batch: &mut Batch,
        journal_size: &mut JournalSize,
        (end, mut rows_max): (Revision, usize),
    ) -> Result<(), Fault> {
        let limits = self.limits;
        let exceeds = |journal_size: &JournalSize| {
            journal_size.rows > limits.rows_max || journal_size.bytes > limits.bytes_max
        };
        if !exceeds(journal_size) {
            return Ok(());
        }
        self.points.check(Failpoint::StoreBeforePrune)?;
        let from = journal_key(Revision(journal_size.oldest));
        self.kv.visit(&from, &journal_key(end), &mut |key, part| {
            let (revision, begins) = revision_of(key)?;
            if begins && (rows_max == 0 || !exceeds(journal_size)) {
                return Ok(ControlFlow::Break(()));
            }
            if begins {
                rows_max -= 1;
                journal_size.rows = journal_size.rows.saturating_sub(1);
                journal_size.oldest = revision + 1;
            }
            journal_size.bytes = journal_size.bytes.saturating_sub(part.len() as u64);
            batch.remove(key);
            Ok(ControlFlow::Continue(()))
        })
    }

    /// Counts a journal whose size was not stored.
    pub(super) fn count_journal(&self) -> Result<JournalSize, Fault> {
        let mut journal_size = JournalSize::default();
        self.walk(KeyPrefix::Journal, |key, part| {
            let (revision, begins) = revision_of(key)?;
            if journal_size.rows == 0 {
                journal_size.oldest = revision;
            }
            journal_size.rows += u64::from(begins);
            journal_size.bytes += part.len() as u64;
            Ok(())
        })?;
        Ok(journal_size)
    }

    /// The stored size of the journal, or a count if there is none.
    pub(crate) fn stored_journal_size(&self) -> Result<JournalSize, Fault> {
        Ok(match self.position()? {
            Some((_, Some(journal_size))) => journal_size,
            Some((_, None)) | None => self.count_journal()?,
        })
    }

    /// The oldest and the newest revision in the journal.
    pub(crate) fn journal_bounds(&self) -> Result<Option<(u64, u64)>, Fault> {
        let mut bounds = None;
        self.walk(KeyPrefix::Journal, |key, _| {
            let (revision, _) = revision_of(key)?;
            bounds = Some((bounds.map_or(revision, |(oldest, _)| oldest), revision));
            Ok(())
        })?;
        Ok(bounds)
    }

    /// At most `max` journal rows above `after`, and no further row after `bytes_max` bytes.
    pub(crate) fn journal(
        &self,
        after: Revision,
        (max, bytes_max): (usize, usize),
    ) -> Result<Vec<JournalRow>, Fault> {
        self.write_tail()?;
        self.noted(self.read_journal(after, (max, bytes_max)))
    }

    fn read_journal(
        &self,
        after: Revision,
        (max, bytes_max): (usize, usize),
    ) -> Result<Vec<JournalRow>, Fault> {
        let (_, to) = KeyPrefix::Journal.bounds();
        let (mut rows, mut row, mut bytes) = (Vec::new(), Vec::new(), 0);
        if max == 0 {
            return Ok(rows);
        }
        let mut reading = None;
        let mut read = self.kv.visit(&journal_key(after.next()), &to, &mut |key, part| {
            let (revision, begins) = revision_of(key)?;
            if begins && !row.is_empty() {
                rows.push(decode(&std::mem::take(&mut row))?);
            }
            if rows.len() == max || (begins && !rows.is_empty() && bytes >= bytes_max) {
                return Ok(ControlFlow::Break(()));
            }
            if row.is_empty() {
                reading = Some(journal_key(Revision(revision)));
            }
            row.extend_from_slice(part);
            bytes += part.len();
            Ok(ControlFlow::Continue(()))
        });
        if read.is_ok() && !row.is_empty() {
            read = decode(&row).map(|last| rows.push(last));
        }
        // Another thread can remove a row while its parts are read. That is not damage. The first part never goes last.
        if let (Err(_), Some(first)) = (&read, reading)
            && self.kv.get(&first)?.is_none()
        {
            return Ok(rows);
        }
        read.map(|()| rows)
    }
}

impl EventHistory for StateStore {
    fn page(&self, after: Revision, max: (usize, usize)) -> Result<Vec<WatchEvent>, Fault> {
        self.points.reach(Failpoint::WatchBeforeCatchUp);
        Ok(self.journal(after, max)?.into_iter().map(Arc::new).collect())
    }

    fn oldest(&self) -> Option<Revision> {
        // A failed batch has removed no row. The next page reports its fault.
        drop(self.write_tail());
        let (from, to) = KeyPrefix::Journal.bounds();
        let first = self.kv.range(&from, &to, 1).ok()?;
        let (key, _) = first.first()?;
        Some(Revision(u64::from_be_bytes(key.get(1..9)?.try_into().ok()?)))
    }
}
