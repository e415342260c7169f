//! The contract between the agent and the drivers that run jobs.
//!
//! Reconciling an order means calling these methods in this order: `prepare` puts everything in
//! place, `start` runs the job, `probe` reads its state, `stop` ends it, `remove` forgets it. Each
//! is idempotent, so a reconciler that lost an answer asks again. A started job does not need the
//! agent: it keeps running when the agent dies, and `recover` finds it again.
//!
//! The implementations are in `drivers`. The suite in `conformance` defines the exact meaning of each sentence here.
//!
//! A new driver also needs a `DriverKind`, a capability in the host's profile, a payload in `artifact` and an example.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
pub use rustix::termios::Winsize;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

pub mod conformance;
pub mod pods;
pub(crate) mod watch;

pub use self::watch::{GuardWatch, GuardWatcher};
pub use guard::logs::{LogChunk, LogPosition, LogStream, LogTime};
pub use guard::spec::{
    ChartStep, CommandSpec, DriverKind, JobId, JobSpec, PodImage, SecretVariable,
};
pub use guard::state::{
    Containment, ExitReason, GuardPhase, Isolation, JobExit, JobState, ReleaseState,
};

/// A driver's error, classified by how the caller should react.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// The same order may succeed later.
    #[error("{message}")]
    Transient {
        /// The kind of error.
        cause: Cause,
        /// The failed operation and its object.
        message: String,
        /// Time before a retry makes sense, in ms.
        retry_after_ms: u64,
        /// The system's error.
        #[source]
        source: Option<io::Error>,
    },
    /// The same order will always fail on this host, until someone changes the order or the host.
    #[error("{message}")]
    Permanent {
        /// The kind of error.
        cause: Cause,
        /// The failed operation and its object.
        message: String,
        /// The system's error.
        #[source]
        source: Option<io::Error>,
    },
}

/// Stable kinds of errors. Reports and documentation use their `code`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The job's specification is contradictory or refers to missing things.
    Spec,
    /// This host has no driver of that kind.
    NoDriver,
    /// The host cannot give the isolation this job needs.
    Isolation,
    /// A module could not be started or compiled.
    Program,
    /// A job that must stop without a lease has none, or too little of it is left.
    Lease,
    /// The guard does not answer, or could not be started.
    Guard,
    /// The job is running, but the operation needs it to be stopped.
    Running,
    /// The driver does not know this job.
    Unknown,
    /// A file operation failed.
    Disk,
    /// Another program has a port of the job.
    Port,
    /// The host lacks the address of a published port.
    Address,
    /// The disk of one of the job's folders is not mounted.
    Mount,
    /// A CDI device of the job is not ready on the host.
    Device,
    /// The job names a secret that is not there.
    Secret,
    /// A Kubernetes cluster does not answer in time.
    NoAnswer,
    /// A Kubernetes cluster cannot pull an image.
    Image,
}

impl Cause {
    /// The stable code.
    pub fn code(self) -> &'static str {
        match self {
            Self::Spec => "SPEC",
            Self::NoDriver => "NO_DRIVER",
            Self::Isolation => "ISOLATION",
            Self::Program => "PROGRAM",
            Self::Lease => "NO_LEASE",
            Self::Guard => "GUARD",
            Self::Running => "STILL_RUNNING",
            Self::Unknown => "UNKNOWN_JOB",
            Self::Disk => "DISK",
            Self::Port => "PORT_TAKEN",
            Self::Address => "NO_ADDRESS",
            Self::Mount => "NOT_MOUNTED",
            Self::Device => "NO_DEVICE",
            Self::Secret => "NO_SECRET",
            Self::NoAnswer => model::NO_ANSWER,
            Self::Image => "IMAGE",
        }
    }
}

impl DriverError {
    /// A transient error without a system error behind it.
    pub fn transient(cause: Cause, message: impl Into<String>) -> Self {
        Self::Transient { cause, message: message.into(), retry_after_ms: 1_000, source: None }
    }

    /// A permanent error without a system error behind it.
    pub fn permanent(cause: Cause, message: impl Into<String>) -> Self {
        Self::Permanent { cause, message: message.into(), source: None }
    }

    /// A transient error of the file system.
    pub fn disk(message: impl Into<String>, source: io::Error) -> Self {
        let (cause, message) = (Cause::Disk, message.into());
        Self::Transient { cause, message, retry_after_ms: 1_000, source: Some(source) }
    }

    /// The kind of error.
    pub fn cause(&self) -> Cause {
        match self {
            Self::Transient { cause, .. } | Self::Permanent { cause, .. } => *cause,
        }
    }

    /// Whether the same order may succeed later.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Transient { .. })
    }
}

