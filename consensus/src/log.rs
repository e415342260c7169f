//! The log: its entries, Raft's log on disk, and the queue of proposals before it.

pub(crate) mod entry;
pub(crate) mod entry_run;
pub(crate) mod log_store;
pub(crate) mod queue;
pub(crate) mod raft_types;
