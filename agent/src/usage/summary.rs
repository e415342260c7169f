//! The summaries that travel with renewals of the lease.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::usage::{SUMMARY_JOBS_MAX, job_id};
use api::v1;

use super::disks::Disk;
use super::record::units;
use super::sample::{Average, JobInfo, JobSample, Sample, job_size};
use crate::config::UsageConfig;

/// Size of a summary. The smallest jobs are left out until it fits.
const BYTES_MAX: usize = 200;
/// After a change of the jobs, this part of the interval is enough.
const EARLY_DIVISOR: u64 = 6;
/// A sample is outdated when it is this much older than three intervals, in ms.
const LATE_MS: u64 = 5_000;

/// The figures since the last summary.
#[derive(Default)]
pub(super) struct Summaries {
    newest: Sample,
    cpu: Average,
    /// Only of jobs whose CPU the newest sample knows.
    job_cpu: BTreeMap<Arc<JobInfo>, Average>,
    have_jobs_changed: bool,
    is_metered: bool,
    /// The time of this session's last summary.
    sent_at_ms: Option<u64>,
}

impl Summaries {
    pub(super) fn add(&mut self, sample: Sample) {
        self.cpu.add(sample.host.cpu, sample.elapsed_ms);
        let mut earlier = std::mem::take(&mut self.job_cpu);
        for job in sample.jobs.iter().filter(|job| job.cpu.is_some()) {
            let known = earlier.remove(&job.job);
            self.have_jobs_changed |= known.is_none();
            let mut average = known.unwrap_or_default();
            average.add(job.cpu, sample.elapsed_ms);
            self.job_cpu.insert(job.job.clone(), average);
        }
        self.have_jobs_changed |= !earlier.is_empty();
        self.newest = sample;
    }

    /// The first summary of a session shows the present, and not the mean of an outage.
    pub(super) fn begin_session(&mut self, is_metered: bool) {
        (self.is_metered, self.sent_at_ms) = (is_metered, None);
        self.clear();
    }

    fn clear(&mut self) {
        (self.cpu, self.have_jobs_changed) = (Average::default(), false);
        self.job_cpu.values_mut().for_each(|average| *average = Average::default());
    }

    /// The next summary, if it is due. A sampler that hangs causes none, so old figures never look new.
    pub(super) fn take(&mut self, config: &UsageConfig, now_ms: u64) -> Option<v1::UsageSummary> {
        let every_ms =
            if self.is_metered { config.metered_summary_every_ms } else { config.summary_every_ms };
        let every_ms = if self.have_jobs_changed { every_ms / EARLY_DIVISOR } else { every_ms };
        // A renewal that is a moment early must not put the summary off until the next one.
        let pause_ms = every_ms - (every_ms / 20).min(1_000);
        let is_due = self.sent_at_ms.is_none_or(|at_ms| now_ms.saturating_sub(at_ms) >= pause_ms);
        let age_ms = now_ms.saturating_sub(self.newest.at_ms);
        if !is_due || self.newest.elapsed_ms == 0 || age_ms > 3 * config.sample_every_ms + LATE_MS {
            return None;
        }
        let summary = self.summary();
        self.sent_at_ms = Some(now_ms);
        self.clear();
        Some(summary)
    }

    fn summary(&self) -> v1::UsageSummary {
        let Sample { host, disks, jobs, .. } = &self.newest;
        let cpu_of =
            |job: &JobSample| self.job_cpu.get(&job.job).and_then(Average::mean).or(job.cpu);
        let mut jobs: Vec<&JobSample> = jobs.iter().collect();
        jobs.sort_by_key(|job| std::cmp::Reverse(job_size(cpu_of(job), job.memory)));
        jobs.truncate(SUMMARY_JOBS_MAX);
        let plus_one =
            |value: Option<u64>| value.map_or(0, |value| narrow(value).saturating_add(1));
        let mut summary = v1::UsageSummary {
            cpu_millicores: self.cpu.mean().or(host.cpu).map(narrow),
            memory_kib: host.memory.map(|bytes| bytes.div_ceil(1_024)),
            disk: disks.fuller().map(Disk::to_proto),
            jobs: jobs.iter().map(|job| job_id(&job.job.key)).collect(),
            job_cpu: jobs.iter().map(|job| plus_one(cpu_of(job))).collect(),
            job_memory: jobs.iter().map(|job| plus_one(job.memory.map(units))).collect(),
        };
        while encoded_bytes(&summary) > BYTES_MAX && summary.jobs.pop().is_some() {
            summary.job_cpu.pop();
            summary.job_memory.pop();
        }
        summary
    }
}

fn narrow(value: u64) -> u32 {
    u32::try_from(value).unwrap_or(u32::MAX)
}

pub(super) fn encoded_bytes<M: api::json::Message>(message: &M) -> usize {
    message.encoded_len()
}
