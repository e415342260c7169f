//! Installs a release, or upgrades it.

use std::fs;

use guard::files;
use serde_json::json;

use super::expected::{ExpectedWorkload, WORKLOAD_KINDS};
use super::release::{HelmRelease, HelmRevision, OWN_LABEL};
use super::typed_secret::check_printed;
use super::values::{read_values, values_of};
use super::{
    HelmDriver, Notes, RESTART, REVISION, VALUES, claims, disk, manifest, pods, prerequisites,
};
use crate::driver::{
    Cause, DriverError, GuardPhase, JobId, JobSpec, JobState, ReleaseState, SecretVariable,
};

/// The value of [`RESTART`] before the first restart.
const NEVER: &str = "0.0";

impl HelmDriver {
    pub(super) async fn install(
        &self,
        job: &JobId,
        secrets: &[SecretVariable],
    ) -> Result<JobState, DriverError> {
        let (spec, cluster) = (self.spec(job)?, &self.kubernetes);
        let module = spec
            .modules
            .first()
            .ok_or_else(|| DriverError::permanent(Cause::Spec, format!("{job} has no chart")))?;
        secrets.iter().for_each(|secret| cluster.hidden.add(&secret.value));
        let (release, notes) = (HelmRelease::of(&spec), self.notes(job));
        let (written, typed) =
            read_values(&self.dir(job).join(VALUES)).map_err(disk("read the chart's values"))?;
        let (values, integers) = values_of(&typed, &module.env, secrets)?;
        self.check_idle(job)?;
        let (is_first, has_failed) = self.close_open(&release).await?;
        let failed = if has_failed { self.manifest(&release).await? } else { String::new() };
        let chart =
            prerequisites::apply(cluster, &release.name, &module.path, &self.dir(job)).await?;
        let chart = chart.display().to_string();
        let files = written.iter().map(String::as_str).chain(["-"]);
        let mut source = vec![chart.as_str()];
        source.extend(files.flat_map(|file| ["--values", file]));
        source.extend(integers.iter().flat_map(|one| ["--set", one]));
        check_printed(cluster, &release, (&source, &values), secrets).await?;
        self.prepare_namespace(job, &spec, &release).await?;
        let restart =
            module.env.iter().find(|(name, _)| name == RESTART).map_or(NEVER, |(_, text)| text);
        let restarts = !is_first && notes.restart.as_deref().unwrap_or(NEVER) != restart;
        let mut before = pods::workloads(cluster, &release).await?;
        // Hooks may need the database. But another version may have been stopped so that it never runs again.
        if before.iter().any(pods::is_stopped)
            && notes.chart.as_ref().is_none_or(|last| *last == module.path)
        {
            pods::resume(cluster, &before, "").await?;
            before = pods::workloads(cluster, &release).await?;
        }
        claims::protect(cluster, &release).await?;
        if restarts {
            pods::delete_single(cluster, &before).await?;
        }
        let arguments = [arguments(&release, is_first), source].concat();
        let said = self.helm((job, &spec), &arguments, &values.to_string()).await;
        // After a failed upgrade the objects of the version before have to stay.
        let tidied = self.tidy(&release, if said.is_ok() || is_first { &failed } else { "" }).await;
        let (said, installed) = (said?, tidied?);
        let revision = said
            .lines()
            .find_map(|line| line.strip_prefix("REVISION: "))
            .unwrap_or_default()
            .trim();
        fs::write(self.dir(job).join(REVISION), revision)
            .map_err(disk("write the release's revision"))?;
        if before.iter().any(pods::is_stopped) {
            pods::resume(cluster, &pods::workloads(cluster, &release).await?, &installed).await?;
        }
        if restarts {
            pods::restart(cluster, &release, &before, &format!("revision-{revision}")).await?;
        }
        let workloads = manifest::of_kinds(&installed, &WORKLOAD_KINDS);
        let notes = Notes {
            restart: Some(restart.to_owned()),
            chart: Some(module.path.clone()),
            has_namespace_fields: has_namespace_fields(&spec),
            expected: workloads
                .iter()
                .filter_map(|workload| {
                    ExpectedWorkload::of(workload, &release, &spec.process.chart)
                })
                .collect(),
        };
        self.mark_running(job, &notes).await
    }

