//! The lines of one attempt to run a job.
//!
//! All attempts and versions of a job append to the same log. So the ends of both streams are noted before each start,
//! in a file that outlives the agent.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use api::last_lines::{TEXT_BYTES_MAX, newest};
use api::log_search::without_sequences;
use api::v1;
use bytes::Bytes;
use identity::Mask;
use model::{Assignment, Revision, Timestamp};
use serde::{Deserialize, Serialize};
use storage::{Disk, DiskFile as _, Fault, codec};

use super::FOLDER;
use crate::driver::{Driver, DriverError, JobId, LogPosition, LogStream};
use crate::logs::{NO_TIME, stream_of, time_text};

/// Bytes read from the end of each stream. A line that begins before them does not fit anyway.
const WINDOW_BYTES: usize = 2 * TEXT_BYTES_MAX;
const NOTE_BYTES_MAX: u64 = 256;

/// The assignment and the spec of an attempt.
pub(crate) type Placed = (Assignment, Revision);

/// The ends of stdout and stderr before an attempt, each as file and offset.
#[derive(Serialize, Deserialize)]
struct StartNote {
    placed: Placed,
    ends: [(u64, u64); 2],
}

/// A line, and when it was written.
type TimedLine = (Option<u64>, v1::LogLine);

/// The log of one job.
pub(crate) struct JobLog<'a, D> {
    pub(crate) driver: &'a dyn Driver,
    pub(crate) disk: &'a D,
    /// The agent's folder.
    pub(crate) data: &'a Path,
    pub(crate) job: &'a JobId,
}

impl<D: Disk> JobLog<'_, D> {
    /// Notes where the log ends before an attempt. The note is not synced, so that no start waits for it.
    pub(crate) async fn note_start(&self, placed: Placed) {
        self.forget().await;
        let (Ok(stdout), Ok(stderr)) =
            (self.end(LogStream::Stdout).await, self.end(LogStream::Stderr).await)
        else {
            return;
        };
        if let Err(error) = self.write(&StartNote { placed, ends: [stdout, stderr] }).await {
            tracing::debug!(job = %self.job, %error, "could not note the end of a log");
        }
    }

    /// Deletes the note, if there is one.
    pub(crate) async fn forget(&self) {
        drop(self.disk.remove(&self.path()).await);
    }

    /// The masked last lines of the newest attempt, of both streams by time. Without its note, as after an upgrade of the
    /// agent, only lines from `started_at_ms` on count, and none if that is unknown too.
    pub(crate) async fn last_lines(
        &self,
        placed: Placed,
        started_at_ms: Option<u64>,
        mask: &Mask,
    ) -> Result<Vec<v1::LogLine>, DriverError> {
        let bytes = self.disk.read_file(&self.path(), NOTE_BYTES_MAX).await;
        let note = bytes.and_then(|bytes| codec::decode::<StartNote>(&bytes)).ok();
        let ends = note.filter(|note| note.placed == placed).map(|note| note.ends);
        let [stdout, stderr] =
            ends.unwrap_or_default().map(|(file, offset)| LogPosition { file, offset });
        let mut streams = [
            self.read(LogStream::Stdout, stdout, mask).await?,
            self.read(LogStream::Stderr, stderr, mask).await?,
        ];
        let since = started_at_ms.unwrap_or(u64::MAX);
        let mut lines = Vec::new();
        while let Some((time, line)) = pop_oldest(&mut streams) {
            if ends.is_some() || time.is_some_and(|time| time >= since) {
                lines.push(line);
            }
        }
        Ok(newest(lines))
    }

    fn path(&self) -> PathBuf {
        self.data.join(FOLDER).join(self.job.as_str())
    }

    async fn end(&self, stream: LogStream) -> Result<(u64, u64), DriverError> {
        let end = self.driver.log_ends(self.job, stream).await?.pop().unwrap_or_default();
        Ok((end.file, end.offset))
    }

    async fn write(&self, note: &StartNote) -> Result<(), Fault> {
        let file = match self.disk.create(&self.path()).await {
            Err(fault) if fault.is_not_found() => {
                self.disk.create_dir(&self.data.join(FOLDER)).await?;
                self.disk.create(&self.path()).await?
            }
            created => created?,
        };
        file.write_at(0, Bytes::from(codec::encode(note)?)).await
    }

    /// The lines at the end of a stream, but none before `start`.
    async fn read(
        &self,
        stream: LogStream,
        start: LogPosition,
        mask: &Mask,
    ) -> Result<VecDeque<TimedLine>, DriverError> {
        let ends = self.driver.log_ends(self.job, stream).await?;
        let (mut from, end) = (window_of(&ends).max(start), ends.last().copied());
        // The window may begin within a value.
        let mut cut = if from > start { mask.reach() } else { 0 };
        let mut lines: Vec<(Option<u64>, Vec<u8>)> = Vec::new();
        while end.is_some_and(|end| from < end) {
            let chunk = self.driver.logs(self.job, stream, from, WINDOW_BYTES).await?;
            if chunk.bytes.is_empty() || chunk.next <= from {
                break;
            }
            let mut at = 0;
            for part in chunk.bytes.split_inclusive(|byte| *byte == b'\n') {
                let time = chunk.times.iter().rfind(|time| time.at <= at);
                match lines.last_mut() {
                    Some((_, open)) if !open.ends_with(b"\n") => open.extend_from_slice(part),
                    _ => lines.push((time.map(|time| time.written_at_ms), part.to_vec())),
                }
                at += part.len();
            }
            from = chunk.next;
        }
        let lines = lines.into_iter().map(|(time, bytes)| {
            (time, line_of(stream, time, &masked(mask, &bytes, std::mem::take(&mut cut))))
        });
        Ok(lines.collect())
    }
}

