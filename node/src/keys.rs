//! Keys and certificates of a control node, and the values that it encrypts or signs with them.

pub(crate) mod node_identity;
pub(crate) mod renewal;
pub(crate) mod sealed_values;
pub(crate) mod statement;
