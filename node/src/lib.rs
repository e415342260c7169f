//! The composition root of one control node, as a library.
//!
//! Reading order: [`Config`], [`NodeContext`] (shared by all services), `access` (authorization),
//! `service` (one file per gRPC service), `ports` (the services of each port), `web` (the web port), [`serve`] (starts
//! and stops everything), `bootstrap`, `join` and `self_registration` (how a node gets its identity
//! and joins the Raft group), `renewal` (how it keeps its certificate valid).

mod access;
mod artifacts;
mod backup;
mod bootstrap;
mod clock;
pub mod config;
mod consistency;
mod context;
mod folders;
pub mod grpc_status;
mod inspect;
mod join;
mod local;
mod node_identity;
mod page;
mod peers;
mod ports;
mod raft_group;
mod recover;
mod rejoin;
mod renewal;
mod restore;
mod sealed_values;
mod self_registration;
mod serve;
mod service;
mod sessions;
mod shutdown;
mod statement;
mod telemetry;
#[cfg(test)]
mod testing;
mod web;

pub use access::{Denied, Granted};
pub use artifacts::ArtifactsConfig;
pub use backup::read_backup;
pub use bootstrap::{FIRST_OPERATOR, bootstrap, make_operator};
pub use clock::SystemClock;
pub use config::{
    Config, ConfigError, KvConfig, LeaseConfig, NodeConfig, PagesConfig, ServerConfig,
    SessionsConfig, WatchConfig, WebConfig,
};
pub use context::NodeContext;
pub use folders::Folders;
pub use inspect::{FolderReport, InspectError, inspect};
pub use join::{JoinError, NodeJoinOptions};
pub use local::LocalPort;
pub use node_identity::{NodeFile, NodeIdentity, NodeIdentityError};
pub use peers::Peers;
pub use ports::Listener;
pub use raft_group::{LedgerRaftGroup, RaftGroup, SingleNodeGroup};
pub use recover::{RecoverError, recover, why_not_recovered};
pub use rejoin::{Rejoin, RejoinError};
pub use restore::{RestoreError, RestoreSource};
pub use serve::{Environment, Node, ServeError, StartMode, serve};
pub use shutdown::asked_by_signal;
pub use telemetry::{LOG_VARIABLE, LogFormat, TelemetryError, start_logs};
