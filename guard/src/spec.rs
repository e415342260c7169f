//! The specification of a job, stored in `spec.json`.
//!
//! The agent writes the file atomically before it starts the guard, which only reads it. `recover`
//! returns it to a restarted agent, which learns from it what each live guard runs. Unknown fields
//! are ignored and new fields have defaults, because agent and guard may come from different
//! releases.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use model::PlantedBug;
pub use model::{DriverKind, OnDisconnect};
use serde::{Deserialize, Serialize};

pub use crate::secrets::SecretVariable;

/// Name of a job on this host and of its directory: 1 to 200 characters of `[a-z0-9._@-]`, not
/// starting with a dot. The agent chooses it. No two live guards share a name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct JobId(String);

/// A text that is no valid job name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "job name {name:?} must be 1 to 200 characters of [a-z0-9._@-] and must not start with a dot"
)]
pub struct InvalidJobId {
    /// The rejected text.
    pub name: String,
}

impl JobId {
    /// Checks a name. Errors: not a safe path component.
    pub fn new(name: impl Into<String>) -> Result<Self, InvalidJobId> {
        let name = name.into();
        let allowed = |b: u8| {
            b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'.' | b'_' | b'@' | b'-')
        };
        if name.is_empty()
            || name.len() > 200
            || name.starts_with('.')
            || !name.bytes().all(allowed)
        {
            return Err(InvalidJobId { name });
        }
        Ok(Self(name))
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for JobId {
    type Error = InvalidJobId;
    fn try_from(name: String) -> Result<Self, InvalidJobId> {
        Self::new(name)
    }
}

impl From<JobId> for String {
    fn from(id: JobId) -> Self {
        id.0
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// One module of an application image. A guard runs all modules of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModuleSpec {
    /// The module's name. Messages about the module start with it.
    pub name: String,
    /// The program on this host: an executable or a `.wasm` file.
    pub path: PathBuf,
    /// The compiled wasm module, set by `prepare`.
    #[serde(default)]
    pub compiled: Option<PathBuf>,
    /// The module's read-only static files. A wasm module sees them as `/static`, an executable
    /// finds the path in `MUSTER_STATIC_DIR`.
    #[serde(default)]
    pub static_dir: Option<PathBuf>,
    /// Arguments, without the program's name.
    #[serde(default)]
    pub args: Vec<String>,
    /// Environment variables. The `MUSTER_*` variables override them.
    #[serde(default)]
    pub env: Vec<(String, String)>,
    /// The program of the host that runs `path`, with its options; empty if `path` runs by itself.
    #[serde(default)]
    pub interpreter: Vec<String>,
    /// The folders of the image's workspace templates, by name.
    #[serde(default)]
    pub templates: BTreeMap<String, PathBuf>,
}

impl ModuleSpec {
    /// A variable for each template, such as `MUSTER_TEMPLATE_EMPTY_SHOP`, with the path that the module sees.
    pub(crate) fn template_variables(
        &self,
        seen: impl Fn(&str, &Path) -> String,
    ) -> Vec<(String, String)> {
        let variable =
            |name: &str| format!("MUSTER_TEMPLATE_{}", name.to_ascii_uppercase().replace('-', "_"));
        self.templates.iter().map(|(name, folder)| (variable(name), seen(name, folder))).collect()
    }
}

/// Resource limits of a job; `None` means no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobLimits {
    /// Memory of all modules together, in bytes.
    #[serde(default)]
    pub memory_bytes: Option<u64>,
    /// Thousandths of one processor.
    #[serde(default)]
    pub cpu_millis: Option<u32>,
    /// Processes and threads. `None` leaves them to a container's own limit, or to the host's default.
    #[serde(default)]
    pub pids_max: Option<u32>,
}

impl JobLimits {
    /// The limits of a workload. In `resources`, 0 means no limit.
    pub fn of(resources: model::Resources) -> Self {
        let set = |value: u64| (value > 0).then_some(value);
        let cpu = set(resources.cpu_millis);
        Self {
            memory_bytes: set(resources.memory_bytes),
            cpu_millis: cpu.map(|millis| u32::try_from(millis).unwrap_or(u32::MAX)),
            pids_max: None,
        }
    }
}

/// Log files that the host keeps for a job, for each of stdout and stderr.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLimits {
    /// Maximum size of one file.
    pub file_bytes_max: u64,
    /// Number of files, at least 1. The oldest is deleted first.
    pub files_max: u32,
}

