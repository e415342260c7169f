//! Rotated log files of a job: `stdout.0`, `stdout.1` and so on, and the same for stderr.
//!
//! File numbers only grow, even when the job restarts, so a reader's position stays valid. Size and
//! number of files are limited; the oldest is deleted first. A file ends with a whole line, unless
//! the line is longer than an eighth of the file. Write errors never stop the job: the lost bytes
//! are counted.
//!
//! Beside each file lies `stdout.0.times`. It has an entry for each write in a new millisecond: an
//! offset in the log file and a time, both as 8 bytes, little-endian. Files of older releases have
//! no times.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::spec::LogLimits;

mod power_cut;

pub use power_cut::repair_all;

/// Size of an entry in a file of times.
const ENTRY_BYTES: u64 = 16;
/// A log file is also full when it has one entry per this many bytes of its maximum size. So files
/// of times stay below about a quarter of the logs' size.
const BYTES_PER_ENTRY: u64 = 64;
/// Entries allowed for even the smallest log file.
const ENTRIES_MIN: u64 = 64;
/// The last part of a file, as a fraction of its maximum size, in which it ends with the next line.
const LAST_PART: u64 = 8;
/// Listings of the files for one read. A busy job may delete a file between listing and opening.
const LISTINGS_MAX: u32 = 100;

/// One of a job's two log streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogStream {
    /// Standard output of all modules.
    Stdout,
    /// Standard error of all modules.
    Stderr,
}

/// A position in a log stream: file number and offset. Positions only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// The number of the rotated file.
    pub file: u64,
    /// Bytes from its start.
    pub offset: u64,
}

/// A part of a log stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogChunk {
    /// Position of the first byte. Later than requested if older files have been deleted.
    pub start: LogPosition,
    /// Whether bytes between the requested position and `start` may have been deleted.
    pub skipped: bool,
    /// The bytes; empty at the current end of the log.
    pub bytes: Vec<u8>,
    /// Position for the next read.
    pub next: LogPosition,
    /// When the bytes were written, in order. Unknown for bytes before the first entry.
    pub times: Vec<LogTime>,
}

/// When a part of a log was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogTime {
    /// Index of the first byte that this time applies to.
    pub at: usize,
    /// Milliseconds since 1970 by the host's clock.
    pub written_at_ms: u64,
}

/// One stream of a job's log, open for writing.
pub struct RotatedLog {
    dir: PathBuf,
    stem: &'static str,
    limits: LogLimits,
    number: u64,
    written: u64,
    /// Entries in the current file of times.
    entries: u64,
    /// Whether the current file is complete and the next bytes belong to a new one.
    is_complete: bool,
    newest: Option<Newest>,
    /// Bytes lost to write errors since the log was opened.
    pub(crate) dropped_bytes: u64,
}

/// The current file.
struct Newest {
    log: File,
    /// Its real size.
    length: u64,
    times: File,
    /// Time in the last entry.
    timed_ms: u64,
}

/// File name without the number.
pub fn stem(stream: LogStream) -> &'static str {
    match stream {
        LogStream::Stdout => "stdout",
        LogStream::Stderr => "stderr",
    }
}

fn log_path(dir: &Path, stem: &str, number: u64) -> PathBuf {
    dir.join(format!("{stem}.{number}"))
}

fn times_path(dir: &Path, stem: &str, number: u64) -> PathBuf {
    dir.join(format!("{stem}.{number}.times"))
}

impl RotatedLog {
    /// Opens the stream's newest file to continue it.
    pub fn open(dir: &Path, stream: LogStream, limits: &LogLimits) -> io::Result<Self> {
        let stem = stem(stream);
        let (number, written) = files(dir, stem)?.pop_last().unwrap_or((0, 0));
        let limits = LogLimits {
            file_bytes_max: limits.file_bytes_max.max(1),
            files_max: limits.files_max.max(1),
        };
        let times = fs::metadata(times_path(dir, stem, number));
        Ok(Self {
            dir: dir.to_owned(),
            stem,
            limits,
            number,
            written,
            entries: times.map_or(0, |times| times.len() / ENTRY_BYTES),
            is_complete: false,
            newest: None,
            dropped_bytes: 0,
        })
    }

