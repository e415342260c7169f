//! Disk space that the agent sets aside, so that it can record, fall back and run a task on a full disk.
//!
//! It is given up in small parts, because the job that has filled the disk may take each of them at once.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use rustix::io::Errno;

const BYTES_MAX: u64 = 32 << 20;
/// The reserve takes at most this fraction of a small file system.
const DISK_DIVISOR: u64 = 32;
/// ext4 counts this much as free, and gives it to nobody.
const UNUSABLE_BYTES: u64 = 16 << 20;

/// The purpose of a part of the reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// Another start of the same program. It may be the one that fills the disk, so it leaves half of the reserve.
    Restart,
    /// The start of another version, or of a task.
    Start,
    /// The agent's state, after a write has failed.
    State,
}

impl Need {
    /// The bytes that it gets from a reserve of this size, and those that it has to leave.
    fn share(self, size: u64) -> (u64, u64) {
        match self {
            Self::Restart => (size / 16, size / 2),
            Self::Start => (size / 16, size / 8),
            Self::State => (size / 256, 0),
        }
    }
}

/// The file `reserve` in the agent's folder.
#[derive(Debug)]
pub struct DiskReserve {
    path: PathBuf,
    shortage: Mutex<Shortage>,
}

/// The programs that have no more room than the reserve has given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Shortage {
    Nobody,
    /// Jobs that do not run as root. ext4 keeps its last blocks for root.
    Users,
    /// The agent too.
    All,
}

/// The open file, with sizes in bytes.
struct Space {
    file: File,
    held: u64,
    wanted: u64,
    available: u64,
    /// Includes the blocks that only root may use, if this process is root.
    free: u64,
}

impl Space {
    /// The programs that cannot write that much.
    fn shortage(&self, bytes: u64) -> io::Result<Shortage> {
        if self.available >= bytes {
            return Ok(Shortage::Nobody);
        }
        if self.free < bytes + UNUSABLE_BYTES {
            return Ok(Shortage::All);
        }
        let fits = fallocate(&self.file, FallocateFlags::empty(), self.held, bytes).is_ok();
        self.file.set_len(self.held)?;
        Ok(if fits { Shortage::Users } else { Shortage::All })
    }
}

impl DiskReserve {
    pub(crate) fn new(folder: &Path) -> Self {
        Self { path: folder.join("reserve"), shortage: Mutex::new(Shortage::Nobody) }
    }

    pub(crate) fn shortage(&self) -> Shortage {
        *storage::lock(&self.shortage)
    }

    /// Gives up a part if the disk is full. Returns whether it did.
    pub(crate) fn release(&self, need: Need) -> bool {
        self.change(|space, shortage| {
            let (part, floor) = need.share(space.wanted);
            let enough = if need == Need::State { space.wanted / 4 } else { part / 2 };
            if space.held == 0 || space.available >= enough {
                return Ok(false);
            }
            if *shortage == Shortage::Nobody {
                tracing::warn!("the disk is full: the agent uses its reserve");
            }
            *shortage = space.shortage(enough)?.max(*shortage);
            let left = space.held.saturating_sub(part).max(floor).min(space.held);
            space.file.set_len(left)?;
            // A journaling file system hands out freed blocks only after its next commit.
            space.file.sync_all()?;
            Ok(left < space.held)
        })
    }

    /// Notices that the disk has room again, and takes back what exceeds the size of the reserve.
    pub(crate) fn refill(&self) {
        self.change(|space, shortage| {
            if *shortage == Shortage::All || space.available >= space.wanted / 4 {
                *shortage = space.shortage(space.wanted / 4)?;
            }
            let spare = space.available.saturating_sub(space.wanted);
            let more = space.wanted.saturating_sub(space.held).min(spare);
            // Even a truncation that changes nothing is a write.
            if more > 0
                && fallocate(&space.file, FallocateFlags::empty(), space.held, more)
                    .is_err_and(|error| error != Errno::OPNOTSUPP)
            {
                space.file.set_len(space.held)?;
            }
            Ok(())
        });
    }

    /// Opens the file each time, so that a person who deletes it gets its space.
    fn change<T: Default>(&self, work: impl FnOnce(Space, &mut Shortage) -> io::Result<T>) -> T {
        let mut shortage = storage::lock(&self.shortage);
        let opened = File::options().write(true).create(true).truncate(false).open(&self.path);
        let done = opened.and_then(|file| {
            let (disk, held) = (fstatvfs(&file)?, file.metadata()?.len());
            let wanted = BYTES_MAX.min(disk.f_blocks.saturating_mul(disk.f_frsize) / DISK_DIVISOR);
            let available = disk.f_bavail.saturating_mul(disk.f_frsize);
            let free = if nix::unistd::geteuid().is_root() { disk.f_bfree } else { disk.f_bavail };
            let free = free.saturating_mul(disk.f_frsize);
            work(Space { file, held, wanted, available, free }, &mut shortage)
        });
        done.inspect_err(|error| tracing::debug!(%error, "could not change the disk reserve"))
            .unwrap_or_default()
    }
}
