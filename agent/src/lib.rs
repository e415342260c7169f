//! The edge side of muster: the agent and its drivers.
//! Each job runs under a supervisor process of its own (crate `guard`), so it survives the agent.
//!
//! Read `driver` first (the contract), then `agent_state` and `reconcile` (persisted
//! state and planning, both pure), then `run` (the agent's main loop).
//!
//! A module imports only those after it in this list:
//! - Assembly and dispatch: `host_agent`, `run`, `session`, `commands`.
//! - Work: `rehearsals`, `backups`, `moves`, `tasks`, `executor`, `machine`, `usage`, `credentials`, `data_gc`, `port_forward`, `logs`.
//! - Jobs and their content: `drivers`, `database`, `routes`, `volumes`, `images`, `peers`, `downloads`.
//! - The connection and the machine: `control`, `host`.
//! - Decisions and state: `reconcile`, `download_watch`, `agent_state`.
//! - Foundations: `driver`, `config`, `contact`, `host_files`.

pub mod agent_state;
pub mod backups;
mod commands;
pub mod config;
pub mod contact;
pub mod control;
pub mod credentials;
mod data_gc;
mod database;
pub mod download_watch;
pub mod downloads;
pub mod driver;
pub mod drivers;
mod executor;
pub mod host;
pub mod host_agent;
pub mod host_files;
pub mod images;
mod logs;
pub mod machine;
pub mod moves;
pub mod peers;
mod port_forward;
pub mod reconcile;
mod rehearsals;
mod routes;
mod run;
mod session;
mod tasks;
pub mod usage;
pub mod volumes;

pub use commands::run_command;
pub use config::forward::allow::AllowEntry;
pub use config::{
    AgentConfig, Capacity, ContainersConfig, DataGcConfig, GuardsConfig, KubernetesConfig,
    LogSendConfig, MachineConfig, NetworkConfig, SessionConfig, WorkConfig,
};
pub use control::nodes::ControlNodePool;
pub use credentials::enrol::JoinOptions;
pub use database::dispatch;
pub use guard;
pub use host_agent::run_host_agent;
pub use logs::local::LocalLog;
pub use routes::reach;
pub use run::{AgentDependencies, RunError, run, run_with_fake_usage};
