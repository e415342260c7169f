//! The lowest layer of a control node, which all its services share.
//!
//! Start with [`NodeContext`]. Below it lie the settings and the stores that it holds: `config`, `limits`, `audit_log`,
//! `last_seen` and `usage`. Above it, `access` authorizes calls, `audit` records them, `port` serves them, and
//! `consistency`, `page` and `past` answer reads.

#![expect(missing_docs, reason = "items are public only for the other layers of the node")]

pub mod access;
pub mod address;
pub mod audit;
pub mod audit_log;
mod backup_status;
pub mod blocking;
pub mod clock;
pub mod cluster_changes;
pub mod config;
pub mod consistency;
pub mod context;
pub mod egress;
mod folders;
pub mod grpc_status;
pub mod health;
pub mod inspect_tree;
pub mod journal;
pub mod last_seen;
pub mod limits;
pub mod memory;
pub mod narrowed_views;
pub mod page;
pub mod past;
pub mod peers;
pub mod port;
pub mod programs;
pub mod raft_group;
pub mod receipts;
pub mod rows;
pub mod sealed_values;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod trials;
pub mod usage;
pub mod validation_time;
pub mod vitals;

pub use backup_status::BackupStatus;
pub use clock::SystemClock;
pub use config::{
    ArtifactsConfig, Config, ConfigError, ConsoleFiles, LastSeenConfig, LeaseConfig, NodeConfig,
    PagesConfig, ServerConfig, SessionsConfig, WatchConfig, WebConfig,
};
pub use context::NodeContext;
pub use folders::Folders;
pub use last_seen::LastSeen;
pub use peers::Peers;
pub use raft_group::{LedgerRaftGroup, RaftGroup, SingleNodeGroup};
