//! Watches the further file systems that jobs write to: host paths, and disks for volumes.
//!
//! It has a thread of its own, because a network share may hang. Jobs that are down count too: a full disk may be the reason.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};

use guard::files::{SPEC, boottime_ms, read_json};
use rustix::fs::{StatVfsMountFlags, statvfs};

use super::disks::Disk;
use super::{Shared, lock};
use crate::config::{AgentConfig, ProblemsConfig};
use crate::driver::JobSpec;
use crate::host::naming::JOBS;

/// The paths are listed once for this many samples.
const LIST_EVERY: usize = 6;

/// Starts the thread. It measures once for each message, and ends with the channel.
pub(super) fn watch(config: &AgentConfig, shared: Arc<Mutex<Shared>>) -> SyncSender<()> {
    let (wake, woken) = sync_channel::<()>(1);
    let (data, rules) = (config.data.clone(), config.problems);
    let work = move || {
        let (mut paths, mut disks) = (BTreeSet::new(), FullDisks::default());
        for (round, ()) in woken.iter().enumerate() {
            if round.is_multiple_of(LIST_EVERY) {
                paths = written_paths(&data);
            }
            let full = disks.judge(measure(&data, &paths), rules, boottime_ms());
            let mut shared = lock(&shared);
            if shared.full_paths != full {
                shared.full_paths = full;
                shared.new_problems.notify_one();
            }
        }
    };
    if let Err(error) = std::thread::Builder::new().name("job-disks".to_owned()).spawn(work) {
        tracing::warn!(%error, "could not start to watch the disks of jobs");
    }
    wake
}

/// The folders that jobs may write to, and the mount points below them.
fn written_paths(data: &Path) -> BTreeSet<PathBuf> {
    let mut tops = vec![data.join("data"), data.join(JOBS)];
    for entry in fs::read_dir(data.join(JOBS)).into_iter().flatten().flatten() {
        let Ok(spec) = read_json::<JobSpec>(&entry.path().join(SPEC)) else { continue };
        let written = spec.process.volumes.iter().filter(|volume| !volume.read_only);
        tops.extend(written.map(|volume| PathBuf::from(volume.host_path.as_str())));
        tops.push(spec.data_dir);
    }
    // This also drops the empty host paths of other volumes.
    let mut paths: BTreeSet<PathBuf> =
        tops.iter().filter_map(|top| fs::canonicalize(top).ok()).collect();
    for mount in guard::mount_table::read().unwrap_or_default() {
        let holds_data = !matches!(mount.kind.as_str(), "autofs" | "overlay");
        if holds_data && mount.path.ancestors().any(|above| paths.contains(above)) {
            paths.insert(mount.path);
        }
    }
    paths.retain(|path| !path.starts_with("/sys") && !path.starts_with("/proc"));
    paths
}

/// The used share of space or inodes, for one path of each writable file system. The sampler has the root and `data`.
fn measure(data: &Path, paths: &BTreeSet<PathBuf>) -> Vec<(PathBuf, u32)> {
    let mut devices = BTreeSet::new();
    let mut share = |path: &Path| -> Option<u32> {
        devices.insert(fs::metadata(path).ok()?.dev()).then_some(())?;
        let found = statvfs(path).ok()?;
        let disk =
            Disk::of(&found).filter(|_| !found.f_flag.contains(StatVfsMountFlags::RDONLY))?;
        Some(disk.percent().max(disk.inodes_percent.unwrap_or(0)))
    };
    share(Path::new("/"));
    share(data);
    paths.iter().filter_map(|path| Some((path.clone(), share(path.as_path())?))).collect()
}

/// For each path above the threshold, the time from which it is a problem. `None` before the first sample, which counts at
/// once, so that a restart of the agent resolves no problem.
#[derive(Default)]
struct FullDisks(Option<BTreeMap<PathBuf, u64>>);

impl FullDisks {
    fn judge(
        &mut self,
        shares: Vec<(PathBuf, u32)>,
        rules: ProblemsConfig,
        now_ms: u64,
    ) -> Vec<PathBuf> {
        let wait_ms = if self.0.is_some() { rules.disk_full_for_ms } else { 0 };
        let (before, limit) = (self.0.take().unwrap_or_default(), rules.disk_full_percent);
        let (mut above, mut full) = (BTreeMap::new(), Vec::new());
        for (path, percent) in shares {
            let known = before.get(&path).copied();
            let lasts = known.is_some_and(|from_ms| from_ms <= now_ms)
                && percent + rules.disk_full_margin_percent > limit;
            if limit > 0 && (percent >= limit || lasts) {
                let from_ms = known.unwrap_or(now_ms.saturating_add(wait_ms));
                full.extend((from_ms <= now_ms).then(|| path.clone()));
                above.insert(path, from_ms);
            }
        }
        self.0 = Some(above);
        full
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_of_a_job_is_a_problem_after_a_while_and_until_it_has_room() {
        let mut disks = FullDisks::default();
        for (minute, percent, problems) in
            [(0, 95, 1), (1, 86, 1), (2, 85, 0), (3, 90, 0), (7, 100, 0), (8, 100, 1)]
        {
            let shares = vec![(PathBuf::from("/media"), percent)];
            let full = disks.judge(shares, ProblemsConfig::default(), minute * 60_000);
            assert_eq!(full.len(), problems, "minute {minute}");
        }
    }
}
