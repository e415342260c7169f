//! The progress of an agent's step, which takes simulated time.

use agent::reconcile::Failure;

/// The progress of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepProgress {
    /// The step begins.
    Begin,
    /// The previous copy has stopped, and the new one starts.
    Second,
    /// The step is complete.
    Done(Result<bool, Failure>),
}
