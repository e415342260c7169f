//! The log of one copy of a job, as it arrives, split into lines.

use super::selection::JobCopy;
use crate::failure::{Failure, exit};
use api::{limits::HOST_WAIT_MAX, v1};
use std::{
    collections::VecDeque,
    future::Future,
    pin::pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::time::{Instant, timeout};
use tonic::Streaming;

/// A line, or a part of a long or unfinished one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LogFragment {
    pub(super) stream: v1::LogStream,
    /// Whether it begins a line.
    pub(super) begins: bool,
    /// Time of the line as the agent writes it, or `-` if unknown. Such texts sort by time.
    pub(super) time: String,
    pub(super) data: Vec<u8>,
}

/// The last line received from a copy. A later request continues after it.
#[derive(Clone, Debug)]
pub(super) struct LastLine {
    time: String,
    /// Number of lines with this time.
    lines: usize,
    /// When it arrived.
    at: Instant,
    /// When the host read it, by its own clock, in s since 1970.
    read_at: Option<i64>,
}

impl LastLine {
    /// The time since it was written. A stored line may be days old when it arrives.
    pub(super) fn age(&self) -> Duration {
        let written_at = self.time.parse::<jiff::Timestamp>().ok().map(jiff::Timestamp::as_second);
        let stored =
            self.read_at.zip(written_at).map(|(read, written)| read.saturating_sub(written));
        let stored = stored.and_then(|seconds| u32::try_from(seconds).ok()).unwrap_or(0);
        self.at.elapsed() + Duration::from_secs(stored.into())
    }
}

/// The current line of stdout or stderr.
#[derive(Debug, Default)]
struct Line {
    time: Vec<u8>,
    has_begun: bool,
    is_new: bool,
}

/// Splits chunks into lines, and leaves out those that an earlier request has received.
#[derive(Debug)]
pub(super) struct LineSplitter {
    lines: [Line; 2],
    last: LastLine,
    /// Lines before this time are old; empty if there is none.
    old_before: String,
    /// Number of old lines at exactly this time.
    old_lines: usize,
    pub(super) pieces: VecDeque<LogFragment>,
}

impl LineSplitter {
    pub(super) fn new(last: Option<LastLine>) -> Self {
        let none = LastLine { time: String::new(), lines: 0, at: Instant::now(), read_at: None };
        let last = last.unwrap_or(none);
        let (old_before, old_lines) = (last.time.clone(), last.lines);
        Self { lines: <_>::default(), last, old_before, old_lines, pieces: VecDeque::new() }
    }

    /// Takes a chunk in which every line begins with its time.
    fn take(&mut self, chunk: &v1::LogsChunk) {
        (self.last.at, self.last.read_at) = (Instant::now(), chunk.time.map(|time| time.seconds));
        let stream = chunk.stream();
        for text in chunk.data.split_inclusive(|byte| *byte == b'\n') {
            self.take_text(stream, text);
        }
    }

    fn take_text(&mut self, stream: v1::LogStream, mut text: &[u8]) {
        let number = usize::from(stream == v1::LogStream::Stderr);
        let begins = !self.lines[number].has_begun;
        if begins {
            // A chunk may end within the time.
            let end = text.iter().position(|byte| *byte == b' ');
            let (time, rest) = text.split_at(end.unwrap_or(text.len()));
            self.lines[number].time.extend_from_slice(time);
            if end.is_none() {
                return;
            }
            text = rest.get(1..).unwrap_or_default();
            let time = String::from_utf8_lossy(&self.lines[number].time).into_owned();
            self.lines[number].is_new = self.is_new(&time);
        }
        let line = &mut self.lines[number];
        line.has_begun = !text.ends_with(b"\n");
        if line.is_new {
            let time = String::from_utf8_lossy(&line.time).into_owned();
            self.pieces.push_back(LogFragment { stream, begins, time, data: text.to_vec() });
        }
        if !line.has_begun {
            line.time.clear();
        }
    }

    /// Whether a line with this time has not been received before.
    fn is_new(&mut self, time: &str) -> bool {
        if !self.old_before.is_empty() {
            if time < self.old_before.as_str() {
                return false;
            }
            if time == self.old_before && self.old_lines > 0 {
                self.old_lines -= 1;
                return false;
            }
            if time > self.old_before.as_str() {
                // From here on an earlier time is that of a clock that was set back.
                self.old_before.clear();
            }
        }
        if time == self.last.time {
            self.last.lines += 1;
        } else {
            (self.last.time, self.last.lines) = (time.to_owned(), 1);
        }
        true
    }
}

