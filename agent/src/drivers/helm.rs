//! Installs Helm charts on a Kubernetes cluster, one release for each job.
//!
//! The cluster runs the programs and keeps them running. This driver calls `helm` and `kubectl`, reads how the workloads
//! of its releases are, and keeps a job's specification, state and log in the same files as a guard. A job is running
//! while its release is installed; an update upgrades the release in place.
//!
//! Reading order: `install`, `end`, `look`. `claims` keeps data, and `hidden` keeps secrets out of messages.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use guard::files::{self, removed};
use guard::logs::{self, RotatedLog};
use model::ChartCleanup;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::driver::{
    Capability, Cause, Driver, DriverError, DriverKind, GuardPhase, Isolation, JobId, JobSpec,
    JobState, LogChunk, LogPosition, LogStream, RecoveredJob, ReleaseState, SecretVariable,
};
use crate::host_files::load;
use programs::{finish, spawn};
use release::{HelmRelease, OWN};
use release_status::{ClusterCache, DriftCheck};

mod changes;
mod claims;
mod drift;
mod end;
mod expected;
mod install;
mod manifest;
mod open;
mod pods;
mod prerequisites;
mod programs;
mod pull_secrets;
mod redactor;
mod release;
mod release_status;
#[cfg(test)]
mod tests;
mod typed_secret;
mod values;
mod workloads;

pub(crate) use programs::Kubernetes;
pub(crate) use pull_secrets::PullSecrets;
pub(crate) use typed_secret::with_type;

/// The folder in a job's folder with the files of its values.
const VALUES: &str = "values";
/// The file in a job's folder with the process id of Helm, while it works for the job.
const AT_WORK: &str = "helm.pid";
/// The file in a job's folder with the revision of the release that this driver installed.
pub(crate) const REVISION: &str = "revision";
/// The file in a job's folder with its [`Notes`].
pub(crate) const NOTES: &str = "notes.json";
/// The variable of a specification that changes with each restart.
pub(crate) const RESTART: &str = "MUSTER_RESTART";
/// Helm's own limit for each hook.
const HOOK_MAX: Duration = Duration::from_secs(300);

/// Facts about the last installation.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Notes {
    /// Its value of [`RESTART`].
    restart: Option<String>,
    /// The path of its chart, which has the digest.
    chart: Option<PathBuf>,
    /// Whether it gave the namespace labels or annotations.
    has_namespace_fields: bool,
    expected: Vec<expected::ExpectedWorkload>,
}

/// Installs charts on one cluster.
pub struct HelmDriver {
    /// The folder with one folder for each job.
    jobs: PathBuf,
    kubernetes: Kubernetes,
    pull_secrets: Arc<PullSecrets>,
    known: Mutex<ClusterCache>,
    /// When the objects of each release were last compared with its chart; `None` right after its installation.
    compared: Mutex<BTreeMap<JobId, Option<DriftCheck>>>,
    pauses: Mutex<BTreeMap<JobId, end::UninstallBackoff>>,
}

fn disk(attempt: &str) -> impl FnOnce(io::Error) -> DriverError + use<'_> {
    move |error| DriverError::disk(format!("cannot {attempt}"), error)
}

impl HelmDriver {
    fn dir(&self, job: &JobId) -> PathBuf {
        self.jobs.join(job.as_str())
    }

    fn spec(&self, job: &JobId) -> Result<JobSpec, DriverError> {
        load(&self.dir(job).join(files::SPEC)).map_err(|_| {
            DriverError::permanent(Cause::Unknown, format!("{job} was not prepared here"))
        })
    }

    fn state(&self, job: &JobId) -> JobState {
        let state = load(&self.dir(job).join(files::STATE));
        let mut state = state.unwrap_or_else(|_| JobState::prepared());
        // Earlier releases knew only one end.
        let is_gone = state.phase == GuardPhase::Exited;
        state.release.get_or_insert(if is_gone {
            ReleaseState::Ended(ChartCleanup::default())
        } else {
            ReleaseState::Present
        });
        state
    }

    fn notes(&self, job: &JobId) -> Notes {
        load(&self.dir(job).join(NOTES)).unwrap_or_default()
    }

    fn keep_notes(&self, job: &JobId, notes: &Notes) -> Result<(), DriverError> {
        files::write_json(&self.dir(job).join(NOTES), notes).map_err(disk("write the job's notes"))
    }

    fn keep(&self, job: &JobId, state: &JobState) -> Result<(), DriverError> {
        let written = files::write_json(&self.dir(job).join(files::STATE), state);
        written.map_err(disk("write the job's state"))
    }