    async fn mark_running(&self, job: &JobId, notes: &Notes) -> Result<JobState, DriverError> {
        self.keep_notes(job, notes)?;
        self.forget_answers(job).await;
        let state = JobState {
            phase: GuardPhase::Running,
            started_at_boot_ms: files::boottime_ms(),
            boot_id: files::boot_id(),
            release: Some(ReleaseState::Present),
            ..JobState::prepared()
        };
        self.keep(job, &state)?;
        Ok(state)
    }

    /// The manifest of the last revision.
    async fn manifest(&self, release: &HelmRelease) -> Result<String, DriverError> {
        let arguments = ["get", "manifest", &release.name, "--namespace", &release.namespace];
        Ok(String::from_utf8_lossy(&self.kubernetes.read("helm", &arguments, "").await?)
            .into_owned())
    }

    /// Protects the claims that Helm has just written, and deletes the objects that only a `failed` revision had: Helm
    /// forgets those. Returns the present manifest.
    async fn tidy(&self, release: &HelmRelease, failed: &str) -> Result<String, DriverError> {
        claims::protect(&self.kubernetes, release).await?;
        let installed = self.manifest(release).await?;
        let orphans = manifest::only_in(failed, &installed, &claims::KEPT_KINDS);
        if !orphans.is_empty() {
            let (cluster, arguments) = (
                self.kubernetes.within(&release.namespace).await?,
                ["delete", "--ignore-not-found", "--wait=false", "-f", "-"],
            );
            // The failure may have been a kind that the cluster does not know.
            if let Err(error) = cluster.read("kubectl", &arguments, &orphans).await {
                tracing::warn!(release = release.name, %error, "could not delete all objects of a failed revision");
            }
        }
        Ok(installed)
    }

    /// Closes an operation that Helm has left open. Returns whether the release has never been installed completely, and
    /// whether its last revision has failed.
    async fn close_open(&self, release: &HelmRelease) -> Result<(bool, bool), DriverError> {
        let history = release.history(&self.kubernetes).await?;
        let Some((last, earlier)) = history.split_last() else { return Ok((true, false)) };
        if last.is_open() {
            release.amend(&self.kubernetes, last, |_| None).await?;
        }
        let is_first =
            last.status == "uninstalled" || !history.iter().any(HelmRevision::was_deployed);
        if is_first {
            // `helm install` has no limit for the history.
            release.forget(&self.kubernetes, earlier).await?;
        }
        Ok((is_first, last.is_open() || last.status == "failed"))
    }

    async fn prepare_namespace(
        &self,
        job: &JobId,
        spec: &JobSpec,
        release: &HelmRelease,
    ) -> Result<(), DriverError> {
        let (chart, namespace) = (&spec.process.chart, &release.namespace);
        if has_namespace_fields(spec) || self.notes(job).has_namespace_fields {
            let metadata = json!({ "name": namespace, "labels": chart.namespace_labels, "annotations": chart.namespace_annotations });
            let object = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata });
            self.kubernetes
                .apply(&object, &format!("muster-{}-namespace", release.name), true)
                .await?;
        }
        if self.dir(job).join(REVISION).exists() {
            self.pull_secrets.expire(namespace).await;
        }
        self.pull_secrets.renew(namespace).await
    }
}

/// The arguments of Helm, without the chart and its values.
fn arguments(release: &HelmRelease, is_first: bool) -> Vec<&str> {
    let mut all = if is_first {
        // An upgrade would leave out the hooks of an installation that has failed.
        vec!["install", "--replace", &release.name, "--create-namespace"]
    } else {
        // Without values Helm would take those of the release.
        vec!["upgrade", &release.name, "--history-max", "10", "--reset-values"]
    };
    all.extend(["--namespace", &release.namespace, "--labels", OWN_LABEL]);
    // Notes may tell passwords. An update ends changes by others.
    all.extend(["--hide-notes", "--server-side=true", "--force-conflicts"]);
    all
}

fn has_namespace_fields(spec: &JobSpec) -> bool {
    !spec.process.chart.namespace_labels.is_empty()
        || !spec.process.chart.namespace_annotations.is_empty()
}
