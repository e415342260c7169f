//! The replicated ledger, and the only crate that uses openraft.
//!
//! Other crates use the [`Ledger`] trait: propose a command, read the state, watch revisions. Every
//! node applies the same log of commands through `model::State::apply`. A node whose disk or codec
//! fails stops instead of diverging. A command whose rule panics is rejected (`log::entry_run`,
//! `state::panics`). This crate contains no domain rules.
//!
//! A proposal takes this path:
//!
//! ```text
//! raft_ledger -> raft::forward (to the leader) -> log::queue (one entry for all pending commands)
//!   -> Raft, over log::log_store and raft::network
//!   -> raft::machine on every node -> state::state_store, then ledger::publish (readers, watchers)
//!   -> the outcome, back to the caller
//! ```
//!
//! Modules in reading order. Each one imports only modules above it:
//!
//! 1. `config`, `error`, `ledger`: the interface, with leases and watches.
//! 2. `log`: entries, Raft's log on disk, and the queue of proposals.
//! 3. `state`, `snapshot`: the state on disk, snapshots and backups.
//! 4. `divergence`: compares the state hashes of replicas.
//! 5. `transport`: calls between nodes.
//! 6. `raft`: state machine, network, and requests to the leader.
//! 7. `membership`, `tasks`: changes of members, and background work.
//! 8. `raft_ledger`: starts all of it.
//! 9. `recovery`: works on the files of a stopped node.
//!
//! [`MemoryLedger`] needs only 1 and 2: it is a ledger in one process, for tests.

#![deny(clippy::wildcard_enum_match_arm)]

mod any_ledger;
mod config;
#[doc(hidden)]
pub mod decoders;
mod divergence;
mod error;
mod ledger;
mod log;
mod membership;
mod memory_ledger;
mod raft;
mod raft_ledger;
mod recovery;
mod snapshot;
mod state;
mod tasks;
mod transport;

#[cfg(test)]
mod tests;

pub use any_ledger::AnyLedger;
pub use config::{BadConfig, LedgerConfig};
pub use error::{Error, MembershipError, StopReason, WatchError};
pub use ledger::{
    Leadership, Ledger, Proposal, RulePanic, WatchEvent,
    leases::{Leases, QuorumConfirmation},
    members::{Member, MemberChange, Peer},
    publish::WatchStream,
    throttle::{Throttle, Turn},
};
pub use log::entry::{rejected_by_level, try_out};
pub use memory_ledger::MemoryLedger;
pub use raft_ledger::{
    LedgerDependencies, LedgerStatus, RaftLedger, StartError, peer_service::PeerService,
};
pub use recovery::{
    durability_check::{Acknowledgement, EntryId, LeaderTerm, RaftDiskState},
    inspect::{LedgerReport, LogReport, SnapshotReport, StoreReport, inspect},
    recover::{RecoverError, RecoveryReport, StoppedNode, recover},
    restore::{FirstNode, restore},
};
pub use snapshot::backup;
pub use state::state_store::JournalRow;
pub use transport::{
    CallTarget, Method, ServiceError, TrafficClass, Transport, TransportError,
    grpc::GrpcTransport,
    grpc_server::{PeerHandler, PeerPayloads, PeerServer},
};