    /// Appends bytes written at `now_ms`. Starts a new file when the current one is full.
    pub fn append(&mut self, mut bytes: &[u8], now_ms: u64) {
        let entries_max = (self.limits.file_bytes_max / BYTES_PER_ENTRY).max(ENTRIES_MIN);
        while !bytes.is_empty() {
            let room = self.limits.file_bytes_max.saturating_sub(self.written);
            if room == 0 || self.entries >= entries_max || self.is_complete {
                self.rotate();
                continue;
            }
            let mut take = bytes.len().min(usize::try_from(room).unwrap_or(usize::MAX));
            let last_part = if self.entries >= entries_max - entries_max / LAST_PART {
                0
            } else {
                room.saturating_sub(self.limits.file_bytes_max / LAST_PART)
            };
            let last_part = usize::try_from(last_part).unwrap_or(usize::MAX);
            let end = bytes.get(last_part..take).unwrap_or_default();
            if let Some(end) = end.iter().position(|byte| *byte == b'\n') {
                take = last_part + end + 1;
                self.is_complete = true;
            }
            let (now, later) = bytes.split_at(take);
            if self.write(now, now_ms).is_err() {
                self.dropped_bytes += now.len() as u64;
                self.newest = None;
            }
            // Also counted after an error, so that a full disk does not cause an endless loop.
            self.written += now.len() as u64;
            bytes = later;
        }
    }

    fn write(&mut self, bytes: &[u8], now_ms: u64) -> io::Result<()> {
        let newest = match self.newest.take() {
            Some(newest) => newest,
            None => self.open_newest()?,
        };
        let newest = self.newest.insert(newest);
        if newest.timed_ms != now_ms {
            let entry = [newest.length.to_le_bytes(), now_ms.to_le_bytes()].concat();
            // Written at its own offset, to overwrite the remains of a failed write.
            newest.times.write_all_at(&entry, self.entries * ENTRY_BYTES)?;
            self.entries += 1;
            newest.timed_ms = now_ms;
        }
        newest.log.write_all(bytes)?;
        newest.length += bytes.len() as u64;
        Ok(())
    }

    fn open_newest(&self) -> io::Result<Newest> {
        let path = log_path(&self.dir, self.stem, self.number);
        let log = OpenOptions::new().create(true).append(true).open(path)?;
        let path = times_path(&self.dir, self.stem, self.number);
        let times = OpenOptions::new().create(true).write(true).truncate(false).open(path)?;
        Ok(Newest { length: log.metadata()?.len(), log, times, timed_ms: 0 })
    }

    fn rotate(&mut self) {
        self.newest = None;
        self.number += 1;
        self.written = 0;
        self.entries = 0;
        self.is_complete = false;
        let keep_from = (self.number + 1).saturating_sub(u64::from(self.limits.files_max));
        if let Ok(old) = files(&self.dir, self.stem) {
            for number in old.into_keys().take_while(|number| *number < keep_from) {
                // The next rotation retries a failed deletion.
                drop(fs::remove_file(times_path(&self.dir, self.stem, number)));
                drop(fs::remove_file(log_path(&self.dir, self.stem, number)));
            }
        }
    }
}

/// Times at which the bytes from `from` to `to` of a file were written, if known.
fn times(path: &Path, from: u64, to: u64) -> io::Result<Vec<LogTime>> {
    let file = File::open(path)?;
    let entries = file.metadata()?.len() / ENTRY_BYTES;
    let mut entry = [0; ENTRY_BYTES as usize];
    let decode = |entry: &[u8; ENTRY_BYTES as usize]| {
        let entry = u128::from_le_bytes(*entry);
        (entry as u64, (entry >> 64) as u64)
    };
    // Find the first entry after `from`. The entry before it covers `from`.
    let (mut low, mut high) = (0, entries);
    while low < high {
        let middle = low.midpoint(high);
        file.read_exact_at(&mut entry, middle * ENTRY_BYTES)?;
        if decode(&entry).0 <= from { low = middle + 1 } else { high = middle }
    }
    let first = low.saturating_sub(1);
    let mut reader = BufReader::new(file);
    reader.seek(SeekFrom::Start(first * ENTRY_BYTES))?;
    let mut found = Vec::new();
    for _ in first..entries {
        reader.read_exact(&mut entry)?;
        let (offset, written_at_ms) = decode(&entry);
        if offset >= to {
            break;
        }
        let at = usize::try_from(offset.saturating_sub(from)).unwrap_or(usize::MAX);
        found.push(LogTime { at, written_at_ms });
    }
    Ok(found)
}

