//! The real driver: one guard process per job, found through the job's directory.
//!
//! The agent's folder holds `jobs/<job>` (see `guard`), `cache` (compiled modules), `networks` (see `guard::network`) and
//! `lease.json` (see `lease`). The driver keeps no job state in memory. It asks the
//! guard or reads its files, so it can be dropped and opened again at any time.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use guard::cgroup::Cgroups;
use guard::files;
use guard::state::ShortfallKind;
use guard::{logs, network, replace_secrets};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::driver::{
    Capability, Cause, CommandSpec, Containment, Driver, DriverError, DriverKind, GuardWatcher,
    Isolation, JobCommand, JobId, JobSpec, JobState, LogChunk, LogPosition, LogStream,
    RecoveredJob, SecretVariable, Winsize,
};
use crate::host_files::reserve::{DiskReserve, Need};
use crate::routes::RouteFolder;
use crate::volumes::VolumeStore;

pub use self::config::GuardedConfig;
use self::detect::Detected;

/// One read of a log returns at most this much.
const LOG_BYTES_MAX: usize = 1 << 20;

pub(crate) mod command;
#[cfg(feature = "driver-wasm")]
mod compile;
mod config;
mod connect;
mod data;
mod detect;
pub(crate) mod former;
mod hang;
mod host_access;
mod launch;
mod lease;
mod probe;
mod recheck;
mod start_error;
mod stop;
mod user;

/// Runs jobs under guard processes.
pub struct GuardedDriver {
    pub(crate) config: GuardedConfig,
    detected: Mutex<Detected>,
    attempts: Mutex<BTreeMap<JobId, recheck::Attempt>>,
    boot_id: String,
    lease: Arc<tokio::sync::Mutex<lease::HostLease>>,
    /// Tasks that wait for this process's guards, so that none becomes a zombie.
    reapers: Mutex<JoinSet<()>>,
    silent: hang::SilentGuards,
    pub(crate) volumes: Arc<VolumeStore>,
    reserve: Arc<DiskReserve>,
}

/// Interval and number of checks for a lock or answer that should appear soon.
const POLL_MS: u64 = 10;
const POLLS_MAX: u32 = 200;

/// No job is going to join an empty control group of this age.
const ABANDONED_AFTER: Duration = Duration::from_secs(600);

impl GuardedDriver {
    /// Opens the driver and tests which isolation this host supports.
    pub async fn open(config: GuardedConfig) -> Result<Self, DriverError> {
        for dir in [config.jobs(), config.cache()] {
            blocking("create the driver's directories", move || private_dir(&dir)).await?;
        }
        let reserve = Arc::new(DiskReserve::new(&config.root));
        // The trial of containers writes files.
        reserve.release(Need::Start);
        let detected = Box::pin(Detected::of(&config)).await?;
        let (jobs, parent) = (config.jobs(), config.cgroup_parent());
        let volumes = VolumeStore::new(config.root.clone(), config.containers.docker_paths.clone());
        let volumes = Arc::new(volumes.allowing(config.containers.host_paths.clone()));
        let store = volumes.clone();
        blocking("clean up after earlier jobs", move || {
            store.settle_all();
            logs::repair_all(&jobs);
            let cgroups = Cgroups::detect();
            cgroups.remove_unused(&parent, |name| jobs.join(name).exists());
            cgroups.remove_abandoned(&parent, GuardedConfig::is_cgroup_parent, ABANDONED_AFTER);
            Ok(())
        })
        .await?;
        let root = config.root.clone();
        if let Err(error) =
            blocking("remove stale networks", move || network::remove_stale(&root)).await
        {
            tracing::warn!(%error, "could not remove the folders of networks that have ended");
        }
        Ok(Self {
            detected: Mutex::new(detected),
            attempts: Mutex::default(),
            boot_id: files::boot_id(),
            lease: Arc::default(),
            reapers: Mutex::default(),
            silent: Default::default(),
            volumes,
            reserve,
            config,
        })
    }

    /// Lets its running jobs give way to those of other drivers.
    pub(crate) fn lower_weight(&self) {
        Cgroups::detect().lower_weight(&self.config.cgroup_parent());
    }

