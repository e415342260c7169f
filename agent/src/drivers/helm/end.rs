//! Ends a release: uninstalls it, stops its pods, or gives it back.

use std::time::Duration;

use model::{ChartCleanup, retry::Backoff};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::install::Installation;
use super::release::{GIVEN_BACK, HelmRelease, HelmRevision};
use super::workloads::{identity, text};
use super::{HelmDriver, claims, has_release, manifest, pods};
use crate::driver::{
    DriverError, ExitReason, GuardPhase, JobExit, JobId, JobSpec, JobState, ReleaseState,
};

const BACKOFF: Backoff = Backoff::from_millis(2_000, 120_000);
/// A new order is noticed after this part of a pause.
const PAUSE_STEP: Duration = Duration::from_secs(1);

/// The pause after a failed ending: each attempt runs the delete hooks again.
pub(super) struct UninstallBackoff {
    ending: ChartCleanup,
    retries: u32,
    until: Instant,
}

impl HelmDriver {
    /// [`HelmDriver::end`], unless the same ending has just failed.
    pub(super) async fn end_when_due(
        &self,
        job: &JobId,
        ending: ChartCleanup,
    ) -> Result<(), DriverError> {
        let earlier = self
            .pauses
            .lock()
            .await
            .get(job)
            .filter(|pause| pause.ending == ending)
            .map(|pause| (pause.retries, pause.until));
        if earlier.is_some_and(|(_, until)| Instant::now() < until) {
            sleep(PAUSE_STEP).await;
            return Ok(());
        }
        let ended = self.end(job, ending).await.map(drop);
        let retries = earlier.map_or(0, |(retries, _)| retries + 1);
        let until = Instant::now() + BACKOFF.pause(retries);
        if ended.is_ok() {
            self.pauses.lock().await.remove(job)
        } else {
            self.pauses
                .lock()
                .await
                .insert(job.clone(), UninstallBackoff { ending, retries, until })
        };
        ended
    }

    /// Uninstalls the release of a job without an order. No report would show a failing hook, so it gets one attempt.
    pub(super) async fn abandon(&self, job: &JobId) -> Result<JobState, DriverError> {
        let state = self.state(job);
        if !has_release(&state) {
            return Ok(state);
        }
        let skip_hooks = matches!(state.release, Some(ReleaseState::NotEnded(_)));
        self.end(job, ChartCleanup::Uninstall { skip_hooks, delete_claims: false }).await
    }

    async fn end(&self, job: &JobId, ending: ChartCleanup) -> Result<JobState, DriverError> {
        let (spec, before) = (self.spec(job)?, self.state(job));
        // From here on only another installation makes it run again.
        let exit = Some(JobExit::because(ExitReason::Stopped, "the release was ended"));
        let mut state = JobState { phase: GuardPhase::Exited, exit, ..before };
        self.keep(job, &state)?;
        self.keep_notes(job, &super::Notes { crashes: None, ..self.notes(job) })?;
        let ended = async {
            let _turn = self.end_pause(job).await?;
            self.carry_out((job, &spec), ending).await?;
            state.release = Some(ReleaseState::Ended(ending));
            self.keep(job, &state)?;
            // Otherwise a claim that was given back would be deleted with its tenant.
            self.survey_claims().await
        };
        let ended = Box::pin(ended).await;
        if let Err(error) = &ended {
            state.release = Some(ReleaseState::NotEnded(super::one_line(&error.to_string())));
            self.keep(job, &state)?;
        }
        ended.map(|()| state)
    }

    /// Takes a suspension back without Helm and its hooks, if that gives the wanted installation.
    pub(super) async fn resume_unchanged(
        &self,
        wanted: &Installation<'_>,
        history: &[HelmRevision],
        all: &[Value],
    ) -> Result<bool, DriverError> {
        let (cluster, release) = (&self.kubernetes, &wanted.release);
        let own = Vec::from_iter(all.iter().filter(|object| release.has(object)).cloned());
        let last = history.last().filter(|last| {
            wanted.is_in(last) && Some(last.number) == self.recorded_revision(wanted.job)
        });
        let Some(last) = last.filter(|_| own.iter().any(pods::is_stopped)) else {
            return Ok(false);
        };
        let record = release.record(cluster, last).await?;
        // Only Helm creates single pods again, and claims that were deleted meanwhile.
        let needed =
            manifest::of_kinds(text(&record, "/manifest"), &["Pod", "PersistentVolumeClaim"]);
        let claims = cluster.list("persistentvolumeclaims").await?;
        let exists = |object: &Value| {
            let (kind, namespace, name) = identity(object);
            let namespace =
                if namespace.is_empty() { release.namespace.as_str() } else { namespace };
            claims.iter().any(|claim| identity(claim) == (kind, namespace, name))
        };
        if !needed.iter().all(exists) {
            return Ok(false);
        }
        pods::resume(cluster, &own, "").await.map(|()| true)
    }

    async fn carry_out(
        &self,
        (job, spec): (&JobId, &JobSpec),
        ending: ChartCleanup,
    ) -> Result<(), DriverError> {
        let (cluster, release) = (&self.kubernetes, HelmRelease::of(spec));
        self.await_earlier_helm(job, &release, super::hooks::timeout_of(spec)).await;
        if self.other_owner(job, &release)?.is_some() {
            return Ok(());
        }
        let history = release.history(cluster).await?;
        if history.last().is_some_and(|last| last.managed_by == GIVEN_BACK)
            || !self.foreign_revisions(job, &history).is_empty()
        {
            return Ok(());
        }
        // The update that has adopted the release may be the one that is taken back.
        let adopted = self.notes(job).adopted.map(|adopted| adopted.revision);
        if matches!(ending, ChartCleanup::Uninstall { delete_claims: false, .. })
            && let Some(target) = history.iter().find(|revision| Some(revision.number) == adopted)
        {
            return self.restore_adopted((job, spec), target).await;
        }
        // After its end another program may have installed a release of this name.
        match (ending, history.last().filter(|_| has_release(&self.state(job)))) {
            (ChartCleanup::Keep, Some(_)) => {
                release.give_back(cluster).await?;
                self.forget_revision(job)?;
            }
            (ChartCleanup::Suspend, Some(_)) => {
                claims::protect(cluster, &release).await?;
                pods::suspend(cluster, &release).await?;
                claims::await_writers(cluster, &release).await?;
            }
            (ChartCleanup::Uninstall { skip_hooks, .. }, Some(last)) => {
                claims::protect(cluster, &release).await?;
                // Helm reads the policy `keep` from the manifest here, not from the objects.
                release
                    .amend(cluster, last, |text| manifest::without(text, &claims::KEPT_KINDS))
                    .await?;
                let mut arguments = vec![
                    "uninstall",
                    &release.name,
                    "--namespace",
                    &release.namespace,
                    "--ignore-not-found",
                ];
                arguments.extend(skip_hooks.then_some("--no-hooks"));
                self.helm((job, spec), &arguments, "").await?;
            }
            (_, None) => {}
        }
        match ending {
            ChartCleanup::Uninstall { delete_claims: true, .. } => {
                claims::delete(cluster, &release).await
            }
            _ => Ok(()),
        }
    }
}