/// A stream's files by number, with their sizes. Leaves out files deleted during the listing.
fn files(dir: &Path, stem: &str) -> io::Result<BTreeMap<u64, u64>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(stem)?.strip_prefix('.'));
        let Some(number) = number.and_then(|number| number.parse().ok()) else { continue };
        match entry.metadata() {
            Ok(file) => drop(found.insert(number, file.len())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

/// The ends of a stream's files, oldest first.
pub fn ends(dir: &Path, stream: LogStream) -> io::Result<Vec<LogPosition>> {
    let files = files(dir, stem(stream))?.into_iter();
    Ok(files.map(|(file, offset)| LogPosition { file, offset }).collect())
}

/// Ends the last line of a stream if it is unfinished, so that the output of the next attempt begins on a line of its
/// own. No guard may be writing the log.
pub fn end_line(dir: &Path, stream: LogStream, limits: &LogLimits, now_ms: u64) -> io::Result<()> {
    let Some(end) = ends(dir, stream)?.into_iter().rfind(|end| end.offset > 0) else {
        return Ok(());
    };
    let mut last = [0_u8];
    File::open(log_path(dir, stem(stream), end.file))?.read_exact_at(&mut last, end.offset - 1)?;
    if last[0] != b'\n' {
        RotatedLog::open(dir, stream, limits)?.append(b"\n", now_ms);
    }
    Ok(())
}

/// The known times of a file up to a position, without its bytes. `at` counts from the start of the file.
pub fn times_before(dir: &Path, stream: LogStream, end: LogPosition) -> io::Result<Vec<LogTime>> {
    match times(&times_path(dir, stem(stream), end.file), 0, end.offset) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        found => found,
    }
}

/// Reads up to `bytes_max` bytes of one file, starting at `from`. If that file has been deleted,
/// starts at the oldest remaining one. If the log is shorter than that, the job was removed and
/// created again: starts at the beginning.
pub fn read(
    dir: &Path,
    stream: LogStream,
    from: LogPosition,
    bytes_max: usize,
) -> io::Result<LogChunk> {
    let stem = stem(stream);
    let mut listings = 0;
    loop {
        listings += 1;
        match read_listed(dir, stem, &files(dir, stem)?, from, bytes_max) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && listings < LISTINGS_MAX => {}
            read => return read,
        }
    }
}

