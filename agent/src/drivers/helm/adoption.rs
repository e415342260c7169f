//! Takes over a release that somebody else has installed, without losing its values.
//!
//! The agent knows no last good version of such a release. So this driver itself returns to the adopted revision if the
//! first version fails.

use std::fs;
use std::time::Duration;

use guard::files;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;

use super::install::Installation;
use super::release::{self, HelmRevision, OWN};
use super::{HelmDriver, Notes, apply, disk, manifest, one_line, pods};
use crate::driver::{
    Cause, DriverError, ExitReason, GuardPhase, JobExit, JobId, JobSpec, JobState,
};
use model::merge_values;

/// The first version fails with this many crashes.
const CRASHES_MAX: u32 = 3;
/// It has proved healthy once it has been ready for this long.
const SETTLED: Duration = Duration::from_secs(10);
/// Most keys that an error names.
const NAMED_MAX: usize = 12;

/// An adopted revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Adopted {
    pub(super) revision: u64,
    /// The progress deadline of the version that replaces it, in ms since 1970.
    until_ms: u64,
    /// Why that version has missed the deadline.
    failure: Option<String>,
}

impl HelmDriver {
    /// The revisions whose objects a release has, if somebody else has installed it. One that has failed may run too.
    pub(super) fn foreign_revisions<'a>(
        &self,
        job: &JobId,
        history: &'a [HelmRevision],
    ) -> Vec<&'a HelmRevision> {
        let live = release::live(history);
        let is_foreign = self.recorded_revision(job).is_none()
            && live
                .first()
                .is_some_and(|first| first.fingerprint.is_none() && first.status != "uninstalled");
        live.iter().filter(|revision| is_foreign && revision.fingerprint.is_none()).collect()
    }

    /// Rejects a version that would drop values of the release, and notes the way back.
    pub(super) async fn begin_adoption(
        &self,
        wanted: &Installation<'_>,
        notes: &mut Notes,
        history: &[HelmRevision],
    ) -> Result<(), DriverError> {
        let mut revision = notes.adopted.as_ref().map(|adopted| adopted.revision);
        for foreign in self.foreign_revisions(wanted.job, history) {
            let record = wanted.release.record(&self.kubernetes, foreign).await?;
            check_values(wanted, &record["config"])?;
            revision = foreign.was_deployed().then_some(foreign.number).or(revision);
        }
        let Some(revision) = revision else { return Ok(()) };
        let until_ms = files::wall_ms().saturating_add(wanted.step.deadline_ms);
        notes.adopted = Some(Adopted { revision, until_ms, failure: None });
        self.keep_notes(wanted.job, notes)
    }

    /// Ends the trial of the first version: it has proved healthy, or has missed the deadline.
    pub(super) fn judge_adoption(
        &self,
        job: &JobId,
        state: &JobState,
        problem: Option<&str>,
        ready_since: Option<Instant>,
    ) -> Result<(), DriverError> {
        let mut notes = self.notes(job);
        let Some(adopted) = notes.adopted.as_mut().filter(|_| self.state(job) == *state) else {
            return Ok(());
        };
        if ready_since.is_some_and(|since| since.elapsed() >= SETTLED) {
            return self.keep_notes(job, &Notes { adopted: None, ..notes });
        }
        let Some(problem) = problem.filter(|_| files::wall_ms() > adopted.until_ms) else {
            return Ok(());
        };
        let why = format!("was not healthy within the progress deadline: {problem}");
        adopted.failure = Some(why.clone());
        self.keep_notes(job, &notes)?;
        let exit = Some(JobExit::because(ExitReason::Unhealthy, why));
        self.keep(job, &JobState { phase: GuardPhase::Exited, exit, ..state.clone() })
    }

    /// Returns to the adopted revision, and fails, if the installed version has failed its trial.
    pub(super) async fn give_up_adoption(
        &self,
        wanted: &Installation<'_>,
        notes: &Notes,
        history: &[HelmRevision],
    ) -> Result<(), DriverError> {
        let Some(adopted) = &notes.adopted else { return Ok(()) };
        let keeps_crashing = notes.crashes.as_ref().is_some_and(|all| all.reported >= CRASHES_MAX);
        let crashed =
            keeps_crashing.then(|| format!("a container has crashed {CRASHES_MAX} times"));
        let target = history.iter().find(|revision| revision.number == adopted.revision);
        match (adopted.failure.clone().or(crashed), target) {
            (Some(why), Some(target)) => Err(self.return_to_adopted(wanted, target, &why).await),
            (Some(_), None) => {
                self.keep_notes(wanted.job, &Notes { adopted: None, ..notes.clone() })
            }
            (None, _) => Ok(()),
        }
    }

    /// Closes the revision of a Helm that was ended, and takes back a failed upgrade of an adopted release.
    pub(super) async fn after_failure(
        &self,
        wanted: &Installation<'_>,
        notes: &Notes,
        before: &[HelmRevision],
        error: DriverError,
    ) -> DriverError {
        let Ok(history) = wanted.release.history(&self.kubernetes).await else { return error };
        drop(wanted.release.close(&self.kubernetes, &history).await);
        let number = |history: &[HelmRevision]| history.last().map(|last| last.number);
        let has_changed = number(&history) != number(before) && error.cause() != Cause::NoAnswer;
        let adopted =
            notes.adopted.as_ref().filter(|_| has_changed).map(|adopted| adopted.revision);
        match history.iter().find(|revision| Some(revision.number) == adopted) {
            Some(target) => self.return_to_adopted(wanted, target, &error.to_string()).await,
            None => error,
        }
    }

    async fn return_to_adopted(
        &self,
        wanted: &Installation<'_>,
        target: &HelmRevision,
        why: &str,
    ) -> DriverError {
        let done = Box::pin(self.restore_adopted((wanted.job, wanted.spec), target));
        done.await.err().unwrap_or_else(|| {
            let message = format!("{why}; the release is back at its revision {}", target.number);
            DriverError::permanent(Cause::Program, one_line(&message))
        })
    }

    /// Rolls back to the adopted revision, after which the release counts as somebody else's again.
    pub(super) async fn restore_adopted(
        &self,
        (job, spec): (&JobId, &JobSpec),
        target: &HelmRevision,
    ) -> Result<(), DriverError> {
        let (cluster, release) = (&self.kubernetes, super::HelmRelease::of(spec));
        self.note_configurations(job, &pods::workloads(cluster, &release).await?).await?;
        self.roll_back((job, spec), target, false).await?;
        apply::complete(cluster, &release).await?;
        if let Some(last) = release.history(cluster).await?.last() {
            release.label(cluster, last, &format!("managed-by={OWN}")).await?;
            let outdated = self.reconfigured(job, &release).await?;
            pods::restart(cluster, &release, &outdated, &format!("revision-{}", last.number))
                .await?;
        }
        self.replace_stuck_pods(&release).await?;
        self.forget_revision(job)?;
        self.keep_notes(job, &Notes::default())
    }

    /// Deletes the pods that keep a stateful set from returning, because no job looks after this release now.
    async fn replace_stuck_pods(&self, release: &super::HelmRelease) -> Result<(), DriverError> {
        // The controller needs a moment to see the change.
        for _ in 0..3 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let listed = self.kubernetes.list_in("statefulsets,pods", &release.namespace).await?;
            if let Some(pod) = super::workloads::Workloads::new(listed).stuck_pod(release) {
                self.kubernetes.on(pod, "delete", &["--ignore-not-found", "--wait=false"]).await?;
            }
        }
        Ok(())
    }
}

