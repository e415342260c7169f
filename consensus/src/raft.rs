//! One node's part in the Raft group: state machine, network, and requests to the leader.

pub(crate) mod backoff;
pub(crate) mod clocks;
pub(crate) mod committer;
pub(crate) mod core;
pub(crate) mod election;
pub(crate) mod forward;
pub(crate) mod leader;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod pace;
pub(crate) mod panic_pauses;
pub(crate) mod read_index;
pub(crate) mod stalls;
