//! The state on disk: its position in the log, the journal of revisions, and the ways to load it.

pub(crate) mod panics;
pub(crate) mod position;
pub(crate) mod replay;
pub(crate) mod row_interner;
pub(crate) mod state_store;

/// Rows encoded, decoded or stored before other tasks get a turn. The same thread answers proposals
/// and heartbeats, and a proposal waits for a few turns of a tenth of a millisecond each.
pub(crate) const TURN_ROWS: usize = 32;
