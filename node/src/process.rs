//! The process of a control node: its clock, folders, logs and signals.

pub(crate) mod clock;
pub(crate) mod folders;
pub(crate) mod memory;
pub(crate) mod shutdown;
pub(crate) mod telemetry;
