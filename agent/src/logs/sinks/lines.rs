//! Reads one stream of a log as masked records.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use guard::logs::{self, LogChunk, LogPosition};
use identity::Mask;

use super::batch::{Record, Source};
use super::label::{LogLabel, Offset, STREAMS, end_of};
use crate::host::naming;
use crate::logs::Masks;

/// Size of a first read. It is small because a batch takes only the oldest lines of all streams.
const READ_BYTES: usize = 8 << 10;
/// A line without its end is sent after this time, in ms. Programs that buffer their output pause within lines.
const UNFINISHED_MS: u64 = 60_000;

const GAP: &str = "lines are missing here: the log was rotated before they were sent";

/// A log on the disk.
pub(super) struct StoredLog {
    pub(super) dir: PathBuf,
    pub(super) label: LogLabel,
    /// Whether its job is gone, so that it does not grow.
    pub(super) is_former: bool,
}

impl StoredLog {
    /// Fails with `NotFound` if the files are being moved: then the last read may have missed some. The label moves first.
    pub(super) fn check_in_place(&self) -> io::Result<()> {
        let label = LogLabel::read(&self.dir)?.filter(|label| label.id == self.label.id);
        label.map(drop).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

/// The rules for lines.
#[derive(Clone, Copy)]
pub(super) struct LineRules {
    /// Longer lines are split.
    pub(super) bytes_max: usize,
    pub(super) now_ms: u64,
}

/// The unsent lines of a stream.
pub(super) struct StreamLines<'a> {
    pub(super) log: &'a StoredLog,
    pub(super) stream: usize,
    read_to: Offset,
    /// Each record with the position after it.
    queue: VecDeque<(Record, Offset)>,
}

impl<'a> StreamLines<'a> {
    pub(super) fn new(log: &'a StoredLog, stream: usize, from: Offset) -> Self {
        Self { log, stream, read_to: from, queue: VecDeque::new() }
    }

    /// The time of the next record, if there is one.
    pub(super) fn next_time(&mut self, rules: LineRules, masks: &Masks) -> io::Result<Option<u64>> {
        if self.queue.is_empty() && self.read(READ_BYTES, rules, masks)? && self.queue.is_empty() {
            self.read(rules.bytes_max + 1, rules, masks)?;
        }
        Ok(self.queue.front().map(|(record, _)| record.time_ms))
    }

    /// The record of [`next_time`](Self::next_time), and the position after it.
    pub(super) fn take(&mut self) -> Option<(Record, Offset)> {
        self.queue.pop_front()
    }

    /// Queues the lines in the next bytes. Returns whether their file may have more.
    fn read(&mut self, bytes: usize, rules: LineRules, masks: &Masks) -> io::Result<bool> {
        let (log, stream) = (self.log, STREAMS[self.stream]);
        // Before the read: a file that has a successor by now does not grow any more.
        let end = end_of(&log.dir, self.stream)?.filter(|end| *end != self.read_to);
        let Some((newest, _)) = end else { return Ok(false) };
        let from = LogPosition { file: self.read_to.0, offset: self.read_to.1 };
        let chunk = logs::read(&log.dir, stream, from, bytes)?;
        // After the read, so that it has the values of a job that has just started.
        let mask = naming::job_id(&log.label.key).and_then(|job| masks(&job));
        let mask = mask.ok_or(io::ErrorKind::NotFound)?;
        let mut before = bytes_before(&log.dir, self.stream, chunk.start, mask.reach().min(1))?;
        if before != b"\n" {
            before = bytes_before(&log.dir, self.stream, chunk.start, mask.reach())?;
        }
        log.check_in_place()?;
        let has_more = chunk.bytes.len() >= bytes;
        let is_silent = time_at(&chunk, chunk.bytes.len())
            .is_some_and(|last_ms| last_ms.abs_diff(rules.now_ms) >= UNFINISHED_MS);
        let is_end = !has_more && (log.is_former || newest > chunk.start.file || is_silent);
        self.queue_lines(&chunk, (&mask, before), is_end, rules);
        Ok(has_more)
    }

