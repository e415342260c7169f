//! Begins the steps of a plan, and takes their results.

use std::sync::Arc;

use model::JobKey;
use storage::Disk;
use tokio::time::Instant;

use super::repairs::START_DELAY_MAX;
use super::{AgentLoop, RunError};
use crate::download_watch::DownloadWatch;
use crate::executor::FinishedStep;
use crate::reconcile::{ActiveStep, IMAGE, Step, failed};

impl<D: Disk> AgentLoop<D> {
    pub(super) fn begin(&mut self, step: Step) {
        tracing::debug!(?step, "begin");
        self.busy.insert(step.key().clone(), step.busy());
        let download = match &step {
            Step::FetchImage { key, image } => Some((key.clone(), *image)),
            Step::PullImages { key, workload, .. } => Some((key.clone(), workload.image)),
            _ => None,
        };
        if download.as_ref().is_some_and(|own| self.downloads.running.contains_key(own)) {
            return;
        }
        if let Step::PullImages { key, workload, .. } = &step {
            self.downloads.pulling.insert(key.clone(), workload.clone());
        }
        if matches!(
            step,
            Step::PullImages { .. }
                | Step::Start { chart: Some(_), .. }
                | Step::Replace { chart: Some(_), .. }
        ) {
            // The mirror has to know the version before Kubernetes asks.
            self.follow_uses();
        }
        if step.busy() == ActiveStep::Starting {
            let order = self.log.state().job(step.key()).and_then(|job| job.order.as_ref());
            let fence = order.map(crate::agent_state::AcceptedOrder::fence).unwrap_or_default();
            self.executor.start_validity.begun(step.key(), fence);
        }
        self.bump_version(step.key());
        let drain = self.drain_time(&step);
        let (repair, executor) = (self.begin_repair(&step), self.executor.clone());
        let task = self.steps.spawn(async move {
            if let Some(ended) = repair {
                _ = tokio::time::timeout(START_DELAY_MAX, ended).await;
            }
            Box::pin(executor.carry_out_after(drain, step)).await
        });
        if let Some(download) = download {
            self.downloads.running.insert(download, (task, DownloadWatch::new(Instant::now())));
        }
    }

    /// Cancels the starts whose orders have changed. That of a chart may be waiting for a hook, so its driver is told.
    pub(super) fn withdraw_starts(&self) {
        self.executor.start_validity.orders(self.log.state());
        let Some(pods) = self.deps.driver.pods() else { return };
        for key in self.busy.keys().filter(|key| self.executor.start_validity.is_withdrawn(key)) {
            if let Some(job) = self.log.state().job(key)
                && let (Some(order), Some(launch)) = (&job.order, &job.launch)
                && launch.workload.driver == model::DriverKind::Helm
                && order.scheduled.active
                && !order.asks_for(&launch.workload)
                && let Some(id) = crate::host::naming::job_id(key)
            {
                pods.supersede(&id);
            }
        }
    }

    /// Records the result of a finished step.
    pub(super) async fn on_step_finished(&mut self, done: FinishedStep) -> Result<(), RunError> {
        let FinishedStep { key, busy, result, placed, probe, pulled } = done;
        if let Some(workload) = pulled {
            // The pull for another order may have taken its place.
            if !self
                .downloads
                .pulling
                .get(&key)
                .is_some_and(|pulling| Arc::ptr_eq(pulling, &workload))
            {
                return Ok(());
            }
            self.downloads.pulling.remove(&key);
            self.images = self.deps.images.present().await?;
            self.downloads.pulled.extend(result.is_ok().then(|| (key.clone(), workload)));
        }
        if self.busy.get(&key) == Some(&busy) {
            self.busy.remove(&key);
        }
        if busy == ActiveStep::Starting {
            self.executor.start_validity.over(&key);
            self.certificates.is_current = false;
        }
        if let ActiveStep::Fetching(image) = busy {
            self.downloads.running.remove(&(key.clone(), image));
            self.images.extend(result.is_ok().then_some(image));
        }
        if placed.is_some() {
            self.rest.watches.note_started(&key);
        }
        self.bump_version(&key);
        self.note_probe(&key, placed, probe);
        if busy == ActiveStep::Stopping {
            self.volumes.job_stopped();
            self.check_for_data(&key).await;
        }
        if busy == ActiveStep::Starting && self.ships_to_volume(&key) {
            // A site's changed file may be the reason for a failure, so control has to learn of it first.
            self.volumes.job_stopped();
        }
        let Err(failure) = result else { return Ok(()) };
        if busy == ActiveStep::Stopping {
            return Ok(());
        }
        if busy == ActiveStep::Starting && failure.reason == IMAGE {
            // The image may be damaged. Then it is unpacked or fetched again.
            self.images = self.deps.images.present().await?;
        }
        self.keep_last_lines_of_start(placed).await;
        let now = self.deps.driver.boottime_ms();
        let records = failed(self.log.state(), &key, busy, &failure, now, &self.config.tuning);
        Ok(self.log.remember(&records).await?)
    }

    fn ships_to_volume(&self, key: &JobKey) -> bool {
        let launch = self.log.state().job(key).and_then(|job| job.launch.as_ref());
        let mut mounts = launch.into_iter().flat_map(|last| last.workload.process.volumes.iter());
        mounts.any(|mount| mount.name.is_some() && mount.content.is_some())
    }

    pub(super) fn bump_version(&mut self, key: &JobKey) {
        *self.versions.entry(key.clone()).or_default() += 1;
    }
}
