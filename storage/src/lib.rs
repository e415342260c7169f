//! Storage: data that must never be lost, and data that can be rebuilt from it.
//!
//! Data that must never be lost is in files of a [`Disk`]: the Raft log ([`log`]), snapshots
//! ([`snapshot`]) and an agent's state file ([`record_file`]). They are checksummed, synced before
//! they are acknowledged, and fail to open if acknowledged bytes are damaged. Data derived from
//! them (rows of the state, journal) is in a [`Kv`]; if it is lost, it is rebuilt.
//!
//! This crate stores bytes and knows nothing about deployments. Threads and blocking calls are
//! behind the two traits; everything else runs on one tokio thread and, with the simulated
//! implementations, deterministically from a seed. Read [`disk`], then [`log`], then [`kv`].

mod allocator;
pub mod codec;
pub mod conformance;
pub mod disk;

pub mod failpoints;
pub mod keyspace;
pub mod kv;
pub mod log;
pub mod record_file;
pub mod snapshot;

mod fault;
mod finding;
mod replacement;
mod rng;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use crate::disk::{Disk, DiskFile};
pub use crate::failpoints::{Failpoint, Failpoints};
pub use crate::fault::{Fault, with_causes};
pub use crate::finding::{Finding, Remedy};
pub use crate::kv::{Batch, Kv};
pub use crate::replacement::Replacement;
pub use crate::rng::Rng;
pub use allocator::{Allocator, release_free_memory};

/// Locks a mutex and ignores poisoning. Use it only where every critical section leaves the data
/// consistent at each step.
pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
