//! One block of the history's file. It can be read without any other block.
//!
//! ```text
//! header   "mus" | version u8 | sequence u64 | checksum u32
//! frames   length u16 | checksum u32 | new names of jobs, record
//! zeros
//! ```
//!
//! Numbers are little-endian. Each checksum covers the owner and the sequence too, so neither another tenant's data nor
//! a frame of the block's earlier use is valid. Blocks of another version count as free.

use std::collections::BTreeMap;
use std::sync::Arc;

use storage::codec::{decode, encode};

use super::record::Record;
use super::sample::JobInfo;

pub(super) const BLOCK_BYTES: usize = 64 << 10;
pub(super) const HEADER_BYTES: usize = 16;
const MAGIC: [u8; 4] = *b"mus\x01";
const FRAME_HEADER_BYTES: usize = 6;

/// The jobs that the block has not named before, each with its number, and a record.
type Frame = (Vec<(u32, JobInfo)>, Record<u32>);

/// Identifies one use of a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockId {
    pub(super) owner: u32,
    pub(super) sequence: u64,
}

impl BlockId {
    /// Reads a header. `None` if it is damaged, or of another owner or version.
    pub(super) fn of(owner: u32, header: &[u8]) -> Option<Self> {
        let sequence = u64::from_le_bytes(*header.get(MAGIC.len()..)?.first_chunk::<8>()?);
        let id = Self { owner, sequence };
        header.starts_with(&id.header()).then_some(id)
    }

    fn header(self) -> Vec<u8> {
        [&MAGIC[..], &self.sequence.to_le_bytes()[..], &self.checksum(&MAGIC)[..]].concat()
    }

    fn checksum(self, bytes: &[u8]) -> [u8; 4] {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&self.owner.to_le_bytes());
        hasher.update(&self.sequence.to_le_bytes());
        hasher.update(bytes);
        hasher.finalize().to_le_bytes()
    }

    /// The bytes of a block without records, and its end.
    pub(super) fn empty(self) -> (Vec<u8>, BlockEnd) {
        let mut bytes = self.header();
        bytes.resize(BLOCK_BYTES, 0);
        (bytes, BlockEnd { id: self, offset: HEADER_BYTES, numbers: BTreeMap::new() })
    }

    /// The intact records of a block, the oldest first, and its end unless the block is damaged.
    pub(super) fn read(self, bytes: &[u8]) -> (Vec<Record>, Option<BlockEnd>) {
        let (mut records, mut names) = (Vec::new(), BTreeMap::new());
        let (mut offset, mut is_intact) = (HEADER_BYTES, true);
        while let Some((checksum, payload)) = frame_at(bytes, offset) {
            offset += FRAME_HEADER_BYTES + payload.len();
            let is_valid = checksum == self.checksum(payload);
            match is_valid.then(|| read_frame(payload, &mut names)).flatten() {
                Some(record) => records.push(record),
                None => is_intact = false,
            }
        }
        is_intact &= bytes.get(offset..).is_some_and(|rest| rest.iter().all(|byte| *byte == 0));
        let numbers = names.into_iter().map(|(number, job)| (job, number)).collect();
        (records, is_intact.then_some(BlockEnd { id: self, offset, numbers }))
    }
}

/// The checksum and the payload of a frame; `None` behind the last one.
fn frame_at(bytes: &[u8], offset: usize) -> Option<([u8; 4], &[u8])> {
    let (length, rest) = bytes.get(offset..)?.split_first_chunk::<2>()?;
    let (checksum, rest) = rest.split_first_chunk::<4>()?;
    let payload = rest.get(..usize::from(u16::from_le_bytes(*length)))?;
    (!payload.is_empty()).then_some((*checksum, payload))
}

/// Decodes a payload, and adds its jobs to `names`.
pub(super) fn read_frame(
    payload: &[u8],
    names: &mut BTreeMap<u32, Arc<JobInfo>>,
) -> Option<Record> {
    let (new, record) = decode::<Frame>(payload).ok()?;
    names.extend(new.into_iter().map(|(number, job)| (number, Arc::new(job))));
    Some(record.renamed(|number| names.get(number).cloned()))
}

/// The place for a block's next record.
#[derive(Clone, Debug)]
pub(super) struct BlockEnd {
    id: BlockId,
    pub(super) offset: usize,
    numbers: BTreeMap<Arc<JobInfo>, u32>,
}

impl BlockEnd {
    /// The bytes to write here, and the end behind them. `None` if the record does not fit.
    pub(super) fn frame(&self, record: &Record) -> Option<(Vec<u8>, Self)> {
        let (mut next, mut new) = (self.clone(), Vec::new());
        let record = record.renamed(|job| {
            let unused = u32::try_from(next.numbers.len()).ok()?;
            let number = *next.numbers.entry(job.clone()).or_insert(unused);
            if number == unused {
                new.push((number, JobInfo::clone(job)));
            }
            Some(number)
        });
        let payload = encode::<Frame>(&(new, record)).ok()?;
        let length = u16::try_from(payload.len()).ok()?.to_le_bytes();
        let bytes = [&length[..], &self.id.checksum(&payload)[..], &payload[..]].concat();
        next.offset += bytes.len();
        (next.offset <= BLOCK_BYTES).then_some((bytes, next))
    }
}
