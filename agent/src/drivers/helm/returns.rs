//! Returns a release to an earlier version. That runs no upgrade hooks: they may need what the failed update has broken.

use super::install::{HISTORY, Installation};
use super::release::{self, HelmRelease, HelmRevision};
use super::{HelmDriver, apply, manifest, pods};
use crate::driver::{Cause, DriverError, JobId, JobSpec};

impl HelmDriver {
    /// Rolls back to the revision with the same chart and values. If a secret has changed, the revision is gone or the
    /// rollback fails, it upgrades to that version. Returns the number of the new revision.
    pub(super) async fn go_back(
        &self,
        wanted: &Installation<'_>,
        chart: &str,
        history: &[HelmRevision],
    ) -> Result<u64, DriverError> {
        let (cluster, release) = (&self.kubernetes, &wanted.release);
        let before = self.manifests(release, release::live(history)).await?;
        let mut done = Err(None);
        if let Some(target) = history.iter().rfind(|revision| wanted.is_in(revision)) {
            // A rollback hook may have the name of a Job that still runs. A suspended release has no database for it, and
            // may have its earlier data back.
            let has_hooks = history.last().is_some_and(|last| last.number > target.number)
                && self.leftovers(release, history).await?.running.is_empty()
                && !pods::workloads(cluster, release).await?.iter().any(pods::is_stopped);
            done = self.roll_back((wanted.job, wanted.spec), target, has_hooks).await.map_err(Some);
            if has_hooks && done.as_ref().is_err_and(|error| !error.iter().any(is_slow)) {
                done = self.roll_back((wanted.job, wanted.spec), target, false).await.map_err(Some);
            }
        }
        match done {
            Ok(()) => {}
            Err(Some(error)) if is_slow(&error) => return Err(error),
            Err(_) => self.downgrade(wanted, chart).await?,
        }
        let history = release.history(cluster).await?;
        let Some(last) = history.last() else { return Ok(0) };
        release.label(cluster, last, &release::labels(&wanted.fingerprint, last.number)).await?;
        // A rollback deletes only the objects of the revision just before it.
        self.tidy(release, &before).await?;
        Ok(last.number)
    }

    /// Upgrades to the earlier version.
    async fn downgrade(&self, wanted: &Installation<'_>, chart: &str) -> Result<(), DriverError> {
        let (cluster, release) = (&self.kubernetes, &wanted.release);
        let history = release.history(cluster).await?;
        release.close(cluster, &history).await?;
        if let Err(error) = Box::pin(self.upgrade(wanted, chart, &history, false)).await {
            // The cluster may have rejected an earlier claim or CRD. A rollback to the new revision leaves those out.
            let after = release.history(cluster).await?;
            let is_own =
                |last: &&HelmRevision| last.fingerprint.as_ref() == Some(&wanted.fingerprint);
            let Some(failed) = after.last().filter(is_own).filter(|_| !is_slow(&error)) else {
                return Err(error);
            };
            self.roll_back((wanted.job, wanted.spec), failed, false).await.map_err(|_| error)?;
        }
        Ok(())
    }

    /// The manifests of revisions, as one.
    async fn manifests(
        &self,
        release: &HelmRelease,
        revisions: &[HelmRevision],
    ) -> Result<String, DriverError> {
        let mut all = Vec::new();
        for revision in revisions {
            let record = release.record(&self.kubernetes, revision).await?;
            all.extend(record["manifest"].as_str().map(str::to_owned));
        }
        Ok(all.join("\n"))
    }

    /// Runs `helm rollback`. Claims and CRDs stay as the later revisions have made them.
    pub(super) async fn roll_back(
        &self,
        (job, spec): (&JobId, &JobSpec),
        target: &HelmRevision,
        has_hooks: bool,
    ) -> Result<(), DriverError> {
        let (cluster, release) = (&self.kubernetes, &HelmRelease::of(spec));
        let history = release.history(cluster).await?;
        release.close(cluster, &history).await?;
        let after = history.partition_point(|revision| revision.number <= target.number);
        let later = &history[after.min(history.len() - release::live(&history).len())..];
        let later = self.manifests(release, later).await?;
        release.amend(cluster, target, |text| manifest::without_outdated(text, &later)).await?;
        let number = target.number.to_string();
        let mut arguments =
            vec!["rollback", &release.name, &number, "--namespace", &release.namespace, HISTORY];
        let record = release.record(cluster, target).await?;
        arguments.extend(apply::flags(cluster, release, &history, &record, true).await?);
        arguments.extend((!has_hooks).then_some("--no-hooks"));
        self.helm((job, spec), &arguments, "").await.map(drop)
    }
}

fn is_slow(error: &DriverError) -> bool {
    error.cause() == Cause::NoAnswer
}