/// Rejects a version that lacks values of the release. Those that equal the chart's defaults are not needed.
fn check_values(wanted: &Installation<'_>, present: &Value) -> Result<(), DriverError> {
    let mut given = Value::Object(Default::default());
    for file in &wanted.files {
        let text = fs::read_to_string(file).map_err(disk("read the chart's values"))?;
        merge_values(
            &mut given,
            manifest::parsed(&text)
                .filter(Value::is_object)
                .unwrap_or_else(|| serde_json::json!({})),
        );
    }
    merge_values(&mut given, wanted.values.clone());
    let files = fs::read(wanted.chart).and_then(|archive| artifact::chart::unpacked(&archive));
    let files = files.map_err(disk("read the chart"))?;
    let defaults =
        files.iter().find(|(path, _)| path.ends_with("values.yaml") && path.iter().count() == 2);
    let defaults = defaults.and_then(|(_, text)| manifest::parsed(&String::from_utf8_lossy(text)));
    let mut keys = lacking(present, Some(&given), &defaults.unwrap_or_default(), "");
    let more = keys.split_off(keys.len().min(NAMED_MAX)).len();
    if keys.is_empty() {
        return Ok(());
    }
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    let super::HelmRelease { name, namespace } = &wanted.release;
    let message = format!(
        "release {name} is left alone, because it has values that the deployment lacks: {}{more}; add them from \
         `helm get values {name} -n {namespace} -o yaml`, or set them to null",
        keys.join(", ")
    );
    Err(DriverError::transient(Cause::Spec, message))
}

/// The paths of the `present` values about which the `given` ones say nothing.
fn lacking(present: &Value, given: Option<&Value>, default: &Value, path: &str) -> Vec<String> {
    match (present, given) {
        (Value::Object(fields), None | Some(Value::Object(_))) => (fields.iter())
            .flat_map(|(key, value)| {
                let path = format!("{path}.{}", key.replace('.', "\\."));
                lacking(value, given.and_then(|given| given.get(key)), &default[key], &path)
            })
            .collect(),
        (_, None) if present != default => vec![path[1..].to_owned()],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_values_that_would_be_lost_are_named() {
        let present = json!({
            "store": "north-17", "db": {"on": true, "size": 1, "user": "shop"}, "hosts": ["a"], "tls": {"key": "x"},
            "probe": null, "empty": {},
        });
        let given = json!({"db": {"user": "other"}, "hosts": [], "tls": null});
        let defaults = json!({"db": {"on": false, "size": 1}, "probe": {"port": 80}});
        let mut keys = lacking(&present, Some(&given), &defaults, "");
        keys.sort();
        assert_eq!(keys, ["db.on", "probe", "store"]);
        assert_eq!(lacking(&Value::Null, Some(&given), &defaults, ""), [""; 0]);
    }
}
