//! Installs Helm charts on a Kubernetes cluster, one release for each job.
//!
//! The cluster runs the programs and keeps them running. This driver calls `helm` and `kubectl`, reads how the workloads
//! of its releases are, and keeps a job's specification, state and log in the same files as a guard. A job is running
//! while its release is installed; an update upgrades the release in place.
//!
//! Reading order: `install`, `returns`, `end`, `release_status`. `claims` keeps data, and `redactor` keeps secrets out of
//! messages. `images` come before an update, and `access` lets operators reach the pods.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use guard::files::{self, removed};
use guard::logs;
use model::ChartCleanup;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::driver::{
    Capability, Cause, Driver, DriverError, DriverKind, GuardPhase, Isolation, JobId, JobSpec,
    JobState, LogChunk, LogPosition, LogStream, RecoveredJob, ReleaseState, SecretVariable,
};
use crate::host_files::load;
use release::{HelmRelease, OWN};
use release_status::{ClusterCache, DriftCheck};

mod access;
mod additions;
mod adoption;
mod apply;
mod changes;
mod claims;
mod conditions;
mod configuration;
mod crashes;
mod crds;
mod drift;
mod end;
mod expected;
mod hooks;
mod images;
mod install;
mod listings;
mod manifest;
mod open;
mod operation;
mod pods;
mod prerequisites;
mod programs;
mod pull_secrets;
mod redactor;
mod release;
mod release_status;
mod returns;
#[cfg(test)]
mod tests;
mod typed_secret;
mod values;
mod workloads;

pub(crate) use images::restore_images;
pub use open::mirror_bypasses;
pub(crate) use programs::Kubernetes;
pub(crate) use pull_secrets::PullSecrets;
pub(crate) use typed_secret::with_type;

/// The folder in a job's folder with the files of its values.
const VALUES: &str = "values";
/// The file in a job's folder with the revision of the release that this driver installed.
pub(crate) const REVISION: &str = "revision";
/// The file in a job's folder with its [`Notes`].
pub(crate) const NOTES: &str = "notes.json";
/// The variable of a specification that changes with each restart.
pub(crate) const RESTART: &str = "MUSTER_RESTART";

/// Facts about the last installation.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Notes {
    /// Its value of [`RESTART`].
    restart: Option<String>,
    /// The path of its chart, which has the digest.
    chart: Option<PathBuf>,
    /// Whether it gave the namespace labels or annotations.
    has_namespace_fields: bool,
    expected: Vec<expected::ExpectedWorkload>,
    custom_resources: Vec<conditions::CustomResource>,
    /// `None` if an earlier release has installed it.
    crashes: Option<crashes::Crashes>,
    /// The way back, until the first version over an adopted release has proved healthy.
    adopted: Option<adoption::Adopted>,
    images: images::ImageNotes,
    /// The names of the claims in its manifest; `None` if an earlier release has installed it.
    claims: Option<BTreeSet<String>>,
    started_with: BTreeSet<configuration::Configuration>,
    /// Whether it was scaled up from zero, and has not been ready since.
    is_waking: bool,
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
    /// The results of pulls whose versions have not been installed yet.
    pulls: Mutex<BTreeMap<JobId, images::PullResult>>,
    /// The jobs whose start is under way, although another version has been ordered since.
    superseded: std::sync::Mutex<BTreeSet<JobId>>,
    /// The reason of each start that waits for a hook.
    waits: std::sync::Mutex<BTreeMap<JobId, String>>,
    /// The folder for files that one request needs.
    scratch: PathBuf,
    volumes: Option<(Arc<crate::volumes::VolumeStore>, Arc<claims::ClusterClaims>)>,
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
        storage::lock(&self.superseded).remove(job);
        let is_same = |last: JobSpec| {
            (&last.modules, &last.workload_id) == (&spec.modules, &spec.workload_id)
        };
        let mut notes = self.notes(job);
        if let Some(crashes) = notes.crashes.as_mut().filter(|_| !self.spec(job).is_ok_and(is_same))
        {
            crashes.awaits_start = false;
            self.keep_notes(job, &notes)?;
        }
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
        self.start_on_claims(job, secrets).boxed()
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

    fn pods(&self) -> Option<&dyn crate::driver::pods::Pods> {
        Some(self)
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
            self.forget_answers(job).await;
            self.known.lock().await.followed.remove(job);
            self.compared.lock().await.remove(job);
            self.pulls.lock().await.remove(job);
            self.pauses.lock().await.remove(job);
            storage::lock(&self.superseded).remove(job);
            removed(fs::remove_dir_all(self.dir(job))).map_err(disk("remove the job's files"))
        }
        .boxed()
    }

    fn remove_data<'a>(&'a self, _data_dir: &'a Path) -> BoxFuture<'a, Result<(), DriverError>> {
        // The cluster has it.
        std::future::ready(Ok(())).boxed()
    }

    fn recover(&self) -> BoxFuture<'_, Result<Vec<RecoveredJob>, DriverError>> {
        self.recover_with_readiness().boxed()
    }
}
