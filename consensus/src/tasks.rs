//! Background work that every node does for its cluster.

pub(crate) mod clock_check;
pub(crate) mod hash_exchange;
pub(crate) mod leadership_log;
pub(crate) mod log_purge;
pub(crate) mod minimum_level;
pub(crate) mod panic_exchange;
pub(crate) mod periodic_tasks;