impl Default for LogLimits {
    fn default() -> Self {
        Self { file_bytes_max: 4 << 20, files_max: 4 }
    }
}

/// Everything that a guard needs to know about its job. The contents of `spec.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSpec {
    /// The tenant that owns the job.
    pub tenant: String,
    /// The deployment it belongs to.
    pub deployment: String,
    /// The application it runs.
    pub app: String,
    /// The slot as text (`partition 3`, `host edge-1`, `run 7`), for people.
    pub slot: String,
    /// The partition, when the slot is one.
    #[serde(default)]
    pub partition: Option<u32>,
    /// Number of partitions of the application.
    #[serde(default)]
    pub num_partitions: u32,
    /// The fence: the revision at which the placement got this host.
    pub assignment: u64,
    /// The driver that runs it.
    pub driver: DriverKind,
    /// The modules to run; at least one.
    pub modules: Vec<ModuleSpec>,
    /// The partition's data directory. It survives updates, and `prepare` creates it. If its name
    /// ends in `@` and an owner, it takes over the directory of an earlier owner.
    pub data_dir: PathBuf,
    /// Resource limits.
    #[serde(default)]
    pub limits: JobLimits,
    /// Behaviour while the host has no contact with control.
    #[serde(default)]
    pub on_disconnect: OnDisconnect,
    /// Grace period between the stop request and the kill.
    pub stop_grace_ms: u64,
    /// Time reserved for the kill between the end of the grace period and the lease's deadline.
    #[serde(default = "kill_margin_ms")]
    pub kill_margin_ms: u64,
    /// The start period of its readiness probe, and its turn at the end of a lease.
    #[serde(default)]
    pub times: model::GuardTimes,
    /// How a chart gets to this version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chart_step: Option<ChartStep>,
    /// The images that the package of a chart carries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pod_images: Vec<PodImage>,
    /// Limits of its log files.
    #[serde(default)]
    pub logs: LogLimits,
    /// Ports that must be free when it starts in the host's network.
    #[serde(default)]
    pub ports: Vec<u16>,
    /// Ports of the host that lead into its private network.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub published: Vec<crate::network::HostPort>,
    /// The subnet of a container that has a private network and names none, set by `prepare`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub default_subnet: String,
    /// The account of the host for an executable that does not ask for root, set by `prepare`. Empty: the agent's user.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub account: String,
    /// Health probes.
    #[serde(default)]
    pub probes: model::Probes,
    /// How its program is started, beyond what the image says.
    #[serde(default)]
    pub process: model::Process,
    /// Whether the agent sends secrets by the guard's pipe.
    #[serde(default)]
    pub has_secrets: bool,
    /// Secrets that a container gets as files. They come by the pipe too, and are never stored.
    #[serde(skip)]
    pub secret_files: Vec<SecretVariable>,
    /// Identifies the workload. A container keeps its writable layer while this stays the same.
    #[serde(default)]
    pub workload_id: String,
    /// Whether the job is stateless: its data folder is no volume.
    #[serde(default)]
    pub stateless: bool,
    /// Whether it gives way to other jobs when the host is short of memory or time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gives_way: bool,
    /// The file that its first program gets as its standard input.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input: Option<PathBuf>,
    /// The host's lease file, set by `prepare`. Only `stop` jobs use it.
    #[serde(default)]
    pub lease: PathBuf,
    /// Parent of its control group below each controller's root, set by `prepare`.
    #[serde(default)]
    pub cgroup: String,
}

