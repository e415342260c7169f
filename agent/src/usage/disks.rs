//! Reads the file system of the agent's folder and the root file system, as `df` does.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use api::v1;
use guard::mount_table::{self, Mount};
use rustix::fs::{StatVfs, StatVfsMountFlags, statvfs};

/// The table of mounts may be long, so it is read at most this often, in ms.
const MOUNTS_EVERY_MS: u64 = 60_000;
/// File systems that are read-only by their nature, or without an upper layer.
const IMAGES: [&str; 6] = ["squashfs", "erofs", "iso9660", "cramfs", "romfs", "overlay"];

/// The figures of one file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Disk {
    /// Bytes in use.
    pub(super) used: u64,
    /// Bytes that are left, without those that are reserved for root.
    pub(super) available: u64,
    /// `None` if the number of inodes is not fixed.
    pub(super) inodes_percent: Option<u32>,
}

impl Disk {
    /// `None` for a file system that does not tell its size.
    pub(super) fn of(found: &StatVfs) -> Option<Self> {
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        let inodes = found.f_files.checked_sub(found.f_ffree).filter(|_| found.f_files > 0);
        let disk = Self {
            used: bytes(found.f_blocks.checked_sub(found.f_bfree)?),
            available: bytes(found.f_bavail),
            inodes_percent: inodes.map(|used| percent(used, found.f_files)),
        };
        (disk.capacity() > 0).then_some(disk)
    }

    pub(super) fn capacity(self) -> u64 {
        self.used.saturating_add(self.available)
    }

    pub(super) fn percent(self) -> u32 {
        percent(self.used, self.capacity())
    }

    pub(super) fn to_proto(self) -> v1::DiskUsage {
        v1::DiskUsage {
            used_kib: self.used.div_ceil(1_024),
            available_kib: self.available.div_ceil(1_024),
            percent: self.percent(),
            inodes_percent: self.inodes_percent,
        }
    }
}

/// Rounds up.
fn percent(part: u64, all: u64) -> u32 {
    u32::try_from((u128::from(part) * 100).div_ceil(u128::from(all.max(1)))).unwrap_or(100)
}

/// Both file systems.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Disks {
    pub(super) data: Option<Disk>,
    /// `None` too if it holds the data, or is read-only by design: an image is always full.
    pub(super) root: Option<Disk>,
    pub(super) is_data_read_only: bool,
    /// Whether the kernel has made it read-only after an error.
    pub(super) has_root_failed: bool,
}

impl Disks {
    pub(super) fn fuller(&self) -> Option<Disk> {
        let share = |disk: &Disk| disk.percent().max(disk.inodes_percent.unwrap_or(0));
        self.root.into_iter().chain(self.data).max_by_key(share)
    }
}

/// Reads both file systems.
pub(super) struct DiskMeter {
    data: PathBuf,
    /// Whether they are the same one.
    is_one: bool,
    /// The last look at the mounts: its time, whether the root was read-only, and whether it had failed.
    mounts: Option<(u64, bool, bool)>,
}

impl DiskMeter {
    pub(super) fn new(data: PathBuf) -> Self {
        let devices = fs::metadata(&data).ok().zip(fs::metadata("/").ok());
        let is_one = devices.is_some_and(|(data, root)| data.dev() == root.dev());
        Self { data, is_one, mounts: None }
    }

    pub(super) fn sample(&mut self, now_ms: u64) -> Disks {
        let is_read_only = |found: &StatVfs| found.f_flag.contains(StatVfsMountFlags::RDONLY);
        let data = statvfs(self.data.as_path()).ok();
        let mut disks = Disks {
            data: data.as_ref().and_then(Disk::of),
            is_data_read_only: data.as_ref().is_some_and(is_read_only),
            ..Disks::default()
        };
        if self.is_one {
            return disks;
        }
        let Ok(root) = statvfs("/") else { return disks };
        // Subvolumes and overlays have device numbers of their own, but share the space.
        let space = |found: &StatVfs| (found.f_blocks, found.f_bfree);
        self.is_one = data.as_ref().map(space) == Some(space(&root));
        if !self.is_one {
            disks.has_root_failed = self.has_root_failed(is_read_only(&root), now_ms);
            disks.root = Disk::of(&root).filter(|_| disks.has_root_failed || !is_read_only(&root));
        }
        disks
    }

    fn has_root_failed(&mut self, is_read_only: bool, now_ms: u64) -> bool {
        if let Some((at_ms, was_read_only, has_failed)) = self.mounts
            && was_read_only == is_read_only
            && now_ms.saturating_sub(at_ms) < MOUNTS_EVERY_MS
        {
            return has_failed;
        }
        let has_failed = shows_failed_root(&mount_table::read().unwrap_or_default());
        self.mounts = Some((now_ms, is_read_only, has_failed));
        has_failed
    }
}

/// After an error the kernel makes the file system read-only, and leaves its mount writable. A root that is mounted
/// read-only on purpose has that option on the mount too.
fn shows_failed_root(mounts: &[Mount]) -> bool {
    mounts.iter().rfind(|mount| mount.path.as_os_str() == "/").is_some_and(|root| {
        !root.flags.contains(nix::mount::MsFlags::MS_RDONLY)
            && root.options.split(',').any(|option| matches!(option, "ro" | "emergency_ro"))
            && !IMAGES.contains(&root.kind.as_str())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_blocks_are_neither_used_nor_available() {
        let folder = tempfile::tempdir().unwrap();
        let mut found = statvfs(folder.path()).unwrap();
        (found.f_frsize, found.f_blocks, found.f_bfree, found.f_bavail) = (4_096, 1_000, 140, 90);
        (found.f_files, found.f_ffree) = (300, 299);
        let expected = v1::DiskUsage {
            used_kib: 3_440,
            available_kib: 360,
            percent: 91,
            inodes_percent: Some(1),
        };
        assert_eq!(Disk::of(&found).unwrap().to_proto(), expected);
        (found.f_files, found.f_ffree) = (0, 0);
        assert_eq!(Disk::of(&found).unwrap().inodes_percent, None);
        (found.f_blocks, found.f_bfree, found.f_bavail) = (0, 0, 0);
        assert_eq!(Disk::of(&found), None);
    }

    #[test]
    fn only_a_root_that_the_kernel_made_read_only_has_failed() {
        for (mount, system, has_failed) in [
            ("rw,relatime", "ext4 /dev/sda1 rw,errors=remount-ro", false),
            ("rw,relatime", "ext4 /dev/sda1 ro,errors=remount-ro", true),
            ("rw,relatime", "ext4 /dev/sda1 rw,errors=remount-ro,emergency_ro", true),
            ("ro,relatime", "ext4 /dev/sda1 ro", false),
            ("ro,relatime", "btrfs /dev/sda1 rw", false),
            ("rw,relatime", "squashfs /dev/root ro", false),
        ] {
            let other = "30 21 8:2 / /boot rw - ext4 /dev/sda2 ro";
            let mounts = format!("21 1 8:1 / / {mount} shared:1 - {system}\n{other}\n");
            assert_eq!(shows_failed_root(&mount_table::parse(&mounts)), has_failed, "{mounts}");
        }
    }
}
