//! Reads what the processes of a job's control group use, and whether the kernel has killed any.

use std::fs;
use std::path::PathBuf;

use super::{CgroupVersion, Cgroups, Controller, JobCgroup, count};

/// The places of a job's counters, with limits and without. The job need not have a group in either.
#[derive(Clone, Debug)]
pub struct JobCounters {
    cpu: Option<(CgroupVersion, [PathBuf; 2])>,
    memory: Option<(CgroupVersion, [PathBuf; 2])>,
}

impl Cgroups {
    /// The counters of the job `name` below `parent`.
    pub fn counters(&self, parent: &str, name: &str) -> JobCounters {
        let of = |controller: Controller| {
            let (version, root) = self.roots.get(&controller)?;
            let bases = [root, self.counting_base(controller)?];
            Some((*version, bases.map(|base| base.join(parent).join(name))))
        };
        JobCounters { cpu: of(Controller::CpuAccounting), memory: of(Controller::Memory) }
    }
}

impl JobCounters {
    /// Number of processes that were killed for lack of memory since the job's start.
    pub fn oom_kills(&self) -> u64 {
        self.memory.as_ref().map_or(0, |(version, dirs)| oom_kills(*version, dirs))
    }

    /// Processor time since the job's start, in µs. `None` without a group, or if no process has joined it.
    pub fn cpu_us(&self) -> Option<u64> {
        let used = match self.cpu.as_ref()? {
            (CgroupVersion::V1, dir) => count(&read(dir, "cpuacct.usage")?, "") / 1_000,
            (CgroupVersion::V2, dir) => count(&read(dir, "cpu.stat")?, "usage_usec "),
        };
        (used > 0).then_some(used)
    }

    /// Memory without inactive file cache, as `docker stats` counts it. `None` as above.
    pub fn memory_bytes(&self) -> Option<u64> {
        let (version, dir) = self.memory.as_ref()?;
        let (file, cache) = match version {
            CgroupVersion::V1 => ("memory.usage_in_bytes", "total_inactive_file "),
            CgroupVersion::V2 => ("memory.current", "inactive_file "),
        };
        let used = count(&read(dir, file)?, "");
        let cache = count(&read(dir, "memory.stat")?, cache);
        // The kernel updates the two at different times.
        (used > 0).then(|| if cache < used { used - cache } else { used })
    }
}

impl JobCgroup {
    pub(super) fn oom_kills(&self) -> u64 {
        self.memory
            .as_ref()
            .map_or(0, |(version, dir)| oom_kills(*version, std::slice::from_ref(dir)))
    }

    /// Why processes of the job were killed for lack of memory, if any were.
    pub(crate) fn oom_cause(&self) -> Option<&'static str> {
        let (version, dir) = self.memory.as_ref()?;
        let limit_hits = match version {
            CgroupVersion::V1 => "memory.failcnt",
            CgroupVersion::V2 => "memory.events",
        };
        let read = |file: &str| fs::read_to_string(dir.join(file)).unwrap_or_default();
        if self.oom_kills() == 0 {
            return None;
        }
        let prefix = if *version == CgroupVersion::V1 { "" } else { "oom " };
        // Version 1 counts no failure when the limit for memory and swap together is the one that was reached.
        let bytes = |file: &str| read(file).trim().parse::<u64>().ok();
        let peak = bytes("memory.max_usage_in_bytes").zip(bytes("memory.limit_in_bytes"));
        let was_full = peak.is_some_and(|(used, limit)| used >= limit - limit / 20);
        Some(if was_full || count(&read(limit_hits), prefix) > 0 {
            "it was over its memory limit"
        } else {
            "the host was out of memory"
        })
    }
}

fn oom_kills(version: CgroupVersion, dirs: &[PathBuf]) -> u64 {
    let file = if version == CgroupVersion::V1 { "memory.oom_control" } else { "memory.events" };
    read(dirs, file).map_or(0, |text| count(&text, "oom_kill "))
}

fn read(dirs: &[PathBuf], file: &str) -> Option<String> {
    dirs.iter().find_map(|dir| fs::read_to_string(dir.join(file)).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroup::tests::mounted;

    #[test]
    fn both_versions_count_memory_without_inactive_cache() {
        let v1 = [
            ("cpuacct.usage", "7000000\n"),
            ("memory.usage_in_bytes", "900\n"),
            ("memory.stat", "cache 700\ninactive_file 1\ntotal_inactive_file 600\n"),
        ];
        let v2 = [
            ("cpu.stat", "usage_usec 7000\nuser_usec 5\n"),
            ("memory.current", "900\n"),
            ("memory.stat", "file 700\ninactive_file 600\nactive_file 100\n"),
        ];
        for (kind, files) in [("cgroup", v1), ("cgroup2", v2)] {
            let root = tempfile::tempdir().unwrap();
            let cgroups = mounted(root.path(), kind, "cpuacct memory");
            let (counters, dir) =
                (cgroups.counters("muster", "job"), root.path().join("muster/job"));
            let figures = || (counters.cpu_us(), counters.memory_bytes());
            assert_eq!(figures(), (None, None), "it has no group");
            fs::create_dir_all(&dir).unwrap();
            files.iter().for_each(|(file, _)| fs::write(dir.join(file), "0\n").unwrap());
            assert_eq!(figures(), (None, None), "no process has joined");
            files.iter().for_each(|(file, text)| fs::write(dir.join(file), text).unwrap());
            assert_eq!(figures(), (Some(7_000), Some(300)), "{kind}");
        }
    }
}
