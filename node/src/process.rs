//! The process of a control node: its logs and signals.

pub(crate) mod shutdown;
pub(crate) mod telemetry;