/// The log of one copy.
pub(super) struct LogSource {
    pub(super) copy: JobCopy,
    chunks: Streaming<v1::LogsChunk>,
    pub(super) lines: LineSplitter,
    /// Whether all stored lines have arrived, so that the next one may take any time.
    pub(super) is_live: bool,
    has_answered: bool,
    pub(super) end: Option<Result<(), Failure>>,
}

impl LogSource {
    pub(super) fn new(
        copy: JobCopy,
        chunks: Streaming<v1::LogsChunk>,
        last: Option<LastLine>,
    ) -> Self {
        let lines = LineSplitter::new(last);
        Self { copy, chunks, lines, is_live: false, has_answered: false, end: None }
    }

    /// The last line, if there was any.
    pub(super) fn last_line(&self) -> Option<LastLine> {
        Some(self.lines.last.clone()).filter(|last| !last.time.is_empty())
    }

    /// Whether a stored line may come that is older than those of other copies.
    pub(super) fn is_awaited(&self) -> bool {
        self.lines.pieces.is_empty() && !self.is_live && self.end.is_none()
    }

    /// Waits for the next stored lines. A followed log without any counts as live.
    pub(super) async fn receive(&mut self, limit: Duration, follow: bool) {
        // The node takes a while to notice a stalled link, and then waits for the host's next session.
        let limit = if self.has_answered && !follow { limit + 2 * HOST_WAIT_MAX } else { limit };
        if timeout(limit, std::future::poll_fn(|cx| self.poll(cx))).await.is_ok() {
            self.has_answered = true;
            return;
        }
        self.is_live = follow;
        if !follow {
            let message = format!("no answer from the host in {} s", limit.as_secs());
            let remedy = "try again, or wait longer with --timeout";
            self.end = Some(Err(Failure::of(exit::ERROR, "UNREACHABLE", message, remedy)));
        }
    }

    /// Takes the next chunk, if it has arrived.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.end.is_some() {
            return Poll::Pending;
        }
        match ready!(pin!(self.chunks.message()).poll(cx)) {
            // An agent sends an empty chunk after the stored output.
            Ok(Some(chunk)) if chunk.data.is_empty() => self.is_live = true,
            Ok(Some(chunk)) => self.lines.take(&chunk),
            Ok(None) => self.end = Some(Ok(())),
            Err(status) => self.end = Some(Err(Failure::from_stream(&status))),
        }
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(text: &str) -> v1::LogsChunk {
        let stream = v1::LogStream::Stdout.into();
        v1::LogsChunk { stream, data: text.as_bytes().to_vec().into(), ..Default::default() }
    }

    fn texts(lines: &mut LineSplitter) -> Vec<(bool, String, String)> {
        let pieces = lines.pieces.drain(..);
        pieces
            .map(|piece| (piece.begins, piece.time, String::from_utf8(piece.data).unwrap()))
            .collect()
    }

    #[test]
    fn lines_are_split_from_their_times_wherever_chunks_end() {
        let text = "T1 one two\nT2 \n- three\n";
        for size in 1..text.len() {
            let mut lines = LineSplitter::new(None);
            for part in text.as_bytes().chunks(size) {
                lines.take(&chunk(std::str::from_utf8(part).unwrap()));
            }
            let all: String = texts(&mut lines)
                .into_iter()
                .map(|(begins, time, text)| if begins { format!("[{time}]{text}") } else { text })
                .collect();
            assert_eq!(all, "[T1]one two\n[T2]\n[-]three\n", "{size} bytes at a time");
        }
    }

    #[test]
    fn later_request_reaches_back_to_an_old_stored_line() {
        let mut lines = LineSplitter::new(None);
        let time = api::log_search::time_at(3_600_000);
        lines.take(&v1::LogsChunk { time, ..chunk("1970-01-01T00:10:00.000Z a\n") });
        assert_eq!(lines.last.age().as_secs() / 60, 50);
    }

    #[test]
    fn later_request_continues_after_the_last_line() {
        let mut lines = LineSplitter::new(None);
        lines.take(&chunk("T1 a\nT2 b\nT2 c\n"));
        let mut lines = LineSplitter::new(Some(lines.last));
        lines.take(&chunk("T1 a\nT2 b\nT2 c\nT2 d\nT3 e\nT1 clock set back\n"));
        let new: Vec<_> = texts(&mut lines).into_iter().map(|(_, _, text)| text).collect();
        assert_eq!(new, ["d\n", "e\n", "clock set back\n"]);
    }
}
