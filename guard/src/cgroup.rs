//! Control groups, version 1 or 2: limits a job's processes, and counts what they use and kills for lack of memory.
//!
//! Each controller comes from the unified hierarchy if that offers it, otherwise from its own
//! version 1 hierarchy. Hybrid machines work too. If the kernel or missing rights prevent a limit,
//! a shortfall reports it.

mod abandoned;
mod counters;
mod enclosing;
mod hits;
mod measured;
mod processes;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

pub use self::counters::JobCounters;
pub(crate) use self::hits::LimitHits;
pub(crate) use self::measured::join_measured;
use crate::mount_table::{self, Mount};
use crate::spec::JobLimits;
use crate::state::Isolation;

/// A resource that a control group can limit or count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Controller {
    /// Memory. Also counts processes that were killed for lack of it.
    Memory,
    /// Processor time.
    Cpu,
    /// Number of processes and threads.
    Pids,
    /// Counts processor time. In version 2 every group does that without a controller.
    CpuAccounting,
}

impl Controller {
    const ALL: [Self; 4] = [Self::Memory, Self::Cpu, Self::Pids, Self::CpuAccounting];

    fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Cpu => "cpu",
            Self::Pids => "pids",
            Self::CpuAccounting => "cpuacct",
        }
    }
}

/// The version of a controller's hierarchy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CgroupVersion {
    /// A hierarchy per controller.
    V1,
    /// The unified hierarchy.
    V2,
}

/// Mount point of each controller on this host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cgroups {
    roots: BTreeMap<Controller, (CgroupVersion, PathBuf)>,
    /// This process's own group in each hierarchy.
    homes: BTreeMap<Controller, PathBuf>,
}

impl Cgroups {
    /// Reads this host's mounts.
    pub fn detect() -> Self {
        let found = Self::from_mounts(mount_table::read().unwrap_or_default(), |root| {
            fs::read_to_string(root.join("cgroup.controllers")).unwrap_or_default()
        });
        found.with_homes(&fs::read_to_string("/proc/self/cgroup").unwrap_or_default())
    }

    /// `offered` reads `cgroup.controllers` of a unified hierarchy.
    fn from_mounts(mounts: Vec<Mount>, offered: impl Fn(&Path) -> String) -> Self {
        let mut roots = BTreeMap::new();
        for Mount { path, kind, options, .. } in mounts {
            for controller in Controller::ALL {
                let is_accounting = controller == Controller::CpuAccounting;
                let here = match kind.as_str() {
                    "cgroup2" if is_accounting => true,
                    "cgroup2" => offered(&path).split_whitespace().any(|c| c == controller.name()),
                    "cgroup" => options.split(',').any(|option| option == controller.name()),
                    _ => false,
                };
                let version = if kind == "cgroup2" { CgroupVersion::V2 } else { CgroupVersion::V1 };
                // A hybrid host counts in version 1, so that jobs stay in their unit's unified group.
                let preferred = if is_accounting { CgroupVersion::V1 } else { CgroupVersion::V2 };
                if here && (version == preferred || !roots.contains_key(&controller)) {
                    roots.insert(controller, (version, path.clone()));
                }
            }
        }
        Self { roots, homes: BTreeMap::new() }
    }

    /// The version that offers a controller, if any.
    pub fn version(&self, controller: Controller) -> Option<CgroupVersion> {
        self.roots.get(&controller).map(|(version, _)| *version)
    }