/// The abilities of one kind of driver on this host, as reported to control.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Capability {
    /// The kind of driver.
    pub kind: DriverKind,
    /// The isolation that its jobs really get.
    pub isolation: Isolation,
    /// Whether it accepts `stop` jobs. It does only if no process outlives a killed guard.
    pub stop_jobs: bool,
}

/// A command that runs in a job, beside its program.
pub struct JobCommand {
    /// The process that waits for it. Dropping it kills the command.
    pub process: tokio::process::Child,
    /// Its standard input.
    pub input: Box<dyn AsyncWrite + Send + Unpin>,
    /// Its output.
    pub outputs: Vec<(LogStream, Box<dyn AsyncRead + Send + Unpin>)>,
    /// Its terminal, if it has one.
    pub terminal: Option<OwnedFd>,
}

/// A job found on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredJob {
    /// Its name.
    pub job: JobId,
    /// Its specification, with the assignment.
    pub spec: JobSpec,
    /// Its state, as the guard last reported it.
    pub state: JobState,
}

/// The result of [`Driver::recheck`].
#[derive(Debug, Default)]
pub struct Recheck {
    /// The jobs whose cause of failure may have ended.
    pub due: Vec<JobId>,
    /// Whether [`Driver::capabilities`] has changed.
    pub has_new_drivers: bool,
    /// Whether no further driver can appear.
    pub has_all_drivers: bool,
}

