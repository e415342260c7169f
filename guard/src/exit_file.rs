//! Space for a job's last state, taken before its start. Otherwise a full disk would hide that the job has completed.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate};

use crate::files::STATE;
use crate::state::JobState;

const FILE: &str = ".exit";
const BYTES: usize = 8 << 10;

pub(crate) fn reserve(dir: &Path) -> io::Result<()> {
    let mut file = File::create(dir.join(FILE))?;
    let reserved = fallocate(&file, FallocateFlags::empty(), 0, BYTES as u64);
    reserved.or_else(|_| file.write_all(&[b' '; BYTES]))
}

/// Replaces the state file, which needs no further block or inode.
pub(crate) fn write(dir: &Path, state: &JobState) -> io::Result<()> {
    let (path, text) = (dir.join(FILE), serde_json::to_vec_pretty(state)?);
    let mut file = File::options().write(true).open(&path)?;
    file.write_all(&text)?;
    file.set_len(text.len() as u64)?;
    file.sync_all()?;
    fs::rename(path, dir.join(STATE))?;
    File::open(dir)?.sync_all()
}
