//! A record: a checksummed part of a log; and iteration over records.
//!
//! ```text
//!  0        4               8          16        24           28           32
//! +--------+---------------+----------+---------+------------+------------+---------+- - - -+
//! | crc32  | length | kind | sequence | index   | generation | unsynced   | payload | zeroes|
//! | 4..end | 28 bit | 4 bit| u64      | u64     | u32        | u32        | length  | to 8  |
//! +--------+---------------+----------+---------+------------+------------+---------+- - - -+
//! ```
//! Little-endian. `sequence` counts the records of a log and is never reused. `generation` is that
//! of the segment for which the record was written, so records from the file's earlier use are
//! never taken for new ones. `sequence - unsynced` is the *watermark*: the newest record that was
//! durable when this one was written. It distinguishes damage from a torn tail: a bad record at or
//! below the watermark of a later valid record is damaged; any other was never acknowledged.

/// Bytes of a record before its payload.
pub(crate) const HEADER: usize = 32;

/// The largest payload, by the 28 bits of its length.
pub(crate) const PAYLOAD_MAX: usize = (1 << 28) - 1;

const ALIGN: usize = 8;

/// The content of unwritten parts of a file.
const UNWRITTEN: [u8; 512] = [0; 512];

/// The kind of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A log entry: `index` and its bytes. In a record file: one appended value.
    Entry,
    /// Hard state: `index` is the key.
    State,
    /// Removes the entries from `index` on.
    Truncate,
    /// Removes the entries before `index`.
    Purge,
    /// Begins a segment: the entries from `index` up to the payload's index existed then.
    Checkpoint,
    /// Only a watermark.
    Mark,
}

impl Kind {
    fn number(self) -> u32 {
        match self {
            Kind::Entry => 1,
            Kind::State => 2,
            Kind::Truncate => 3,
            Kind::Purge => 4,
            Kind::Checkpoint => 5,
            Kind::Mark => 6,
        }
    }

    fn of(number: u32) -> Option<Kind> {
        [Kind::Entry, Kind::State, Kind::Truncate, Kind::Purge, Kind::Checkpoint, Kind::Mark]
            .into_iter()
            .find(|kind| kind.number() == number)
    }
}

/// A record without its payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    pub(crate) kind: Kind,
    pub(crate) index: u64,
    pub(crate) sequence: u64,
    pub(crate) generation: u32,
    /// The newest record that was durable when this one was written.
    pub(crate) watermark: u64,
}

/// A valid record found in a file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Record<'a> {
    pub(crate) head: RecordHeader,
    pub(crate) payload: &'a [u8],
}

/// Bytes of a record with a payload of `length`.
pub(crate) fn size(length: usize) -> usize {
    (HEADER + length).next_multiple_of(ALIGN)
}

/// Appends a record. The payload must not be longer than [`PAYLOAD_MAX`].
pub(crate) fn put(buffer: &mut Vec<u8>, head: &RecordHeader, payload: &[u8]) {
    debug_assert!(payload.len() <= PAYLOAD_MAX, "the length has 28 bits");
    let start = buffer.len();
    let unsynced = u32::try_from(head.sequence - head.watermark).unwrap_or(u32::MAX);
    let length_and_kind = payload.len() as u32 | head.kind.number() << 28;
    let mut header = [0; HEADER];
    header[4..8].copy_from_slice(&length_and_kind.to_le_bytes());
    header[8..16].copy_from_slice(&head.sequence.to_le_bytes());
    header[16..24].copy_from_slice(&head.index.to_le_bytes());
    header[24..28].copy_from_slice(&head.generation.to_le_bytes());
    header[28..].copy_from_slice(&unsynced.to_le_bytes());
    buffer.extend_from_slice(&header);
    buffer.extend_from_slice(payload);
    let checksum = crc32fast::hash(&buffer[start + 4..]);
    buffer[start..start + 4].copy_from_slice(&checksum.to_le_bytes());
    buffer.resize(start + size(payload.len()), 0);
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    let field = bytes.get(offset..offset + 4)?;
    Some(u32::from_le_bytes(field.try_into().ok()?))
}

fn u64_at(bytes: &[u8], offset: usize) -> Option<u64> {
    let field = bytes.get(offset..offset + 8)?;
    Some(u64::from_le_bytes(field.try_into().ok()?))
}

