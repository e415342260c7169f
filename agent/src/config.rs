//! All settings of an agent. The defaults suit a small edge machine.

mod containers;
mod forward;
mod guards;
mod log_forwarding;
mod machine;
mod usage;

pub use containers::ContainersConfig;
pub use forward::ForwardConfig;
pub use guards::GuardsConfig;
pub use log_forwarding::LogForwardingConfig;
pub use machine::{HostKubernetesConfig, MachineConfig};
pub use usage::{ProblemsConfig, UsageConfig};

use std::path::PathBuf;

use api::network::GrpcConfig;
use artifact::{ImageLimits, StoreConfig};
use serde::{Deserialize, Serialize};

use crate::agent_state::log::AgentStateConfig;
use crate::reconcile::Tuning;

/// Settings of one agent.
#[derive(Clone, Debug)]
pub struct AgentConfig {
    /// Data folder, readable only by its user: `identity/`, `memory` (the state file), `jobs/`,
    /// `data/`, `images/`, `unpacked/`, `secrets/`.
    pub data: PathBuf,
    /// `host:port` of the control nodes' client ports. Each session adds more.
    pub servers: Vec<String>,
    /// Resources that control may use on this host. `None` means all that the machine has.
    pub capacity: Capacity,
    /// How jobs of this host are reached.
    pub network: NetworkConfig,
    /// Parts of this host that containers may use.
    pub containers: ContainersConfig,
    /// Connections that operators open through this host.
    pub forward: ForwardConfig,
    /// The operations that this machine allows.
    pub machine: MachineConfig,
    /// Measurements of CPU, memory and disk.
    pub usage: UsageConfig,
    /// Thresholds of the problems that this host reports.
    pub problems: ProblemsConfig,
    /// The Kubernetes cluster on which this agent installs charts, in place of running jobs on this machine.
    pub kubernetes: Option<KubernetesConfig>,
    /// Times and limits of reconciling.
    pub tuning: Tuning,
    /// The state file.
    pub agent_state: AgentStateConfig,
    /// Connections to control nodes.
    pub wire: GrpcConfig,
    /// Sessions with control nodes.
    pub session: SessionConfig,
    /// The image cache.
    pub store: StoreConfig,
    /// Limits of a single image.
    pub image_limits: ImageLimits,
    /// Concurrency limits, and how often to check jobs and hardware.
    pub work: WorkConfig,
    /// Logs sent to control nodes.
    pub logs: LogSendConfig,
    /// Logs sent to log sinks.
    pub log_forwarding: LogForwardingConfig,
    /// Timeouts of guards.
    pub guards: GuardsConfig,
    /// How long to keep the data of stateless jobs that are gone.
    pub data_gc: DataGcConfig,
    /// Tells other processes of this machine whether the agent is in contact.
    pub contact: crate::control::contact::ContactFile,
}

/// A Kubernetes cluster on which an agent installs charts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KubernetesConfig {
    /// The file that says how to reach it.
    pub kubeconfig: PathBuf,
    /// `host:port` of the control nodes' registries, for which namespaces with charts get a pull secret.
    pub registries: Vec<String>,
    /// Namespace and name of a Secret that keeps the small files of the agent's folder, for an agent in a pod.
    pub keep_in: Option<(String, String)>,
}

/// Resources that control may use on this host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Capacity {
    /// Thousandths of a CPU.
    pub cpu_millis: Option<u64>,
    /// Bytes of memory.
    pub memory_bytes: Option<u64>,
}

/// How jobs of this host are reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NetworkConfig {
    /// Address of this host for clients of its jobs. Empty: the one that reaches the control nodes.
    pub address: String,
    /// The first port that muster may give to jobs; 0: the default range.
    pub port_from: u16,
    /// The last one.
    pub port_to: u16,
}

/// Sessions with control nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SessionConfig {
    /// Timeout for the answer to Hello, in ms.
    pub welcome_ms: u64,
    /// Pause before trying the next control node, in ms. Doubles after each round of all known
    /// nodes.
    pub retry_first_ms: u64,
    /// Maximum of this pause, in ms.
    pub retry_max_ms: u64,
    /// Timeout of a single call, such as enrolment, in ms.
    pub call_ms: u64,
    /// An agent with a join token of another control plane leaves its own after this long without a
    /// session, in ms.
    pub abandoned_ms: u64,
    /// Maximum length of the queues to and from control, in messages.
    pub queue_messages_max: usize,
    /// Reports are collected for this long before they are sent, in ms.
    pub gather_ms: u64,
    /// Maximum number of reports in one message, up to 4,096.
    pub reports_max: usize,
    /// Maximum number of control node addresses to remember.
    pub servers_max: usize,
}

