//! The composition root of one control node, as a library.
//!
//! Reading order: [`Config`], [`NodeContext`] (shared by all services), `access` (authorization),
//! `service` (one file per gRPC service), `changes` (manifests and deploys), `fleet` (views for people), `rpc` (the ports), `web` (the
//! web port), [`serve`] (starts and stops everything), `membership` (how a node joins the Raft group), `keys`
//! (its certificate), `recovery` (backups and repairs), `sign_on` (identity providers).
//!
//! Raft and the peer port run on the thread `raft`, so that no heartbeat waits behind sessions. The thread `apply`
//! applies entries once the state is large. The main thread has the other ports, the sessions and the actors, so reads
//! that may walk a large fleet take another thread.

mod access;
mod alerts;
mod artifacts;
mod audit;
mod changes;
pub mod config;
mod context;
mod egress;
mod fleet;
mod git;
mod history;
mod journal;
mod keys;
mod last_lines;
mod last_seen;
mod membership;
mod process;
mod recovery;
pub mod rpc;
mod serve;
mod service;
mod sessions;
mod sign_on;
#[cfg(test)]
mod testing;
mod usage;
mod validation_time;
mod web;

pub use access::{AccessError, AuthorizedCall, WorkLimits};
pub use alerts::message::{Alert, Message};
pub use alerts::send::{SendError, Sender};
pub use artifacts::ArtifactsConfig;
pub use audit::AuditLog;
pub use config::{
    Config, ConfigError, KvConfig, LeaseConfig, NodeConfig, PagesConfig, ServerConfig,
    SessionsConfig, WatchConfig, WebConfig,
};
pub use context::NodeContext;
pub use keys::node_identity::{NodeFile, NodeIdentity, NodeIdentityError};
pub use last_seen::{LastSeen, LastSeenConfig};
pub use membership::bootstrap::{FIRST_OPERATOR, bootstrap, make_operator};
pub use membership::join::{JoinError, NodeJoinOptions};
pub use membership::peers::Peers;
pub use membership::raft_group::{LedgerRaftGroup, RaftGroup, SingleNodeGroup};
pub use membership::rejoin::{Rejoin, RejoinError};
pub use process::clock::SystemClock;
pub use process::folders::Folders;
pub use process::shutdown::asked_by_signal;
pub use process::telemetry::{LOG_VARIABLE, LogFormat, TelemetryError, start_logs};
pub use recovery::automatic::{BackupStatus, newest_backup};
pub use recovery::backup::read_backup;
pub use recovery::inspect::{FolderReport, InspectError, inspect};
pub use recovery::recover::{RecoverError, recover, why_not_recovered};
pub use recovery::restore::{RestoreError, RestoreSource};
pub use rpc::local::LocalPort;
pub use rpc::ports::Listener;
pub use serve::{Environment, Node, ServeError, StartMode, prepare, serve};
pub use sign_on::SignOn;
pub use usage::UsageStore;
pub use web::ConsoleFiles;