/// The head at the start of `bytes` and its payload's length, unverified.
fn peek(bytes: &[u8]) -> Option<(RecordHeader, usize)> {
    let length_and_kind = u32_at(bytes, 4)?;
    let kind = Kind::of(length_and_kind >> 28)?;
    let length = (length_and_kind & PAYLOAD_MAX as u32) as usize;
    let sequence = u64_at(bytes, 8)?;
    let index = u64_at(bytes, 16)?;
    let generation = u32_at(bytes, 24)?;
    let watermark = sequence.checked_sub(u64::from(u32_at(bytes, 28)?))?;
    Some((RecordHeader { kind, index, sequence, generation, watermark }, length))
}

/// The payload length in the record at the start of `bytes`, unverified.
pub(crate) fn length(bytes: &[u8]) -> Option<usize> {
    peek(bytes).map(|(_, length)| length)
}

/// The valid record at the start of `bytes`.
pub(crate) fn parse(bytes: &[u8]) -> Option<Record<'_>> {
    let (head, length) = peek(bytes)?;
    let checked = bytes.get(4..HEADER + length)?;
    (crc32fast::hash(checked) == u32_at(bytes, 0)?)
        .then(|| Record { head, payload: &checked[HEADER - 4..] })
}

/// Iterates over consecutive valid records; stops before the first that does not follow.
pub(crate) struct Records<'a> {
    bytes: &'a [u8],
    generation: u32,
    /// Offset of the next record.
    pub(crate) offset: usize,
    /// Expected sequence number of the next record.
    pub(crate) sequence: u64,
}

impl<'a> Records<'a> {
    pub(crate) fn new(
        bytes: &'a [u8],
        offset: usize,
        generation: u32,
        sequence: u64,
    ) -> Records<'a> {
        Records { bytes, generation, offset, sequence }
    }
}

impl<'a> Iterator for Records<'a> {
    /// The record with its offset.
    type Item = (usize, Record<'a>);

    fn next(&mut self) -> Option<(usize, Record<'a>)> {
        let rest = self.bytes.get(self.offset..)?;
        let (head, _) = peek(rest)?;
        if head.generation != self.generation || head.sequence != self.sequence {
            return None;
        }
        let record = parse(rest)?;
        let found = (self.offset, record);
        // `u64::MAX` has no successor; no log gets that far.
        self.sequence = self.sequence.checked_add(1)?;
        self.offset += size(record.payload.len());
        Some(found)
    }
}

/// Valid records at or after `offset` that an iteration expecting `sequence` did not reach, of one
/// generation or of any: the offset and head of each.
///
/// Payloads contain foreign bytes, which may look like the heads of many large records. A head
/// counts only if its checksum is right, and the bytes read for such checks are bounded: see
/// [`Checksums`].
pub(crate) fn strays(
    bytes: &[u8],
    offset: usize,
    generation: Option<u32>,
    sequence: u64,
) -> Vec<(usize, RecordHeader)> {
    let (mut found, mut checksums) = (Vec::new(), Checksums::new(bytes));
    let mut next = offset;
    while next + HEADER <= bytes.len() {
        let (offset, rest) = (next, &bytes[next..]);
        // Skip zeros quickly: no head is all zeros, and unwritten parts of a file are.
        if rest.starts_with(&UNWRITTEN) {
            next += UNWRITTEN.len() - HEADER + ALIGN;
            continue;
        }
        next += ALIGN;
        let Some((head, length)) = peek(rest) else {
            continue;
        };
        let ours = generation.is_none_or(|generation| head.generation == generation);
        let fits = HEADER + length <= rest.len();
        if ours
            && head.sequence >= sequence
            && fits
            && Some(checksums.of(offset + 4, offset + HEADER + length)) == u32_at(rest, 0)
        {
            found.push((offset, head));
        }
    }
    found
}

/// Checksums of ranges of a buffer, which begin 4 bytes after a multiple of 8.
///
/// The first checksums are computed directly. Once as many bytes were read as the buffer has, the
/// checksum of every prefix is recorded: the checksum of any range follows from those of two
/// prefixes without another read.
struct Checksums<'a> {
    bytes: &'a [u8],
    /// Bytes read so far, without those of `note`.
    read: usize,
    /// Checksums of the first 8 bytes, the first 16 and so on.
    beginnings: Vec<u32>,
}

