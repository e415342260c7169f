//! Reads the log of a job line by line, both streams together in the order of their times.
//!
//! One part of each stream is in memory, and up to 1 MiB of the newest lines. They are found by
//! reading the last part of each stream, and a larger one until it has enough lines.

use std::collections::VecDeque;
use std::iter::Peekable;
use std::sync::Arc;
use std::vec::IntoIter;

use api::log_search::Mark;
use bytes::Bytes;
use futures::future::BoxFuture;

use crate::driver::{Driver, DriverError, JobId, LogChunk, LogPosition, LogStream, LogTime};

pub(super) mod search;

/// Searches for the newest lines of a job that deletes its files while they are read.
const SEARCHES_MAX: u32 = 20;
/// Bytes that a search keeps for the reader, because a busy job may delete them.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// Access to the files of one job's log.
pub(super) trait LogFiles: Sync {
    /// The ends of a stream's files, oldest first.
    fn ends(&self, stream: LogStream) -> BoxFuture<'_, Result<Vec<LogPosition>, DriverError>>;

    /// Reads the next part of a stream.
    fn read(
        &self,
        stream: LogStream,
        from: LogPosition,
    ) -> BoxFuture<'_, Result<LogChunk, DriverError>>;
}

/// The files of a job's log, from its driver.
pub(super) struct DriverLog {
    pub(super) driver: Arc<dyn Driver>,
    pub(super) job: JobId,
    /// Maximum size of one read.
    pub(super) part_bytes: usize,
}

impl LogFiles for DriverLog {
    fn ends(&self, stream: LogStream) -> BoxFuture<'_, Result<Vec<LogPosition>, DriverError>> {
        self.driver.log_ends(&self.job, stream)
    }

    fn read(
        &self,
        stream: LogStream,
        from: LogPosition,
    ) -> BoxFuture<'_, Result<LogChunk, DriverError>> {
        self.driver.logs(&self.job, stream, from, self.part_bytes)
    }
}

/// The requested part of a log.
pub(super) struct LogSelection {
    pub(super) streams: Vec<LogStream>,
    /// Only this many of the newest lines of all streams together.
    pub(super) tail: Option<u64>,
    /// Bytes searched from the end of each stream for the newest lines.
    pub(super) tail_bytes_max: u64,
    /// Only lines written at this time or later, in ms since 1970, and lines without a time.
    pub(super) since_ms: Option<u64>,
    /// Continue with new lines.
    pub(super) follow: bool,
}

/// A line, or a part of a long or unfinished one.
pub(super) struct LinePart {
    pub(super) stream: LogStream,
    /// Whether it begins a line.
    pub(super) begins: bool,
    /// Whether it is the line break in place of an end that was deleted.
    pub(super) is_cut: bool,
    /// Milliseconds since 1970; `None` if unknown.
    pub(super) written_at_ms: Option<u64>,
    /// The place of both streams before it.
    pub(super) mark: Mark,
    pub(super) bytes: Bytes,
}

/// Reads one stream.
#[derive(Clone)]
struct StreamReader {
    stream: LogStream,
    /// Position of `bytes`, and the position after them.
    start: LogPosition,
    next: LogPosition,
    bytes: Bytes,
    /// The next parts, if they have been read already.
    kept: VecDeque<LogChunk>,
    /// Number of `bytes` already returned.
    taken: usize,
    times: Peekable<IntoIter<LogTime>>,
    /// When the next byte was written.
    written_at_ms: Option<u64>,
    /// Whether the last piece had no line end.
    in_line: bool,
    /// Whether the current line is part of the selection.
    is_selected: bool,
    /// End of the log when the reader was created. Without `follow`, later lines are not read.
    end: LogPosition,
    follow: bool,
    /// Whether bytes were deleted before they could be read.
    has_lost: bool,
    /// Whether the current line lost its end in this way.
    is_cut: bool,
}

