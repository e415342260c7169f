//! The connection to the control nodes: the session, and the reports, logs and commands that it carries.

pub(crate) mod commands;
pub mod contact;
pub(crate) mod lease;
pub(crate) mod logs;
pub mod nodes;
pub(crate) mod report;
pub(crate) mod session;
