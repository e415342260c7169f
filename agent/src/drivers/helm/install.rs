//! Installs a release, or upgrades it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use guard::files;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::crashes::Crashes;
use super::expected::{ExpectedWorkload, WORKLOAD_KINDS};
use super::release::{self, HelmRelease, HelmRevision};
use super::typed_secret::check_printed;
use super::values::{fill_files, read_values, values_of};
use super::workloads::{identity, text};
use super::{
    HelmDriver, Notes, RESTART, REVISION, VALUES, additions, apply, claims, conditions, crds, disk,
    images, manifest, pods, prerequisites,
};
use crate::driver::{
    Cause, ChartStep, DriverError, GuardPhase, JobId, JobSpec, JobState, ReleaseState,
    SecretVariable,
};

/// The value of [`RESTART`] before the first restart.
const NEVER: &str = "0.0";
/// Helm keeps this many revisions.
pub(super) const HISTORY: &str = "--history-max=10";

/// One start of a job.
pub(super) struct Installation<'a> {
    pub(super) job: &'a JobId,
    pub(super) spec: &'a JobSpec,
    pub(super) step: ChartStep,
    pub(super) release: HelmRelease,
    /// The chart's archive.
    pub(super) chart: &'a Path,
    /// The paths of its values files.
    pub(super) files: Vec<String>,
    /// Keeps those among them that are only in memory.
    _filled: Vec<fs::File>,
    /// Its other values, with the secrets. Helm reads them from its input.
    pub(super) values: Value,
    integers: Vec<String>,
    restart: &'a str,
    /// Differs if the chart, a setting or a secret does.
    pub(super) fingerprint: String,
}

impl Installation<'_> {
    /// The arguments of Helm for a chart with these values.
    pub(super) fn source<'a>(&'a self, chart: &'a str) -> Vec<&'a str> {
        let files = self.files.iter().map(String::as_str).chain(["-"]);
        let mut source = vec![chart];
        source.extend(files.flat_map(|file| ["--values", file]));
        source.extend(self.integers.iter().flat_map(|one| ["--set", one]));
        source
    }

    pub(super) fn is_in(&self, revision: &HelmRevision) -> bool {
        revision.was_deployed() && revision.fingerprint.as_ref() == Some(&self.fingerprint)
    }
}

