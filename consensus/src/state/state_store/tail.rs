//! The newest rows of the journal, which wait to share a batch.
//!
//! sled seals and writes a buffer for each batch, which costs more than the rows of an entry. A crash loses the waiting
//! rows together with their position, so the start applies those entries of the log again. Watches get them from memory,
//! and every read of the journal writes them first.

use super::{StateStore, journal};
use crate::{WatchEvent, state::position::Position};
use bytes::Bytes;
use model::{Revision, Timestamp};
use storage::Fault;

/// An entry waits if the last batch is younger than this, by the time of the state.
const EVERY_MS: u64 = 100;
/// Larger batches would hold up the next entry.
const BYTES_MAX: u64 = 256 << 10;
/// A batch stays whole, so the journal may exceed its limits by the rows that have waited: at most this part of them.
const LIMIT_PARTS: u64 = 64;

#[derive(Default)]
pub(super) struct Tail {
    rows: Vec<(Revision, Bytes)>,
    bytes: u64,
    /// The position after the last entry that waits.
    position: Option<Position>,
    written_at: Timestamp,
    /// A failed batch is lost. Any later one would leave a gap.
    fault: Option<Fault>,
}

impl StateStore {
    /// Adds the revisions of an entry. Returns the size of each one's row, in bytes.
    pub(crate) fn write(
        &self,
        position: &Position,
        rows: &[WatchEvent],
    ) -> Result<Vec<usize>, Fault> {
        let changes: u64 = rows.iter().map(|row| row.changes.len() as u64).sum();
        self.layout(|layout| layout.rows_to_replay += changes);
        let encode = |row: &WatchEvent| Ok((row.revision, Bytes::from(journal::encode(row)?)));
        let encoded = rows.iter().map(encode).collect::<Result<Vec<_>, Fault>>()?;
        let sizes: Vec<usize> = encoded.iter().map(|(_, row)| row.len()).collect();
        let mut tail = storage::lock(&self.tail);
        tail.bytes += sizes.iter().sum::<usize>() as u64;
        tail.rows.extend(encoded);
        tail.position = Some(position.clone());
        // Only its position tells a sole member which entries it has accepted, in case a later program panics on one.
        let is_due = position.membership.nodes().count() == 1
            || position.globals.time.since_ms(tail.written_at) >= EVERY_MS
            || tail.bytes >= BYTES_MAX.min(self.limits.bytes_max / LIMIT_PARTS)
            || tail.rows.len() as u64 >= self.limits.rows_max / LIMIT_PARTS;
        if is_due || tail.fault.is_some() {
            self.write_locked(&mut tail)?;
        }
        Ok(sizes)
    }

    /// Writes the entries that wait.
    pub(crate) fn write_tail(&self) -> Result<(), Fault> {
        self.write_locked(&mut storage::lock(&self.tail))
    }

    /// The same, unless another thread is writing. The thread of Raft must not wait for a large entry.
    pub(crate) fn write_idle_tail(&self) -> Result<(), Fault> {
        self.tail.try_lock().map_or(Ok(()), |mut tail| self.write_locked(&mut tail))
    }

    fn write_locked(&self, tail: &mut Tail) -> Result<(), Fault> {
        if let Some(position) = tail.position.take().filter(|_| tail.fault.is_none()) {
            (tail.bytes, tail.written_at) = (0, position.globals.time);
            tail.fault = self.write_batch(&position, std::mem::take(&mut tail.rows)).err();
        }
        tail.fault.clone().map_or(Ok(()), Err)
    }
}
