//! The files of a job directory, and atomic reads and writes.
//!
//! Agent and guard communicate through files, because each may outlive the other. A file is written
//! under a temporary name, synced and renamed. The agent's own state uses `Disk` instead.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use nix::sys::time::TimeSpec;
use nix::time::{ClockId, clock_gettime};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use storage::Replacement;

mod in_root;

pub use in_root::{ImageRoot, ResolvedPath};

/// The job's specification.
pub const SPEC: &str = "spec.json";
/// The job's state, written by its guard.
pub const STATE: &str = "state.json";
/// The guard's control socket.
pub(crate) const CONTROL: &str = "control.sock";
/// Locked by the guard while it lives.
pub(crate) const LOCK: &str = "lock";
/// Identity of the job's init process.
pub(crate) const INIT_PROCESS: &str = "first.json";
/// Errors that the guard could not put into its state.
pub const GUARD_LOG: &str = "guard.log";

/// Contents of the host's lease file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseFile {
    /// End of the lease in ms of CLOCK_BOOTTIME.
    pub deadline_boot_ms: u64,
    /// The boot that the deadline belongs to. A lease of an earlier boot is invalid.
    pub boot_id: String,
}

impl LeaseFile {
    /// The deadline from the lease file; 0 without a lease for this boot.
    pub fn deadline(path: &Path, boot_id: &str) -> u64 {
        match read_json::<LeaseFile>(path) {
            Ok(lease) if lease.boot_id == boot_id => lease.deadline_boot_ms,
            Ok(_) | Err(_) => 0,
        }
    }
}

/// The result of a removal. A file that was missing counts as removed.
pub fn removed(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Reads a JSON file. A malformed one is an `InvalidData` error.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<T> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}

/// Writes a JSON file atomically: readers see the old or the new contents, even after a crash.
pub fn write_json<T: Serialize>(path: &Path, value: &T) -> io::Result<()> {
    write_whole(path, &serde_json::to_vec_pretty(value)?, true)
}

/// Like `write_json`, but without a sync, for files that are useless after a crash of the host.
pub fn write_json_volatile<T: Serialize>(path: &Path, value: &T) -> io::Result<()> {
    write_whole(path, &serde_json::to_vec(value)?, false)
}

fn replacement(path: &Path, mode: u32) -> io::Result<Replacement> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    Replacement::via(path.with_file_name(format!(".{name}.{}", std::process::id())), path, mode)
}

/// Replaces a file by renaming.
pub(crate) fn write_whole(path: &Path, bytes: &[u8], durable: bool) -> io::Result<()> {
    let new = replacement(path, 0o666)?.with(bytes)?;
    if durable { new.commit() } else { new.commit_unsynced() }
}

/// Replaces a file durably, with a mode that does not depend on the umask.
pub fn write_with_mode(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let new = replacement(path, mode)?;
    new.file.set_permissions(PermissionsExt::from_mode(mode))?;
    new.with(bytes)?.commit()
}

/// CLOCK_BOOTTIME in milliseconds. If the clock fails, returns the maximum, which ends every lease;
/// 0 would make leases endless.
pub fn boottime_ms() -> u64 {
    match clock_gettime(ClockId::CLOCK_BOOTTIME) {
        Ok(time) => ms_of(time),
        Err(_) => u64::MAX,
    }
}

fn ms_of(time: TimeSpec) -> u64 {
    u64::try_from(time.tv_sec()).unwrap_or(0) * 1_000
        + u64::try_from(time.tv_nsec()).unwrap_or(0) / 1_000_000
}

/// Milliseconds since 1970, only for people to read; 0 if the clock fails.
pub fn wall_ms() -> u64 {
    clock_gettime(ClockId::CLOCK_REALTIME).map_or(0, ms_of)
}

/// Identifier of the current boot; empty if the kernel does not report it.
pub fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

/// Removes a folder with a job's files, also where their modes would keep an ordinary user from it. Follows no link.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    match removed(fs::remove_dir_all(path)) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
        result => return result,
    }
    let mut folders = vec![path.to_owned()];
    while let Some(folder) = folders.pop() {
        fs::set_permissions(&folder, PermissionsExt::from_mode(0o700))?;
        for entry in fs::read_dir(&folder)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                folders.push(entry.path());
            }
        }
    }
    fs::remove_dir_all(path)
}

/// Gives a file the owner and mode of another. A new owner takes mode bits away, so the mode comes last.
pub fn copy_permissions(source: &Path, target: &Path, owners: bool) -> io::Result<()> {
    let found = fs::metadata(source)?;
    if owners {
        chown(target, Some(found.uid()), Some(found.gid()))?;
    }
    fs::set_permissions(target, found.permissions())
}
