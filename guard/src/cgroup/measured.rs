//! Gives a job groups that count, or have a default limit. A job also runs without them.

use std::fs;
use std::path::PathBuf;

use super::{Cgroups, Controller, JobCgroup, make, remove_dirs};
use crate::spec::{DriverKind, JobLimits, JobSpec};
use crate::state::Isolation;

impl Cgroups {
    /// Creates all groups of a job: those for `limits`, and those that count.
    pub(crate) fn for_job(
        &self,
        spec: &JobSpec,
        name: &str,
        limits: &JobLimits,
        isolation: &mut Isolation,
    ) -> JobCgroup {
        let given = spec.process.container.given_pids_limit();
        let pids_max = u32::try_from(given).ok().filter(|max| *max > 0).or(limits.pids_max);
        let limits = JobLimits { pids_max, ..limits.clone() };
        let mut group = self.create(&spec.cgroup, name, &limits, isolation);
        let has_default = given == 0 && pids_max.is_none() && spec.driver != DriverKind::Wasm;
        if has_default && !spec.cgroup.is_empty() {
            isolation.pids_limited = self.limit_processes(&spec.cgroup, name, &mut group);
        }
        // Tasks are not measured. They may run every minute, and the kernel frees a group of memory only slowly.
        if !spec.is_task() && !spec.cgroup.is_empty() {
            self.measure(&spec.cgroup, name, &mut group);
        }
        group
    }

    /// Gives the jobs below `parent` a tenth of the usual share of processors and disks, where the kernel has such weights.
    pub fn lower_weight(&self, parent: &str) {
        for base in self.bases() {
            for (file, weight) in [("cpu.weight", "10"), ("cpu.shares", "102"), ("io.weight", "10")]
            {
                drop(fs::write(base.join(parent).join(file), weight));
            }
        }
    }

    /// Adds the groups that count a job's memory and processor time, where this host allows them.
    fn measure(&self, parent: &str, name: &str, group: &mut JobCgroup) {
        for controller in [Controller::Memory, Controller::CpuAccounting] {
            self.add_optional(controller, parent, name, group);
        }
    }

    /// Adds a group without which the job runs too. Returns its folder.
    pub(super) fn add_optional(
        &self,
        controller: Controller,
        parent: &str,
        name: &str,
        group: &mut JobCgroup,
    ) -> Option<PathBuf> {
        let (version, root) = self.roots.get(&controller)?;
        // A group that has the job's limits counts too.
        let has_limits = group.dirs.contains(&root.join(parent).join(name));
        if !has_limits && self.would_lift_limit(controller) {
            return None;
        }
        let base = self.counting_base(controller).filter(|_| !has_limits);
        let above = base.unwrap_or(root).join(parent);
        let Ok(dir) = make(controller, *version, &above, name) else {
            if !group.dirs.contains(&above.join(name)) {
                remove_dirs(&above.join(name));
            }
            return None;
        };
        if controller == Controller::Memory {
            group.memory = Some((*version, dir.clone()));
        }
        if !group.dirs.contains(&dir) {
            group.home.extend(self.home(controller));
            group.measured.push(dir.clone());
            group.dirs.push(dir.clone());
        }
        Some(dir)
    }
}

impl JobCgroup {
    /// Paths of `cgroup.procs` of the groups that only count.
    pub(crate) fn measured_files(&self) -> Vec<PathBuf> {
        self.measured.iter().map(|dir| dir.join("cgroup.procs")).collect()
    }
}

/// Moves this process into groups that only count. If the kernel refuses, the agent sums up the job's processes.
pub(crate) fn join_measured(files: &[PathBuf]) {
    for file in files {
        drop(fs::write(file, "0"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{cgroup::tests::mounted, mount_table::parse};

    fn group_of(mounts: &str, limits: &JobLimits) -> (JobCgroup, Isolation) {
        let cgroups = Cgroups::from_mounts(parse(mounts), |_| "memory".to_owned());
        let mut isolation = Isolation::default();
        let mut group = cgroups.create("muster", "job", limits, &mut isolation);
        cgroups.measure("muster", "job", &mut group);
        (group, isolation)
    }

    #[test]
    fn only_groups_with_a_limit_have_to_be_joined() {
        let root = tempfile::tempdir().unwrap();
        let procs = |name: &str| root.path().join(name).join("muster/job/cgroup.procs");
        let mount = |name: &str| {
            format!("2 1 0:1 / {}/{name} rw - cgroup none {name}\n", root.path().display())
        };
        let mounts = ["cpu", "cpuacct", "memory"].map(mount).concat();
        let (group, isolation) = group_of(&mounts, &JobLimits::default());
        assert_eq!(group.measured_files(), [procs("memory"), procs("cpuacct")]);
        assert!(group.procs_files().is_empty() && isolation == Isolation::default());
        let limits = JobLimits { memory_bytes: Some(1 << 20), ..JobLimits::default() };
        let (group, _) = group_of(&mounts, &limits);
        assert_eq!(group.procs_files(), [procs("memory")]);
        assert_eq!(group.measured_files(), [procs("cpuacct")]);
    }

    #[test]
    fn counting_lifts_no_limit_of_the_agent() {
        let root = tempfile::tempdir().unwrap();
        let unit = root.path().join("system.slice/agent.service");
        fs::create_dir_all(&unit).unwrap();
        let counted = |kind: &str, own: &str| {
            let cgroups = mounted(root.path(), kind, "memory")
                .with_homes(&format!("{own}:/system.slice/agent.service\n"));
            let mut group = JobCgroup::default();
            cgroups.measure("muster", "job", &mut group);
            group.measured
        };
        assert_eq!(counted("cgroup", "4:memory"), [unit.join("muster/job")]);
        fs::write(unit.join("memory.max"), "max\n").unwrap();
        assert_eq!(counted("cgroup2", "0:"), [root.path().join("muster/job")]);
        fs::write(root.path().join("system.slice/cpu.max"), "50000 100000\n").unwrap();
        assert_eq!(counted("cgroup2", "0:"), Vec::<PathBuf>::new());
    }

    #[test]
    fn refused_controller_is_not_a_shortfall_and_leaves_the_processor_time() {
        let root = tempfile::tempdir().unwrap();
        // The file cannot be written, as in a container whose root group has processes.
        fs::create_dir(root.path().join("cgroup.subtree_control")).unwrap();
        let mounts = format!("2 1 0:1 / {} rw - cgroup2 none rw", root.path().display());
        let (group, isolation) = group_of(&mounts, &JobLimits::default());
        assert_eq!((&group.memory, isolation), (&None, Isolation::default()));
        assert_eq!(group.measured_files(), [root.path().join("muster/job/cgroup.procs")]);
        group.remove();
        assert!(!root.path().join("muster").exists());
    }
}