impl<'a> Checksums<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, read: 0, beginnings: Vec::new() }
    }

    fn of(&mut self, from: usize, to: usize) -> u32 {
        let (first, last) = ((from + 4) / ALIGN, to / ALIGN);
        if self.read + to - from <= self.bytes.len() || last <= first {
            self.read += to - from;
            return crc32fast::hash(&self.bytes[from..to]);
        }
        if self.beginnings.is_empty() {
            self.note();
        }
        let (middle_at, tail_at) = (first * ALIGN, last * ALIGN);
        let middle_bytes = tail_at - middle_at;
        self.read += to - from - middle_bytes;
        let middle = self.beginnings[last] ^ joined(self.beginnings[first], 0, middle_bytes);
        let head = crc32fast::hash(&self.bytes[from..middle_at]);
        let tail = crc32fast::hash(&self.bytes[tail_at..to]);
        joined(joined(head, middle, middle_bytes), tail, to - tail_at)
    }

    fn note(&mut self) {
        let mut hasher = crc32fast::Hasher::new();
        self.beginnings.push(0);
        for piece in self.bytes.as_chunks::<ALIGN>().0 {
            hasher.update(piece);
            self.beginnings.push(hasher.clone().finalize());
        }
    }
}

/// The checksum of two adjacent ranges, the second of which has `second_bytes` bytes.
fn joined(first: u32, second: u32, second_bytes: usize) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial_len(first, 0);
    hasher.combine(&crc32fast::Hasher::new_with_initial_len(second, second_bytes as u64));
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(sequence: u64, watermark: u64) -> RecordHeader {
        RecordHeader {
            kind: Kind::Entry,
            index: sequence + 100,
            sequence,
            generation: 3,
            watermark,
        }
    }

    #[test]
    fn the_bytes_of_a_record_are_as_drawn() {
        let mut bytes = Vec::new();
        put(&mut bytes, &head(5, 4), b"abc");
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            hex,
            "93c68c2e\
             03000010\
             0500000000000000\
             6900000000000000\
             03000000\
             01000000\
             6162630000000000"
        );
    }

    #[test]
    fn power_cut_every_flipped_bit_of_a_record_is_noticed() {
        let mut bytes = Vec::new();
        put(&mut bytes, &head(5, 4), b"abcdefgh");
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(parse(&damaged).is_none(), "bit {bit}");
        }
        assert_eq!(parse(&bytes).unwrap().payload, b"abcdefgh");
    }

    #[test]
    fn a_checksum_is_the_same_however_it_is_come_by() {
        let mut rng = crate::Rng::new(5);
        let bytes: Vec<u8> = (0..1_003).map(|_| rng.next_u64() as u8).collect();
        let mut checksums = Checksums::new(&bytes);
        for _ in 0..2_000 {
            let from = rng.below(100) as usize * ALIGN + 4;
            let to = rng.between(from as u64 + 28, 1_003) as usize;
            assert_eq!(checksums.of(from, to), crc32fast::hash(&bytes[from..to]), "{from}..{to}");
        }
        assert!(!checksums.beginnings.is_empty());
    }

    #[test]
    fn payloads_full_of_heads_are_not_read_again_for_each() {
        // An operator could write such data: adjacent heads of records as long as half a segment.
        let mut head = [0_u8; ALIGN];
        head[4..].copy_from_slice(&(0x0007_f000_u32 | 1 << 28).to_le_bytes());
        let heads = 1 << 17;
        let mut bytes = head.repeat(heads);
        put(&mut bytes, &self::head(9, 9), b"real");
        assert_eq!(strays(&bytes, 0, None, 1).len(), 1, "only the real one");
        let mut checksums = Checksums::new(&bytes);
        for offset in (0..bytes.len() / 2).step_by(ALIGN) {
            checksums.of(offset + 4, offset + HEADER + 0x0007_f000);
        }
        assert!(checksums.read <= bytes.len() + heads * ALIGN, "{} bytes", checksums.read);
    }

    #[test]
    fn a_walk_ends_at_a_hole_and_strays_lie_behind_it() {
        let mut bytes = Vec::new();
        for sequence in 1..=4 {
            put(&mut bytes, &head(sequence, 0), &[sequence as u8; 5]);
        }
        let record = size(5);
        bytes[record + 20] ^= 1;
        let mut walk = Records::new(&bytes, 0, 3, 1);
        assert_eq!(walk.by_ref().count(), 1);
        assert_eq!((walk.offset, walk.sequence), (record, 2));
        let found: Vec<_> = strays(&bytes, walk.offset, Some(3), 2);
        assert_eq!(found.iter().map(|(at, _)| *at).collect::<Vec<_>>(), [2 * record, 3 * record]);
        assert!(strays(&bytes, walk.offset, Some(4), 2).is_empty());
    }
}