    /// Runs Helm for a job, appends its output to the job's log, and returns it.
    async fn helm(
        &self,
        (job, spec): (&JobId, &JobSpec),
        arguments: &[&str],
        input: &str,
    ) -> Result<String, DriverError> {
        let at_work = self.dir(job).join(AT_WORK);
        let hook_max = Some(spec.process.chart.timeout_ms)
            .filter(|ms| *ms > 0)
            .map_or(HOOK_MAX, Duration::from_millis);
        let timeout = format!("--timeout={}ms", hook_max.as_millis());
        let process =
            spawn("helm", self.kubernetes.command("helm", &[arguments, &[&timeout]].concat()))?;
        let pid = process.id().unwrap_or_default().to_string();
        fs::write(&at_work, pid).map_err(disk("write Helm's process id"))?;
        // A chart may have several hooks.
        let output = finish("helm", process, (input, HOOK_MAX + hook_max * 3)).await;
        removed(fs::remove_file(&at_work)).map_err(disk("remove Helm's process id"))?;
        self.forget_answers(job).await;
        let output = output?;
        let [out, err] = [&output.stdout, &output.stderr]
            .map(|text| self.kubernetes.hidden.remove(&String::from_utf8_lossy(text)));
        for (stream, text) in [(LogStream::Stdout, &out), (LogStream::Stderr, &err)] {
            if let Ok(mut log) = RotatedLog::open(&self.dir(job), stream, &spec.logs) {
                log.append(text.as_bytes(), files::wall_ms());
            }
        }
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        // Warnings come before the error, and its details in the lines after it.
        let reason = err.split_once("Error:").map_or(&*err, |(_, reason)| reason);
        let pod = self.hook_trouble(&HelmRelease::of(spec).namespace, reason).await;
        let pod =
            pod.map(|pod| format!("; {}", self.kubernetes.hidden.remove(&pod))).unwrap_or_default();
        Err(DriverError::transient(
            Cause::Program,
            one_line(&format!("helm: {}{pod}", reason.trim())),
        ))
    }

    /// Helm goes on when its agent is killed.
    fn check_idle(&self, job: &JobId) -> Result<(), DriverError> {
        let Ok(pid) = fs::read_to_string(self.dir(job).join(AT_WORK)) else { return Ok(()) };
        // A process that has ended has no command line.
        let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        if line.split('\0').next().is_some_and(|program| program.ends_with("helm")) {
            Err(DriverError::transient(
                Cause::Program,
                format!("helm is still running for {job}, as process {pid}"),
            ))
        } else {
            Ok(())
        }
    }

    /// The deployment of another job that has this release.
    fn other_owner(
        &self,
        job: &JobId,
        release: &HelmRelease,
    ) -> Result<Option<String>, DriverError> {
        let is_owner = |other: &RecoveredJob| {
            other.job != *job
                && HelmRelease::of(&other.spec) == *release
                && has_release(&other.state)
        };
        Ok(self.jobs()?.into_iter().find(is_owner).map(|other| other.spec.deployment))
    }

    /// Keeps the specification of a job, whose release has to be its own.
    async fn take(&self, job: &JobId, mut spec: JobSpec) -> Result<(), DriverError> {
        let release = HelmRelease::of(&spec);
        let named = format!("release {} in namespace {}", release.name, release.namespace);
        let refused = |why: String| Err(DriverError::transient(Cause::Spec, why));
        if spec.num_partitions > 1 {
            return refused(
                "a chart has one replica on each cluster, so use 1 partition".to_owned(),
            );
        }
        if let Some(other) = self.other_owner(job, &release)? {
            return refused(format!(
                "{named} belongs to deployment {other}: use another namespace"
            ));
        }
        let earlier = self
            .spec(job)
            .ok()
            .filter(|_| has_release(&self.state(job)))
            .map(|earlier| HelmRelease::of(&earlier));
        if earlier.as_ref() != Some(&release) {
            let history = release.history(&self.kubernetes).await?;
            if !history.is_empty() && history.iter().all(|revision| revision.managed_by != OWN) {
                return refused(format!(
                    "{named} was not installed by muster: use another name, or hand it over (docs/charts.md)"
                ));
            }
            if earlier.is_some() {
                self.abandon(job).await?;
            }
        }
        self.pauses.lock().await.remove(job);
        let dir = self.dir(job);
        // The state of an earlier specification says nothing about this one.
        values::write_values(&dir.join(VALUES), &mut spec)
            .and_then(|()| removed(fs::remove_file(dir.join(files::STATE))))
            .and_then(|()| files::write_json(&dir.join(files::SPEC), &spec))
            .map_err(disk("write the job's specification"))
    }