impl HelmDriver {
    /// `folder` has the files of the specification's values.
    pub(super) fn installation<'a>(
        &self,
        (job, spec): (&'a JobId, &'a JobSpec),
        folder: &Path,
        secrets: &[SecretVariable],
    ) -> Result<Installation<'a>, DriverError> {
        let module = spec
            .modules
            .first()
            .ok_or_else(|| DriverError::permanent(Cause::Spec, format!("{job} has no chart")))?;
        secrets.iter().for_each(|secret| self.kubernetes.hidden.add(&secret.value));
        let unreadable = || disk("read the chart's values");
        let (mut files, typed) = read_values(&folder.join(VALUES)).map_err(unreadable())?;
        let filled = fill_files(&mut files, secrets).map_err(unreadable())?;
        let (values, integers) = values_of(&typed, &module.env, secrets)?;
        let texts: Result<Vec<_>, _> = files.iter().map(fs::read_to_string).collect();
        // It is stored beside the values themselves, so it tells nobody more about a secret.
        let all = json!([
            module.path,
            texts.map_err(unreadable())?,
            values,
            integers,
            spec.process.chart
        ]);
        let fingerprint = hex::encode(&Sha256::digest(all.to_string())[..16]);
        let restart =
            module.env.iter().find(|(name, _)| name == RESTART).map_or(NEVER, |(_, text)| text);
        let (step, release) = (spec.chart_step.unwrap_or_default(), HelmRelease::of(spec));
        let chart = &module.path;
        Ok(Installation {
            job,
            spec,
            step,
            release,
            chart,
            files,
            _filled: filled,
            values,
            integers,
            restart,
            fingerprint,
        })
    }

    pub(super) async fn install(
        &self,
        job: &JobId,
        secrets: &[SecretVariable],
    ) -> Result<JobState, DriverError> {
        let (spec, cluster) = (self.spec(job)?, &self.kubernetes);
        let wanted = self.installation((job, &spec), &self.dir(job), secrets)?;
        let (release, mut notes) = (&wanted.release, self.notes(job));
        self.await_earlier_helm(job, release, self.patience_with_earlier_helm(&wanted)).await;
        let history = release.history(cluster).await?;
        if history.last().is_some_and(|last| wanted.is_in(last)) {
            self.give_up_adoption(&wanted, &notes, &history).await?;
        }
        // Kubernetes restarts a crashed container itself.
        if notes.crashes.as_mut().is_some_and(|crashes| std::mem::take(&mut crashes.awaits_start)) {
            return self.mark_running(job, &notes).await;
        }
        self.begin_adoption(&wanted, &mut notes, &history).await?;
        let rest = prerequisites::without(wanted.chart, &self.dir(job))?.display().to_string();
        crds::apply(cluster, &wanted, notes.chart.as_deref(), &self.dir(job)).await?;
        check_printed(cluster, release, (&wanted.source(&rest), &wanted.values), secrets).await?;
        self.prepare_namespace(job, &spec, release).await?;
        let all = cluster.list(pods::KINDS).await?;
        self.move_tags(&wanted, &mut notes).await?;
        if notes.restart.as_deref().unwrap_or(NEVER) == wanted.restart
            && self.resume_unchanged(&wanted, &history, &all).await?
        {
            notes.is_waking = true;
            return self.mark_running(job, &notes).await;
        }
        let installed = self.replace(&wanted, &rest, (&notes, &history), &all).await?;
        let workloads = manifest::of_kinds(&installed, &WORKLOAD_KINDS);
        let expected =
            |workload| ExpectedWorkload::of(workload, release, &spec.process.chart, &all);
        let mut notes = Notes {
            restart: Some(wanted.restart.to_owned()),
            chart: Some(PathBuf::from(wanted.chart)),
            has_namespace_fields: has_namespace_fields(&spec),
            expected: workloads.iter().filter_map(expected).collect(),
            custom_resources: conditions::custom_resources(
                &installed,
                release,
                &spec.process.chart,
            ),
            crashes: None,
            adopted: notes.adopted,
            images: notes.images,
            claims: Some(claims::named_in(&installed)),
            started_with: self.notes(job).started_with,
            is_waking: false,
        };
        // A hook may have made the pods of the version before crash. Without an answer, the first look begins the count.
        let earlier = BTreeSet::from_iter(all.iter().map(|object| text(object, "/metadata/uid")));
        let is_earlier = |pod: &&Value| earlier.contains(text(pod, "/metadata/uid"));
        let namespaces = notes.namespaces(release);
        let is_near = |pod: &&Value| namespaces.contains(identity(pod).1);
        let pods = cluster.list("pods").await.ok();
        notes.crashes =
            pods.map(|pods| Crashes::after(pods.iter().filter(is_earlier).filter(is_near)));
        self.mark_running(job, &notes).await
    }

    /// Runs Helm, with all that stops, restarts and claims need around it. Returns the new manifest.
    async fn replace(
        &self,
        wanted: &Installation<'_>,
        chart: &str,
        (notes, history): (&Notes, &[HelmRevision]),
        all: &[Value],
    ) -> Result<String, DriverError> {
        let (cluster, release) = (&self.kubernetes, &wanted.release);
        let is_first = is_first(history);
        release.close(cluster, history).await?;
        let has_failed =
            history.last().is_some_and(|last| last.is_open() || last.status == "failed");
        let failed = if has_failed { self.manifest(release).await? } else { String::new() };
        let restarts = !is_first && notes.restart.as_deref().unwrap_or(NEVER) != wanted.restart;
        let mut before = Vec::from_iter(all.iter().filter(|object| release.has(object)).cloned());
        // Hooks may need the database. But another version may have been stopped so that it never runs again,
        // and after a restore it would ruin the data once more.
        let is_other = !history.last().is_some_and(|last| wanted.is_in(last));
        let is_harmful = is_other && self.dir(wanted.job).join(claims::RESTORED).exists();
        if before.iter().any(pods::is_stopped)
            && !is_harmful
            && !wanted.step.is_return
            && notes.chart.as_ref().is_none_or(|last| last == wanted.chart)
        {
            self.keep_notes(wanted.job, &Notes { is_waking: true, ..self.notes(wanted.job) })?;
            pods::resume(cluster, &before, "").await?;
            before = pods::workloads(cluster, release).await?;
        }
        claims::protect(cluster, release).await?;
        self.note_configurations(wanted.job, &before).await?;
        let mut outdated = if restarts {
            before.clone()
        } else {
            images::with_other_images(cluster, wanted.spec, release, all).await
        };
        pods::delete_single(cluster, &outdated).await?;
        let is_known = wanted.step.is_return || notes.chart.as_deref() == Some(wanted.chart);
        let definitions =
            if is_known { claims::definitions(cluster, release).await? } else { Vec::new() };
        let done = self.operate(wanted, chart, history).await;
        if let Err(error) = crds::restore(cluster, release, &definitions).await {
            tracing::warn!(release = release.name, %error, "could not restore the newer CRDs");
        }
        // After a failed upgrade the objects of the version before have to stay.
        let tidied = self.tidy(release, if done.is_ok() || is_first { &failed } else { "" }).await;
        let revision = match done {
            Ok(revision) => revision,
            Err(error) => return Err(self.after_failure(wanted, notes, history, error).await),
        };
        let installed = tidied?;
        apply::complete(cluster, release).await?;
        fs::write(self.dir(wanted.job).join(REVISION), revision.to_string())
            .map_err(disk("write the release's revision"))?;
        if before.iter().any(pods::is_stopped) {
            pods::resume(cluster, &pods::workloads(cluster, release).await?, &installed).await?;
        }
        if !is_first
            && notes.adopted.is_none()
            && let Err(error) = additions::remove(cluster, wanted).await
        {
            tracing::warn!(release = release.name, %error, "could not remove what others have added");
        }
        outdated.extend(self.reconfigured(wanted.job, release).await?);
        if !outdated.is_empty() {
            pods::restart(cluster, release, &outdated, &format!("revision-{revision}")).await?;
        }
        Ok(installed)
    }

    /// Installs, upgrades or rolls back. Returns the number of the new revision.
    async fn operate(
        &self,
        wanted: &Installation<'_>,
        chart: &str,
        history: &[HelmRevision],
    ) -> Result<u64, DriverError> {
        let recorded = self.recorded_revision(wanted.job);
        if let Some(last) =
            history.last().filter(|last| wanted.is_in(last) && Some(last.number) != recorded)
        {
            // Helm has done it for an agent that did not see the end.
            return Ok(last.number);
        }
        if wanted.step.is_return && !is_first(history) {
            return self.go_back(wanted, chart, history).await;
        }
        Box::pin(self.upgrade(wanted, chart, history, true)).await
    }

    /// Installs or upgrades the release. Returns the number of the new revision.
    pub(super) async fn upgrade(
        &self,
        wanted: &Installation<'_>,
        chart: &str,
        history: &[HelmRevision],
        has_hooks: bool,
    ) -> Result<u64, DriverError> {
        let HelmRelease { name, namespace } = &wanted.release;
        let number = history.last().map_or(1, |last| last.number + 1);
        let labels = release::labels(&wanted.fingerprint, number);
        let mut all = if is_first(history) {
            // An upgrade would leave out the hooks of an installation that has failed.
            vec!["install", "--replace", name, "--create-namespace", "--skip-crds"]
        } else {
            // Without values Helm would take those of the release.
            vec!["upgrade", name, HISTORY, "--reset-values"]
        };
        // Notes may tell passwords.
        all.extend(["--namespace", namespace, "--labels", &labels, "--hide-notes"]);
        all.extend((!has_hooks).then_some("--no-hooks"));
        all.extend(wanted.source(chart));
        let (cluster, values) = (&self.kubernetes, wanted.values.to_string());
        let record = apply::render(cluster, &all, &values).await?;
        if has_hooks {
            let waited = self.make_way_for_hooks(wanted, history, &record, all[0]).await;
            storage::lock(&self.waits).remove(wanted.job);
            waited?;
            self.await_waking(wanted, &record).await?;
        }
        let is_return = wanted.step.is_return;
        all.extend(apply::flags(cluster, &wanted.release, history, &record, is_return).await?);
        if let Some((_, earlier)) = history.split_last().filter(|_| is_first(history)) {
            // `helm install` has no limit for the history.
            wanted.release.forget(cluster, earlier).await?;
        }
        let said = self.helm((wanted.job, wanted.spec), &all, &values).await?;
        let told =
            said.lines().find_map(|line| line.strip_prefix("REVISION: ")?.trim().parse().ok());
        Ok(told.unwrap_or(number))
    }

    /// The last revision that this job has installed.
    pub(super) fn recorded_revision(&self, job: &JobId) -> Option<u64> {
        Some(fs::read_to_string(self.dir(job).join(REVISION)).ok()?.parse().unwrap_or(0))
    }

    pub(super) fn forget_revision(&self, job: &JobId) -> Result<(), DriverError> {
        let removed = files::removed(fs::remove_file(self.dir(job).join(REVISION)));
        removed.map_err(disk("remove the release's revision"))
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
    pub(super) async fn manifest(&self, release: &HelmRelease) -> Result<String, DriverError> {
        let arguments = ["get", "manifest", &release.name, "--namespace", &release.namespace];
        Ok(String::from_utf8_lossy(&self.kubernetes.read("helm", &arguments, "").await?)
            .into_owned())
    }

    /// Protects the claims that Helm has just written, and deletes the objects that only a `failed` revision had: Helm
    /// forgets those. Returns the present manifest.
    pub(super) async fn tidy(
        &self,
        release: &HelmRelease,
        failed: &str,
    ) -> Result<String, DriverError> {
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

/// Whether the release has never been installed completely.
fn is_first(history: &[HelmRevision]) -> bool {
    history.last().is_some_and(|last| last.status == "uninstalled")
        || !history.iter().any(HelmRevision::was_deployed)
}

fn has_namespace_fields(spec: &JobSpec) -> bool {
    !spec.process.chart.namespace_labels.is_empty()
        || !spec.process.chart.namespace_annotations.is_empty()
}