impl StreamReader {
    /// Starts `window` bytes before the end of the log, or at its beginning if it is shorter.
    fn new(stream: LogStream, ends: &[LogPosition], window: u64) -> Self {
        let first = ends.first().map_or(0, |end| end.file);
        let (mut start, mut left, mut in_line) =
            (LogPosition { file: first, offset: 0 }, window, false);
        for end in ends.iter().rev() {
            if end.offset > left {
                (start, in_line) = (LogPosition { offset: end.offset - left, ..*end }, true);
                break;
            }
            left -= end.offset;
        }
        Self {
            stream,
            start,
            next: start,
            bytes: Bytes::new(),
            kept: VecDeque::new(),
            taken: 0,
            times: Vec::new().into_iter().peekable(),
            written_at_ms: None,
            in_line,
            is_selected: false,
            end: ends.iter().rfind(|end| end.offset > 0).copied().unwrap_or_default(),
            follow: false,
            has_lost: false,
            is_cut: false,
        }
    }

    fn position(&self) -> LogPosition {
        LogPosition { offset: self.start.offset + self.taken as u64, ..self.start }
    }

    /// Whether everything has been read that was stored when the reader was created.
    fn is_live(&self) -> bool {
        self.position() >= self.end
    }

    /// Whether nothing more may be read. An unfinished line is read on, at most to the end of the
    /// next file: a busy job may never end its line.
    fn is_over(&self) -> bool {
        let is_far = self.start.file > self.end.file + 1;
        !self.follow && self.is_live() && (!self.in_line || is_far)
    }

    fn has_next(&self) -> bool {
        self.is_cut || (self.taken < self.bytes.len() && !self.is_over())
    }

    /// Reads the next part if there is no next piece.
    async fn fill(&mut self, log: &impl LogFiles) -> Result<(), DriverError> {
        if self.has_next() || self.is_over() {
            return Ok(());
        }
        let chunk = match self.kept.pop_front() {
            Some(chunk) => chunk,
            None => log.read(self.stream, self.next).await?,
        };
        self.accept(chunk);
        Ok(())
    }

    fn accept(&mut self, chunk: LogChunk) {
        self.has_lost |= chunk.skipped;
        self.is_cut = chunk.skipped && self.in_line;
        // The next read begins with the unfinished line, so that the line is returned whole.
        let end = chunk.bytes.iter().rposition(|byte| *byte == b'\n');
        let bytes = end.map_or(chunk.bytes.len(), |end| end + 1);
        self.start = chunk.start;
        self.next = LogPosition { offset: chunk.start.offset + bytes as u64, ..chunk.start };
        (self.bytes, self.taken) = (Bytes::from(chunk.bytes).slice(..bytes), 0);
        self.times = chunk.times.into_iter().peekable();
        self.pass_times();
    }

    fn pass_times(&mut self) {
        while let Some(time) = self.times.next_if(|time| time.at <= self.taken) {
            self.written_at_ms = Some(time.written_at_ms);
        }
    }

    fn take(&mut self, mark: Mark) -> LinePart {
        let (stream, written_at_ms) = (self.stream, self.written_at_ms);
        if std::mem::take(&mut self.is_cut) {
            self.in_line = false;
            let bytes = Bytes::from_static(b"\n");
            return LinePart { stream, begins: false, is_cut: true, written_at_ms, mark, bytes };
        }
        let rest = self.bytes.slice(self.taken..);
        let end = rest.iter().position(|byte| *byte == b'\n');
        let bytes = rest.slice(..end.map_or(rest.len(), |end| end + 1));
        self.taken += bytes.len();
        self.pass_times();
        let begins = !std::mem::replace(&mut self.in_line, end.is_none());
        LinePart { stream, begins, is_cut: false, written_at_ms, mark, bytes }
    }
}

/// Reads the selected lines of all streams.
pub(super) struct LineReader {
    readers: Vec<StreamReader>,
    /// Number of lines before the first selected one.
    skip: u64,
    since_ms: Option<u64>,
    /// The stream whose line is unfinished.
    open: Option<usize>,
    /// Whether the end of this line was waited for.
    has_waited: bool,
    /// Whether to read on before the next piece.
    is_empty: bool,
}

