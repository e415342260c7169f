//! The Jobs and Pods of hooks. One that runs is cut off only by a version with other hooks, and one that has ended blocks nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use guard::files;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::install::Installation;
use super::release::{HelmRelease, HelmRevision};
use super::workloads::{Workloads, failure_of, identity, state_of, text};
use super::{HelmDriver, manifest, one_line};
use crate::driver::{Cause, DriverError, JobId, JobSpec};

/// The default limit for each hook, as with Helm.
pub(super) const HOOK_MAX: Duration = Duration::from_secs(300);
/// Time between two looks at a running hook.
const EVERY: Duration = Duration::from_secs(3);

/// A version with other hooks lets those of the version before run for this long.
const GRACE: Duration = Duration::from_secs(15);

/// The limit for each hook.
pub(super) fn timeout_of(spec: &JobSpec) -> Duration {
    Some(spec.process.chart.timeout_ms).filter(|ms| *ms > 0).map_or(HOOK_MAX, Duration::from_millis)
}

/// The limit for all hooks of a start, if a fallback or a site waits for it.
fn deadline_of(spec: &JobSpec) -> Duration {
    let step = spec.chart_step.filter(|step| step.is_on_trial || step.is_return);
    step.map_or(Duration::MAX, |step| Duration::from_millis(step.deadline_ms))
}

/// The longest wait for a hook that began earlier.
pub(super) fn patience_of(spec: &JobSpec) -> Duration {
    timeout_of(spec).min(deadline_of(spec))
}

/// The hooks that failed or interrupted operations have left on the cluster.
#[derive(Default)]
pub(super) struct Leftovers {
    pub(super) running: Vec<Value>,
    /// Those that have ended, or cannot start.
    idle: Vec<Value>,
}

/// Whether a hook may be at work. One whose pods cannot start, or are between two crashes, is not.
fn is_at_work(hook: &Value, all: &Workloads) -> bool {
    let has_ended = failure_of(hook).is_some()
        || hook["status"]["phase"] == "Succeeded"
        || hook["kind"] == "Job" && state_of(hook).is_none();
    let pods = all.pods_below([hook]);
    let runs = |pod: &&Value| {
        let mut containers = super::workloads::containers_of(pod);
        containers.any(|container| container["state"]["running"].is_object())
    };
    pods.iter().any(runs)
        || !has_ended && pods.iter().all(|pod| super::workloads::reason_of(pod).is_none())
}

impl HelmDriver {
    pub(super) async fn leftovers(
        &self,
        release: &HelmRelease,
        history: &[HelmRevision],
    ) -> Result<Leftovers, DriverError> {
        let (mut found, mut seen) = (Leftovers::default(), BTreeSet::new());
        let listed = self.kubernetes.list("jobs,pods").await?;
        let is_hook =
            |object: &Value| object["metadata"]["annotations"]["helm.sh/hook"].is_string();
        if !listed.iter().any(is_hook) {
            return Ok(found);
        }
        let all = Workloads::new(listed);
        // Only its revisions tell which hooks are those of a release.
        for revision in history.iter().rev() {
            let record = release.record(&self.kubernetes, revision).await?;
            let texts = hooks_of(&record).filter_map(|hook| hook["manifest"].as_str());
            for object in texts.flat_map(|text| manifest::of_kinds(text, &["Job", "Pod"])) {
                let (kind, namespace, name) = identity(&object);
                let namespace = if namespace.is_empty() { &release.namespace } else { namespace };
                let hook = all.find((kind, namespace, name)).filter(|hook| is_hook(hook));
                let Some(hook) = hook.filter(|hook| seen.insert(identity(hook))) else { continue };
                let has_succeeded = state_of(hook).is_none();
                if is_at_work(hook, &all) {
                    found.running.push(hook.clone());
                } else if !has_succeeded || !revision.was_deployed() {
                    found.idle.push(hook.clone());
                }
            }
        }
        Ok(found)
    }

    /// Waits for the hooks of earlier attempts, which Helm would delete while they run, and then deletes them.
    /// `record` is that of the revision to come.
    pub(super) async fn make_way_for_hooks(
        &self,
        wanted: &Installation<'_>,
        history: &[HelmRevision],
        record: &Value,
    ) -> Result<(), DriverError> {
        let (spec, began) = (wanted.spec, Instant::now());
        loop {
            if self.is_superseded(wanted.job) {
                return Err(superseded());
            }
            let Leftovers { mut running, mut idle } =
                self.leftovers(&wanted.release, history).await?;
            if !running.is_empty()
                && began.elapsed() >= GRACE.min(patience_of(spec))
                && self.replaces_hooks(wanted, history, record).await?
            {
                idle.append(&mut running);
            }
            let Some(hook) = running.first() else {
                // Their pods have to end before those of the new hooks begin.
                let flags = ["--ignore-not-found", "--cascade=foreground"];
                for hook in &idle {
                    self.kubernetes.patient().on(hook, "delete", &flags).await?;
                }
                return Ok(());
            };
            if began.elapsed() >= patience_of(spec) {
                let (kind, namespace, name) = identity(hook);
                let kind = kind.to_lowercase();
                let message = format!(
                    "hook {name} of an earlier attempt still runs: wait for it, or run `kubectl delete {kind} {name} -n {namespace}`"
                );
                return Err(failure(spec, message));
            }
            sleep(EVERY).await;
        }
    }