impl Default for SessionConfig {
    fn default() -> Self {
        Self {
            welcome_ms: 15_000,
            retry_first_ms: 200,
            retry_max_ms: 5_000,
            call_ms: 10_000,
            abandoned_ms: 300_000,
            queue_messages_max: 64,
            gather_ms: 20,
            reports_max: 1_024,
            servers_max: 32,
        }
    }
}

/// Concurrency limits, and how often to check jobs and hardware.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WorkConfig {
    /// Concurrent starts.
    pub steps_max: usize,
    /// Concurrent stops. Each may last for its job's whole grace period.
    pub stops_max: usize,
    /// Concurrent kills and removals.
    pub kills_max: usize,
    /// Time reserved for killing a job before its lease ends, in ms.
    pub kill_margin_ms: u64,
    /// Maximum size of a log file, in bytes, for each of stdout and stderr. Its times need up to a
    /// quarter of that in addition.
    pub log_file_bytes_max: u64,
    /// Log files to keep for each of stdout and stderr. The oldest is deleted first.
    pub log_files_max: u32,
    /// Concurrent image downloads. One that has taken 10 s no longer counts.
    pub fetches_max: usize,
    /// Concurrent queries to guards.
    pub probes_max: usize,
    /// Interval between queries for the state of running jobs that announce no changes, in ms.
    pub probe_every_ms: u64,
    /// Interval between checks of the hardware, images, unused data and all guards, in ms.
    pub discover_every_ms: u64,
    /// Pause after a failed stop or a failed listing of jobs, in ms.
    pub retry_ms: u64,
    /// A download is interrupted after this long without data, in ms.
    pub download_idle_ms: u64,
    /// Unused images to keep per application.
    pub images_kept: usize,
    /// Time between a copy leaving its routes and its stop, in ms.
    pub route_drain_ms: u64,
}

impl Default for WorkConfig {
    fn default() -> Self {
        Self {
            steps_max: 8,
            stops_max: 256,
            kills_max: 16,
            kill_margin_ms: 500,
            log_file_bytes_max: 4 << 20,
            log_files_max: 4,
            fetches_max: 2,
            probes_max: 8,
            probe_every_ms: 1_000,
            discover_every_ms: 60_000,
            retry_ms: 1_000,
            download_idle_ms: 30_000,
            images_kept: 1,
            route_drain_ms: 5_000,
        }
    }
}

/// Logs sent to control nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogSendConfig {
    /// Concurrent logs. Further requests are rejected.
    pub logs_max: usize,
    /// Maximum size of one part, in bytes.
    pub part_bytes: usize,
    /// Only this many bytes from the end of each stream are searched for the newest lines.
    pub tail_bytes_max: usize,
    /// Pause between two parts, in ms, so that a log does not slow down its session.
    pub pause_ms: u64,
    /// Interval between checks for new lines in a followed log, in ms.
    pub follow_every_ms: u64,
}

impl Default for LogSendConfig {
    fn default() -> Self {
        Self {
            logs_max: 64,
            part_bytes: 64 << 10,
            tail_bytes_max: 32 << 20,
            pause_ms: 5,
            follow_every_ms: 300,
        }
    }
}

/// How long to keep the data of stateless jobs that are gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DataGcConfig {
    /// Data of such a job is deleted this long after control withdrew its order, in ms. Only time in
    /// contact with control counts. 0 deletes it at the next check.
    pub data_keep_ms: u64,
    /// Data folders deleted per check.
    pub removed_max: usize,
    /// Unused data folders tracked at once. Others are tracked after one was deleted.
    pub tracked_max: usize,
}

impl Default for DataGcConfig {
    fn default() -> Self {
        Self { data_keep_ms: 24 * 60 * 60 * 1_000, removed_max: 4, tracked_max: 4_096 }
    }
}

impl AgentConfig {
    /// Default settings for an agent whose data folder is `data`.
    pub fn new(data: PathBuf) -> Self {
        Self {
            data,
            servers: Vec::new(),
            capacity: Capacity::default(),
            network: NetworkConfig::default(),
            containers: ContainersConfig::default(),
            forward: ForwardConfig::default(),
            machine: MachineConfig::default(),
            usage: UsageConfig::default(),
            problems: ProblemsConfig::default(),
            kubernetes: None,
            tuning: Tuning::default(),
            agent_state: AgentStateConfig::default(),
            wire: GrpcConfig::default(),
            session: SessionConfig::default(),
            store: StoreConfig::default(),
            image_limits: ImageLimits::default(),
            work: WorkConfig::default(),
            logs: LogSendConfig::default(),
            log_forwarding: LogForwardingConfig::default(),
            guards: GuardsConfig::default(),
            data_gc: DataGcConfig::default(),
            contact: Default::default(),
        }
    }

