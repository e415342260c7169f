//! All settings of an agent. The defaults suit a small edge machine.

pub mod consent;
mod containers;
mod executables;
pub(crate) mod forward;
mod guards;
mod log_forwarding;
mod machine;
mod managed;
mod state;
mod usage;

pub use containers::ContainersConfig;
pub use executables::ExecutablesConfig;
pub use forward::ForwardConfig;
pub use guards::GuardsConfig;
pub use log_forwarding::LogForwardingConfig;
pub use machine::{HostKubernetesConfig, MachineConfig};
pub use managed::{ManagedLayer, ManagedSettings, SettingsCheck};
pub use state::{AgentStateConfig, StateBounds, Tuning};
pub use usage::{ProblemsConfig, UsageConfig};

use std::path::PathBuf;

use api::network::GrpcConfig;
use artifact::{ImageLimits, StoreConfig};
use serde::{Deserialize, Serialize};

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
    /// The users of executables.
    pub executables: ExecutablesConfig,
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
    pub contact: crate::contact::ContactFile,
    /// The state of the settings from the control plane.
    pub managed: ManagedLayer,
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
    /// Whether the agent runs on the cluster's only node, and serves it the images of packages.
    pub has_mirror: bool,
}

/// Resources that control may use on this host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Capacity {
    /// Jobs may use this many thousandths of a core. If it is unset, they may use all cores.
    pub cpu_millis: Option<u64>,
    /// Jobs may use this much memory. If it is unset, they may use all of it.
    pub memory_bytes: Option<u64>,
}

/// How jobs of this host are reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NetworkConfig {
    /// Clients reach the jobs of this host at this address or name. If it is empty, the agent uses the address from
    /// which it reaches the control nodes.
    pub address: String,
    /// This is the first port that muster may give to jobs. If it and `port_to` are 0, the range is 20000 to 32000.
    pub port_from: u16,
    /// This is the last such port. Set both or neither.
    pub port_to: u16,
    /// The agent and its commands use this proxy, such as `http://proxy.example.com:3128`. It replaces the variables
    /// `HTTPS_PROXY` and `HTTP_PROXY`.
    pub proxy: String,
    /// These names and networks, separated by commas, are reached without the proxy. It replaces `NO_PROXY`.
    pub no_proxy: String,
}

/// Sessions with control nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SessionConfig {
    /// A control node has this long to answer the first message.
    pub welcome_ms: u64,
    /// An agent with a join token of another control plane leaves its own after this time without an answer.
    pub abandoned_ms: u64,
    /// The agent remembers this many control nodes.
    pub servers_max: usize,
}

impl Default for SessionConfig {
    fn default() -> Self {
        Self { welcome_ms: 15_000, abandoned_ms: 300_000, servers_max: 32 }
    }
}

/// Concurrency limits, and how often to check jobs and hardware.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WorkConfig {
    /// The agent starts this many jobs at once.
    pub steps_max: usize,
    /// A job's log file for stdout or stderr grows to this size. Timestamps add up to 25 %.
    pub log_file_bytes_max: u64,
    /// This many log files are kept for each of stdout and stderr. The oldest is deleted first.
    pub log_files_max: u32,
    /// The agent downloads this many images at once. One that has taken 10 s no longer counts.
    pub fetches_max: usize,
    /// Charts, and jobs whose guards the agent does not watch, are checked at this interval.
    pub probe_every_ms: u64,
    /// The machine, its images, unused data and all guards are checked at this interval.
    pub discover_every_ms: u64,
    /// This many images of an application are kept besides those in use.
    pub images_kept: usize,
    /// A replica stops this long after it has left its routes.
    pub route_drain_ms: u64,
}

impl Default for WorkConfig {
    fn default() -> Self {
        Self {
            steps_max: 8,
            log_file_bytes_max: 4 << 20,
            log_files_max: 4,
            fetches_max: 2,
            probe_every_ms: 1_000,
            discover_every_ms: 60_000,
            images_kept: 1,
            route_drain_ms: 5_000,
        }
    }
}

/// Logs sent to control nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogSendConfig {
    /// A log is sent in parts of at most this size.
    pub part_bytes: usize,
}

impl Default for LogSendConfig {
    fn default() -> Self {
        Self { part_bytes: 64 << 10 }
    }
}

/// How long to keep the data of stateless jobs that are gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DataGcConfig {
    /// The data of a stateless job is kept this long after the job is gone, counting only time in contact with the
    /// control plane. With 0 it is deleted at the next check.
    pub data_keep_ms: u64,
    /// One check deletes at most this many data folders.
    pub removed_max: usize,
    /// The agent tracks this many unused data folders at once.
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
            executables: ExecutablesConfig::default(),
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
            managed: ManagedLayer::default(),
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
            ("session.abandoned_ms", self.session.abandoned_ms),
            ("session.servers_max", self.session.servers_max as u64),
            ("work.steps_max", self.work.steps_max as u64),
            ("work.fetches_max", self.work.fetches_max as u64),
            ("work.probe_every_ms", self.work.probe_every_ms),
            ("work.discover_every_ms", self.work.discover_every_ms),
            ("work.log_file_bytes_max", self.work.log_file_bytes_max),
            ("work.log_files_max", u64::from(self.work.log_files_max)),
            ("logs.part_bytes", self.logs.part_bytes as u64),
            ("guards.start_ms_max", self.guards.start_ms_max),
            ("guards.answer_ms_max", self.guards.answer_ms_max),
            ("guards.compile_ms_max", self.guards.compile_ms_max),
            ("leftovers.removed_max", self.data_gc.removed_max as u64),
            ("leftovers.tracked_max", self.data_gc.tracked_max as u64),
            ("memory.rewrite_at_bytes", self.agent_state.rewrite_at_bytes),
            ("memory.bounds.unsent_max", self.agent_state.bounds.unsent_max as u64),
        ];
        if let Some((setting, _)) = positive.iter().find(|(_, value)| *value == 0) {
            return Err((*setting, "it must be above 0"));
        }
        self.log_forwarding.validate()?;
        let NetworkConfig { port_from, port_to, .. } = self.network;
        if port_from > port_to || (port_from == 0) != (port_to == 0) {
            return Err((
                "network.port_from",
                "set it together with network.port_to, which must not be lower",
            ));
        }
        let proxy = &self.network.proxy;
        let is_url = proxy.starts_with("http://") && proxy.parse::<hyper::Uri>().is_ok();
        if !proxy.is_empty() && !is_url {
            return Err((
                "network.proxy",
                "write it as http://HOST:PORT, and percent-encode special characters in a login",
            ));
        }
        self.usage.validate().and_then(|()| self.forward.validate())?;
        self.problems.validate().and_then(|()| self.executables.validate())?;
        self.machine.validate().and_then(|()| self.containers.validate())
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

    /// File with the known control nodes.
    pub fn servers_path(&self) -> PathBuf {
        self.data.join("servers.json")
    }
}
