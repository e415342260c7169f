//! The edge side of muster: the agent, the drivers, and the guard.
//! A guard is the supervisor process of one job, like containerd's shim: the job survives the
//! agent.
//!
//! Read `driver` first (the contract), then `guard`, then `agent_state` and `reconcile` (persisted
//! state and planning, both pure), then `run` (the agent's main loop).
//!
//! `session`, `control_nodes`, `report` and `logs` talk to control nodes. `executor`,
//! `start_validity`, `images` and `data_gc` do the work on the host. `host_agent` assembles an
//! agent on a real machine; `enrol`, `renewal` and `rejoin` manage its certificate. `local` serves
//! the operator on the host without a link, `discover` reads the host's hardware, and `addresses` how it is
//! reached. `host_secrets` keeps the secrets that control sent, and `in_root`
//! finds files of container images. `kept` keeps the files of an agent in a pod.

mod addresses;
pub mod agent_state;
pub mod cgroup;
mod commands;
pub mod config;
pub mod control_nodes;
mod data_gc;
pub mod discover;
pub mod driver;
pub mod enrol;
mod executor;
pub mod guard;
pub mod host_agent;
mod host_secrets;
pub mod images;
mod in_root;
mod kept;
mod lease;
pub mod local;
mod logs;
pub mod naming;
pub mod reconcile;
mod rejoin;
mod renewal;
mod report;
mod run;
mod session;
mod start_validity;

pub use config::{
    Capacity, Config, ContainersConfig, DataGcConfig, GuardsConfig, KubernetesConfig,
    LogSendConfig, NetworkConfig, SessionConfig, WorkConfig,
};
pub use control_nodes::ControlNodePool;
pub use enrol::JoinOptions;
pub use host_agent::run_host_agent;
pub use run::{AgentDependencies, RunError, run};
