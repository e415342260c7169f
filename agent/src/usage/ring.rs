//! The file with the history: preallocated blocks, of which the oldest is used again.
//!
//! The sequence numbers of the blocks order them, and no clock does. Writes are not synced: a power cut costs the
//! newest records, and the checksums reveal a torn one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::{FallocateFlags, IFlags, fallocate, fstatvfs, ioctl_getflags, ioctl_setflags};
use rustix::io::Errno;

use super::block::{BLOCK_BYTES, BlockEnd, BlockId, HEADER_BYTES};
use super::record::Record;

const SLOT_BYTES: u64 = BLOCK_BYTES as u64;
/// Slots that are read, even if the file is longer. The largest setting has as many.
const SLOTS_MAX: u64 = 4_096;
/// The file does not grow on a disk with room for fewer slots than this.
const SPARE_SLOTS: u64 = 16;
/// Free slots that the file keeps while it grows, so that a full disk is recorded.
const SLOTS_AHEAD: u64 = 4;

/// The open file. A slot is the place of a block in it.
pub(super) struct Ring {
    file: File,
    owner: u32,
    slots: u64,
    slots_wanted: u64,
    /// The slot of each block, by its sequence number.
    blocks: BTreeMap<u64, u64>,
    /// The slot and the end of the newest block, if records can be added to it.
    newest: Option<(u64, BlockEnd)>,
}

impl Ring {
    /// Opens or creates the file. If it has more than `bytes`, only its newest blocks stay.
    pub(super) fn open(path: &Path, owner: u32, bytes: u64) -> io::Result<Self> {
        let mut options = File::options();
        let file =
            options.read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        let slots = (file.metadata()?.len() / SLOT_BYTES).min(SLOTS_MAX);
        if slots == 0 {
            // Otherwise btrfs needs free space for each write. Other file systems reject the flag.
            let _ =
                ioctl_getflags(&file).and_then(|set| ioctl_setflags(&file, set | IFlags::NOCOW));
        }
        let block_in = |slot: u64| {
            let mut header = [0; HEADER_BYTES];
            file.read_exact_at(&mut header, slot * SLOT_BYTES).ok()?;
            Some((BlockId::of(owner, &header)?.sequence, slot))
        };
        // After an interrupted move the later slot has the complete block.
        let mut blocks = BTreeMap::new();
        blocks.extend((0..slots).filter_map(block_in));
        let slots_wanted = (bytes / SLOT_BYTES).max(2);
        let mut ring = Self { file, owner, slots, slots_wanted, blocks, newest: None };
        if slots > slots_wanted {
            ring.shrink()?;
        }
        let newest = ring.blocks.last_key_value();
        ring.newest =
            newest.and_then(|(sequence, slot)| Some((*slot, ring.read(*sequence, *slot).1?)));
        Ok(ring)
    }

    /// Moves the newest blocks to the front, and cuts off the rest.
    fn shrink(&mut self) -> io::Result<()> {
        self.slots = self.slots_wanted;
        while self.blocks.len() as u64 > self.slots {
            self.blocks.pop_first();
        }
        let (slots, free) = (self.slots, self.free_slots());
        let mut bytes = vec![0; BLOCK_BYTES];
        for (slot, target) in self.blocks.values_mut().filter(|slot| **slot >= slots).zip(free) {
            self.file.read_exact_at(&mut bytes, *slot * SLOT_BYTES)?;
            self.file.write_all_at(&bytes, target * SLOT_BYTES)?;
            *slot = target;
        }
        self.file.sync_data()?;
        self.file.set_len(slots * SLOT_BYTES)
    }

    fn free_slots(&self) -> Vec<u64> {
        let used: BTreeSet<u64> = self.blocks.values().copied().collect();
        (0..self.slots).filter(|slot| !used.contains(slot)).collect()
    }

    /// Grows towards the wanted size, by at most 1 % of the free space: on a small disk the jobs need it more.
    pub(super) fn reserve(&mut self) {
        let Ok(disk) = fstatvfs(&self.file) else { return };
        let room = disk.f_bavail.saturating_mul(disk.f_frsize) / SLOT_BYTES;
        let wanted = self.slots_wanted.min(self.blocks.len() as u64 + SLOTS_AHEAD);
        let slots = (self.slots + (room / 100).max(2)).min(wanted);
        if room < SPARE_SLOTS || slots <= self.slots {
            return;
        }
        let (from, to) = (self.slots * SLOT_BYTES, slots * SLOT_BYTES);
        let reserved = match fallocate(&self.file, FallocateFlags::empty(), from, to - from) {
            Err(Errno::OPNOTSUPP) => {
                let zeros = vec![0; BLOCK_BYTES];
                (self.slots..slots)
                    .all(|slot| self.file.write_all_at(&zeros, slot * SLOT_BYTES).is_ok())
            }
            reserved => reserved.is_ok(),
        };
        if reserved {
            self.slots = slots;
        } else {
            drop(self.file.set_len(from));
        }
    }

    /// Whether any space is reserved.
    pub(super) fn has_room(&self) -> bool {
        self.slots > 0
    }

    /// Adds a record. After an error the same record can be added again.
    pub(super) fn append(&mut self, record: &Record) -> io::Result<()> {
        if self.append_to_newest(record)? {
            return Ok(());
        }
        self.begin_block()?;
        let mut record = record.clone();
        // Hundreds of jobs with the longest names exceed a block.
        while !self.append_to_newest(&record)? && !record.jobs.is_empty() {
            record.jobs.truncate(record.jobs.len() / 2);
        }
        Ok(())
    }

    /// Returns whether the record fits.
    fn append_to_newest(&mut self, record: &Record) -> io::Result<bool> {
        let Some((slot, end)) = &mut self.newest else { return Ok(false) };
        let Some((bytes, next)) = end.frame(record) else { return Ok(false) };
        self.file.write_all_at(&bytes, *slot * SLOT_BYTES + end.offset as u64)?;
        *end = next;
        Ok(true)
    }

    fn begin_block(&mut self) -> io::Result<()> {
        self.newest = None;
        let sequence = self.blocks.last_key_value().map_or(0, |(last, _)| last.saturating_add(1));
        self.reserve();
        let free = self.free_slots().first().copied();
        let slot = free.or_else(|| self.blocks.pop_first().map(|(_, slot)| slot));
        let slot = slot.ok_or(io::ErrorKind::StorageFull)?;
        let (bytes, end) = BlockId { owner: self.owner, sequence }.empty();
        self.file.write_all_at(&bytes, slot * SLOT_BYTES)?;
        self.blocks.insert(sequence, slot);
        self.newest = Some((slot, end));
        Ok(())
    }

    /// Makes all records durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn read(&self, sequence: u64, slot: u64) -> (Vec<Record>, Option<BlockEnd>) {
        let mut bytes = vec![0; BLOCK_BYTES];
        match self.file.read_exact_at(&mut bytes, slot * SLOT_BYTES) {
            Ok(()) => BlockId { owner: self.owner, sequence }.read(&bytes),
            Err(_) => (Vec::new(), None),
        }
    }

    /// All intact records. Reads each block when it is needed.
    pub(super) fn newest_first(&self) -> impl Iterator<Item = Record> {
        let blocks = self.blocks.iter().rev();
        blocks.flat_map(move |(sequence, slot)| self.read(*sequence, *slot).0.into_iter().rev())
    }
}
