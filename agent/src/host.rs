//! The machine that the agent runs on: its hardware, addresses and data folders.

pub(crate) mod addresses;
pub(crate) mod cdi;
pub(crate) mod data_gc;
pub mod discover;
pub(crate) mod folder_id;
pub(crate) mod interpreters;
pub mod local;
pub mod naming;
pub mod reserve;
pub mod restart;
pub(crate) mod route;
