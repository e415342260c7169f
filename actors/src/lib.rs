//! Supervised reconcilers. They plan and propose changes for the tenants and clusters that this
//! control node owns.
//!
//! ```text
//! root                      one per control node; reads the watch, starts and stops tenant actors
//! └── tenant                one per tenant that this node owns, or owns a cluster of
//!     └── cluster           one per cluster that this node owns, in a large fleet only for unusual work: plans jobs and their hosts
//!         └── job           one per job whose current state differs from the scheduled one
//! ```
//!
//! Ownership is a rendezvous hash over the control nodes that the state lists as alive
//! ([`ownership`]). Two owners at the same time are harmless: actors propose optimistically, and
//! `decide` rejects stale proposals.
//!
//! A watch event such as "revision 41 touched cluster c" only wakes an actor. The actor then reads
//! the state, plans with the pure planner, proposes and sleeps. A jittered sweep finds changes
//! whose wakeup was lost. An actor keeps only its wakeups, so a change of owner needs no
//! handover.
//!
//! A [`Loop`] stands beside this tree, and supervises one background loop of the node.
//!
//! Only this crate depends on ractor.

mod background;
mod backlog;
mod children;
mod cluster;
mod config;
mod context;
mod deadlines;
mod job;
mod maintenance;
pub mod ownership;
mod root;
mod route;
mod status;
mod supervisor;
mod tenant;
mod timer;
mod wakeups;

#[cfg(test)]
mod tests;

pub use background::Loop;
pub use config::ActorsConfig;
pub use status::{ActorStatus, ActorStatuses, CrashSeries};
pub use supervisor::Actors;
