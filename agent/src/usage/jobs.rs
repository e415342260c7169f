//! Measures jobs: by their control groups, or else by their processes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use guard::InitProcess;
use guard::cgroup::{Cgroups, JobCounters};
use guard::files::{STATE, read_json};
use model::JobKey;

use super::processes::{Processes, TreeUsage};
use super::sample::{CpuRate, JobSample, RunningJob};
use crate::driver::JobState;
use crate::drivers::guarded::GuardedConfig;
use crate::host::naming::job_id;

/// The counters of one start of a job.
struct JobMeter {
    started_at_ms: u64,
    dir: PathBuf,
    group: JobCounters,
    /// The count of OOM kills at the last look.
    oom_kills: Option<u64>,
    /// The process above all of the job's, once it was needed.
    root: Option<u32>,
    /// The two sources count differently, so no difference is taken between them.
    group_cpu: CpuRate,
    process_cpu: CpuRate,
}

/// The meters of all running jobs.
pub(super) struct JobMeters {
    guards: GuardedConfig,
    cgroups: Cgroups,
    processes: Processes,
    meters: BTreeMap<JobKey, JobMeter>,
}

impl JobMeters {
    pub(super) fn new(data: &Path) -> Self {
        Self {
            guards: GuardedConfig::new(data.to_owned()),
            cgroups: Cgroups::detect(),
            processes: Processes::new(),
            meters: BTreeMap::new(),
        }
    }

    /// Forgets all counters, so that no difference spans a pause.
    pub(super) fn reset(&mut self) {
        self.meters.clear();
    }

    /// Gives each job a meter, and drops all others. Returns whether one is new.
    pub(super) fn follow(&mut self, jobs: &[RunningJob]) -> bool {
        let (mut earlier, mut has_new) = (std::mem::take(&mut self.meters), false);
        for running in jobs {
            let key = &running.job.key;
            let known = earlier.remove(key);
            let known = known.filter(|meter| meter.started_at_ms == running.started_at_ms);
            has_new |= known.is_none();
            if let Some(meter) = known.or_else(|| self.new_meter(running)) {
                self.meters.insert(key.clone(), meter);
            }
        }
        if has_new {
            self.processes.note_start();
        }
        has_new
    }

    fn new_meter(&self, running: &RunningJob) -> Option<JobMeter> {
        let name = job_id(&running.job.key)?;
        let dir = self.guards.jobs().join(name.as_str());
        Some(JobMeter {
            started_at_ms: running.started_at_ms,
            group: self.cgroups.counters(&self.guards.cgroup_parent_of(&dir), name.as_str()),
            dir,
            root: None,
            oom_kills: None,
            group_cpu: CpuRate::default(),
            process_cpu: CpuRate::default(),
        })
    }

    /// Whether a process of a running job was killed for lack of memory since the last call.
    pub(super) fn has_oom_kill(&mut self, running: &RunningJob) -> bool {
        self.meters.get_mut(&running.job.key).is_some_and(|meter| {
            let kills = meter.group.oom_kills();
            meter.oom_kills.replace(kills).is_some_and(|before| kills > before)
        })
    }

    /// Measures one of the jobs. `None` if nothing is known about it.
    pub(super) fn sample(&mut self, running: &RunningJob, now_ms: u64) -> Option<JobSample> {
        let meter = self.meters.get_mut(&running.job.key)?;
        let (cpu_us, memory) = (meter.group.cpu_us(), meter.group.memory_bytes());
        let mut tree = TreeUsage::default();
        if cpu_us.is_none() || memory.is_none() {
            meter.root = meter.root.or_else(|| root_of(&meter.dir, running.is_wasm));
            if let Some(root) = meter.root {
                tree = self.processes.sum(root, running.is_wasm, now_ms);
            }
        }
        let cpu = match cpu_us {
            Some(used_us) => meter.group_cpu.next(used_us, now_ms),
            None => tree.cpu_us.and_then(|used_us| meter.process_cpu.next(used_us, now_ms)),
        };
        let memory = memory.or(tree.memory_bytes);
        cpu.or(memory).map(|_| JobSample { job: running.job.clone(), cpu, memory })
    }
}

/// The init process of a job, or the guard in which its modules run.
fn root_of(dir: &Path, is_wasm: bool) -> Option<u32> {
    if is_wasm {
        read_json::<JobState>(&dir.join(STATE)).ok().map(|state| state.guard_pid)
    } else {
        InitProcess::pid_in(dir).ok()
    }
}
