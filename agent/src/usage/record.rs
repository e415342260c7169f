//! A record of the history: the means and peaks of about a minute, and what happened in it.
//!
//! These types are stored by position. Another shape needs another version in `block`.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::usage::JOB_MEMORY_UNIT_BYTES;
use serde::{Deserialize, Serialize};

use super::disks::Disk;
use super::problems::Problems;
use super::sample::{Average, JobInfo, Level, Sample, job_size};

/// Memory and disk space are stored in this unit, which makes their numbers short.
pub(super) const UNIT_BYTES: u64 = JOB_MEMORY_UNIT_BYTES;
/// Marks in one record, beside outages.
pub(super) const MARKS_MAX: usize = 128;
/// A record covers one more interval for each this many jobs, so that the same file always holds about a month.
const JOBS_PER_INTERVAL: usize = 20;
/// Jobs in one record: the largest ones.
const JOBS_MAX: usize = 200;

/// A kind of event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum MarkKind {
    Outage,
    Boot,
    Restart,
    OomKill,
    Update,
}

/// An event, with times in ms of `CLOCK_BOOTTIME`. On disk `J` is the number of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark<J = Arc<JobInfo>> {
    pub(super) kind: MarkKind,
    pub(super) job: Option<J>,
    pub(super) at_ms: u64,
    pub(super) length_ms: u64,
}

impl Mark {
    pub(super) fn at(kind: MarkKind, job: Option<Arc<JobInfo>>, at_ms: u64) -> Self {
        Self { kind, job, at_ms, length_ms: 0 }
    }

    pub(super) fn outage(at_ms: u64, until_ms: u64) -> Self {
        Self {
            length_ms: until_ms.saturating_sub(at_ms),
            ..Self::at(MarkKind::Outage, None, at_ms)
        }
    }
}

/// One moment by all clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Moment {
    /// A hash of the boot's id.
    pub(super) boot: u32,
    /// `CLOCK_BOOTTIME`, in ms.
    pub(super) boot_ms: u64,
    /// The host's clock, in ms since 1970.
    pub(super) wall_ms: u64,
    /// The clock of the control nodes, if one has told its time during this boot.
    pub(super) control_ms: Option<u64>,
}

/// The figures of a time, in millicores and in [`UNIT_BYTES`]. On disk `J` is the number of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record<J = Arc<JobInfo>> {
    pub(super) end: Moment,
    pub(super) length_ms: u64,
    /// Whether the agent did not run between the record before and this one.
    pub(super) follows_pause: bool,
    /// The problems at its end.
    pub(super) problems: Problems,
    /// CPU, memory, the data's disk and the root disk.
    pub(super) host: [Option<Level>; 4],
    /// Their capacities; 0 if unknown.
    pub(super) capacities: [u64; 4],
    /// CPU and memory of each job, the largest first.
    pub(super) jobs: Vec<(J, [Option<Level>; 2])>,
    pub(super) marks: Vec<Mark<J>>,
}

impl<J> Record<J> {
    /// The same record with other names for its jobs. Jobs without one are left out, with their marks.
    pub(super) fn renamed<K>(&self, mut name: impl FnMut(&J) -> Option<K>) -> Record<K> {
        let jobs = self.jobs.iter().filter_map(|(job, levels)| Some((name(job)?, *levels)));
        let jobs = jobs.collect();
        let marks = self.marks.iter().filter_map(|mark| {
            let job = match &mark.job {
                Some(job) => Some(name(job)?),
                None => None,
            };
            Some(Mark { kind: mark.kind, job, at_ms: mark.at_ms, length_ms: mark.length_ms })
        });
        Record {
            end: self.end,
            length_ms: self.length_ms,
            follows_pause: self.follows_pause,
            problems: self.problems,
            host: self.host,
            capacities: self.capacities,
            jobs,
            marks: marks.collect(),
        }
    }
}

/// The record that samples are being added to.
#[derive(Default)]
pub(super) struct OpenRecord {
    /// The time of its last sample; `None` before the first.
    end: Option<Moment>,
    length_ms: u64,
    follows_pause: bool,
    host: [Average; 4],
    capacities: [u64; 4],
    jobs: BTreeMap<Arc<JobInfo>, [Average; 2]>,
    marks: Vec<Mark>,
}

impl OpenRecord {
    pub(super) fn add(&mut self, sample: &Sample, now: Moment) {
        let (ms, host, disks) = (sample.elapsed_ms, sample.host, sample.disks);
        self.end = Some(now);
        self.length_ms += ms;
        self.follows_pause |= ms == 0;
        let used = |disk: Option<Disk>| disk.map(|disk| units(disk.used));
        let values = [host.cpu, host.memory.map(units), used(disks.data), used(disks.root)];
        for (average, value) in self.host.iter_mut().zip(values) {
            average.add(value, ms);
        }
        let size = |disk: Option<Disk>| disk.map_or(0, |disk| units(disk.capacity()));
        self.capacities =
            [host.cpu_capacity, units(host.memory_capacity), size(disks.data), size(disks.root)];
        for job in &sample.jobs {
            let [cpu, memory] = self.jobs.entry(job.job.clone()).or_default();
            cpu.add(job.cpu, ms);
            memory.add(job.memory.map(units), ms);
        }
    }

    pub(super) fn mark(&mut self, mark: Mark) {
        let marks_max = if mark.kind == MarkKind::Outage { 2 * MARKS_MAX } else { MARKS_MAX };
        if self.marks.len() < marks_max {
            self.marks.push(mark);
        }
    }

    /// Whether it is as long as it should be, give or take half a sample.
    pub(super) fn is_due(&self, record_every_ms: u64, sample_every_ms: u64) -> bool {
        let intervals = self.jobs.len().clamp(1, JOBS_MAX).div_ceil(JOBS_PER_INTERVAL) as u64;
        self.length_ms > 0 && self.length_ms + sample_every_ms / 2 >= record_every_ms * intervals
    }

    /// The record as it is now; `None` without a sample.
    pub(super) fn to_record(&self, problems: Problems) -> Option<Record> {
        let jobs = self.jobs.iter();
        let mut jobs: Vec<(Arc<JobInfo>, [Option<Level>; 2])> =
            jobs.map(|(job, [cpu, memory])| (job.clone(), [cpu.level(), memory.level()])).collect();
        jobs.sort_by_key(|(_, levels)| std::cmp::Reverse(size_of_levels(*levels)));
        jobs.truncate(JOBS_MAX);
        Some(Record {
            end: self.end?,
            length_ms: self.length_ms,
            follows_pause: self.follows_pause,
            problems,
            host: self.host.map(|average| average.level()),
            capacities: self.capacities,
            jobs,
            marks: self.marks.clone(),
        })
    }
}

/// The size of a job by its stored figures.
pub(super) fn size_of_levels([cpu, memory]: [Option<Level>; 2]) -> u64 {
    job_size(cpu.map(|cpu| cpu.mean), memory.map(|memory| memory.mean.saturating_mul(UNIT_BYTES)))
}

/// Rounds up, so that little does not become nothing.
pub(super) fn units(bytes: u64) -> u64 {
    bytes.div_ceil(UNIT_BYTES)
}