    /// Creates a job's group with its limits below `parent`. Records in `isolation` which limits
    /// are enforced and which are not.
    /// Replaces a group from an earlier run, because its counters would be wrong.
    pub(crate) fn create(
        &self,
        parent: &str,
        name: &str,
        limits: &JobLimits,
        isolation: &mut Isolation,
    ) -> JobCgroup {
        self.remove(parent, name);
        let mut group = JobCgroup::default();
        for controller in Controller::ALL {
            let wanted = match controller {
                Controller::Memory => limits.memory_bytes.is_some(),
                Controller::Cpu => limits.cpu_millis.is_some(),
                Controller::Pids => limits.pids_max.is_some(),
                Controller::CpuAccounting => false,
            };
            if !wanted {
                continue;
            }
            let made = match self.roots.get(&controller) {
                None => Err(io::Error::new(
                    io::ErrorKind::NotFound,
                    "the kernel does not offer this controller",
                )),
                Some((version, root)) => make(controller, *version, &root.join(parent), name)
                    .and_then(|dir| match limit(controller, *version, &dir, limits) {
                        Ok(()) => Ok((*version, dir)),
                        Err(error) => {
                            if !group.dirs.contains(&dir) {
                                remove_dirs(&dir);
                            }
                            Err(error)
                        }
                    }),
            };
            match made {
                Ok((version, dir)) => {
                    match controller {
                        Controller::Memory => {
                            group.memory = Some((version, dir.clone()));
                            isolation.memory_limited = true;
                            isolation.shortfalls.extend(may_swap(version, &dir));
                        }
                        Controller::Cpu => isolation.cpu_limited = true,
                        Controller::Pids => isolation.pids_limited = true,
                        Controller::CpuAccounting => {}
                    }
                    if !group.dirs.contains(&dir) {
                        group.home.extend(self.home(controller));
                        group.dirs.push(dir);
                    }
                }
                Err(error) => isolation
                    .shortfalls
                    .push(format!("the {} limit is not enforced: {error}", controller.name())),
            }
        }
        group
    }

    /// Path of `cgroup.procs` of this process's own group, in a controller's hierarchy.
    fn home(&self, controller: Controller) -> Option<PathBuf> {
        Some(self.homes.get(&controller)?.join("cgroup.procs"))
    }

    /// Kills the processes in a job's group and removes it. Does nothing if there is none.
    pub fn remove(&self, parent: &str, name: &str) {
        let dirs = self.bases().map(|base| base.join(parent).join(name)).collect();
        JobCgroup { dirs, ..JobCgroup::default() }.remove();
    }

    /// Removes the empty groups below `parent` that killed processes left, except those with a name
    /// in use.
    pub fn remove_unused(&self, parent: &str, is_used: impl Fn(&str) -> bool) {
        for base in self.bases() {
            for group in fs::read_dir(base.join(parent)).into_iter().flatten().flatten() {
                let is_group = group.file_type().is_ok_and(|kind| kind.is_dir());
                if is_group && !is_used(&group.file_name().to_string_lossy()) {
                    remove_dirs(&group.path());
                }
            }
        }
    }
}

/// Removes a group, and its parent after the last group. Fails for groups with processes.
fn remove_dirs(dir: &Path) {
    drop(fs::remove_dir(dir));
    if let Some(parent) = dir.parent() {
        drop(fs::remove_dir(parent));
    }
}

/// The last job removes the common parent group, perhaps just before the next job needs it.
const MAKE_ATTEMPTS_MAX: usize = 10;

/// Creates a group below `above` in which the controller works.
fn make(
    controller: Controller,
    version: CgroupVersion,
    above: &Path,
    name: &str,
) -> io::Result<PathBuf> {
    let mut attempt = 1;
    loop {
        match make_once(controller, version, above, name) {
            Err(error)
                if error.kind() == io::ErrorKind::NotFound && attempt < MAKE_ATTEMPTS_MAX =>
            {
                attempt += 1;
            }
            outcome => return outcome,
        }
    }
}

fn make_once(
    controller: Controller,
    version: CgroupVersion,
    above: &Path,
    name: &str,
) -> io::Result<PathBuf> {
    fs::create_dir_all(above)?;
    if version == CgroupVersion::V2 && controller != Controller::CpuAccounting {
        for dir in above.parent().into_iter().chain([above]) {
            fs::write(dir.join("cgroup.subtree_control"), format!("+{}", controller.name()))?;
        }
    }
    let dir = above.join(name);
    match fs::create_dir(&dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        Ok(()) | Err(_) => Ok(dir),
    }
}

