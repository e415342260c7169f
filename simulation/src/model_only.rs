//! The **model simulation**: muster's rules without any IO, from a seed.
//!
//! Real are `model`, `planner`, `actors::ownership`, `agent::agent_state` and `agent::reconcile`; simulated are the
//! replicated log, the network, clocks, machines and users. One thread runs one seed, without an async runtime:
//! everything follows from the seed, so traces can be compared byte by byte and every violation prints the command
//! that reproduces it.
//!
//! Reading order: [`ModelSettings`], `simulation` (all state, and the event loop), `ledger` and `periodic_tasks`
//! (control nodes and their log), `planning`, `session` (the node's side of an agent's connection), `agent_link`,
//! `edge_host` and `steps` (the agent's side), `workload` (users), `faults`, `heal` (faults end and everything has to
//! converge), and [`oracle`](crate::oracle), one file per invariant.

mod agent_link;
pub(crate) mod disks;
pub(crate) mod edge_host;
mod event;
mod faults;
mod heal;
mod lease;
pub(crate) mod ledger;
mod network;
mod nodes;
mod periodic_tasks;
pub(crate) mod planning;
mod run;
mod scenario_runner;
mod session;
pub(crate) mod settings;
pub(crate) mod simulation;
pub(crate) mod steps;
pub(crate) mod workload;

pub use run::{ModelReport, arguments, run_many, run_one};
pub use settings::{EnvironmentBug, ModelSettings};
pub use simulation::Stats;
pub use workload::ChangeKind;
