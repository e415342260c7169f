//! The free space of the disk that has the images.

use std::path::Path;

/// A disk with less room than this, and less than a tenth of its size, is nearly full.
pub(crate) const ROOM_BYTES: u64 = 256 << 20;
/// The most that a download for a later update has to leave free.
const AHEAD_BYTES_MAX: u64 = 2 << 30;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    pub(crate) free_bytes: u64,
    pub(crate) size_bytes: u64,
    lacks_inodes: bool,
}

impl Room {
    /// A disk that does not tell has room for everything.
    pub(crate) fn of(folder: &Path) -> Self {
        match rustix::fs::statvfs(folder) {
            Ok(disk) if disk.f_blocks > 0 => Self {
                free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
                size_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
                lacks_inodes: disk.f_ffree < disk.f_files / 100,
            },
            _ => Self { free_bytes: u64::MAX, size_bytes: u64::MAX, lacks_inodes: false },
        }
    }

    pub(crate) fn is_nearly_full(self) -> bool {
        self.free_bytes < ROOM_BYTES.min(self.size_bytes / 10) || self.lacks_inodes
    }

    /// The room for content of at least this size that no job needs yet. Unpacked, it is usually larger.
    pub(crate) fn ample_for(self, bytes: u64) -> u64 {
        bytes.saturating_mul(2).saturating_add(AHEAD_BYTES_MAX.min(self.size_bytes / 10))
    }

    /// Says that this much does not fit, if so.
    pub(crate) fn shortage(self, bytes: u64, folder: &Path) -> Option<String> {
        (bytes > self.free_bytes).then(|| {
            let (needed, free, folder) = (size(bytes), size(self.free_bytes), folder.display());
            format!("no space left on the disk: it takes at least {needed}, and {folder} has {free} free")
        })
    }
}

/// As in `1.5GiB`.
fn size(bytes: u64) -> String {
    model::Download { received_bytes: bytes, total_bytes: 0, bytes_per_second: 0 }.amount()
}
