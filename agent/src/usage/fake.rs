//! Generated measurements, for agents with the fake driver. Their summaries are made and paced like real ones.

use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::disks::{Disk, Disks};
use super::sample::{HostSample, JobSample, RunningJob, Sample};
use super::{Shared, UsageHandle, lock};
use crate::run::run_with_notices;
use crate::{AgentConfig, AgentDependencies, RunError};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// Like [`crate::run()`], and sends summaries of generated usage. The agent keeps no history, and needs no thread.
///
/// # Errors
/// See [`RunError`].
pub async fn run<D: storage::Disk>(
    config: AgentConfig,
    deps: AgentDependencies<D>,
    until: impl Future<Output = ()>,
) -> Result<(), RunError> {
    let shared = Arc::new(Mutex::new(Shared::default()));
    // Without a receiver, each request for a history is answered with a note.
    let (commands, _) = sync_channel(1);
    let handle = UsageHandle { config: config.usage, shared: shared.clone(), commands };
    let (driver, every_ms) = (deps.driver.clone(), config.usage.sample_every_ms);
    let mut ticks = tokio::time::interval(Duration::from_millis(every_ms));
    let mut agent = Box::pin(run_with_notices(config, (deps, None, None), Some(handle), until));
    loop {
        tokio::select! {
            ended = &mut agent => return ended,
            _ = ticks.tick() => add_sample(&shared, driver.boottime_ms(), every_ms),
        }
    }
}

/// The figures are those of a small, busy machine, because larger numbers take more bytes in a summary.
fn add_sample(shared: &Mutex<Shared>, at_ms: u64, elapsed_ms: u64) {
    let mut shared = lock(shared);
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