    fn dir(&self, job: &JobId) -> PathBuf {
        self.config.jobs().join(job.as_str())
    }
}

impl Driver for GuardedDriver {
    fn capabilities(&self) -> Vec<Capability> {
        let detected = self.detected();
        let mut isolation = detected.exec.clone();
        let allows_root = self.config.executables.allow_root;
        isolation
            .shortfalls
            .retain(|text| allows_root || ShortfallKind::of(text) != ShortfallKind::AsRoot);
        let stop_jobs = isolation.containment > Containment::ProcessGroup;
        let mut all = vec![Capability { kind: DriverKind::Exec, isolation, stop_jobs }];
        if cfg!(feature = "driver-wasm") {
            let exec = &detected.exec;
            let is_cpu =
                |text: &&String| ShortfallKind::of(text) == ShortfallKind::Limit { is_cpu: true };
            let isolation = Isolation {
                containment: Containment::Sandbox,
                memory_limited: true,
                cpu_limited: exec.cpu_limited,
                pids_limited: true,
                shortfalls: exec.shortfalls.iter().filter(is_cpu).cloned().collect(),
            };
            all.push(Capability { kind: DriverKind::Wasm, isolation, stop_jobs: true });
        }
        if let Some(shortfalls) = &detected.containers {
            let mut isolation = detected.exec.clone();
            isolation.containment = Containment::PidNamespace;
            // The others are about jobs that see the host's files.
            isolation
                .shortfalls
                .retain(|text| matches!(ShortfallKind::of(text), ShortfallKind::Limit { .. }));
            isolation.shortfalls.extend_from_slice(shortfalls);
            if !nix::unistd::geteuid().is_root() {
                let message = "a program in a container cannot change its user: the agent does not run as root";
                isolation.shortfalls.push(message.to_owned());
            }
            all.push(Capability { kind: DriverKind::Container, isolation, stop_jobs: true });
        }
        all
    }

