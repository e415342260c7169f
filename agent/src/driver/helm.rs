//! Installs Helm charts on a Kubernetes cluster, one release for each job.
//!
//! The cluster runs the programs and keeps them running. This driver calls `helm` and `kubectl`, reads how the workloads
//! of its releases are, and keeps a job's specification, state and log in the same files as a guard. A job is running
//! while its release is installed; an update upgrades the release in place.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::Mutex;

use super::{
    Capability, Cause, Driver, DriverError, DriverKind, ExitReason, GuardPhase, Isolation, JobExit,
    JobId, JobSpec, JobState, LogChunk, LogPosition, LogStream, RecoveredJob, SecretVariable,
};
use crate::guard::files::{self, removed};
use crate::guard::logs::{self, RotatedLog};
use look::{Known, LookedAt};
use programs::{HELM_MAX, finish, spawn};
use values::{release_of, values_of, write_values};

mod changes;
mod drift;
mod look;
mod prerequisites;
mod programs;
mod pull_secrets;
mod values;
mod workloads;

pub(crate) use programs::Kubernetes;
pub(crate) use pull_secrets::PullSecrets;

/// The folder in a job's folder with the files of its values.
const VALUES: &str = "values";
/// The file in a job's folder with the process id of Helm, while it works for the job.
pub(crate) const AT_WORK: &str = "helm.pid";
/// The file in a job's folder with the revision of the release that this driver installed.
pub(crate) const REVISION: &str = "revision";

/// Installs charts on one cluster.
pub struct HelmDriver {
    /// The folder with one folder for each job.
    jobs: PathBuf,
    kubernetes: Kubernetes,
    pull_secrets: Arc<PullSecrets>,
    known: Mutex<Known>,
    /// When the objects of each release were last compared with its chart; `None` right after its installation.
    compared: Mutex<BTreeMap<JobId, Option<LookedAt>>>,
}

fn disk(attempt: &str) -> impl FnOnce(io::Error) -> DriverError + use<'_> {
    move |error| DriverError::disk(format!("cannot {attempt}"), error)
}

impl HelmDriver {
    /// Opens the driver in the agent's folder.
    ///
    /// # Errors
    /// When `helm` or `kubectl` is missing.
    pub(crate) async fn open(
        data: &Path,
        kubernetes: Kubernetes,
        pull_secrets: Arc<PullSecrets>,
    ) -> Result<Self, DriverError> {
        let jobs = data.join("jobs");
        fs::create_dir_all(&jobs).map_err(disk("create the driver's folder"))?;
        kubernetes.read("helm", &["version", "--short"], "").await?;
        kubernetes.read("kubectl", &["version", "--client"], "").await?;
        let (known, compared) = (Mutex::default(), Mutex::default());
        Ok(Self { jobs, kubernetes, pull_secrets, known, compared })
    }

    fn dir(&self, job: &JobId) -> PathBuf {
        self.jobs.join(job.as_str())
    }

    fn spec(&self, job: &JobId) -> Result<JobSpec, DriverError> {
        files::read_json(&self.dir(job).join(files::SPEC)).map_err(|_| {
            DriverError::permanent(Cause::Unknown, format!("{job} was not prepared here"))
        })
    }

    fn state(&self, job: &JobId) -> JobState {
        let state = files::read_json(&self.dir(job).join(files::STATE));
        state.unwrap_or_else(|_| JobState::prepared())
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
        self.end_earlier((job, spec)).await?;
        let at_work = self.dir(job).join(AT_WORK);
        let process = spawn("helm", self.kubernetes.command("helm", arguments))?;
        let pid = process.id().unwrap_or_default().to_string();
        fs::write(&at_work, pid).map_err(disk("write the id of Helm"))?;
        let output = finish("helm", process, (input, HELM_MAX)).await?;
        removed(fs::remove_file(&at_work)).map_err(disk("remove the id of Helm"))?;
        for (stream, text) in
            [(LogStream::Stdout, &output.stdout), (LogStream::Stderr, &output.stderr)]
        {
            if let Ok(mut log) = RotatedLog::open(&self.dir(job), stream, &spec.logs) {
                log.append(text, files::wall_ms());
            }
        }
        *self.known.lock().await = Known::default();
        self.compared.lock().await.insert(job.clone(), None);
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let text = String::from_utf8_lossy(&output.stderr);
        // Warnings come before the error, and its details in the lines after it.
        let reason = text.split_once("Error:").map_or(&*text, |(_, reason)| reason);
        let mut reason = reason.split_whitespace().collect::<Vec<_>>().join(" ");
        if let Some(pod) = self.hook_trouble(&release_of(spec).1, &reason).await {
            reason = format!("{reason}; {pod}");
        }
        Err(DriverError::transient(Cause::Program, format!("helm: {reason}")))
    }

