//! Backups, and the inspection and recovery of a stopped node.

pub(crate) mod automatic;
pub(crate) mod backup;
pub(crate) mod inspect;
pub(crate) mod recover;
pub(crate) mod rejoin;
pub(crate) mod repository;
pub(crate) mod restore;
