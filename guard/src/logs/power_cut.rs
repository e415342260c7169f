//! Repairs logs after a power cut, which leaves zeros where a file had grown before its data reached the disk.
//!
//! Readers cannot drop zeros instead, because the output of a task may be binary.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::{ENTRY_BYTES, LogStream, files, log_path, stem, times_path};
use crate::files::{SPEC, STATE, boot_id, read_json};
use crate::spec::JobSpec;
use crate::state::JobState;

/// A file counts as intact if this much of its end has no zero.
const TAIL_BYTES: u64 = 256 << 10;
/// Lost data ends with the file, or with a sector.
const SECTOR_BYTES: usize = 512;

/// Repairs the logs of all interrupted jobs in a folder, as far as it can. No guard may start meanwhile.
pub fn repair_all(jobs: &Path) {
    let dirs = fs::read_dir(jobs).into_iter().flatten().flatten().map(|entry| entry.path());
    for dir in dirs.filter(|dir| may_be_damaged(dir)) {
        for stem in [LogStream::Stdout, LogStream::Stderr].map(stem) {
            for (number, size) in files(&dir, stem).unwrap_or_default() {
                if let Ok(size) = repair_log(&log_path(&dir, stem, number), size) {
                    drop(repair_times(&times_path(&dir, stem, number), size));
                }
            }
        }
    }
}

fn may_be_damaged(dir: &Path) -> bool {
    let is_task = || read_json::<JobSpec>(&dir.join(SPEC)).is_ok_and(|spec| spec.is_task());
    let is_final = read_json::<JobState>(&dir.join(STATE))
        .is_ok_and(|state| state.exit.is_some() && (state.boot_id == boot_id() || is_task()));
    !is_final && matches!(crate::is_guarded(dir), Ok(false))
}

/// Cuts off zeros at the end. A gap becomes the blank end of a line, so that positions stay valid. Returns the new size.
fn repair_log(path: &Path, size: u64) -> io::Result<u64> {
    let file = File::options().read(true).write(true).open(path)?;
    let mut tail = vec![0_u8; size.min(TAIL_BYTES) as usize];
    file.read_exact_at(&mut tail, size.saturating_sub(TAIL_BYTES))?;
    if !tail.contains(&0) {
        return Ok(size);
    }
    let (bytes, mut start) = (fs::read(path)?, 0_usize);
    for run in bytes.chunk_by(|one, next| (*one == 0) == (*next == 0)) {
        let end = start + run.len();
        if run[0] == 0 && end == bytes.len() {
            return file.set_len(start as u64).map(|()| start as u64);
        }
        if run[0] == 0 && end.is_multiple_of(SECTOR_BYTES) {
            let blank = " ".repeat(run.len() - 1) + "\n";
            file.write_all_at(blank.as_bytes(), start as u64)?;
        }
        start = end;
    }
    Ok(size)
}

/// Cuts off the last entries if they are zeros, or belong to bytes that were lost.
fn repair_times(path: &Path, log_size: u64) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let all = file.metadata()?.len() / ENTRY_BYTES;
    let (mut kept, mut bytes) = (all, [0_u8; ENTRY_BYTES as usize]);
    while kept > 0 {
        file.read_exact_at(&mut bytes, (kept - 1) * ENTRY_BYTES)?;
        let entry = u128::from_le_bytes(bytes);
        if entry != 0 && log_size > entry as u64 {
            break;
        }
        kept -= 1;
    }
    if kept < all { file.set_len(kept * ENTRY_BYTES) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_zeros_of_a_power_cut_are_removed() {
        let jobs = tempfile::tempdir().unwrap();
        let dir = jobs.path().join("till");
        fs::create_dir(&dir).unwrap();
        let (log, times) = (dir.join("stdout.0"), dir.join("stdout.0.times"));
        fs::write(&log, format!("a\0b\n{}c\n\0\0\0", "\0".repeat(508))).unwrap();
        fs::write(&times, [0, 7, 514, 8, 0, 0].map(u64::to_le_bytes).concat()).unwrap();
        repair_all(jobs.path());
        assert_eq!(fs::read_to_string(log).unwrap(), format!("a\0b\n{}\nc\n", " ".repeat(507)));
        assert_eq!(fs::metadata(times).unwrap().len(), ENTRY_BYTES);
    }
}
