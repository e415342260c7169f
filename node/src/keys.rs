//! Keys and certificates of a control node, and the statements that it signs with them.

pub(crate) mod node_identity;
pub(crate) mod renewal;
pub(crate) mod statement;
