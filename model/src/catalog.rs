//! The catalog: packages, their applications, and the content of repositories.

pub(crate) mod chart;
pub(crate) mod container;
pub(crate) mod content;
pub(crate) mod executable;
pub(crate) mod extension;
pub(crate) mod grant;
pub(crate) mod group;
pub(crate) mod image_containers;
pub(crate) mod lasting_address;
pub(crate) mod needed;
pub(crate) mod network;
pub(crate) mod npm;
pub(crate) mod package;
pub(crate) mod parameter;
pub(crate) mod passwords;
pub(crate) mod process;
pub(crate) mod profile;
pub(crate) mod prune;
pub(crate) mod reservations;
pub(crate) mod serving;
pub(crate) mod sidecar;
pub(crate) mod sources;
pub(crate) mod stand_ins;
pub(crate) mod tuning;
pub(crate) mod volume;
