//! The implementations of `driver`: `guarded` runs one guard process per job, and `fake` is for simulation. `helm` installs
//! charts on a Kubernetes cluster, and `with_charts` puts it beside the guards of a host that has its own.

pub mod fake;
pub mod guarded;
pub mod helm;
pub(crate) mod with_charts;
