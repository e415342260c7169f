//! Finds the newest lines that match a search, by reading each stream backwards in growing steps.
//!
//! Only the places of the matches are kept. The reader then begins at the oldest of them, and a [`Sieve`] leaves out
//! the lines in between.

use std::collections::VecDeque;

use api::log_search::{LineFilter, Mark, Verdict};
use tokio::task::yield_now;

use super::{LinePart, LineReader, LogFiles, LogSelection, StreamReader};
use crate::driver::{DriverError, LogPosition, LogStream};
use crate::logs::masked::StreamMasks;

const FIRST_STEP_BYTES: u64 = 64 << 10;

/// Bytes searched before the agent's other tasks, such as the renewal of its lease, get their turn.
const TURN_BYTES: usize = 64 << 10;

/// The lines to choose.
#[derive(Default)]
pub(in crate::logs) struct Search {
    pub(in crate::logs) filter: LineFilter,
    /// Only lines that begin before this place.
    pub(in crate::logs) before: Option<Mark>,
    /// They come before the filter, or its matches would reveal a secret letter by letter.
    pub(in crate::logs) masks: StreamMasks,
}

fn index(stream: LogStream) -> usize {
    usize::from(stream == LogStream::Stderr)
}

/// Masks the pieces of a line, and holds them back until it matches.
pub(in crate::logs) struct Sieve {
    streams: [(LineFilter, Vec<LinePart>); 2],
    masks: StreamMasks,
    turn_bytes: usize,
}

impl Sieve {
    pub(in crate::logs) fn new(search: &Search) -> Self {
        let Search { filter, masks, .. } = search;
        Self {
            streams: [(filter.clone(), Vec::new()), (filter.clone(), Vec::new())],
            masks: masks.clone(),
            turn_bytes: 0,
        }
    }

    /// Takes the next piece, and returns those that can be sent now.
    pub(in crate::logs) async fn pass(&mut self, piece: LinePart) -> Vec<LinePart> {
        self.turn_bytes += piece.bytes.len();
        if self.turn_bytes >= TURN_BYTES {
            self.turn_bytes = 0;
            yield_now().await;
        }
        let piece = self.masks.pass(piece);
        self.sift(piece)
    }

    /// Returns the pieces that the masks have held back until the end of the log.
    pub(in crate::logs) fn finish(&mut self) -> Vec<LinePart> {
        let rest = std::mem::take(&mut self.masks).finish().filter(|piece| !piece.bytes.is_empty());
        rest.flat_map(|piece| self.sift(piece)).collect()
    }

    fn sift(&mut self, piece: LinePart) -> Vec<LinePart> {
        let (filter, held) = &mut self.streams[index(piece.stream)];
        if piece.begins {
            filter.begin(piece.written_at_ms);
            held.clear();
        }
        let verdict = filter.push(&piece.bytes);
        held.push(piece);
        match verdict {
            Verdict::Matches => return std::mem::take(held),
            Verdict::Open => {}
            Verdict::Fails => held.clear(),
        }
        Vec::new()
    }
}

/// The time and the place of a matching line.
type Match = (Option<u64>, LogPosition);

/// The result of a search in one stream.
struct Matches {
    /// The oldest first.
    found: VecDeque<Match>,
    /// Reads the lines after the chosen ones, and moves back with each line that is chosen.
    reader: StreamReader,
}

impl StreamReader {
    fn move_to(&mut self, position: LogPosition, in_line: bool) {
        (self.start, self.next, self.in_line) = (position, position, in_line);
    }
}

impl LineReader {
    /// Begins at the oldest of the newest matching lines. Its pieces have to pass a [`Sieve`].
    pub(in crate::logs) async fn search(
        log: &impl LogFiles,
        selection: &LogSelection,
        search: &Search,
    ) -> Result<Self, DriverError> {
        if search.filter.takes_all() && search.before.is_none() {
            return Self::open(log, selection).await;
        }
        let mut streams = Vec::new();
        for &stream in &selection.streams {
            let ends = ends_before(log.ends(stream).await?, stream, search.before);
            streams.push(match selection.tail {
                Some(most) => newest_matches(log, stream, &ends, search, most).await?,
                None => Matches {
                    found: VecDeque::new(),
                    reader: StreamReader::new(stream, &ends, u64::MAX),
                },
            });
        }
        for _ in 0..selection.tail.unwrap_or_default() {
            let newest = streams.iter_mut().max_by_key(|own| own.found.back().map(|last| last.0));
            let Some(own) = newest else { break };
            let Some((_, position)) = own.found.pop_back() else { break };
            own.reader.move_to(position, false);
        }
        let follow = selection.follow;
        let readers = streams.into_iter().map(|own| StreamReader { follow, ..own.reader });
        Ok(Self::of(readers.collect(), selection.since_ms))
    }

    /// The place of the next piece in both streams.
    pub(super) fn mark(&self) -> Mark {
        let mut mark = Mark::default();
        for reader in &self.readers {
            let LogPosition { file, offset } = reader.position();
            mark.0[index(reader.stream)] = (file, offset);
        }
        mark
    }
}

/// The ends of a stream's files, as if nothing had been written from `before` on.
fn ends_before(
    ends: Vec<LogPosition>,
    stream: LogStream,
    before: Option<Mark>,
) -> Vec<LogPosition> {
    let Some(mark) = before else { return ends };
    let (file, offset) = mark.0[index(stream)];
    let limit = LogPosition { file, offset };
    // A place behind the end belongs to a log that was deleted. The lines of the new one are not older.
    if ends.last().is_none_or(|last| *last < limit) {
        return Vec::new();
    }
    ends.into_iter().filter(|end| end.file <= file).map(|end| end.min(limit)).collect()
}

/// Searches a stream from its end, until `most` lines match or all have been read.
async fn newest_matches(
    log: &impl LogFiles,
    stream: LogStream,
    ends: &[LogPosition],
    search: &Search,
    most: u64,
) -> Result<Matches, DriverError> {
    let most = usize::try_from(most).unwrap_or(usize::MAX);
    let mut all = Matches { found: VecDeque::new(), reader: StreamReader::new(stream, ends, 0) };
    let (mut window, mut end) = (FIRST_STEP_BYTES, all.reader.end);
    loop {
        let reader = StreamReader { end, ..StreamReader::new(stream, ends, window) };
        let is_last = !reader.in_line;
        let (mut lines, mut sieve) = (LineReader::of(vec![reader], None), Sieve::new(search));
        let mut found = VecDeque::new();
        while let Some(piece) = lines.next(log).await? {
            if piece.begins {
                // The next step ends at the first line of this one.
                end = end.min(position_of(&piece));
            }
            if let Some(first) = sieve.pass(piece).await.first().filter(|first| first.begins) {
                found.push_back((first.written_at_ms, position_of(first)));
                if found.len() + all.found.len() > most {
                    found.pop_front();
                }
            }
        }
        if let Some(last) = lines.readers.first().filter(|_| window == FIRST_STEP_BYTES) {
            // An unfinished line may match when it is complete.
            match sieve.streams[index(stream)].1.first() {
                Some(held) => all.reader.move_to(position_of(held), false),
                None => all.reader.move_to(last.position(), last.in_line),
            }
        }
        found.append(&mut all.found);
        all.found = found;
        if is_last || all.found.len() >= most {
            return Ok(all);
        }
        window = window.saturating_mul(2);
    }
}

fn position_of(piece: &LinePart) -> LogPosition {
    let (file, offset) = piece.mark.0[index(piece.stream)];
    LogPosition { file, offset }
}
