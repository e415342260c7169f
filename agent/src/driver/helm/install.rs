//! Installs a release, or upgrades it.

use std::fs;

use serde_json::json;

use super::expected::{Expected, WORKLOAD_KINDS};
use super::release::{OWN_LABEL, Release, Revision};
use super::values::{read_values, values_of};
use super::{HelmDriver, RESTART, REVISION, VALUES, claims, disk, manifest, pods, prerequisites};
use crate::driver::{
    Cause, DriverError, GuardPhase, JobId, JobSpec, JobState, ReleaseState, SecretVariable,
};
use crate::guard::files;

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
        let (release, mut notes) = (Release::of(&spec), self.notes(job));
        let (written, typed) =
            read_values(&self.dir(job).join(VALUES)).map_err(disk("read the chart's values"))?;
        let (values, integers) = values_of(&typed, &module.env, secrets)?;
        self.check_idle(job)?;
        let is_first = self.close_open(&release).await?;
        let chart =
            prerequisites::apply(cluster, &release.name, &module.path, &self.dir(job)).await?;
        self.prepare_namespace(job, &spec, &release).await?;
        let restart =
            module.env.iter().find(|(name, _)| name == RESTART).map_or(NEVER, |(_, text)| text);
        let restarts = !is_first && notes.restart.as_deref().unwrap_or(NEVER) != restart;
        let mut before = pods::workloads(cluster, &release).await?;
        if before.iter().any(pods::is_stopped) {
            // Before the upgrade, whose hooks may need the database.
            pods::resume(cluster, &before).await?;
            before = pods::workloads(cluster, &release).await?;
        }
        claims::protect(cluster, &release).await?;
        if restarts {
            pods::delete_single(cluster, &before).await?;
        }
        let mut arguments = arguments(&release, is_first);
        let chart = chart.display().to_string();
        arguments.push(&chart);
        arguments.extend(
            written.iter().map(String::as_str).chain(["-"]).flat_map(|file| ["--values", file]),
        );
        arguments.extend(integers.iter().flat_map(|one| ["--set", one]));
        let said = self.helm((job, &spec), &arguments, &values.to_string()).await?;
        let revision = said
            .lines()
            .find_map(|line| line.strip_prefix("REVISION: "))
            .unwrap_or_default()
            .trim();
        fs::write(self.dir(job).join(REVISION), revision)
            .map_err(disk("write the release's revision"))?;
        if restarts {
            pods::restart(cluster, &release, &before, &format!("revision-{revision}")).await?;
        }
        notes.expected = self.expected(&release, &spec).await?;
        (notes.restart, notes.has_namespace_fields) =
            (Some(restart.to_owned()), has_namespace_fields(&spec));
        self.keep_notes(job, &notes)?;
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

    async fn expected(
        &self,
        release: &Release,
        spec: &JobSpec,
    ) -> Result<Vec<Expected>, DriverError> {
        let arguments = ["get", "manifest", &release.name, "--namespace", &release.namespace];
        let text = self.kubernetes.read("helm", &arguments, "").await?;
        let workloads = manifest::of_kinds(&String::from_utf8_lossy(&text), &WORKLOAD_KINDS);
        Ok(workloads
            .iter()
            .filter_map(|object| Expected::of(object, release, &spec.process.chart))
            .collect())
    }

    /// Closes an operation that Helm has left open. Returns whether the release has never been installed completely.
    async fn close_open(&self, release: &Release) -> Result<bool, DriverError> {
        let history = release.history(&self.kubernetes).await?;
        let Some((last, earlier)) = history.split_last() else { return Ok(true) };
        if last.is_open() {
            release.amend(&self.kubernetes, last, |_| None).await?;
        }
        let is_first = last.status == "uninstalled" || !history.iter().any(Revision::was_deployed);
        if is_first {
            // `helm install` has no limit for the history.
            release.forget(&self.kubernetes, earlier).await?;
        }
        Ok(is_first)
    }

    async fn prepare_namespace(
        &self,
        job: &JobId,
        spec: &JobSpec,
        release: &Release,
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
fn arguments(release: &Release, is_first: bool) -> Vec<&str> {
    let mut all = match is_first {
        // An upgrade would leave out the hooks of an installation that has failed.
        true => vec!["install", "--replace", &release.name, "--create-namespace"],
        // Without values Helm would take those of the release.
        false => vec!["upgrade", &release.name, "--history-max", "10", "--reset-values"],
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