/// Runs jobs that outlive the agent. All calls are bounded in time by the driver's own config.
pub trait Driver: Send + Sync + 'static {
    /// Available kinds of drivers with their real isolation. They may change.
    fn capabilities(&self) -> Vec<Capability>;

    /// Looks whether the host has changed in favour of these failed jobs, or of a missing driver. Names each change once.
    fn recheck(&self, _jobs: Vec<JobId>) -> BoxFuture<'_, Recheck> {
        Box::pin(std::future::ready(Recheck { has_all_drivers: true, ..Recheck::default() }))
    }

    /// Milliseconds of CLOCK_BOOTTIME. Leases use this clock, because it includes suspended time.
    fn boottime_ms(&self) -> u64;

    /// The present boot of the host, as in [`JobState::boot_id`].
    fn boot_id(&self) -> String;

    /// Extends the host's lease. Every `stop` job has ended when `boottime_ms` reaches the
    /// deadline, unless the lease was extended again. Count the deadline from when the renewal was
    /// sent. An earlier deadline than the current one is ignored.
    fn renew(&self, deadline_boot_ms: u64) -> BoxFuture<'_, Result<(), DriverError>>;

    /// Puts everything in place that `start` needs: directories, the specification, compiled code.
    /// Replaces the specification of a stopped job. Errors: `Running` if the job runs with another
    /// specification; `Isolation`, `NoDriver`, `Mount` transient; `Spec`, `Program` permanent.
    fn prepare<'a>(
        &'a self,
        job: &'a JobId,
        spec: JobSpec,
    ) -> BoxFuture<'a, Result<(), DriverError>>;

    /// Fails if the host lacks a port, a path, a device or a privilege for a job that it does not have yet. Changes nothing.
    fn check_fit<'a>(
        &'a self,
        _workload: &'a model::Workload,
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Starts a prepared job and waits until all its modules have started (not until they are
    /// healthy). Leaves a running job alone and returns its state. Starts a stopped job again.
    /// Errors: `Unknown` if not prepared; `Lease` transient for a `stop` job without enough lease
    /// left; `Program` permanent if a module cannot be started. `secrets` are kept nowhere.
    fn start<'a>(
        &'a self,
        job: &'a JobId,
        secrets: &'a [SecretVariable],
    ) -> BoxFuture<'a, Result<JobState, DriverError>>;

    /// The job's current state, or its exit. Errors: `Unknown`; `Guard` transient if the guard
    /// lives but does not answer.
    fn probe<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Result<JobState, DriverError>>;

    /// Runs the idle probe of a running job once. Returns why the job is busy, which no answer in time also means.
    fn busy<'a>(&'a self, _job: &'a JobId, _timeout_ms: u64) -> BoxFuture<'a, Option<String>> {
        Box::pin(std::future::ready(None))
    }

    /// The way to hear of changes of running jobs; `None` if only `probe` shows them. Charts never announce any.
    fn watcher(&self) -> Option<GuardWatcher> {
        None
    }

    /// Stops a job and kills it `grace_ms` later. Returns its exit when all its processes have
    /// ended. Succeeds for a stopped job. Errors: as `probe`.
    fn stop<'a>(
        &'a self,
        job: &'a JobId,
        grace_ms: u64,
    ) -> BoxFuture<'a, Result<JobState, DriverError>>;

    /// Ends the Helm release of a job, whether the job runs or not. `probe` says whether it has ended.
    fn end_release<'a>(
        &'a self,
        job: &'a JobId,
        _ending: model::ChartCleanup,
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        Box::pin(async move { self.stop(job, 0).await.map(drop) })
    }

    /// The way to the pods of charts; `None` on a host without Kubernetes.
    fn pods(&self) -> Option<&dyn pods::Pods> {
        None
    }

    /// Learns values of secrets that must not appear in its messages and logs.
    fn hide(&self, _values: &mut dyn Iterator<Item = &[u8]>) {}

    /// Runs a command in a running job, with a terminal of this size if one is given. Errors: `Guard` if the job does not
    /// run; `NoDriver` permanent if this driver runs no commands.
    fn exec<'a>(
        &'a self,
        job: &'a JobId,
        _command: &'a CommandSpec,
        _terminal: Option<Winsize>,
    ) -> BoxFuture<'a, Result<JobCommand, DriverError>> {
        let message = format!("the driver of {job} does not support exec");
        Box::pin(std::future::ready(Err(DriverError::permanent(Cause::NoDriver, message))))
    }

    /// Connects to a TCP port at which a running job listens. In the host's network that has to be a declared one.
    /// Errors: `Guard` if the job does not run; `Spec`, `Port`; `NoDriver` permanent if this driver's jobs have no ports.
    fn connect<'a>(
        &'a self,
        _job: &'a JobId,
        _port: u16,
    ) -> BoxFuture<'a, Result<TcpStream, DriverError>> {
        let message = "the job's driver does not forward ports";
        Box::pin(std::future::ready(Err(DriverError::permanent(Cause::NoDriver, message))))
    }

    /// Reads at most `bytes_max` bytes (capped by the driver) of a log from a position on.
    fn logs<'a>(
        &'a self,
        job: &'a JobId,
        stream: LogStream,
        from: LogPosition,
        bytes_max: usize,
    ) -> BoxFuture<'a, Result<LogChunk, DriverError>>;

    /// The ends of all stored files of a log, oldest first.
    fn log_ends<'a>(
        &'a self,
        job: &'a JobId,
        stream: LogStream,
    ) -> BoxFuture<'a, Result<Vec<LogPosition>, DriverError>>;

    /// Forgets a stopped job: its specification, state and logs, but not its data. Succeeds for an
    /// unknown job. Errors: `Running`.
    fn remove<'a>(&'a self, job: &'a JobId) -> BoxFuture<'a, Result<(), DriverError>>;

    /// The space that is set aside for a full disk; `None` if this driver's jobs use no disk.
    fn reserve(&self) -> Option<Arc<crate::host_files::reserve::DiskReserve>> {
        None
    }

    /// Succeeds if a PostgreSQL server accepts connections from this driver's jobs now.
    fn check_server<'a>(&'a self, _host: &'a str, _port: u16) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// The routing table that was written last.
    fn saved_routes(&self) -> model::RoutingTable {
        model::RoutingTable::default()
    }

    /// Gives the routing table to the jobs of this host, if this driver's jobs can read it. `certificates` is a mark
    /// that changes with the certificates of its proxies. Errors: `Disk`.
    fn write_routes(
        &self,
        _table: model::RoutingTable,
        _certificates: String,
    ) -> BoxFuture<'_, Result<(), DriverError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Tells the private networks of this host which containers are ordered. Errors: `Disk`.
    fn write_network_members(
        &self,
        _members: guard::network::OrderedMembers,
    ) -> BoxFuture<'_, Result<(), DriverError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// The sockets at which this driver's jobs may accept connections.
    fn listeners(&self) -> Vec<std::net::SocketAddr> {
        Vec::new()
    }

    /// Puts other content into the certificate files of a running job. Errors: as `probe`; `Disk` if it has to restart for that.
    fn replace_certificates<'a>(
        &'a self,
        _job: &'a JobId,
        _files: Vec<SecretVariable>,
    ) -> BoxFuture<'a, Result<(), DriverError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Deletes the data folder of a stateless job, and no volume. No job of this driver may use it. Succeeds if it does not exist.
    /// Errors: `Spec` permanent if it is not a job's data directory; `Disk`.
    fn remove_data<'a>(&'a self, data_dir: &'a Path) -> BoxFuture<'a, Result<(), DriverError>>;

    /// All jobs on this host, running or not, by name. Starts and stops nothing.
    fn recover(&self) -> BoxFuture<'_, Result<Vec<RecoveredJob>, DriverError>>;
}