    /// Checks the settings.
    ///
    /// # Errors
    /// The first invalid setting and the reason.
    pub fn validate(&self) -> Result<(), (&'static str, &'static str)> {
        let positive = [
            ("host.check_every_ms", self.machine.check_every_ms),
            ("host.handover_ms", self.machine.handover_ms),
            ("session.welcome_ms", self.session.welcome_ms),
            ("session.retry_first_ms", self.session.retry_first_ms),
            ("session.retry_max_ms", self.session.retry_max_ms),
            ("session.call_ms", self.session.call_ms),
            ("session.abandoned_ms", self.session.abandoned_ms),
            ("session.queue_messages_max", self.session.queue_messages_max as u64),
            ("session.reports_max", self.session.reports_max as u64),
            ("session.servers_max", self.session.servers_max as u64),
            ("work.steps_max", self.work.steps_max as u64),
            ("work.stops_max", self.work.stops_max as u64),
            ("work.kills_max", self.work.kills_max as u64),
            ("work.fetches_max", self.work.fetches_max as u64),
            ("work.probes_max", self.work.probes_max as u64),
            ("work.probe_every_ms", self.work.probe_every_ms),
            ("work.discover_every_ms", self.work.discover_every_ms),
            ("work.download_idle_ms", self.work.download_idle_ms),
            ("work.kill_margin_ms", self.work.kill_margin_ms),
            ("work.log_file_bytes_max", self.work.log_file_bytes_max),
            ("work.log_files_max", u64::from(self.work.log_files_max)),
            ("logs.logs_max", self.logs.logs_max as u64),
            ("logs.part_bytes", self.logs.part_bytes as u64),
            ("guards.start_ms_max", self.guards.start_ms_max),
            ("guards.answer_ms_max", self.guards.answer_ms_max),
            ("guards.compile_ms_max", self.guards.compile_ms_max),
            ("guards.log_bytes_max", self.guards.log_bytes_max as u64),
            ("leftovers.removed_max", self.data_gc.removed_max as u64),
            ("leftovers.tracked_max", self.data_gc.tracked_max as u64),
            ("memory.rewrite_at_bytes", self.agent_state.rewrite_at_bytes),
            ("memory.file_bytes_max", self.agent_state.file_bytes_max),
            ("memory.bounds.unsent_max", self.agent_state.bounds.unsent_max as u64),
        ];
        if let Some((setting, _)) = positive.iter().find(|(_, value)| *value == 0) {
            return Err((*setting, "it must be above 0"));
        }
        if self.session.reports_max > api::convert::session::REPORTS_MAX {
            return Err(("session.reports_max", "a message holds at most 4096 reports"));
        }
        self.log_forwarding.validate()?;
        let NetworkConfig { port_from, port_to, .. } = self.network;
        if port_from > port_to || (port_from == 0) != (port_to == 0) {
            return Err((
                "network.port_from",
                "set it together with network.port_to, which must not be lower",
            ));
        }
        if self.session.retry_first_ms > self.session.retry_max_ms {
            return Err(("session.retry_first_ms", "it must not exceed retry_max_ms"));
        }
        self.usage.validate().and_then(|()| self.forward.validate())?;
        self.problems.validate()?;
        self.machine.kubernetes.validate().and_then(|()| self.containers.validate())
    }

    /// Folder of the key and certificate.
    pub fn identity(&self) -> PathBuf {
        self.data.join("identity")
    }

    /// Folder of a new identity until it replaces the current one.
    pub(crate) fn next_identity(&self) -> PathBuf {
        self.identity().join("next")
    }

    /// List of used join tokens.
    pub(crate) fn tokens_path(&self) -> PathBuf {
        self.identity().join("tokens.json")
    }

    /// The state file.
    pub fn agent_state_path(&self) -> PathBuf {
        self.data.join("memory")
    }

    /// The journal of tasks.
    pub fn tasks_path(&self) -> PathBuf {
        self.data.join("tasks")
    }

    /// The history of usage.
    pub fn usage_path(&self) -> PathBuf {
        self.data.join("usage")
    }

    /// File that tracks unused data.
    pub fn data_gc_path(&self) -> PathBuf {
        self.data.join("leftovers.json")
    }

    /// File with the feature level that control last named.
    pub fn feature_level_path(&self) -> PathBuf {
        self.data.join("feature-level")
    }

    /// File with the known control nodes.
    pub fn servers_path(&self) -> PathBuf {
        self.data.join("servers.json")
    }
}
