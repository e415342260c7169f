//! Tests of the lower layers that need all services of a node.

mod access;
mod audit;
mod history;
pub(crate) mod node;
mod sessions;