    /// Helm goes on when its agent is killed, and leaves its operation open when it is killed itself.
    async fn end_earlier(&self, (job, spec): (&JobId, &JobSpec)) -> Result<(), DriverError> {
        let Ok(pid) = fs::read_to_string(self.dir(job).join(AT_WORK)) else { return Ok(()) };
        if fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name.trim() == "helm") {
            let message = format!("helm is still running for {job}, as process {pid}");
            return Err(DriverError::transient(Cause::Program, message));
        }
        let (release, namespace) = release_of(spec);
        let pending = "status in (pending-install, pending-upgrade, pending-rollback)";
        let selector = format!("owner=helm,name={release},{pending}");
        let arguments = ["delete", "secrets", "-n", &namespace, "-l", &selector];
        self.kubernetes.read("kubectl", &arguments, "").await.map(drop)
    }

    /// Installs the release, or upgrades it.
    async fn install(
        &self,
        job: &JobId,
        secrets: &[SecretVariable],
    ) -> Result<JobState, DriverError> {
        let spec = self.spec(job)?;
        let module = spec
            .modules
            .first()
            .ok_or_else(|| DriverError::permanent(Cause::Spec, format!("{job} has no chart")))?;
        let (release, namespace) = release_of(&spec);
        let values = self.dir(job).join(VALUES);
        let written = write_values(&values, &spec).map_err(disk("write the chart's values"))?;
        let (texts, others) = values_of(&module.env, secrets)?;
        let chart = module.path.display().to_string();
        let mut arguments = vec!["upgrade", "--install", &release, &chart];
        arguments.extend(["--namespace", &namespace, "--create-namespace", "--history-max", "10"]);
        // Notes may tell passwords, and without values Helm would take those of the release.
        arguments.extend(["--hide-notes", "--reset-values"]);
        arguments.extend(["--labels", "managed-by=muster"]);
        // An update ends changes by others.
        arguments.extend(["--server-side=true", "--force-conflicts"]);
        for file in &written {
            arguments.extend(["--values", file]);
        }
        arguments.extend(["--values", "-"]);
        for other in &others {
            arguments.extend(["--set", other]);
        }
        prerequisites::apply(&self.kubernetes, &release, &module.path).await?;
        if self.dir(job).join(REVISION).exists() {
            self.pull_secrets.expire(&namespace).await;
        }
        self.pull_secrets.renew(&namespace).await?;
        let said = self.helm((job, &spec), &arguments, &texts.to_string()).await?;
        let revision = said.lines().find_map(|line| line.strip_prefix("REVISION: "));
        fs::write(self.dir(job).join(REVISION), revision.unwrap_or_default().trim())
            .map_err(disk("write the release's revision"))?;
        let state = JobState {
            phase: GuardPhase::Running,
            started_at_boot_ms: files::boottime_ms(),
            boot_id: files::boot_id(),
            ..JobState::prepared()
        };
        self.keep(job, &state)?;
        Ok(state)
    }

    /// Keeps the specification of a job, whose release has to be its own.
    async fn take(&self, job: &JobId, spec: JobSpec) -> Result<(), DriverError> {
        let release = release_of(&spec);
        let refused = |why: String| Err(DriverError::transient(Cause::Spec, why));
        if spec.num_partitions > 1 {
            return refused("a chart has one copy on each cluster, so use 1 partition".to_owned());
        }
        let is_same = |it: &RecoveredJob| it.job != *job && release_of(&it.spec) == release;
        let has_release = |it: &RecoveredJob| it.state.phase != GuardPhase::Exited;
        if let Some(other) = self.jobs()?.iter().find(|it| is_same(it) && has_release(it)) {
            let (name, namespace) = release;
            let of = &other.spec.deployment;
            return refused(format!(
                "release {name} in namespace {namespace} belongs to deployment {of}: use another \
                 namespace"
            ));
        }
        if !self.spec(job).is_ok_and(|earlier| release_of(&earlier) == release)
            && self.is_foreign(&release).await?
        {
            let (name, namespace) = release;
            return refused(format!(
                "release {name} in namespace {namespace} was not installed by muster: use another name, or hand it over (docs/charts.md)"
            ));
        }
        if self.spec(job).is_ok_and(|earlier| release_of(&earlier) != release) {
            self.uninstall(job).await?;
        }
        let dir = self.dir(job);
        // The state of an earlier specification says nothing about this one.
        fs::create_dir_all(&dir)
            .and_then(|()| removed(fs::remove_file(dir.join(files::STATE))))
            .and_then(|()| files::write_json(&dir.join(files::SPEC), &spec))
            .map_err(disk("write the job's specification"))
    }

    /// Whether a release exists of which muster has installed no revision.
    async fn is_foreign(
        &self,
        (release, namespace): &(String, String),
    ) -> Result<bool, DriverError> {
        let selector = format!("owner=helm,name={release}");
        let labels = "jsonpath={range .items[*]}<{.metadata.labels.managed-by}>{end}";
        let arguments = ["get", "secrets", "-n", namespace, "-l", &selector, "-o", labels];
        let found = self.kubernetes.read("kubectl", &arguments, "").await?;
        Ok(!found.is_empty() && !String::from_utf8_lossy(&found).contains("<muster>"))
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

    async fn uninstall(&self, job: &JobId) -> Result<JobState, DriverError> {
        let (spec, state) = (self.spec(job)?, self.state(job));
        if state.phase == GuardPhase::Exited {
            return Ok(state);
        }
        let (release, namespace) = release_of(&spec);
        let arguments = ["uninstall", &release, "--namespace", &namespace, "--ignore-not-found"];
        self.helm((job, &spec), &arguments, "").await?;
        let exit = JobExit::because(ExitReason::Stopped, "the release was uninstalled");
        let state = JobState { phase: GuardPhase::Exited, exit: Some(exit), ..state };
        self.keep(job, &state)?;
        Ok(state)
    }
}

impl Driver for HelmDriver {
    fn capabilities(&self) -> Vec<Capability> {
        let isolation = Isolation::default();
        vec![Capability { kind: DriverKind::Helm, isolation, stop_jobs: false }]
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
        self.uninstall(job).boxed()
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
            match self.uninstall(job).await {
                Err(error) if error.cause() != Cause::Unknown => return Err(error),
                Ok(_) | Err(_) => {}
            }
            self.compared.lock().await.remove(job);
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