impl LineReader {
    /// Finds the beginning of the selection.
    pub(super) async fn open(
        log: &impl LogFiles,
        selection: &LogSelection,
    ) -> Result<Self, DriverError> {
        let (mut readers, mut lines) = (Vec::new(), 0);
        for stream in &selection.streams {
            let (reader, count) = match selection.tail {
                None => (StreamReader::new(*stream, &log.ends(*stream).await?, u64::MAX), 0),
                Some(tail) => newest(log, *stream, tail, selection.tail_bytes_max).await?,
            };
            readers.push(StreamReader { follow: selection.follow, ..reader });
            lines += count;
        }
        let skip = selection.tail.map_or(0, |tail| lines.saturating_sub(tail));
        Ok(Self { skip, ..Self::of(readers, selection.since_ms) })
    }

    fn of(readers: Vec<StreamReader>, since_ms: Option<u64>) -> Self {
        Self { readers, skip: 0, since_ms, open: None, has_waited: false, is_empty: true }
    }

    /// Whether all lines have been returned that were stored at the beginning.
    pub(super) fn is_live(&self) -> bool {
        self.readers.iter().all(StreamReader::is_live)
    }

    /// Ends the selection at the present end of the log.
    pub(super) async fn stop_following(&mut self, log: &impl LogFiles) -> Result<(), DriverError> {
        for reader in &mut self.readers {
            (reader.end, reader.follow) =
                (StreamReader::new(reader.stream, &log.ends(reader.stream).await?, 0).end, false);
        }
        Ok(())
    }

    /// Begins where the job began to write, so that files which are deleted already count as lost.
    pub(super) fn rewind(&mut self) {
        self.readers.iter_mut().for_each(|reader| (reader.start, reader.next) = Default::default());
    }

    /// Whether bytes were deleted before they could be read.
    pub(super) fn has_lost(&self) -> bool {
        self.readers.iter().any(|reader| reader.has_lost)
    }

    /// Returns the next piece; `None` if there is none at present.
    pub(super) async fn next(
        &mut self,
        log: &impl LogFiles,
    ) -> Result<Option<LinePart>, DriverError> {
        loop {
            if std::mem::take(&mut self.is_empty) {
                for reader in &mut self.readers {
                    reader.fill(log).await?;
                }
            }
            let Some(number) = self.choose() else {
                self.is_empty = true;
                return Ok(None);
            };
            let mark = self.mark();
            let Some(reader) = self.readers.get_mut(number) else { return Ok(None) };
            let piece = reader.take(mark);
            self.is_empty = !reader.has_next();
            (self.open, self.has_waited) = (reader.in_line.then_some(number), false);
            if piece.begins {
                let since = self.since_ms.zip(piece.written_at_ms);
                let is_old = since.is_some_and(|(since, written)| written < since);
                reader.is_selected = self.skip == 0 && !is_old;
                self.skip = self.skip.saturating_sub(1);
            }
            if reader.is_selected {
                return Ok(Some(piece));
            }
        }
    }

    /// Chooses the stream with the oldest line. An unfinished line comes first, and a followed one
    /// is waited for once, so that lines stay whole.
    fn choose(&mut self) -> Option<usize> {
        let has_next =
            |number: &usize| self.readers.get(*number).is_some_and(StreamReader::has_next);
        if let Some(open) = self.open {
            let is_followed = self.readers.iter().any(|reader| reader.follow);
            if has_next(&open) {
                return Some(open);
            }
            if is_followed && !self.has_waited {
                self.has_waited = true;
                return None;
            }
        }
        let ready = (0..self.readers.len()).filter(has_next);
        ready.min_by_key(|number| self.readers.get(*number).map(|reader| reader.written_at_ms))
    }
}

