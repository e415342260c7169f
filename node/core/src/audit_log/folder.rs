//! The folder `audit/CLUSTER/`, with a folder for each stream.
//!
//! A stream has files of JSON Lines, each with records of one day and named by the position and time of its first.
//! `head.json` is written after them, so it never promises more than they have. Only the keeper changes the folder.

use super::{
    DENIALS,
    entry::{Entry, Position},
    files::Files,
};
use crate::config::AuditConfig;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
};
use storage::{Fault, lock};

const HEAD: &str = "head.json";
pub(crate) const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// A file takes no further line beyond this size. Readers and other nodes get whole files.
const SEGMENT_BYTES: u64 = 256 << 10;
/// No file of this folder is read further.
const READ_BYTES_MAX: u64 = 2 * SEGMENT_BYTES;
/// Denials get one part in this many of `audit.bytes_max`.
const DENIAL_SHARE: u64 = 8;

/// The extent of one copy of a stream. It is stored, and sent to other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Head {
    /// All records are before this position.
    pub end: Position,
    /// Records before this position may have been removed.
    pub(crate) kept_from: Position,
    /// For the changes, the revision up to which all were read.
    pub through: u64,
    /// The revisions in its gaps.
    pub lost: u64,
    /// The time of the oldest record; 0 if there is none.
    pub(crate) oldest_ms: u64,
    /// Whether the size, not the age, removed records last.
    pub is_cut: bool,
    /// Whether this is the original, which its node continues.
    pub is_own: bool,
}

impl Head {
    /// Notes that no record before `end` is to come. More of its revision may follow.
    pub(crate) fn reach(&mut self, end: Position) {
        self.end = self.end.max(end);
        self.through = self.through.max(end.0.saturating_sub(1));
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Segment {
    first: Position,
    time_ms: u64,
    bytes: u64,
}

impl Segment {
    fn name(&self) -> String {
        format!("{:020}-{:010}-{}.jsonl", self.first.0, self.first.1, self.time_ms)
    }

    fn named(name: &str) -> Option<Self> {
        let mut parts = name.strip_suffix(".jsonl")?.split('-');
        let first = Position(parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        let segment = Self { first, time_ms: parts.next()?.parse().ok()?, bytes: 0 };
        (segment.name() == name).then_some(segment)
    }
}

#[derive(Default)]
struct Stream {
    head: Head,
    /// The content of `head.json`.
    saved: Head,
    segments: Vec<Segment>,
}

impl Stream {
    fn head(&self) -> Head {
        Head { oldest_ms: self.segments.first().map_or(0, |first| first.time_ms), ..self.head }
    }

    fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }
}

/// Selects a file of a stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Wanted {
    pub stream: String,
    /// The file is the one for this position, or the first.
    pub(crate) at: Position,
    /// If set, it is the last one that begins before `at` and before this time.
    pub(crate) before_ms: Option<u64>,
}

/// A file of a stream; empty if there is none.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Part {
    pub head: Head,
    pub first: Position,
    time_ms: u64,
    /// The first position of the next file.
    pub next: Option<Position>,
    #[serde(skip)]
    pub lines: Bytes,
}

impl Part {
    pub(crate) fn with_lines(self, lines: Bytes) -> Self {
        Self { lines, ..self }
    }

    /// The records, with a gap in the place of damaged lines.
    pub(crate) fn entries(&self) -> Vec<Entry> {
        let (mut entries, mut is_in_gap) = (Vec::<Entry>::new(), false);
        for line in self.lines.split_inclusive(|byte| *byte == b'\n') {
            let last = entries.last().map(|last| (last.at.next(), last.time_ms));
            let (at, time_ms) = last.unwrap_or((self.first, self.time_ms));
            let entry = Entry::read(line).filter(|entry| entry.at >= at);
            let gap = || (!is_in_gap).then(|| Entry { at, ..Entry::gap("DAMAGED", time_ms) });
            let is_damaged = entry.is_none();
            entries.extend(entry.or_else(gap));
            is_in_gap = is_damaged;
        }
        entries
    }
}

/// Whether a text can name a stream, and so a folder.
pub(crate) fn is_stream(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=64).contains(&name.len()) && name.bytes().all(is_plain)
}

/// The streams of this node.
pub(crate) struct Folder {
    files: Box<dyn Files>,
    path: PathBuf,
    config: AuditConfig,
    streams: Mutex<BTreeMap<String, Stream>>,
    /// Whether the files may differ from `streams`.
    is_stale: AtomicBool,
}

impl Folder {
    pub(crate) fn new(files: Box<dyn Files>, path: PathBuf, config: AuditConfig) -> Self {
        Self { files, path, config, streams: Mutex::default(), is_stale: AtomicBool::new(true) }
    }