/// The shortfall of a group whose processes go on in the host's swap when they reach their limit.
fn may_swap(version: CgroupVersion, dir: &Path) -> Option<String> {
    let has_swap = || fs::read_to_string("/proc/swaps").is_ok_and(|all| all.lines().count() > 1);
    (version == CgroupVersion::V2 && !dir.join("memory.swap.max").exists() && has_swap())
        .then(|| "the memory limit does not cover swap: boot with swapaccount=1".to_owned())
}

const CPU_PERIOD_US: u64 = 100_000;

fn limit(
    controller: Controller,
    version: CgroupVersion,
    dir: &Path,
    limits: &JobLimits,
) -> io::Result<()> {
    let memory = limits.memory_bytes.unwrap_or(u64::MAX);
    // The kernel rejects quotas below 1 ms.
    let quota = (u64::from(limits.cpu_millis.unwrap_or(0)) * CPU_PERIOD_US / 1_000).max(1_000);
    match (controller, version) {
        (Controller::Memory, CgroupVersion::V2) => {
            fs::write(dir.join("memory.max"), memory.to_string())?;
            // Kernels without swap accounting lack this file, which `may_swap` finds.
            drop(fs::write(dir.join("memory.swap.max"), "0"));
            Ok(())
        }
        (Controller::Memory, CgroupVersion::V1) => {
            fs::write(dir.join("memory.limit_in_bytes"), memory.to_string())?;
            if fs::write(dir.join("memory.memsw.limit_in_bytes"), memory.to_string()).is_err() {
                // Ubuntu 20.04 boots without swap accounting. This keeps a job at its limit out of the swap.
                drop(fs::write(dir.join("memory.swappiness"), "0"));
            }
            Ok(())
        }
        (Controller::Cpu, CgroupVersion::V2) => {
            fs::write(dir.join("cpu.max"), format!("{quota} {CPU_PERIOD_US}"))
        }
        (Controller::Cpu, CgroupVersion::V1) => {
            fs::write(dir.join("cpu.cfs_period_us"), CPU_PERIOD_US.to_string())?;
            fs::write(dir.join("cpu.cfs_quota_us"), quota.to_string())
        }
        (Controller::Pids, CgroupVersion::V1 | CgroupVersion::V2) => {
            fs::write(dir.join("pids.max"), limits.pids_max.unwrap_or(u32::MAX).to_string())
        }
        (Controller::CpuAccounting, _) => Ok(()),
    }
}

/// A job's control group: one directory per hierarchy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct JobCgroup {
    dirs: Vec<PathBuf>,
    /// Those among them that only count.
    measured: Vec<PathBuf>,
    /// Paths of `cgroup.procs` of this process's own group, in the same hierarchies.
    home: Vec<PathBuf>,
    memory: Option<(CgroupVersion, PathBuf)>,
}

impl JobCgroup {
    /// Its directory in each hierarchy.
    pub(crate) fn dirs(&self) -> &[PathBuf] {
        &self.dirs
    }

    /// A process gets the limits by writing its id to these files.
    pub(crate) fn procs_files(&self) -> Vec<PathBuf> {
        let limiting = self.dirs.iter().filter(|dir| !self.measured.contains(dir));
        limiting.map(|dir| dir.join("cgroup.procs")).collect()
    }

    /// A process returns to its original group by writing its id to these files.
    pub(crate) fn home_files(&self) -> Vec<PathBuf> {
        self.home.clone()
    }

    /// Kills all processes in the group. Repeats this for processes that appear meanwhile, at most
    /// `KILL_ROUNDS_MAX` times.
    pub(crate) fn kill(&self) {
        for dir in &self.dirs {
            if fs::write(dir.join("cgroup.kill"), "1").is_ok() {
                continue;
            }
            for _ in 0..KILL_ROUNDS_MAX {
                let pids = pids(&fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default());
                if pids.is_empty() {
                    break;
                }
                for pid in pids {
                    // Fails if the process has already ended.
                    let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
                }
            }
        }
    }

