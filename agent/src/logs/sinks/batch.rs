//! The lines that are sent together.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{JobKey, Name, Version};

use super::label::Offset;
use crate::driver::pods::ContainerName;

/// About the bytes that a protocol adds to a line.
const OVERHEAD_BYTES: usize = 200;
/// About the bytes with which OTLP describes the source of a group of lines.
const GROUP_BYTES: usize = 600;
/// Longest time between the lines of a group, in ms.
const GROUP_MS: u64 = 3_000;

/// The origin of a line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    pub(super) key: JobKey,
    /// Empty if it is unknown.
    pub(super) version: Version,
    /// `stdout` or `stderr`. Empty for a pod, whose streams Kubernetes mixes.
    pub(super) stream: &'static str,
    pub(super) container: Option<ContainerName>,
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

    /// The notice of lines that the sink did not take.
    pub(super) fn of_rejected(time_ms: u64, lines: u64) -> Self {
        Self::notice(None, time_ms, &format!("the sink rejected up to {lines} lines"))
    }

    /// Records of one group share the description of their source. Groups are short and sorted by time, because
    /// several sources share a stream, in which Loki takes no line that is far behind the newest.
    pub(super) fn group(&self) -> (u64, Option<&Source>) {
        (self.time_ms / GROUP_MS, self.source.as_deref())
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
    /// The time of its last line of each pod's log.
    pub(super) pod_times: BTreeMap<String, u64>,
    /// The logs whose loss it reports.
    pub(super) lost: Vec<String>,
}

impl Batch {
    /// Adds a record if there is room for it. The first one always fits.
    pub(super) fn push(&mut self, record: Record, bytes_max: usize) -> bool {
        let group = record.group();
        let earlier = self.records.iter().rev().map(Record::group);
        let is_known = self.records.last().is_some_and(|last| last.source == record.source)
            || earlier.take_while(|other| other.0 == group.0).any(|other| other == group);
        let overhead = OVERHEAD_BYTES + if is_known { 0 } else { GROUP_BYTES };
        let bytes = self.bytes + record.text.len() + overhead;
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
