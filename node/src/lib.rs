//! The composition root of one control node, as a library.
//!
//! From the top: [`serve`] starts and stops everything, `web` and `routes` are the ports, and `service` has one file for
//! each gRPC service. They use the features `git`, `changes` (manifests and deploys), `alerts`, `sign_on`, `recovery`,
//! `membership`, `vitals` and `keys`, and the crates in this folder. No module imports one above it.
//!
//! Raft and the peer port run on the thread `raft`, so that no heartbeat waits behind sessions. The thread `apply`
//! applies entries once the state is large. The main thread has the other ports, the sessions and the actors, so reads
//! that may walk a large fleet take another thread.

// The proof that the future of a Git source is `Send` goes through more than 128 nested types.
#![recursion_limit = "256"]

mod alerts;
mod changes;
mod git;
mod install_script;
mod keys;
mod last_lines;
mod local_port;
mod membership;
mod permissions;
mod process;
mod recovery;
mod routes;
mod serve;
mod service;
mod sign_on;
#[cfg(test)]
mod tests;
mod vitals;
mod web;

pub use alerts::{
    message::{Alert, Message},
    send::{SendError, Sender},
    start as start_alerts,
};
pub use keys::node_identity::{NodeFile, NodeIdentity, NodeIdentityError};
pub use local_port::LocalPort;
pub use membership::{
    bootstrap::{FIRST_OPERATOR, bootstrap, make_operator},
    join::{JoinError, NodeJoinOptions},
};
pub use node_core::{
    Config, ConfigError, Folders, LastSeen, LeaseConfig, LedgerRaftGroup, NodeConfig, NodeContext,
    Peers, RaftGroup, SystemClock, WatchConfig, config,
};
pub use process::{
    shutdown::asked_by_signal,
    telemetry::{LOG_VARIABLE, LogFormat, TelemetryError, start_logs},
};
pub use recovery::{
    automatic::newest_backup,
    backup::read_backup,
    inspect::{FolderReport, InspectError, inspect},
    recover::{RecoverError, recover, why_not_recovered},
    rejoin::{Rejoin, RejoinError},
    repository::RepositoryError,
    restore::{RestoreError, RestoreSource},
};
pub use serve::{Environment, Node, Runtimes, ServeError, StartMode, prepare, serve};
