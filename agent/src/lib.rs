//! The edge side of muster: the agent and its drivers.
//! Each job runs under a supervisor process of its own (crate `guard`), so it survives the agent.
//!
//! Read `driver` first (the contract), then `agent_state` and `reconcile` (persisted
//! state and planning, both pure), then `run` (the agent's main loop).
//!
//! `control` talks to control nodes. `executor`, `images`, `volumes` and `host` do the work on the machine. `host_agent`
//! assembles an agent on a real machine, and `credentials` manages its certificate and secrets.
//! `usage` measures the host and its jobs, and `backups` saves and restores their volumes. `peers` talks to the other
//! hosts of the cluster.

pub mod agent_state;
pub mod backups;
pub mod config;
pub mod control;
pub mod credentials;
pub mod download_watch;
pub mod driver;
mod executor;
mod forward;
pub mod host;
pub mod host_agent;
pub mod images;
mod last_lines;
pub mod machine;
pub mod peers;
mod port_forward;
pub mod reconcile;
mod routes;
mod run;
mod tasks;
pub mod usage;
pub mod volumes;

pub use config::{
    AgentConfig, Capacity, ContainersConfig, DataGcConfig, GuardsConfig, KubernetesConfig,
    LogSendConfig, MachineConfig, NetworkConfig, SessionConfig, WorkConfig,
};
pub use control::commands::run_command;
pub use control::logs::local::LocalLog;
pub use control::nodes::ControlNodePool;
pub use credentials::enrol::JoinOptions;
pub use guard;
pub use host_agent::run_host_agent;
pub use port_forward::allow::AllowEntry;
pub use run::{AgentDependencies, RunError, run};
pub use tasks::database::dispatch;
