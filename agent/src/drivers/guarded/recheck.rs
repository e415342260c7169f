//! Notices that the host has changed in favour of a job that has failed.
//!
//! If the driver has rejected a start, it repeats its checks. It cannot know why a program has failed, so it also
//! compares the host's [`Assets`] with those of the last look. Neither writes to the disk while nothing changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, MutexGuard};

use rustix::fs::{StatVfs, StatVfsMountFlags, statvfs};

use super::{GuardedDriver, blocking};
use crate::driver::{DriverError, JobId, JobSpec, Recheck};
use crate::host::mounts::{check_mounts, folders_of};

/// Free space that passes one of these sizes is news, in MiB.
const ROOM_MIB: [u64; 3] = [1, 16, 128];
const FREE_INODES_MIN: u64 = 64;
/// These change when a device is plugged in, or a program or library is installed.
const CHANGING: [&str; 4] = ["/dev", "/usr/bin", "/usr/local/bin", "/etc/ld.so.cache"];
/// These say whether the kernel allows containers.
const KERNEL_SETTINGS: [&str; 4] = [
    "/proc/filesystems",
    "/proc/sys/user/max_user_namespaces",
    "/proc/sys/kernel/unprivileged_userns_clone",
    "/proc/sys/kernel/apparmor_restrict_unprivileged_userns",
];

/// Things that the host has and a job may need. Only a new one matters.
pub(super) type Assets = BTreeSet<String>;

/// The last attempt to start a job.
#[derive(Clone, Default)]
pub(super) struct Attempt {
    spec: Option<Arc<JobSpec>>,
    is_rejected: bool,
    assets: Assets,
}

impl GuardedDriver {
    pub(super) fn attempts(&self) -> MutexGuard<'_, BTreeMap<JobId, Attempt>> {
        storage::lock(&self.attempts)
    }

    /// Begins an attempt. Fails if the job's folders must not be touched.
    pub(super) async fn admit(&self, job: &JobId, spec: &JobSpec) -> Result<(), DriverError> {
        let spec = Arc::new(spec.clone());
        let assets = self.assets(Some(spec.clone())).await;
        let checked = self.check_driver_and_disks(spec.clone()).await;
        let attempt = Attempt { spec: Some(spec), is_rejected: checked.is_err(), assets };
        self.attempts().insert(job.clone(), attempt);
        checked
    }

    pub(super) fn note_rejected(&self, job: &JobId) {
        self.attempts().entry(job.clone()).or_default().is_rejected = true;
    }

    pub(super) async fn check_driver_and_disks(
        &self,
        spec: Arc<JobSpec>,
    ) -> Result<(), DriverError> {
        self.check(&spec)?;
        let root = self.config.root.clone();
        blocking("check the disks", move || Ok(check_mounts(&root, &spec))).await?
    }

    pub(super) async fn assets(&self, spec: Option<Arc<JobSpec>>) -> Assets {
        let root = self.config.root.clone();
        let read = move || {
            let mut folders = spec.as_deref().map(folders_of).unwrap_or_default();
            folders.push(root);
            Ok(read_assets(&folders))
        };
        blocking("look at the host", read).await.unwrap_or_default()
    }

    pub(super) async fn look_again(&self, jobs: Vec<JobId>) -> Recheck {
        let has_new_drivers = self.detect_again(!jobs.is_empty()).await;
        self.attempts().retain(|job, _| jobs.contains(job) || self.dir(job).exists());
        let mut due = Vec::new();
        for job in jobs {
            // Everything is new to a job that has failed under an earlier agent.
            let before = self.attempts().get(&job).cloned().unwrap_or_default();
            if before.is_rejected
                && let Some(spec) = &before.spec
                && (self.check_driver_and_disks(spec.clone()).await.is_err()
                    || self.check_host(spec).await.is_err())
            {
                continue;
            }
            let assets = self.assets(before.spec.clone()).await;
            if before.is_rejected || !assets.is_subset(&before.assets) {
                due.push(job.clone());
            }
            let mut attempts = self.attempts();
            let attempt = attempts.entry(job).or_default();
            attempt.is_rejected &= !before.is_rejected;
            attempt.assets = assets;
        }
        Recheck { due, has_new_drivers, has_all_drivers: self.detected().is_complete() }
    }
}

fn read_assets(folders: &[PathBuf]) -> Assets {
    let mut assets: Assets = folders.iter().flat_map(|folder| room(folder)).collect();
    let devices = folders
        .iter()
        .map(PathBuf::as_path)
        .filter(|path| path.starts_with("/dev") && !path.starts_with("/dev/shm") && path.is_dir());
    for path in CHANGING.iter().map(Path::new).chain(devices) {
        let changed = fs::metadata(path).and_then(|found| found.modified()).ok();
        assets.insert(format!("{} {changed:?}", path.display()));
    }
    for path in KERNEL_SETTINGS {
        assets.insert(format!("{path} {}", fs::read_to_string(path).unwrap_or_default()));
    }
    let cards = nix::ifaddrs::getifaddrs().into_iter().flatten();
    // A lasting address comes and goes with each start of a failing job.
    let cards = cards.filter(|card| card.interface_name != guard::network::lasting::LABEL);
    for address in cards.filter_map(|card| card.address) {
        assets.extend(address.as_sockaddr_in().map(|own| own.ip().to_string()));
        // Each virtual card brings a link-local address.
        let ipv6 = address.as_sockaddr_in6().map(|own| own.ip());
        assets.extend(ipv6.filter(|ip| !ip.is_unicast_link_local()).map(|ip| ip.to_string()));
    }
    assets
}

/// The sizes that fit into a folder, for users and for root.
fn room(folder: &Path) -> Vec<String> {
    let disk = folder.ancestors().find_map(|above| statvfs(above).ok());
    disk.map(|disk| room_on(&disk, folder)).unwrap_or_default()
}

fn room_on(disk: &StatVfs, folder: &Path) -> Vec<String> {
    let lacks_inodes = disk.f_files > 0 && disk.f_favail < FREE_INODES_MIN;
    if lacks_inodes || disk.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return Vec::new();
    }
    let mut sizes = Vec::new();
    for (who, blocks) in [("users", disk.f_bavail), ("root", disk.f_bfree)] {
        let free_mib = blocks.saturating_mul(disk.f_frsize) >> 20;
        let fitting = ROOM_MIB.into_iter().filter(|size| *size <= free_mib);
        sizes.extend(fitting.map(|size| format!("{} {who} {size}", folder.display())));
    }
    sizes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_room_is_news() {
        let with = |mib: u64, inodes: u64| -> Assets {
            let mut disk = statvfs("/").unwrap();
            (disk.f_frsize, disk.f_bavail, disk.f_bfree) = (1 << 20, mib, mib);
            (disk.f_files, disk.f_favail, disk.f_flag) = (999, inodes, StatVfsMountFlags::empty());
            room_on(&disk, Path::new("/")).into_iter().collect()
        };
        assert!(!with(20, 99).is_subset(&with(0, 99)));
        assert!(!with(500, 99).is_subset(&with(500, 0)));
        assert!(with(900, 99).is_subset(&with(500, 99)));
        assert!(with(0, 99).is_subset(&with(500, 99)));
    }
}
