//! Follows the downloads of jobs, ends those that no order needs, and keeps the host's rate limit.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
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
    /// The version of each chart whose images are being pulled. The pull counts as a download of the chart.
    pub(super) pulling: BTreeMap<JobKey, Arc<Workload>>,
    /// The version of each chart whose images have been pulled, while it is ordered.
    pub(super) pulled: BTreeMap<JobKey, Arc<Workload>>,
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
        let is_ordered = |key: &JobKey, workload: &mut Arc<Workload>| {
            let order = state.job(key).and_then(|job| job.running_order());
            order.is_some_and(|order| {
                order.scheduled.active && order.scheduled.workload.runs_like(workload)
            })
        };
        self.downloads.pulled.retain(is_ordered);
        let outdated =
            self.downloads.pulling.extract_if(.., |key, workload| !is_ordered(key, workload));
        let outdated = Vec::from_iter(outdated.map(|(key, workload)| (key, workload.image)));
        let is_unwanted = |download @ (key, image): &(JobKey, Digest), _: &mut _| {
            outdated.contains(download) || !state.job(key).is_some_and(|job| job.needs(*image))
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
        for ((key, image), (_, watch)) in &mut self.downloads.running {
            let progress =
                match self.downloads.pulling.get(key).filter(|pulled| pulled.image == *image) {
                    // Kubernetes tells no progress, and the driver ends a pull that cannot go on.
                    Some(pulled) => (pulled.process.chart.pod_images())
                        .find_map(|(_, image)| self.deps.images.progress(image))
                        .unwrap_or_default(),
                    None => self.deps.images.progress(*image).unwrap_or(awaits_turn),
                };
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