    fn exec<'a>(
        &'a self,
        job: &'a JobId,
        command: &'a CommandSpec,
        terminal: Option<Winsize>,
    ) -> BoxFuture<'a, Result<JobCommand, DriverError>> {
        self.run_command(job, command, terminal).boxed()
    }

    fn connect<'a>(
        &'a self,
        job: &'a JobId,
        port: u16,
    ) -> BoxFuture<'a, Result<TcpStream, DriverError>> {
        self.connect_to(job, port).boxed()
    }

    fn recheck(&self, jobs: Vec<JobId>) -> BoxFuture<'_, crate::driver::Recheck> {
        self.look_again(jobs).boxed()
    }

    fn boot_id(&self) -> String {
        self.boot_id.clone()
    }

    fn boottime_ms(&self) -> u64 {
        files::boottime_ms()
    }

    fn renew(&self, deadline_boot_ms: u64) -> BoxFuture<'_, Result<(), DriverError>> {
        self.renew_lease(deadline_boot_ms).boxed()
    }

    fn prepare<'a>(
        &'a self,
        job: &'a JobId,
        spec: JobSpec,
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        self.put_in_place(job, spec).boxed()
    }

    fn check_fit<'a>(
        &'a self,
        workload: &'a model::Workload,
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        Box::pin(self.check_newcomer(workload))
    }

    fn start<'a>(
        &'a self,
        job: &'a JobId,
        secrets: &'a [SecretVariable],
    ) -> BoxFuture<'a, Result<JobState, DriverError>> {
        self.launch(job, secrets).boxed()
    }

    fn probe<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Result<JobState, DriverError>> {
        self.state(job).boxed()
    }

    fn watcher(&self) -> Option<GuardWatcher> {
        Some(GuardWatcher::new(self.config.jobs()))
    }

    fn stop<'a>(
        &'a self,
        job: &'a JobId,
        grace_ms: u64,
    ) -> BoxFuture<'a, Result<JobState, DriverError>> {
        self.end(job, grace_ms).boxed()
    }

    fn logs<'a>(
        &'a self,
        job: &'a JobId,
        stream: LogStream,
        from: LogPosition,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<LogChunk, DriverError>> {
        async move {
            let (dir, bytes_max) = (self.log_dir(job).await?, bytes_max.min(LOG_BYTES_MAX));
            blocking(format!("read the log of {job}"), move || {
                logs::read(&dir, stream, from, bytes_max)
            })
            .await
        }
        .boxed()
    }

    fn log_ends<'a>(
        &'a self,
        job: &'a JobId,
        stream: LogStream,
    ) -> BoxFuture<'a, Result<Vec<LogPosition>, DriverError>> {
        async move {
            let dir = self.log_dir(job).await?;
            blocking(format!("list the log of {job}"), move || logs::ends(&dir, stream)).await
        }
        .boxed()
    }

    fn remove<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Result<(), DriverError>> {
        self.attempts().remove(job);
        self.forget(job).boxed()
    }

    fn reserve(&self) -> Option<Arc<DiskReserve>> {
        Some(self.reserve.clone())
    }

    fn check_server<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, std::io::Result<()>> {
        crate::database::readiness::check(host, port).boxed()
    }

    fn saved_routes(&self) -> model::RoutingTable {
        RouteFolder::of(&self.config.root).read()
    }

    fn write_routes(
        &self,
        table: model::RoutingTable,
        certificates: String,
    ) -> BoxFuture<'_, Result<(), DriverError>> {
        let folder = RouteFolder::of(&self.config.root);
        blocking("write the routes", move || folder.write(&table, &certificates)).boxed()
    }

    fn write_network_members(
        &self,
        members: network::OrderedMembers,
    ) -> BoxFuture<'_, Result<(), DriverError>> {
        let root = self.config.root.clone();
        blocking("write the members of the networks", move || {
            network::write_members(&root, &members)
        })
        .boxed()
    }

    fn listeners(&self) -> Vec<std::net::SocketAddr> {
        crate::host::listeners::all().unwrap_or_default()
    }

    fn busy<'a>(&'a self, job: &'a JobId, timeout_ms: u64) -> BoxFuture<'a, Option<String>> {
        self.ask_idle(job, timeout_ms).boxed()
    }

    fn replace_certificates<'a>(
        &'a self,
        job: &'a JobId,
        files: Vec<SecretVariable>,
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        async move {
            let guard = self.state(job).await?.guard_pid;
            blocking(format!("replace the certificates of {job}"), move || {
                replace_secrets(guard, &files)
            })
            .await
        }
        .boxed()
    }

    fn remove_data<'a>(&'a self, data_dir: &'a Path) -> BoxFuture<'a, Result<(), DriverError>> {
        self.delete_data(data_dir).boxed()
    }

    fn recover(&self) -> BoxFuture<'_, Result<Vec<RecoveredJob>, DriverError>> {
        async move {
            let all = self.find().await?;
            for found in &all {
                if found.state.phase != crate::driver::GuardPhase::Running {
                    continue;
                }
                // Remembers the disks of jobs that an earlier release has started. Their server may hang.
                let check = self.check_driver_and_disks(Arc::new(found.spec.clone()));
                drop(tokio::time::timeout(Duration::from_millis(POLL_MS), check).await);
            }
            Ok(all)
        }
        .boxed()
    }
}

fn unknown(job: &JobId) -> DriverError {
    DriverError::permanent(Cause::Unknown, format!("no job {job} on this host"))
}

fn running(job: &JobId) -> DriverError {
    DriverError::transient(Cause::Running, format!("{job} is still running"))
}

fn guard_error(message: String, source: io::Error) -> DriverError {
    DriverError::Transient {
        cause: Cause::Guard,
        message,
        retry_after_ms: 1_000,
        source: Some(source),
    }
}

fn private_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Runs blocking file operations on another thread, and names the attempt in an error.
async fn blocking<T: Send + 'static>(
    attempt: impl Into<String>,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, DriverError> {
    let attempt = attempt.into();
    let done = crate::host_files::blocking(work).await;
    done.map_err(|error| DriverError::disk(format!("cannot {attempt}"), error))
}