/// A line from an index on, without secrets. Alerts remove its colours, which must not join the parts of a value.
fn masked(mask: &Mask, line: &[u8], from: usize) -> Vec<u8> {
    let coloured = mask.part(line, from);
    let plain = without_sequences(&String::from_utf8_lossy(&coloured)).into_bytes();
    Some(mask.part(&plain, 0)).filter(|masked| *masked != plain).unwrap_or(coloured)
}

/// The position [`WINDOW_BYTES`] before the end of a stream, or its beginning.
fn window_of(ends: &[LogPosition]) -> LogPosition {
    let mut left = WINDOW_BYTES as u64;
    for end in ends.iter().rev() {
        if end.offset >= left {
            return LogPosition { offset: end.offset - left, ..*end };
        }
        left -= end.offset;
    }
    LogPosition::default()
}

fn line_of(stream: LogStream, time: Option<u64>, bytes: &[u8]) -> v1::LogLine {
    v1::LogLine {
        time: time.map_or_else(|| NO_TIME.to_owned(), |ms| time_text(Timestamp(ms))),
        stream: stream_of(stream).into(),
        text: String::from_utf8_lossy(bytes).trim_end_matches(['\r', '\n']).to_owned(),
        ..Default::default()
    }
}

/// Takes the older of the next lines. Each stream keeps its order, also if the clock was set back.
fn pop_oldest(streams: &mut [VecDeque<TimedLine>]) -> Option<TimedLine> {
    let waiting = streams.iter_mut().filter(|lines| !lines.is_empty());
    waiting.min_by_key(|lines| lines.front().map(|(time, _)| *time))?.pop_front()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_reaches_into_rotated_files() {
        let at = |file, offset| LogPosition { file, offset };
        let window = WINDOW_BYTES as u64;
        assert_eq!(window_of(&[at(4, 10), at(5, window + 7)]), at(5, 7));
        assert_eq!(window_of(&[at(4, window), at(5, 100), at(6, 0)]), at(4, 100));
        assert_eq!(window_of(&[at(0, 10)]), LogPosition::default());
    }

    #[test]
    fn colours_stay_unless_they_divide_a_value() {
        let mask = Mask::of(&[identity::Secret::new(b"open-sesame".to_vec())]);
        assert_eq!(masked(&mask, b"\x1b[1mopen-sesame\n", 0), b"\x1b[1m***\n");
        assert_eq!(masked(&mask, b"\x1b[1mopen-\x1b[0msesame\n", 0), b"***\n");
    }

    #[test]
    fn streams_are_merged_by_time_and_keep_their_order() {
        let lines = |stream, times: &[u64]| -> VecDeque<TimedLine> {
            times
                .iter()
                .map(|time| (Some(*time), line_of(stream, Some(*time), b"\xff\r\n")))
                .collect()
        };
        let mut streams = [lines(LogStream::Stdout, &[10, 30, 5]), lines(LogStream::Stderr, &[20])];
        let merged: Vec<_> = std::iter::from_fn(|| pop_oldest(&mut streams)).collect();
        let times: Vec<_> = merged.iter().filter_map(|(time, _)| *time).collect();
        assert_eq!(times, [10, 20, 30, 5]);
        let line = &merged[1].1;
        assert_eq!((line.stream(), line.text.as_str()), (v1::LogStream::Stderr, "\u{fffd}"));
    }
}
