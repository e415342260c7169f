//! The lines that are sent together.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{JobKey, Name, Version};

use super::label::Offset;

/// About the bytes that a protocol adds to a line.
const OVERHEAD_BYTES: usize = 200;

/// The origin of a line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    pub(super) key: JobKey,
    /// Empty if it is unknown.
    pub(super) version: Version,
    /// `stdout` or `stderr`.
    pub(super) stream: &'static str,
}

/// The host that sends a batch.
#[derive(Clone, Copy)]
pub(super) struct Origin<'a> {
    pub(super) tenant: &'a Name,
    pub(super) host: &'a Name,
}

/// One line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    /// `None` for a notice about the whole host.
    pub(super) source: Option<Arc<Source>>,
    /// Milliseconds since 1970 by the host's clock.
    pub(super) time_ms: u64,
    /// Its place in its file, which orders the lines of one millisecond.
    pub(super) offset: u64,
    /// Without the line break, and perhaps not UTF-8.
    pub(super) text: Vec<u8>,
    /// Whether the agent wrote it, to report missing lines.
    pub(super) is_notice: bool,
}

impl Record {
    pub(super) fn notice(source: Option<Arc<Source>>, time_ms: u64, text: &str) -> Self {
        let text = format!("[muster: {text}]").into_bytes();
        Self { source, time_ms, offset: 0, text, is_notice: true }
    }
}

/// Records, and the progress that their delivery makes.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) records: Vec<Record>,
    /// About its size when it is sent.
    pub(super) bytes: usize,
    /// Whether more lines wait.
    pub(super) is_full: bool,
    /// The positions after it, by log and stream.
    pub(super) ends: BTreeMap<(String, usize), Offset>,
    /// The logs whose loss it reports.
    pub(super) lost: Vec<String>,
}

impl Batch {
    /// Adds a record if there is room for it. The first one always fits.
    pub(super) fn push(&mut self, record: Record, bytes_max: usize) -> bool {
        let bytes = self.bytes + record.text.len() + OVERHEAD_BYTES;
        self.is_full |= bytes > bytes_max && !self.records.is_empty();
        if !self.is_full {
            self.bytes = bytes;
            self.records.push(record);
        }
        !self.is_full
    }

    /// The number of lines that jobs wrote.
    pub(super) fn lines(&self) -> u64 {
        self.records.iter().filter(|record| !record.is_notice).count() as u64
    }
}
