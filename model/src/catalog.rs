//! The catalog: packages, their applications, and the content of repositories.

pub(crate) mod chart;
pub(crate) mod container;
pub(crate) mod content;
pub(crate) mod package;
pub(crate) mod process;
pub(crate) mod serving;
pub(crate) mod volume;
