//! Tests of the whole crate: a cluster on simulated disks and an in-memory network, in virtual
//! time.

mod clocks;
mod cluster;
mod conformance;
mod diverging;
mod far_peers;
mod feature_level;
mod forwarding;
mod leasing;
mod life;
mod log_suite;
mod membership;
mod minimum_level;
mod over_grpc;
mod panicking;
mod power;
mod reading;
mod recovery;
mod resting;
mod store_migration;
pub(crate) mod test_cluster;
mod watching;