/// Reads as [`read`] does. NOT_FOUND if a listed file has been deleted since.
fn read_listed(
    dir: &Path,
    stem: &str,
    files: &BTreeMap<u64, u64>,
    from: LogPosition,
    bytes_max: usize,
) -> io::Result<LogChunk> {
    let newest = files.last_key_value().map(|(file, size)| (*file, *size));
    let is_new_log = newest.is_some_and(|newest| (from.file, from.offset) > newest);
    let (mut start, mut skipped) =
        (if is_new_log { LogPosition::default() } else { from }, is_new_log);
    loop {
        let Some((number, size)) = files.range(start.file..).next() else {
            let (bytes, times) = (Vec::new(), Vec::new());
            return Ok(LogChunk { start, skipped, bytes, next: start, times });
        };
        if *number != start.file {
            (start, skipped) = (LogPosition { file: *number, offset: 0 }, true);
        }
        // At the end of a file, continue with the next one.
        if start.offset >= *size && files.range(number + 1..).next().is_some() {
            start = LogPosition { file: number + 1, offset: 0 };
            continue;
        }
        let mut file = File::open(log_path(dir, stem, *number))?;
        file.seek(SeekFrom::Start(start.offset))?;
        let mut bytes = Vec::new();
        file.take(bytes_max as u64).read_to_end(&mut bytes)?;
        let next = LogPosition { file: start.file, offset: start.offset + bytes.len() as u64 };
        // Files of older releases have no times.
        let times = if bytes.is_empty() {
            Vec::new()
        } else {
            times(&times_path(dir, stem, *number), start.offset, next.offset).unwrap_or_default()
        };
        return Ok(LogChunk { start, skipped, bytes, next, times });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits() -> LogLimits {
        LogLimits { file_bytes_max: 10, files_max: 3 }
    }

    #[test]
    fn rotated_log_is_limited_and_read_across_files() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = RotatedLog::open(dir.path(), LogStream::Stdout, &limits()).unwrap();
        log.append(b"0123456789abcdefghijABCDEFGHIJklmnop", 1);
        let sizes = files(dir.path(), "stdout").unwrap();
        assert_eq!(sizes, BTreeMap::from([(1, 10), (2, 10), (3, 6)]));

        let mut position = LogPosition::default();
        let mut text = Vec::<u8>::new();
        loop {
            let chunk = read(dir.path(), LogStream::Stdout, position, 7).unwrap();
            if chunk.bytes.is_empty() {
                break;
            }
            text.extend(&chunk.bytes);
            position = chunk.next;
        }
        assert_eq!(text.as_slice(), b"abcdefghijABCDEFGHIJklmnop");

        let mut log = RotatedLog::open(dir.path(), LogStream::Stdout, &limits()).unwrap();
        log.append(b"qrst!", 2);
        let chunk = read(dir.path(), LogStream::Stdout, position, 7).unwrap();
        assert_eq!(chunk.bytes, b"qrst", "a reopened log is continued");
    }

    /// All bytes of a log with their times, 0 if unknown.
    fn timed(dir: &Path, bytes_max: usize) -> Vec<(u8, u64)> {
        let (mut position, mut all) = (LogPosition::default(), Vec::new());
        loop {
            let chunk = read(dir, LogStream::Stdout, position, bytes_max).unwrap();
            if chunk.bytes.is_empty() {
                return all;
            }
            for (at, byte) in chunk.bytes.iter().enumerate() {
                let time = chunk.times.iter().rfind(|time| time.at <= at);
                all.push((*byte, time.map_or(0, |time| time.written_at_ms)));
            }
            position = chunk.next;
        }
    }

    #[test]
    fn write_times_survive_restarts_and_rotation() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("stdout.0"), "old").unwrap();
        let mut written = vec![(b'o', 0), (b'l', 0), (b'd', 0)];
        for restart in 0..4_u64 {
            let mut log = RotatedLog::open(dir.path(), LogStream::Stdout, &limits()).unwrap();
            for (number, text) in ["a", "bc", "d"].into_iter().enumerate() {
                let now_ms = 100 * (restart + 1) + number as u64 / 2;
                log.append(text.as_bytes(), now_ms);
                written.extend(text.bytes().map(|byte| (byte, now_ms)));
            }
        }
        assert_eq!(written.len(), 19, "two files");
        for bytes_max in [1, 2, 7, 100] {
            assert_eq!(timed(dir.path(), bytes_max), written, "{bytes_max} at a time");
        }
    }

    #[test]
    fn times_are_limited_and_deleted_with_their_file() {
        let dir = tempfile::tempdir().unwrap();
        let limits = LogLimits { file_bytes_max: 1 << 20, files_max: 2 };
        let entries_max = limits.file_bytes_max / BYTES_PER_ENTRY;
        let mut log = RotatedLog::open(dir.path(), LogStream::Stdout, &limits).unwrap();
        for now_ms in 1..=entries_max * 2 + 5 {
            log.append(b".", now_ms);
        }
        let mut names: Vec<_> =
            fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names, ["stdout.1", "stdout.1.times", "stdout.2", "stdout.2.times"]);
        let size = fs::metadata(dir.path().join("stdout.1.times")).unwrap().len();
        assert_eq!(size, limits.file_bytes_max / 4);
    }

    #[test]
    fn files_end_with_whole_lines() {
        let dir = tempfile::tempdir().unwrap();
        let limits = LogLimits { file_bytes_max: 80, files_max: 3 };
        let mut log = RotatedLog::open(dir.path(), LogStream::Stdout, &limits).unwrap();
        // Written in pieces that end anywhere, as a pipe gives them.
        for piece in "some text\n".repeat(50).as_bytes().chunks(37) {
            log.append(piece, 1);
        }
        for entry in fs::read_dir(dir.path()).unwrap() {
            let path = entry.unwrap().path();
            if path.extension().is_some_and(|end| end != "times") {
                let text = fs::read_to_string(&path).unwrap();
                assert!(
                    text.len() <= 80 && text.starts_with("some") && text.ends_with('\n'),
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn log_of_a_job_that_was_created_again_is_read_from_its_start() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("stdout.0"), "new\n").unwrap();
        let old = LogPosition { file: 2, offset: 7 };
        let chunk = read(dir.path(), LogStream::Stdout, old, 100).unwrap();
        assert_eq!((chunk.bytes.as_slice(), chunk.skipped), (&b"new\n"[..], true));
    }

    #[test]
    fn only_an_unfinished_line_is_ended() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("stdout.0");
        for (before, after) in [("", ""), ("a\n", "a\n"), ("a\nb", "a\nb\n")] {
            fs::write(&path, before).unwrap();
            end_line(dir.path(), LogStream::Stdout, &limits(), 1).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), after);
        }
    }

    #[test]
    fn write_errors_are_counted() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = RotatedLog::open(dir.path(), LogStream::Stderr, &limits()).unwrap();
        fs::remove_dir(dir.path()).unwrap();
        log.append(&[b'x'; 35], 1);
        assert_eq!(log.dropped_bytes, 35);
    }
}