    fn streams(&self) -> MutexGuard<'_, BTreeMap<String, Stream>> {
        lock(&self.streams)
    }

    fn edit<R>(&self, name: &str, edit: impl FnOnce(&mut Stream) -> R) -> R {
        edit(self.streams().entry(name.to_owned()).or_default())
    }

    pub(crate) fn heads(&self) -> BTreeMap<String, Head> {
        self.streams().iter().map(|(name, stream)| (name.clone(), stream.head())).collect()
    }

    pub(crate) fn head(&self, name: &str) -> Head {
        self.streams().get(name).map(Stream::head).unwrap_or_default()
    }

    pub(crate) fn edit_head(&self, name: &str, edit: impl FnOnce(&mut Head)) {
        self.edit(name, |stream| edit(&mut stream.head));
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.streams().values().map(Stream::bytes).sum()
    }

    pub(crate) fn mark_stale(&self) {
        self.is_stale.store(true, Ordering::Relaxed);
    }

    /// Reads the folder at the start and after a fault.
    pub(crate) async fn load_if_stale(&self) -> Result<(), Fault> {
        if !self.is_stale.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        let mut streams = BTreeMap::new();
        for name in self.files.names(&self.path).await? {
            if is_stream(&name) {
                let stream = self.load(&name).await?;
                streams.insert(name, stream);
            }
        }
        *self.streams() = streams;
        Ok(())
    }

    async fn load(&self, name: &str) -> Result<Stream, Fault> {
        let dir = self.path.join(name);
        let (mut saved, mut segments) = (Head::default(), Vec::new());
        for file in self.files.names(&dir).await? {
            let path = dir.join(&file);
            if file == HEAD {
                let bytes = self.files.read(&path, READ_BYTES_MAX).await?;
                saved = serde_json::from_slice(&bytes).unwrap_or_default();
            } else if let Some(segment) = Segment::named(&file) {
                segments.push(Segment { bytes: self.files.size(&path).await?, ..segment });
            }
        }
        let mut head = self.streams().get(name).map_or(saved, |known| known.head);
        let mut end = head.kept_from;
        while let Some(last) = segments.pop() {
            let path = dir.join(last.name());
            let lines = self.files.read(&path, READ_BYTES_MAX).await?;
            if let Some((bytes, found)) = whole_lines(&lines, last.first, head.end) {
                self.files.write(&path, bytes, Bytes::new()).await?;
                segments.push(Segment { bytes, ..last });
                end = end.max(found);
                break;
            }
            self.files.remove(&path).await?;
        }
        if end < head.end {
            // Records are gone. They are derived or copied again, so this node must not write behind them.
            head = Head { end, through: 0, is_own: false, ..head };
        }
        head.reach(end);
        Ok(Stream { head, saved, segments })
    }

    /// Appends the records that the stream does not have yet, durably. They must be in order.
    pub(crate) async fn append(&self, name: &str, entries: &[Entry]) -> Result<(), Fault> {
        let (dir, end) = (self.path.join(name), self.head(name).end);
        let bytes_max = SEGMENT_BYTES.min(self.config.bytes_max / 64);
        let mut rest = &entries[entries.partition_point(|entry| entry.at < end)..];
        while let Some(first) = rest.first() {
            let takes = |segment: &Segment, more: usize, entry: &Entry| {
                segment.bytes + (more as u64) < bytes_max
                    && segment.time_ms / DAY_MS == entry.time_ms / DAY_MS
            };
            let last = self.edit(name, |stream| stream.segments.last().copied());
            let open = last.filter(|last| takes(last, 0, first));
            let segment =
                open.unwrap_or(Segment { first: first.at, time_ms: first.time_ms, bytes: 0 });
            if last.is_none() {
                self.files.make_folder(&dir).await?;
            }
            if open.is_none() {
                self.files.begin(&dir, &segment.name(), self.config.free_bytes_min).await?;
            }
            let (mut lines, mut count) = (Vec::new(), 0_usize);
            while let Some(entry) = rest.get(count)
                && (count == 0 || takes(&segment, lines.len(), entry))
            {
                entry.write(&mut lines);
                count += 1;
            }
            let bytes = segment.bytes + lines.len() as u64;
            self.files.write(&dir.join(segment.name()), segment.bytes, lines.into()).await?;
            self.edit(name, |stream| {
                stream.segments.truncate(stream.segments.len() - usize::from(open.is_some()));
                stream.segments.push(Segment { bytes, ..segment });
                for entry in &rest[..count] {
                    stream.head.reach(entry.at.next());
                    stream.head.lost = stream.head.lost.saturating_add(entry.lost);
                }
            });
            rest = &rest[count..];
        }
        Ok(())
    }

    pub(crate) fn is_saved(&self) -> bool {
        self.streams().values().all(|stream| stream.head == stream.saved)
    }

    /// Writes the heads that have changed.
    pub(crate) async fn save(&self) -> Result<(), Fault> {
        for name in self.heads().into_keys() {
            let (head, is_saved, is_empty) = self.edit(&name, |stream| {
                (stream.head, stream.head == stream.saved, stream.segments.is_empty())
            });
            if is_saved {
                continue;
            }
            let dir = self.path.join(&name);
            if is_empty {
                self.files.make_folder(&dir).await?;
            }
            let json = serde_json::to_vec(&head).unwrap_or_default();
            self.files.replace(&dir.join(HEAD), json.into()).await?;
            self.edit(&name, |stream| stream.saved = head);
        }
        Ok(())
    }

    /// Removes the files that are too old, and the oldest of each budget that is exceeded.
    pub(crate) async fn prune(&self, now_ms: u64) -> Result<(), Fault> {
        let share = self.config.bytes_max / DENIAL_SHARE;
        let mut paths = self.take_surplus(true, share, now_ms);
        paths.extend(self.take_surplus(false, self.config.bytes_max - share, now_ms));
        if paths.is_empty() {
            return Ok(());
        }
        // The heads come first, so that a cursor learns of the removal. A full disk needs the removal anyway.
        let saved = self.save().await;
        for path in paths {
            self.files.remove(&path).await?;
        }
        saved
    }

    fn take_surplus(&self, of_denials: bool, bytes_max: u64, now_ms: u64) -> Vec<PathBuf> {
        let first_day = (now_ms / DAY_MS).saturating_sub(self.config.keep_days);
        let mut all = self.streams();
        let mut streams: Vec<(&String, &mut Stream)> =
            all.iter_mut().filter(|(name, _)| name.starts_with(DENIALS) == of_denials).collect();
        let mut bytes: u64 = streams.iter().map(|(_, stream)| stream.bytes()).sum();
        let mut paths = Vec::new();
        loop {
            let filled = streams.iter_mut().filter(|(_, stream)| !stream.segments.is_empty());
            let oldest = filled.min_by_key(|(_, stream)| stream.segments[0].time_ms);
            let Some((name, stream)) = oldest else { return paths };
            let is_old = stream.segments[0].time_ms / DAY_MS < first_day;
            if !is_old && bytes <= bytes_max {
                return paths;
            }
            let gone = stream.segments.remove(0);
            let next = stream.segments.first().map_or(stream.head.end, |next| next.first);
            stream.head.kept_from = stream.head.kept_from.max(next);
            stream.head.is_cut = !is_old;
            bytes -= gone.bytes;
            paths.push(self.path.join(name.as_str()).join(gone.name()));
        }
    }

    pub(crate) async fn part(&self, wanted: &Wanted) -> Result<Part, Fault> {
        let (head, segment, next) = {
            let streams = self.streams();
            let Some(stream) = streams.get(&wanted.stream) else { return Ok(Part::default()) };
            let all = &stream.segments;
            let index = match wanted.before_ms {
                Some(ms) => all.iter().rposition(|own| own.first < wanted.at && own.time_ms < ms),
                None => Some(all.partition_point(|own| own.first <= wanted.at).saturating_sub(1)),
            };
            let at = |offset: usize| index.and_then(|index| all.get(index + offset)).copied();
            (stream.head(), at(0), at(1).map(|next| next.first))
        };
        let Some(segment) = segment else { return Ok(Part { head, ..Part::default() }) };
        let path = self.path.join(&wanted.stream).join(segment.name());
        let lines = self.files.read(&path, segment.bytes.min(READ_BYTES_MAX)).await;
        let lines = lines.inspect_err(|_| self.mark_stale())?;
        Ok(Part { head, first: segment.first, time_ms: segment.time_ms, next, lines })
    }
}

/// The length of a file without its torn end, and the position after its last record; `None` if it has none. A bad line
/// among the records before `durable` is damage, and the lines after it stay.
fn whole_lines(lines: &[u8], first: Position, durable: Position) -> Option<(u64, Position)> {
    let (mut offset, mut whole) = (0, None::<(u64, Position)>);
    for line in lines.split_inclusive(|byte| *byte == b'\n') {
        offset += line.len() as u64;
        match Entry::read(line) {
            Some(entry) => whole = Some((offset, entry.at.next())),
            None if whole.map_or(first, |(_, end)| end) >= durable => break,
            None => {}
        }
    }
    whole
}
