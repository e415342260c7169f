//! The default limit of processes, which leaves enough of them for the other jobs of the host.

use std::fs;
use std::path::Path;

use super::{Cgroups, Controller, JobCgroup};

/// systemd's `DefaultTasksMax`, which Docker's containers get.
const SHARE_PERCENT: u64 = 15;

impl Cgroups {
    /// Sets the default limit, where this host allows a group that counts. Returns whether it does.
    pub(super) fn limit_processes(&self, parent: &str, name: &str, group: &mut JobCgroup) -> bool {
        let Some((_, root)) = self.roots.get(&Controller::Pids) else { return false };
        // The root has a limit if the agent runs in a container.
        let (kernel, own) = (Path::new("/proc/sys/kernel"), root.join("pids.max"));
        let files = [kernel.join("pid_max"), kernel.join("threads-max"), own];
        let texts = files.iter().filter_map(|file| fs::read_to_string(file).ok());
        let all = texts.filter_map(|text| text.trim().parse::<u64>().ok()).min();
        let limit = all.unwrap_or(32_768) * SHARE_PERCENT / 100;
        self.add_optional(Controller::Pids, parent, name, group)
            .is_some_and(|dir| fs::write(dir.join("pids.max"), limit.to_string()).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroup::tests::mounted;

    #[test]
    fn default_is_a_share_of_the_lowest_limit() {
        for kind in ["cgroup", "cgroup2"] {
            let root = tempfile::tempdir().unwrap();
            fs::write(root.path().join("pids.max"), "1000\n").unwrap();
            let cgroups = mounted(root.path(), kind, "pids");
            let (mut group, dir) = (JobCgroup::default(), root.path().join("muster/job"));
            assert!(cgroups.limit_processes("muster", "job", &mut group));
            assert_eq!(fs::read_to_string(dir.join("pids.max")).unwrap(), "150");
            assert_eq!(group.measured_files(), [dir.join("cgroup.procs")]);
        }
    }
}
