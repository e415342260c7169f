//! The Jobs and Pods of hooks. One that has ended or cannot start blocks nothing.
//!
//! Nothing tells a migration from a hook that hangs, so one with a running container is never cut off. A version that
//! has the hook waits for it, and another leaves it alone.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::install::Installation;
use super::release::{HelmRelease, HelmRevision};
use super::workloads::{Workloads, failure_of, identity, state_of, text, time_since};
use super::{HelmDriver, manifest, one_line};
use crate::driver::{Cause, DriverError, JobId, JobSpec, LogStream};

/// The default limit for each hook, as with Helm.
pub(super) const HOOK_MAX: Duration = Duration::from_secs(300);
/// Time between two looks at a running hook.
const EVERY: Duration = Duration::from_secs(3);
/// A new hook counts as running for this long, because the status of its pod lags behind.
const STARTUP: Duration = Duration::from_secs(30);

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
    pub(super) running: Vec<RunningHook>,
    /// Those that have ended, or cannot start.
    idle: Vec<Value>,
}

/// A hook that is at work, although Helm no longer waits for it.
pub(super) struct RunningHook {
    /// Its Job or Pod.
    object: Value,
    /// Its entry in the record of the revision that began it.
    entry: Value,
}

impl RunningHook {
    /// Whether a record has a hook that does its work when Helm runs `verb`. A name may have the revision or a hash in it.
    fn has_successor(&self, record: &Value, verb: &str) -> bool {
        let is_successor = |hook: &Value| {
            let mut events = hook["events"].as_array().into_iter().flatten();
            events.any(|event| event.as_str().is_some_and(|event| event.ends_with(verb)))
                && hook["kind"] == self.entry["kind"]
                && (hook["name"] == self.entry["name"] || hook["path"] == self.entry["path"])
        };
        hooks_of(record).any(is_successor)
    }
}

fn age_of(object: &Value) -> Duration {
    time_since(text(object, "/metadata/creationTimestamp"))
}

/// Whether Helm has begun a hook of a record, and has not seen it end.
fn is_open(entry: &Value) -> bool {
    entry["last_run"]["phase"] == "Running"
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
        || !has_ended
            && age_of(hook) < STARTUP
            && pods.iter().all(|pod| super::workloads::reason_of(pod).is_none())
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
            for entry in hooks_of(&record) {
                for object in manifest::of_kinds(text(entry, "/manifest"), &["Job", "Pod"]) {
                    let (kind, namespace, name) = identity(&object);
                    let namespace =
                        if namespace.is_empty() { &release.namespace } else { namespace };
                    let hook = all.find((kind, namespace, name));
                    let Some(hook) = hook.filter(|hook| is_hook(hook)) else { continue };
                    let has_succeeded = state_of(hook).is_none();
                    if is_at_work(hook, &all) {
                        let (object, entry) = (hook.clone(), entry.clone());
                        found.running.push(RunningHook { object, entry });
                    } else if seen.insert(identity(hook))
                        && (!has_succeeded || !revision.was_deployed())
                    {
                        found.idle.push(hook.clone());
                    }
                }
            }
        }
        // Several revisions name a hook, such as the rollback after the one that began it.
        let mut uids = BTreeSet::new();
        found.running.sort_by_key(|hook| !is_open(&hook.entry));
        found.running.retain(|hook| uids.insert(text(&hook.object, "/metadata/uid").to_owned()));
        Ok(found)
    }

    /// Waits for those hooks of earlier attempts that Helm would delete or run twice at once, and then deletes them.
    /// `record` is that of the revision which `verb` is to make; null if that is unknown.
    pub(super) async fn make_way_for_hooks(
        &self,
        wanted: &Installation<'_>,
        history: &[HelmRevision],
        record: &Value,
        verb: &str,
    ) -> Result<(), DriverError> {
        let (spec, began) = (wanted.spec, Instant::now());
        loop {
            if self.is_superseded(wanted.job) {
                return Err(superseded());
            }
            let Leftovers { running, idle } = self.leftovers(&wanted.release, history).await?;
            let awaited =
                running.iter().find(|hook| !record.is_object() || hook.has_successor(record, verb));
            let Some(hook) = awaited else {
                // Their pods have to end before those of the new hooks begin.
                let flags = ["--ignore-not-found", "--cascade=foreground"];
                for hook in &idle {
                    self.kubernetes.patient().on(hook, "delete", &flags).await?;
                }
                return Ok(());
            };
            let (kind, namespace, name) = identity(&hook.object);
            let kind = kind.to_lowercase();
            let message = format!(
                "hook {name} of an earlier attempt still runs: wait for it, or run `kubectl delete {kind} {name} -n {namespace}`"
            );
            let told = storage::lock(&self.waits).insert(wanted.job.clone(), message.clone());
            if told.as_ref() != Some(&message) {
                self.log((wanted.job, spec), LogStream::Stdout, format!("{message}\n").as_bytes());
            }
            if began.elapsed() >= patience_of(spec) {
                return Err(failure(spec, message));
            }
            sleep(EVERY).await;
        }
    }

    /// Lets a release that has just been scaled up become ready, because the hooks of `record` may need its database.
    /// The update may be the repair of that version, so it keeps half of its time.
    pub(super) async fn await_waking(
        &self,
        wanted: &Installation<'_>,
        record: &Value,
    ) -> Result<(), DriverError> {
        let is_pre_upgrade = |hook: &Value| {
            hook["events"].as_array().is_some_and(|events| events.contains(&"pre-upgrade".into()))
        };
        if !self.notes(wanted.job).is_waking || !hooks_of(record).any(is_pre_upgrade) {
            return Ok(());
        }
        let (job, until) = (wanted.job, Instant::now() + patience_of(wanted.spec) / 2);
        let line = b"waits for the pods of the present version, which its hooks may need\n";
        self.log((job, wanted.spec), LogStream::Stdout, line);
        while Instant::now() < until {
            if self.is_superseded(job) {
                return Err(superseded());
            }
            let all = Workloads::new(self.kubernetes.list(super::pods::KINDS).await?);
            if all.unready(&wanted.release, &[]).is_none() {
                break;
            }
            sleep(EVERY).await;
        }
        self.keep_notes(job, &super::Notes { is_waking: false, ..self.notes(job) })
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
        let hook = hooks_of(&record).find(|hook| is_open(hook))?;
        Some((hook["name"].as_str()?.to_owned(), time_since(text(hook, "/last_run/started_at"))))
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