    /// Removes the group if it is empty, and its parent after the last group.
    pub(crate) fn remove_empty(&self) {
        self.dirs.iter().for_each(|dir| remove_dirs(dir));
    }

    /// Kills the remaining processes and removes the group, and its parent after the last group.
    pub(crate) fn remove(&self) {
        for dir in &self.dirs {
            for _ in 0..KILL_ROUNDS_MAX {
                match fs::remove_dir(dir) {
                    Err(error) if error.kind() == io::ErrorKind::ResourceBusy => self.kill(),
                    Ok(()) | Err(_) => break,
                }
            }
        }
        self.remove_empty();
    }
}

const KILL_ROUNDS_MAX: usize = 1_000;

/// Parses the number behind `prefix` in `memory.events`, `memory.oom_control` or `memory.failcnt`.
fn count(text: &str, prefix: &str) -> u64 {
    text.lines().find_map(|line| line.strip_prefix(prefix)?.trim().parse().ok()).unwrap_or(0)
}

fn pids(text: &str) -> Vec<i32> {
    text.lines().filter_map(|line| line.trim().parse().ok()).filter(|pid| *pid > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::enclosing::own_path;
    use super::*;
    use crate::mount_table::parse;

    const HYBRID: &str = "\
2 1 0:1 / /sys/fs/cgroup rw - tmpfs none relatime,mode=755
2 1 0:1 / /sys/fs/cgroup/cpu rw - cgroup none relatime,cpu
2 1 0:1 / /sys/fs/cgroup/cpuset rw - cgroup none relatime,cpuset
2 1 0:1 / /sys/fs/cgroup/memory rw - cgroup none relatime,memory
2 1 0:1 / /sys/fs/cgroup/unified rw - cgroup2 none relatime
";

    /// One hierarchy with these controllers.
    pub(super) fn mounted(root: &Path, kind: &str, controllers: &str) -> Cgroups {
        let (root, options) = (root.display(), controllers.replace(' ', ","));
        let table = format!("2 1 0:1 / {root} rw - {kind} none rw,{options}");
        Cgroups::from_mounts(parse(table), |_| controllers.to_owned())
    }

    #[test]
    fn hybrid_host_finds_each_controller() {
        let cgroups = Cgroups::from_mounts(parse(HYBRID), |_| "hugetlb pids".to_owned());
        assert_eq!(cgroups.version(Controller::Memory), Some(CgroupVersion::V1));
        assert_eq!(cgroups.version(Controller::Cpu), Some(CgroupVersion::V1));
        assert_eq!(cgroups.version(Controller::Pids), Some(CgroupVersion::V2));
        let unified = Cgroups::from_mounts(parse(HYBRID), |_| "cpu memory pids".to_owned());
        assert_eq!(unified.version(Controller::Memory), Some(CgroupVersion::V2));
    }

    #[test]
    fn unified_group_gets_limits_and_parents_delegate_controllers() {
        let root = tempfile::tempdir().unwrap();
        let controllers = "cpu memory pids";
        for dir in [root.path().to_owned(), root.path().join("muster")] {
            fs::create_dir_all(&dir).unwrap();
            fs::write(dir.join("cgroup.controllers"), controllers).unwrap();
        }
        let cgroups = mounted(root.path(), "cgroup2", controllers);
        let limits =
            JobLimits { memory_bytes: Some(1 << 20), cpu_millis: Some(250), pids_max: Some(16) };
        let mut isolation = Isolation::default();
        let group = cgroups.create("muster", "job", &limits, &mut isolation);
        assert!(isolation.shortfalls.is_empty(), "{isolation:?}");
        let read =
            |name: &str| fs::read_to_string(root.path().join("muster/job").join(name)).unwrap();
        assert_eq!(read("memory.max"), "1048576");
        assert_eq!(read("cpu.max"), "25000 100000");
        assert_eq!(read("pids.max"), "16");
        assert!(!root.path().join("muster/job/memory.oom.group").exists());
        assert_eq!(group.procs_files(), [root.path().join("muster/job/cgroup.procs")]);
        let events = |text: &str| {
            fs::write(root.path().join("muster/job/memory.events"), text).unwrap();
            group.oom_cause()
        };
        assert_eq!(events("oom 4\noom_kill 0\n"), None);
        assert_eq!(events("oom 4\noom_kill 3\n"), Some("it was over its memory limit"));
        assert_eq!(events("oom 0\noom_kill 3\n"), Some("the host was out of memory"));
    }

    #[test]
    fn memory_is_limited_without_the_optional_files() {
        let limits = JobLimits { memory_bytes: Some(1 << 20), ..JobLimits::default() };
        for (kind, missing, file, value) in [
            ("cgroup", "memory.memsw.limit_in_bytes", "memory.swappiness", "0"),
            ("cgroup2", "memory.swap.max", "memory.max", "1048576"),
        ] {
            let root = tempfile::tempdir().unwrap();
            let job = root.path().join("muster/job");
            // A folder in its place cannot be written either.
            fs::create_dir_all(job.join(missing)).unwrap();
            let mut isolation = Isolation::default();
            let cgroups = mounted(root.path(), kind, "memory");
            cgroups.create("muster", "job", &limits, &mut isolation);
            assert!(isolation.memory_limited && isolation.shortfalls.is_empty(), "{isolation:?}");
            assert_eq!(fs::read_to_string(job.join(file)).unwrap(), value);
        }
    }

    #[test]
    fn unenforced_limit_is_reported() {
        let limits = JobLimits { memory_bytes: Some(1), ..JobLimits::default() };
        let mut isolation = Isolation::default();
        Cgroups::default().create("muster", "job", &limits, &mut isolation);
        assert!(!isolation.memory_limited);
        assert_eq!(isolation.shortfalls.len(), 1, "{isolation:?}");
    }

    #[test]
    fn own_group_is_parsed_from_proc_self_cgroup() {
        let text = "4:memory:/a/b\n2:cpu,cpuacct:/c\n0::/d\n";
        assert_eq!(own_path(text, Some("memory")), Some("/a/b"));
        assert_eq!(own_path(text, Some("cpuacct")), Some("/c"));
        assert_eq!(own_path(text, None), Some("/d"));
        assert_eq!(own_path(text, Some("pids")), None);
    }

    #[test]
    fn counters_are_parsed_for_both_versions() {
        assert_eq!(count("oom_kill_disable 0\nunder_oom 0\noom_kill 2\n", "oom_kill "), 2);
        assert_eq!(count("max 9\noom 1\noom_kill 3\noom_group_kill 1\n", "oom "), 1);
        assert_eq!(count("17\n", ""), 17);
        assert_eq!(count("", "oom "), 0);
    }

    #[test]
    fn refused_limit_leaves_no_group() {
        let root = tempfile::tempdir().unwrap();
        let cgroups = mounted(root.path(), "cgroup", "memory");
        // The limit's file cannot be written, as on a kernel that refuses the value.
        let job = root.path().join("muster/job");
        fs::create_dir_all(job.join("memory.limit_in_bytes")).unwrap();
        let limits = JobLimits { memory_bytes: Some(1), ..JobLimits::default() };
        cgroups.create("muster", "job", &limits, &mut Isolation::default());
        fs::remove_dir(job.join("memory.limit_in_bytes")).unwrap();
        cgroups.remove_unused("muster", |name| name == "job");
        assert!(job.exists(), "it is in use");
        cgroups.remove_unused("muster", |_| false);
        assert!(!root.path().join("muster").exists());
    }
}
