//! Limits each caller's share of a node: calls, watches, threads and memory.

pub(crate) mod fair_pool;
pub(crate) mod fair_semaphore;
pub(crate) mod past_states;
mod port_turn;
pub(crate) mod quota;
pub(crate) mod request_budget;
pub(crate) mod response_memory;
pub(crate) mod watch_quota;

pub use fair_pool::{FairPool, PoolShare, is_fair};
pub use fair_semaphore::{MEMORY_SHARE, WorkLimits, WorkPermit, parsed_size};
pub use port_turn::{KeptTurn, PortTurn};
pub use quota::QuotaOwner;
pub use request_budget::time_for;
pub use response_memory::ResponseMemory;
pub use watch_quota::{ReservedBytes, WatchQuota, WatchSlot};
