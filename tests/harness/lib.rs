//! Test clusters: real processes of the real binary, on loopback, in a temporary folder.
//!
//! Tests wait for conditions with a deadline, never for a fixed time. Dropping a handle stops its process
//! by pid, with its guards and jobs.
#![cfg_attr(
    not(test),
    expect(clippy::unwrap_used, clippy::expect_used, reason = "a failing harness fails its test")
)]

mod certificate_text;
mod cluster;
pub mod decoders;
mod faults;
pub mod history;
mod load;
mod network;
pub mod operator;
mod ports;
pub mod power;
mod preload;
mod process;
mod ticks;
mod wait;
mod writers;

pub use certificate_text::certificate_contains;
pub use cluster::{Agent, Cluster, ClusterSettings, Node, number};
pub use faults::{DiskError, Faults};
pub use load::{Load, LoadResult, LoadSettings, WriteAttempt};
pub use network::Network;
pub use operator::{OperatorClient, WriteOutcome};
pub use ports::{FIXTURE_PORT, free_addr, job_port_flags};
pub use process::{CommandOutput, Process};
pub use ticks::{Overlap, Ticks};
pub use wait::{until, until_some};
pub use writers::{TenantWrite, Writers, now_ns, tenants};
