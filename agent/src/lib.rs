//! The edge side of muster: the agent, the drivers, and the guard.
//! A guard is the supervisor process of one job, like containerd's shim: the job survives the
//! agent.
//!
//! Read `driver` first (the contract), then `guard`, then `agent_state` and `reconcile` (persisted
//! state and planning, both pure), then `run` (the agent's main loop).
//!
//! `control` talks to control nodes. `executor`, `images`, `volumes` and `host` do the work on the machine. `host_agent`
//! assembles an agent on a real machine, and `credentials` manages its certificate and secrets.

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
pub mod machine;
pub mod reconcile;
mod routes;
mod run;
mod tasks;
pub mod volumes;

pub use config::{
    Capacity, Config, ContainersConfig, DataGcConfig, GuardsConfig, KubernetesConfig,
    LogSendConfig, MachineConfig, NetworkConfig, SessionConfig, WorkConfig,
};
pub use control::nodes::ControlNodePool;
pub use credentials::enrol::JoinOptions;
pub use host_agent::run_host_agent;
pub use run::{AgentDependencies, RunError, run};