/// Returns a reader of the end of a stream with at least `lines` lines, if the stream has as many,
/// and the number of its lines.
async fn newest(
    log: &impl LogFiles,
    stream: LogStream,
    lines: u64,
    bytes_max: u64,
) -> Result<(StreamReader, u64), DriverError> {
    let (mut window, mut searches, mut found) = (64 << 10, 0, None);
    loop {
        let mut start = StreamReader::new(stream, &log.ends(stream).await?, window);
        let (mut reader, mut count, mut kept_bytes) = (start.clone(), 0, 0);
        while !reader.is_over() {
            let chunk = log.read(stream, reader.next).await?;
            if chunk.bytes.is_empty() {
                break;
            }
            if kept_bytes < KEPT_BYTES_MAX {
                kept_bytes += chunk.bytes.len();
                start.kept.push_back(chunk.clone());
            }
            reader.accept(chunk);
            while reader.has_next() {
                count += u64::from(reader.take(Mark::default()).begins);
            }
        }
        searches += 1;
        match (reader.has_lost, found) {
            // The job deleted the lines. There are newer ones, or those of a smaller window.
            (true, before) if searches < SEARCHES_MAX => found = before,
            (true, Some(before)) => return Ok(before),
            // At least one line is found, however long it is.
            _ if !start.in_line || count >= lines.max(1) || (window >= bytes_max && count > 0) => {
                return Ok((start, count));
            }
            _ => {
                found = Some((start, count));
                (window, searches) = (window.saturating_mul(4), 0);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use api::{log_search::LineFilter, v1};
    use futures::FutureExt;

    use super::search::{Search, Sieve};
    use super::*;
    use crate::driver::LogStream::{Stderr, Stdout};
    use guard::logs::{self, RotatedLog};
    use guard::spec::LogLimits;

    /// The files of a folder. Before each read the job writes one of `writes`, the last one first.
    struct Folder {
        dir: tempfile::TempDir,
        limits: LogLimits,
        part_bytes: usize,
        writes: Mutex<Vec<String>>,
    }

    impl Folder {
        fn new(file_bytes_max: u64, part_bytes: usize, writes: Vec<String>) -> Self {
            let limits = LogLimits { file_bytes_max, files_max: 3 };
            let (dir, writes) = (tempfile::tempdir().unwrap(), Mutex::new(writes));
            Self { dir, limits, part_bytes, writes }
        }

        fn write(&self, stream: LogStream, text: &str, now_ms: u64) {
            let log = RotatedLog::open(self.dir.path(), stream, &self.limits);
            log.unwrap().append(text.as_bytes(), now_ms);
        }

        async fn lines(&self, selection: LogSelection) -> String {
            let mut lines = LineReader::open(self, &selection).await.unwrap();
            let mut text = Vec::new();
            while let Some(piece) = lines.next(self).await.unwrap() {
                text.extend_from_slice(&piece.bytes);
            }
            String::from_utf8(text).unwrap()
        }

        /// The newest lines with a text, and the place of the first.
        async fn page(
            &self,
            text: &str,
            tail: u64,
            before: Option<Mark>,
        ) -> (String, Option<Mark>) {
            let search = Search { filter: filter(text), before, ..Search::default() };
            let selection = LogSelection { tail: Some(tail), ..all() };
            let mut lines = LineReader::search(self, &selection, &search).await.unwrap();
            self.sieved(&mut lines, &mut Sieve::new(&search)).await
        }

        async fn sieved(
            &self,
            lines: &mut LineReader,
            sieve: &mut Sieve,
        ) -> (String, Option<Mark>) {
            let (mut text, mut first) = (Vec::new(), None);
            while let Some(piece) = lines.next(self).await.unwrap() {
                for piece in sieve.pass(piece).await {
                    first = first.or(Some(piece.mark));
                    text.extend_from_slice(&piece.bytes);
                }
            }
            (String::from_utf8(text).unwrap(), first)
        }
    }

    fn filter(text: &str) -> LineFilter {
        LineFilter::of(&v1::LogSearch { text: text.to_owned(), ..Default::default() }).unwrap()
    }

    impl LogFiles for Folder {
        fn ends(&self, stream: LogStream) -> BoxFuture<'_, Result<Vec<LogPosition>, DriverError>> {
            let ends = logs::ends(self.dir.path(), stream);
            async move { Ok(ends.unwrap()) }.boxed()
        }

        fn read(
            &self,
            stream: LogStream,
            from: LogPosition,
        ) -> BoxFuture<'_, Result<LogChunk, DriverError>> {
            let text = self.writes.lock().unwrap().pop().unwrap_or_default();
            self.write(Stdout, &text, 9);
            let chunk = logs::read(self.dir.path(), stream, from, self.part_bytes);
            async move { Ok(chunk.unwrap()) }.boxed()
        }
    }

    fn all() -> LogSelection {
        let streams = vec![Stdout, Stderr];
        LogSelection { streams, tail: None, tail_bytes_max: 1 << 20, since_ms: None, follow: false }
    }

    #[tokio::test]
    async fn both_streams_are_merged_by_time_in_whole_lines() {
        let folder = Folder::new(1_000, 7, Vec::new());
        folder.write(Stdout, "one\ntwo is a lo", 1);
        folder.write(Stderr, "warning\n", 2);
        folder.write(Stdout, "ng line\nthree\n", 3);
        folder.write(Stderr, "no end", 4);
        let merged = "one\ntwo is a long line\nwarning\nthree\nno end";
        assert_eq!(folder.lines(all()).await, merged);
        for (tail, from) in [(0, merged.len()), (1, 37), (2, 31), (3, 23), (4, 4), (9, 0)] {
            let tail = LogSelection { tail: Some(tail), ..all() };
            assert_eq!(folder.lines(tail).await, merged[from..]);
        }
        let since = LogSelection { since_ms: Some(2), ..all() };
        assert_eq!(folder.lines(since).await, "warning\nthree\nno end");
    }

    #[tokio::test]
    async fn log_of_a_busy_job_has_an_end_and_whole_lines() {
        let (some, half) = ("some text\n".repeat(20), "some text\nsome te".to_owned());
        for tail in [20, 3] {
            let folder = Folder::new(1_000, 1_000, vec![half.clone(), "xt\n".to_owned()]);
            folder.write(Stdout, &format!("{some}some te"), 1);
            let text = folder.lines(LogSelection { tail: Some(tail), ..all() }).await;
            assert_eq!(text, "some text\n".repeat(tail as usize));
        }
    }

    #[tokio::test]
    async fn reading_goes_on_after_files_were_deleted() {
        let flood = "some text\n".repeat(500);
        // The job replaces all files during the search for the newest lines, and again after it.
        let folder = Folder::new(1_000, 1_000, vec![flood.clone(), String::new(), flood.clone()]);
        folder.write(Stdout, "old\n", 1);
        let tail = LogSelection { tail: Some(3), ..all() };
        assert_eq!(folder.lines(tail).await, "some text\n".repeat(3));
        // It replaces them while a line is being read.
        for (part_bytes, begin) in [(6, "old li\n"), (12, "old line\n")] {
            let folder = Folder::new(1_000, part_bytes, vec![flood.clone(), String::new()]);
            folder.write(Stdout, &"old line\n".repeat(20), 1);
            let follow = LogSelection { follow: true, ..all() };
            let text = folder.lines(follow).await;
            assert!(text.starts_with(&format!("{begin}some text\nsome text\n")), "{text}");
        }
    }

    #[tokio::test]
    async fn search_reads_rotated_files_and_its_pages_have_each_line_once() {
        // Lines of 64 bytes make the steps of the search end exactly between two lines.
        for width in [64, 61] {
            let folder = Folder::new(128 << 10, 10_000, Vec::new());
            let line = |number: u32| format!("{:1$}\n", format!("line {number}."), width - 1);
            let out: String = (0..5_000).map(line).collect();
            let err: String = (5_000..5_010).map(line).collect();
            folder.write(Stdout, &out, 1);
            folder.write(Stderr, &err, 1);
            assert_eq!(logs::ends(folder.dir.path(), Stdout).unwrap().len(), 3);
            assert_eq!(folder.page("LINE 0.", 200, None).await.0, line(0));
            assert_eq!(folder.page("line 500", 11, None).await.0, line(500) + &err);
            assert_eq!(folder.page("absent", 200, None).await.0, "");
            for text in ["", "line"] {
                let (mut whole, mut before) = folder.page(text, 7, None).await;
                while before.is_some() {
                    let (older, first) = folder.page(text, 2_100, before).await;
                    whole.insert_str(0, &older);
                    before = first;
                }
                assert!(whole == format!("{out}{err}"), "{width} {text}: {} bytes", whole.len());
            }
        }
    }

    #[tokio::test]
    async fn pages_end_where_the_lines_were_deleted() {
        let folder = Folder::new(1_000, 1_000, Vec::new());
        folder.write(Stdout, "one\ntwo\n", 1);
        let (_, before) = folder.page("", 1, None).await;
        folder.write(Stdout, "three\n", 1);
        assert_eq!(folder.page("", 5, before).await.0, "one\n");
        folder.write(Stdout, &"some text\n".repeat(500), 2);
        assert_eq!(folder.page("", 5, before).await.0, "");
        assert_eq!(folder.page("", 5, Some(Mark([(99, 0); 2]))).await.0, "");
    }

    #[tokio::test]
    async fn search_knows_whether_lines_were_deleted_before_it_read_them() {
        let flood = "some text\n".repeat(500);
        for (writes, has_lost) in [(Vec::new(), false), (vec![flood.clone()], true)] {
            let folder = Folder::new(1_000, 1_000, writes);
            folder.write(Stdout, &format!("{flood}end\n"), 1);
            let search = Search { filter: filter("text"), ..Search::default() };
            let mut lines = LineReader::search(&folder, &all(), &search).await.unwrap();
            folder.sieved(&mut lines, &mut Sieve::new(&search)).await;
            assert_eq!(lines.has_lost(), has_lost);
        }
    }

    #[tokio::test]
    async fn followed_search_finds_a_line_that_was_unfinished() {
        let folder = Folder::new(1_000, 1_000, Vec::new());
        folder.write(Stdout, "miss\nhalf a h", 1);
        folder.write(Stderr, "miss\n", 1);
        let search = Search { filter: filter("hit"), ..Search::default() };
        let selection = LogSelection { tail: Some(5), follow: true, ..all() };
        let mut lines = LineReader::search(&folder, &selection, &search).await.unwrap();
        let mut sieve = Sieve::new(&search);
        assert_eq!(folder.sieved(&mut lines, &mut sieve).await.0, "");
        assert!(lines.is_live());
        folder.write(Stdout, "it\nmiss\n", 2);
        folder.write(Stderr, "next hit\n", 3);
        assert_eq!(folder.sieved(&mut lines, &mut sieve).await.0, "half a hit\nnext hit\n");
    }

    #[tokio::test]
    async fn followed_secret_is_masked_across_two_writes() {
        let folder = Folder::new(1_000, 1_000, Vec::new());
        let mask = identity::Mask::of(&[identity::Secret::new(b"open-sesame".to_vec())]);
        let masks = crate::logs::masked::StreamMasks::by(mask);
        let search = Search { masks, ..Search::default() };
        let selection = LogSelection { follow: true, ..all() };
        let mut lines = LineReader::search(&folder, &selection, &search).await.unwrap();
        let mut sieve = Sieve::new(&search);
        for (stream, text, shown) in [
            (Stdout, "is open-", "is "),
            (Stderr, "other\n", "other\n"),
            (Stdout, "sesame\n", "***\n"),
        ] {
            folder.write(stream, text, 1);
            assert_eq!(folder.sieved(&mut lines, &mut sieve).await.0, shown);
        }
    }

    #[tokio::test]
    async fn rotation_reveals_neither_end_of_a_followed_secret() {
        let folder = Folder::new(16, 1_000, Vec::new());
        let mask = identity::Mask::of(&[identity::Secret::new(b"open-sesame-now".to_vec())]);
        let masks = crate::logs::masked::StreamMasks::by(mask);
        let search = Search { masks, ..Search::default() };
        let selection = LogSelection { follow: true, ..all() };
        let mut lines = LineReader::search(&folder, &selection, &search).await.unwrap();
        let mut sieve = Sieve::new(&search);
        folder.write(Stdout, "it is open-sesam", 1);
        assert_eq!(folder.sieved(&mut lines, &mut sieve).await.0, "it is ");
        // The first 16 bytes are the second file, which is deleted with the first.
        let dots = ".".repeat(30);
        folder.write(Stdout, &format!("e-now and open-sesame-now{dots}\n"), 2);
        assert_eq!(folder.sieved(&mut lines, &mut sieve).await.0, format!("***\n***{dots}\n"));
    }

    #[tokio::test]
    async fn newest_line_is_found_however_long_it_is() {
        let folder = Folder::new(1 << 20, 64 << 10, Vec::new());
        let long = "x".repeat(300_000) + "\n";
        folder.write(Stdout, &format!("short\n{long}"), 1);
        let tail = LogSelection { tail: Some(1), tail_bytes_max: 1, ..all() };
        assert_eq!(folder.lines(tail).await.len(), long.len());
    }
}
