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

pub mod agent_state;
pub mod config;
pub mod control;
pub mod credentials;
pub mod driver;
mod executor;
pub mod guard;
pub mod host;
pub mod host_agent;
pub mod images;
pub mod reconcile;
mod run;

pub use config::{
    Capacity, Config, ContainersConfig, DataGcConfig, GuardsConfig, KubernetesConfig,
    LogSendConfig, NetworkConfig, SessionConfig, WorkConfig,
};
pub use control::nodes::ControlNodePool;
pub use credentials::enrol::JoinOptions;
pub use host_agent::run_host_agent;
pub use run::{AgentDependencies, RunError, run};
