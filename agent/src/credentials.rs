//! The host's certificate and secrets: how the agent gets, renews and stores them.

pub mod enrol;
pub(crate) mod host_secrets;
mod pending_key;
mod readmission;
pub(crate) mod rejoin;
pub(crate) mod renewal;
pub(crate) mod state_secret;
pub mod used_token;
