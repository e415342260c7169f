//! Generated measurements, for agents with the fake driver. Their summaries are made and paced like real ones.

use std::sync::mpsc::sync_channel;

use super::disks::{Disk, Disks};
use super::sample::{HostSample, JobSample, RunningJob, Sample};
use super::{UsageHandle, lock};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// A handle without a sampler. Each request for a history is answered with a note.
pub(crate) fn handle(config: crate::config::UsageConfig) -> UsageHandle {
    UsageHandle { config, shared: Default::default(), commands: sync_channel(1).0 }
}

/// The figures are those of a small, busy machine, because larger numbers take more bytes in a summary.
pub(crate) fn add_sample(handle: &UsageHandle, at_ms: u64, elapsed_ms: u64) {
    let mut shared = lock(&handle.shared);
    let of_job = |running: &RunningJob| {
        let noise = u64::from(api::usage::job_id(&running.job.key)) + at_ms;
        let (cpu, memory) = (Some(noise % 250), Some((20 + noise % 480) * MIB));
        JobSample { job: running.job.clone(), cpu, memory }
    };
    let jobs: Vec<JobSample> = shared.jobs.iter().map(of_job).collect();
    let host = HostSample {
        cpu: Some(150 + jobs.iter().filter_map(|job| job.cpu).sum::<u64>()),
        memory: Some(GIB + jobs.iter().filter_map(|job| job.memory).sum::<u64>()),
        ..HostSample::default()
    };
    let data = Disk { used: 40 * GIB, available: 80 * GIB, inodes_percent: Some(7) };
    let disks = Disks { data: Some(data), ..Disks::default() };
    shared.summaries.add(Sample { at_ms, elapsed_ms, host, disks, jobs });
}
