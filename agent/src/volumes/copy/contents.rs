//! Makes one file equal to another, with few writes and without filling its holes.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{SeekFrom, ioctl_ficlone, seek};
use rustix::io::Errno;

use super::Check;

const PART_BYTES: u64 = 256 << 10;
const BLOCK_BYTES: usize = 4_096;

/// Whether files in a folder can share their data by reflinks.
pub(crate) fn can_clone(folder: &Path) -> bool {
    let paths = ["+one", "+other"].map(|name| folder.join(name));
    let files = paths.each_ref().map(File::create_new);
    paths.iter().for_each(|path| drop(fs::remove_file(path)));
    matches!(&files, [Ok(one), Ok(other)] if ioctl_ficlone(one, other).is_ok())
}

/// The first byte from an offset on that is not in a hole.
pub(crate) fn next_data(file: &File, offset: u64) -> u64 {
    match seek(file, SeekFrom::Data(offset)) {
        Err(Errno::NXIO) => u64::MAX,
        found => found.unwrap_or(offset),
    }
}

/// The bytes of a file outside its holes.
pub(crate) fn data_bytes(file: &File, length: u64) -> u64 {
    let (mut start, mut bytes) = (next_data(file, 0), 0);
    while start < length {
        let end = seek(file, SeekFrom::Hole(start)).unwrap_or(length).clamp(start + 1, length);
        (start, bytes) = (next_data(file, end), bytes + end - start);
    }
    bytes
}

/// A file that has shrunk meanwhile reads as zeros.
pub(crate) fn read(file: &File, mut part: &mut [u8], mut offset: u64) -> io::Result<()> {
    while !part.is_empty() {
        match file.read_at(part, offset)? {
            0 => break,
            count => (part, offset) = (&mut part[count..], offset + count as u64),
        }
    }
    part.fill(0);
    Ok(())
}

pub(super) fn update(
    (from, length): (&File, u64),
    to: &File,
    (can_clone, written): (bool, &AtomicU64),
    check: Check<'_>,
) -> io::Result<()> {
    let is_new = to.metadata()?.len() == 0;
    to.set_len(length)?;
    if can_clone && ioctl_ficlone(to, from).is_ok() {
        return Ok(());
    }
    let mut new = vec![0; length.min(PART_BYTES) as usize];
    let mut old = new.clone();
    let next =
        |offset| next_data(from, offset).min(if is_new { u64::MAX } else { next_data(to, offset) });
    let mut offset = next(0);
    while offset < length {
        let count = (length - offset).min(PART_BYTES);
        let (new, old) = (&mut new[..count as usize], &mut old[..count as usize]);
        check(count)?;
        read(from, new, offset)?;
        if !is_new {
            read(to, old, offset)?;
        }
        written.fetch_add(write_differences(to, (new, old), offset)?, Ordering::Relaxed);
        offset = next(offset + count);
    }
    Ok(())
}

/// Returns the bytes that it has written.
fn write_differences(to: &File, (new, old): (&[u8], &[u8]), offset: u64) -> io::Result<u64> {
    let mut written = 0;
    let blocks = new.chunks(BLOCK_BYTES).zip(old.chunks(BLOCK_BYTES));
    let (differences, mut start) = (Vec::from_iter(blocks.map(|(new, old)| new != old)), 0);
    for run in differences.chunk_by(bool::eq) {
        let end = new.len().min(start + run.len() * BLOCK_BYTES);
        if run[0] {
            to.write_all_at(&new[start..end], offset + start as u64)?;
            written += (end - start) as u64;
        }
        start = end;
    }
    Ok(written)
}
