//! Follows the downloads of jobs, ends those that no order needs, and keeps the host's rate limit.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use model::{Digest, JobKey, OnDisconnect, Workload};
use storage::Disk;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::AgentLoop;
use crate::download_watch::{Contact, DownloadProgress, DownloadState, DownloadWatch};
use crate::reconcile::ActiveStep;

/// A `stopAfter` of this length outlasts the backlog of any download, in ms.
const OUTLASTS_BACKLOG_MS: u64 = 120_000;

/// The downloads of jobs.
#[derive(Default)]
pub(super) struct Downloads {
    /// Those in progress. A restart of the earlier version takes their place in `busy`.
    pub(super) running: BTreeMap<(JobKey, Digest), (AbortHandle, DownloadWatch)>,
    /// The rate limit that the disk has, in bytes per second; 0: none.
    saved_rate: u64,
}

impl Downloads {
    pub(super) fn states(&self) -> BTreeMap<JobKey, DownloadState> {
        let all = self.running.iter();
        all.filter_map(|((key, _), (_, watch))| Some((key.clone(), watch.state()?))).collect()
    }
}

impl<D: Disk> AgentLoop<D> {
    /// Runs before each plan.
    pub(super) fn follow_downloads(&mut self) {
        let state = self.log.state();
        let is_unwanted = |(key, image): &(JobKey, Digest), _: &mut _| {
            !state.job(key).is_some_and(|job| job.needs(*image))
        };
        for ((key, image), (step, _)) in self.downloads.running.extract_if(.., is_unwanted) {
            tracing::info!(job = %key, %image, "ending a download that is no longer needed");
            step.abort();
            if self.busy.get(&key) == Some(&ActiveStep::Fetching(image)) {
                self.busy.remove(&key);
            }
        }
        let ends_soon = |workload: &Workload| {
            workload.on_disconnect == OnDisconnect::Stop
                && *workload.process.stop_after_ms < OUTLASTS_BACKLOG_MS
        };
        let mut workloads = state.jobs().flat_map(|(_, job)| job.workloads());
        self.deps.images.protect_lease(workloads.any(|workload| ends_soon(workload)));
        let contact = match (self.orders_received, self.reporter.has_many_hosts()) {
            (false, _) => Contact::None,
            (true, false) => Contact::AmongFew,
            (true, true) => Contact::AmongMany,
        };
        let awaits_turn = DownloadProgress { idle: Duration::MAX, ..Default::default() };
        for ((_, image), (_, watch)) in &mut self.downloads.running {
            let progress = self.deps.images.progress(*image).unwrap_or(awaits_turn);
            watch.update(Some(progress), contact, Instant::now());
        }
        self.tasks.follow_downloads(contact);
        self.machine.follow_download(&*self.deps.images, contact);
    }

    /// Applies the rate limit of the last run, because downloads may begin before orders arrive.
    pub(super) async fn restore_download_rate(&mut self) {
        let text = self.deps.disk.read_file(&self.download_rate_path(), 32).await.ok();
        let rate = text.and_then(|text| std::str::from_utf8(&text).ok()?.parse().ok());
        self.downloads.saved_rate = rate.unwrap_or(0);
        self.deps.images.limit_rate(rate.filter(|rate| *rate > 0));
    }

    /// Applies and saves the ordered rate limit; 0: none.
    pub(super) async fn accept_download_rate(&mut self, rate: u64) {
        self.deps.images.limit_rate((rate > 0).then_some(rate));
        if rate == self.downloads.saved_rate {
            return;
        }
        tracing::info!(bytes_per_second = rate, "the limit for downloads has changed; 0 is none");
        match self.deps.disk.replace_file(&self.download_rate_path(), rate.to_string().into()).await
        {
            Ok(()) => self.downloads.saved_rate = rate,
            Err(error) => tracing::warn!(%error, "could not save the limit for downloads"),
        }
    }

    fn download_rate_path(&self) -> PathBuf {
        self.config.data.join("download-rate")
    }
}