    fn queue_lines(
        &mut self,
        chunk: &LogChunk,
        (mask, mut all): (&Mask, Vec<u8>),
        is_end: bool,
        rules: LineRules,
    ) {
        let before = all.len();
        all.extend_from_slice(&chunk.bytes);
        let (log, stream) = (self.log, self.stream);
        let source_at = |at: Offset| {
            let version = log.label.version_at(stream, at).to_owned();
            let container = log.label.container.clone();
            let name = if container.is_some() { "" } else { logs::stem(STREAMS[stream]) };
            Arc::new(Source { key: log.label.key.clone(), version, stream: name, container })
        };
        let mut at = (chunk.start.file, chunk.start.offset);
        let (mut source, mut used) = (source_at(at), 0);
        if chunk.skipped {
            let time_ms = time_at(chunk, 0).unwrap_or(rules.now_ms);
            self.queue.push_back((Record::notice(Some(source.clone()), time_ms, GAP), at));
        }
        while let Some((text, length)) = first_line(&chunk.bytes[used..], rules.bytes_max, is_end) {
            if source.version != log.label.version_at(stream, at) {
                source = source_at(at);
            }
            let mut masked = mask.part(&all[..before + used + length], before + used);
            masked.truncate(masked.len().saturating_sub(length - text.len()));
            let record = Record {
                source: Some(source.clone()),
                time_ms: time_at(chunk, used).unwrap_or(rules.now_ms),
                offset: at.1,
                text: masked,
                is_notice: false,
            };
            (used, at.1) = (used + length, at.1 + length as u64);
            self.queue.push_back((record, at));
        }
        self.read_to = at;
    }
}

/// Up to `most` bytes before a position. A record may begin within a secret: after a long line, a pause or a rotation.
fn bytes_before(dir: &Path, stream: usize, at: LogPosition, most: usize) -> io::Result<Vec<u8>> {
    let ends = if most == 0 { Vec::new() } else { logs::ends(dir, STREAMS[stream])? };
    let mut bytes: Vec<u8> = Vec::new();
    for end in ends.into_iter().rev().filter(|end| end.file <= at.file).map(|end| end.min(at)) {
        let count = usize::try_from(end.offset).unwrap_or(most).min(most - bytes.len());
        if count > 0 {
            let from = LogPosition { offset: end.offset - count as u64, ..end };
            bytes = [logs::read(dir, STREAMS[stream], from, count)?.bytes, bytes].concat();
        }
    }
    Ok(bytes)
}

/// When the byte at an index was written, if that is known.
fn time_at(chunk: &LogChunk, index: usize) -> Option<u64> {
    let later = chunk.times.partition_point(|time| time.at <= index);
    Some(chunk.times.get(later.checked_sub(1)?)?.written_at_ms)
}

/// The first line without its line break, and the bytes that it takes. `None` if its end may still come.
fn first_line(bytes: &[u8], bytes_max: usize, is_end: bool) -> Option<(&[u8], usize)> {
    if let Some(end) = bytes.iter().take(bytes_max + 1).position(|byte| *byte == b'\n') {
        let line = &bytes[..end];
        return Some((line.strip_suffix(b"\r").unwrap_or(line), end + 1));
    }
    if bytes.len() > bytes_max {
        let begins_character = |index: &usize| bytes[*index] & 0xC0 != 0x80;
        let end = (bytes_max.saturating_sub(3).max(1)..=bytes_max).rfind(begins_character);
        let end = end.unwrap_or(bytes_max);
        return Some((&bytes[..end], end));
    }
    (is_end && !bytes.is_empty()).then_some((bytes, bytes.len()))
}

/// The position after the bytes of a stream that were surely written before a time.
///
/// Times need not grow. Bytes from after the clock was set back may be newer than they look, so they are only passed
/// over if older bytes with a plausible time follow them.
pub(super) fn seek(dir: &Path, stream: usize, time_ms: u64) -> io::Result<Offset> {
    let (mut found, mut newest_ms) = (Offset::default(), 0);
    for end in logs::ends(dir, STREAMS[stream])? {
        let times = logs::times_before(dir, STREAMS[stream], end)?;
        let start_of = |index: usize| times.get(index).map_or(end.offset, |time| time.at as u64);
        // Bytes without a time come from an earlier release.
        if start_of(0) > 0 {
            found = (end.file, start_of(0));
        }
        for (index, time) in times.iter().enumerate() {
            if time.written_at_ms >= time_ms {
                return Ok(found);
            }
            if time.written_at_ms >= newest_ms {
                (found, newest_ms) = ((end.file, start_of(index + 1)), time.written_at_ms);
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..Default::default() })]

        #[test]
        fn lines_keep_all_characters_whole_and_within_the_limit(
            text in "[a\u{e9}\u{20ac}\u{1f600}\n]{0,40}",
            bytes_max in 4_usize..20,
        ) {
            let (mut rest, mut joined) = (text.as_bytes(), String::new());
            while let Some((line, length)) = first_line(rest, bytes_max, true) {
                prop_assert!(line.len() <= bytes_max && length > 0);
                joined.push_str(std::str::from_utf8(line).unwrap());
                joined.extend((length > line.len()).then_some('\n'));
                rest = &rest[length..];
            }
            prop_assert_eq!(&joined, &text);
        }
    }
}