/// An image that a package carries for the pods of its chart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodImage {
    /// Its name, with its tag and its digest.
    pub name: String,
    /// All digests by which a container runtime may know it; empty if this host lacks its documents.
    pub digests: Vec<String>,
    /// The digest that only the agent's mirror has, if that serves the image.
    pub mirrored: Option<String>,
}

/// The circumstances of a start, for the driver of charts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChartStep {
    /// Whether it returns to an earlier version, and so runs no upgrade hooks.
    pub is_return: bool,
    /// Whether the host returns to the version before if this one fails.
    pub is_on_trial: bool,
    /// The progress deadline.
    pub deadline_ms: u64,
}

fn kill_margin_ms() -> u64 {
    500
}

impl JobSpec {
    /// Whether the job is an attempt of a task.
    pub fn is_task(&self) -> bool {
        matches!(model::Slot::parse(&self.slot), Some(model::Slot::Run(_)))
    }

    /// Gives this process and its children the job's priority. Without weights, the priority of I/O follows from it.
    pub(crate) fn take_priority(&self) {
        if self.gives_way {
            drop(std::fs::write("/proc/self/oom_score_adj", "1000"));
            _ = rustix::process::setpriority_process(None, 10);
        }
    }

    /// The folder with the routes. Like the lease file it lies directly in the agent's folder.
    pub(crate) fn routes_dir(&self) -> PathBuf {
        self.lease.with_file_name(crate::layout::ROUTES)
    }

    /// The variable with that folder, as an executable or a container sees it.
    pub(crate) fn routes_variable(&self) -> (String, String) {
        let seen = match self.driver {
            DriverKind::Container => super::container::ROUTES.to_owned(),
            _ => self.routes_dir().display().to_string(),
        };
        ("MUSTER_ROUTES_DIR".to_owned(), seen)
    }

    /// The time that a `stop` job has to end when its lease runs out, in ms.
    pub fn stop_lead_ms(&self) -> u64 {
        Some(self.times.stop_lead_ms).filter(|ms| *ms > 0).unwrap_or(self.stop_grace_ms)
    }

    /// When a `stop` job must begin to stop, so that it has ended in time. `None` for other jobs.
    pub fn lease_bound(&self, deadline_boot_ms: u64) -> Option<u64> {
        let stops = self.on_disconnect == OnDisconnect::Stop;
        let reserve = self.stop_lead_ms().saturating_add(self.kill_margin_ms);
        let ignores = PlantedBug::GuardIgnoresDeadline.is_planted();
        (stops && !ignores).then(|| self.ends_by(deadline_boot_ms).saturating_sub(reserve))
    }

    /// When a `stop` job must have ended: at the lease's deadline plus its `stopAfter`.
    pub(crate) fn ends_by(&self, deadline_boot_ms: u64) -> u64 {
        // A deadline of 0 means that this boot has had no lease, so there is none to outlive.
        let longer = if deadline_boot_ms == 0 { 0 } else { *self.process.stop_after_ms };
        deadline_boot_ms.saturating_add(longer)
    }

    /// The `MUSTER_*` variables of every module. `data_dir` is the path as the module sees it.
    pub fn environment(&self, data_dir: &str) -> Vec<(String, String)> {
        let mut env = vec![
            ("MUSTER_TENANT".to_owned(), self.tenant.clone()),
            ("MUSTER_DEPLOYMENT".to_owned(), self.deployment.clone()),
            ("MUSTER_APP".to_owned(), self.app.clone()),
            ("MUSTER_NUM_PARTITIONS".to_owned(), self.num_partitions.to_string()),
            ("MUSTER_DATA_DIR".to_owned(), data_dir.to_owned()),
        ];
        if let Some(partition) = self.partition {
            env.push(("MUSTER_PARTITION".to_owned(), partition.to_string()));
        }
        env
    }
}

/// A command to run in a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandSpec {
    /// The program with its arguments.
    pub command: Vec<String>,
    /// `user` or `user:group` in a container; empty: that of the job's program.
    pub user: String,
}
