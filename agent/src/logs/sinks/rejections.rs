//! Finds the lines to which a sink objects, by halving the batches that it rejects.

use super::batch::Batch;

/// Servers reject whole backlogs whose times are this far from theirs, in ms.
const STALE_MS: u64 = 3_600_000;
/// Stale lines are dropped in batches of this fraction of those that were dropped in a row. One by one they would hold
/// up the sink for hours.
const DROPPED_SHARE: usize = 8;

/// The search for rejected lines.
#[derive(Default)]
pub(super) struct Rejections {
    /// The size of the next batch, if the search limits it.
    pub(super) bytes_max: Option<usize>,
    /// Stale bytes that were dropped since the last accepted batch.
    dropped_bytes: usize,
}

fn is_stale(batch: &Batch, now_ms: u64) -> bool {
    batch.records.iter().all(|line| line.time_ms.abs_diff(now_ms) >= STALE_MS)
}

impl Rejections {
    /// Halves the next batch after a rejected one. Returns false if this one is small enough to be dropped.
    pub(super) fn narrow(&mut self, batch: &Batch, now_ms: u64) -> bool {
        let is_small = is_stale(batch, now_ms) && batch.bytes <= self.dropped_bytes / DROPPED_SHARE;
        let narrows = batch.records.len() > 1 && !is_small;
        if narrows {
            self.bytes_max = Some(batch.bytes / 2);
        }
        narrows
    }

    pub(super) fn note_accepted(&mut self, batch: &Batch) {
        self.bytes_max = self.bytes_max.and_then(|bytes| bytes.max(batch.bytes).checked_mul(2));
        self.dropped_bytes = 0;
    }

    pub(super) fn note_dropped(&mut self, batch: &Batch, now_ms: u64) {
        let sum = self.dropped_bytes.saturating_add(batch.bytes);
        self.dropped_bytes = if is_stale(batch, now_ms) { sum } else { 0 };
        self.bytes_max = Some(self.dropped_bytes / DROPPED_SHARE);
    }
}