    /// All jobs that were prepared here.
    fn jobs(&self) -> Result<Vec<RecoveredJob>, DriverError> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.jobs).map_err(disk("list the jobs"))?.flatten() {
            let job = entry.file_name().to_str().and_then(|name| JobId::new(name).ok());
            let Some(job) = job else { continue };
            if let Ok(spec) = self.spec(&job) {
                let state = self.state(&job);
                found.push(RecoveredJob { job, spec, state });
            }
        }
        Ok(found)
    }
}

/// A message that fits into a report. Kubernetes quotes whole objects before it gives its reason, so the middle is cut.
fn one_line(text: &str) -> String {
    const HALF: usize = 240;
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if line.len() <= 2 * HALF {
        return line;
    }
    format!(
        "{} … {}",
        &line[..line.floor_char_boundary(HALF)],
        &line[line.ceil_char_boundary(line.len() - HALF)..]
    )
}

/// Whether the release of a job may still be installed as its own.
fn has_release(state: &JobState) -> bool {
    !matches!(
        state.release,
        Some(ReleaseState::Ended(ChartCleanup::Keep | ChartCleanup::Uninstall { .. }))
    )
}

impl Driver for HelmDriver {
    fn capabilities(&self) -> Vec<Capability> {
        let isolation = Isolation::default();
        vec![Capability { kind: DriverKind::Helm, isolation, stop_jobs: false }]
    }

    fn boot_id(&self) -> String {
        files::boot_id()
    }

    fn boottime_ms(&self) -> u64 {
        files::boottime_ms()
    }

    fn renew(&self, _deadline_boot_ms: u64) -> BoxFuture<'_, Result<(), DriverError>> {
        // Charts keep running without contact.
        std::future::ready(Ok(())).boxed()
    }

    fn prepare<'a>(
        &'a self,
        job: &'a JobId,
        spec: JobSpec,
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        self.take(job, spec).boxed()
    }

    fn start<'a>(
        &'a self,
        job: &'a JobId,
        secrets: &'a [SecretVariable],
    ) -> BoxFuture<'a, Result<JobState, DriverError>> {
        self.install(job, secrets).boxed()
    }

    fn probe<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Result<JobState, DriverError>> {
        self.look(job).boxed()
    }

    fn stop<'a>(
        &'a self,
        job: &'a JobId,
        _grace_ms: u64,
    ) -> BoxFuture<'a, Result<JobState, DriverError>> {
        self.abandon(job).boxed()
    }

    fn end_release<'a>(
        &'a self,
        job: &'a JobId,
        ending: ChartCleanup,
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        self.end_when_due(job, ending).boxed()
    }

    fn hide(&self, values: &mut dyn Iterator<Item = &[u8]>) {
        values.for_each(|value| self.kubernetes.hidden.add(value));
    }

    fn logs<'a>(
        &'a self,
        job: &'a JobId,
        stream: LogStream,
        from: LogPosition,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<LogChunk, DriverError>> {
        let read = logs::read(&self.dir(job), stream, from, bytes_max);
        std::future::ready(read.map_err(disk("read the job's log"))).boxed()
    }

    fn log_ends<'a>(
        &'a self,
        job: &'a JobId,
        stream: LogStream,
    ) -> BoxFuture<'a, Result<Vec<LogPosition>, DriverError>> {
        let ends = logs::ends(&self.dir(job), stream);
        std::future::ready(ends.map_err(disk("read the job's log"))).boxed()
    }

    fn remove<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Result<(), DriverError>> {
        async move {
            // A failed update may have left the version before it.
            match self.abandon(job).await {
                Err(error) if error.cause() != Cause::Unknown => return Err(error),
                Ok(_) | Err(_) => {}
            }
            self.compared.lock().await.remove(job);
            self.pauses.lock().await.remove(job);
            removed(fs::remove_dir_all(self.dir(job))).map_err(disk("remove the job's files"))
        }
        .boxed()
    }

    fn remove_data<'a>(&'a self, _data_dir: &'a Path) -> BoxFuture<'a, Result<(), DriverError>> {
        // The cluster has it.
        std::future::ready(Ok(())).boxed()
    }

    fn recover(&self) -> BoxFuture<'_, Result<Vec<RecoveredJob>, DriverError>> {
        std::future::ready(self.jobs()).boxed()
    }
}
