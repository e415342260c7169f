//! The simulation: muster under faults that are drawn from a seed. Equal seeds give equal runs.
//!
//! | level | real code | one seed runs in |
//! |---|---|---|
//! | [`model_only`] | the rules: `model`, `planner`, the agent's `reconcile` | a thread, without IO and async runtime |
//! | [`full_stack`] | ledger, actors, sessions, services and agents | a process with one paused tokio runtime |
//!
//! `oracle` has the rules that both levels check, one file per invariant. [`scenario`] runs written sequences of
//! requests and faults instead of drawn ones, in the words of [`script`]. [`mod@shrink`] makes a failing run smaller.
//! [`bugs`] are planted in the product to show that the simulation catches them.

// The futures of the main loop are nested too deeply for the default.
#![recursion_limit = "256"]

pub mod bugs;
mod fault_kinds;
pub mod full_stack;
mod level;
pub mod model_only;
mod numbers;
mod oracle;
pub mod scenario;
pub mod shrink;

pub use fault_kinds::FaultKinds;
pub use level::Level;
pub use numbers::NumberList;
pub use oracle::Violation;
pub use what_if::script;
use what_if::{machine, names, rng, trace};