    /// Whether the interrupted hook is one of another version with other hooks. The same ones would only begin anew.
    async fn replaces_hooks(
        &self,
        wanted: &Installation<'_>,
        history: &[HelmRevision],
        record: &Value,
    ) -> Result<bool, DriverError> {
        for revision in history.iter().rev().filter(|_| record.is_object()) {
            let earlier = wanted.release.record(&self.kubernetes, revision).await?;
            if hooks_of(&earlier).any(|hook| hook["last_run"]["phase"] == "Running") {
                let is_other =
                    revision.fingerprint.as_ref().is_some_and(|other| *other != wanted.fingerprint);
                let [old, new] = [&earlier, record].map(|record| {
                    BTreeSet::from_iter(hooks_of(record).map(|hook| text(hook, "/manifest")))
                });
                return Ok(is_other && old != new);
            }
        }
        Ok(false)
    }

    pub(super) fn is_superseded(&self, job: &JobId) -> bool {
        storage::lock(&self.superseded).contains(job)
    }

    /// Ends once another version has been ordered, and Helm only waits for a hook. It is not ended while it writes objects.
    pub(super) async fn superseded_hook(&self, job: &JobId, spec: &JobSpec) -> DriverError {
        let release = HelmRelease::of(spec);
        loop {
            if self.is_superseded(job)
                && let Some((name, _)) = self.present_hook(&release).await
                && let Ok(all) = self.kubernetes.list("jobs,pods").await
                && all.iter().any(|hook| identity(hook).2 == name && state_of(hook).is_some())
            {
                return superseded();
            }
            sleep(EVERY).await;
        }
    }

    /// Ends once a hook of the operation that Helm has just begun has had its time.
    pub(super) async fn overdue_hook(&self, spec: &JobSpec) -> DriverError {
        let (release, began) = (HelmRelease::of(spec), Instant::now());
        sleep(patience_of(spec)).await;
        loop {
            if let Some((name, age)) = self.present_hook(&release).await
                && (age >= timeout_of(spec) || began.elapsed() >= deadline_of(spec))
            {
                let seconds = age.as_secs();
                let listed = self.kubernetes.list_in("jobs,pods", &release.namespace).await;
                let trouble =
                    Workloads::new(listed.unwrap_or_default()).trouble(&release.namespace, &name);
                let state =
                    trouble.map_or(", and keeps running".to_owned(), |why| format!(": {why}"));
                let message = format!("hook {name} has not ended within {seconds} s{state}");
                return failure(spec, one_line(&self.kubernetes.hidden.remove(&message)));
            }
            sleep(EVERY).await;
        }
    }

    /// The hook that Helm waits for, and for how long it has done so.
    async fn present_hook(&self, release: &HelmRelease) -> Option<(String, Duration)> {
        let history = release.history(&self.kubernetes).await.ok()?;
        let record = release.record(&self.kubernetes, history.last()?).await.ok()?;
        let mut hooks = record["hooks"].as_array()?.iter();
        let hook = hooks.find(|hook| hook["last_run"]["phase"] == "Running")?;
        let began: jiff::Timestamp = hook["last_run"]["started_at"].as_str()?.parse().ok()?;
        let age = files::wall_ms().saturating_sub(began.as_millisecond().unsigned_abs());
        Some((hook["name"].as_str()?.to_owned(), Duration::from_millis(age)))
    }

    /// The reason of the pod of a hook that an error of Helm names. The pod's last lines go into the job's log.
    pub(super) async fn hook_trouble(
        &self,
        (job, spec): (&JobId, &JobSpec),
        error: &str,
    ) -> Option<String> {
        let namespace = HelmRelease::of(spec).namespace;
        let all = Workloads::new(self.kubernetes.list_in("jobs,pods", &namespace).await.ok()?);
        let mut words = error.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        let (pod, why) = words.find_map(|word| {
            let pods = all.pods_below(all.find(("Job", &namespace, word)));
            pods.into_iter().find_map(|pod| Some((pod, super::workloads::reason_of(pod)?)))
        })?;
        self.log_pod((job, spec), pod, &["--all-containers"]).await;
        Some(self.kubernetes.hidden.remove(&why))
    }
}

/// The hooks in the record of a revision.
pub(super) fn hooks_of(record: &Value) -> impl Iterator<Item = &Value> {
    record["hooks"].as_array().into_iter().flatten()
}

fn superseded() -> DriverError {
    DriverError::transient(Cause::Program, "another version was ordered before its hooks had ended")
}

/// An update on trial fails at once, because another attempt would run the hook again.
fn failure(spec: &JobSpec, message: String) -> DriverError {
    if spec.chart_step.is_some_and(|step| step.is_on_trial) {
        DriverError::permanent(Cause::Program, message)
    } else {
        DriverError::transient(Cause::Program, message)
    }
}
