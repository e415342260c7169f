//! Scenarios: written sequences of requests and faults, checked by the same oracles as random seeds. They cover
//! specification 6.13 and every bug that a seed has found.
//!
//! A scenario is a file in `simulation/scenario` ([`Scenario`]): sizes, then steps.
//!
//! ```toml
//! title = "S3: a host dies"
//! levels = ["model", "full"]
//! [[step]]
//! ask = "deploy shop-0 package-0 1.0.0 on north"
//! [[step]]
//! until = "shop-0 is RUNNING"
//! within = "60s"
//! [[step]]
//! note = true                          # remembers which copies run where, and the number of rows
//! [[step]]
//! fault = "1 hosts of deployment=shop-0 cut 40s"
//! [[step]]
//! until = "shop-0 runs elsewhere"
//! within = "28s"
//! ```
//!
//! | step | |
//! |---|---|
//! | `ask` | sends a request; `refused` has the code that it must be rejected with |
//! | `until`, `within`, `not_before` | waits until assertions hold |
//! | `holds` | checks assertions now |
//! | `pass` | lets time pass |
//! | `fault` | injects a fault, in the words of [`script`](crate::script) |
//! | `mend` | ends all faults |
//! | `note` | remembers the present for later assertions |
//! | `times`, `step` | repeats steps |
//!
//! `grammar` has all requests and assertions. After the last step the faults end and everything has to converge, as
//! after a random seed. A scenario with a `planted` bug runs once more with it, and the named oracle has to catch it.
//! One with `as_without_faults = true` runs once more in the model simulation without its faults, and has to end with the
//! same resources (`fingerprint`).
//! With `quiet_hosts = true`, hosts without `stop` jobs renew less often, as they do in the product by default.

mod assertions;
mod file;
mod fingerprint;
mod grammar;
mod interpreter;
mod runner;
mod targets;

pub(crate) use assertions::RunningCopy;
pub use file::{ExpectedDetection, Scenario, ScenarioSelection};
pub(crate) use fingerprint::fingerprint;
pub(crate) use interpreter::{ClusterSnapshot, Simulation, run_steps};
pub use runner::{ScenarioOutcome, ScenarioRunner};
pub(crate) use targets::{Target, Targets};
