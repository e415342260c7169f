//! How much of muster a simulation runs.

use clap::ValueEnum;
use serde::Deserialize;
use std::fmt;

/// How much of muster a simulation runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// The rules: model, planner and the agent's reconcile, without any IO.
    Model,
    /// Control nodes and agents over simulated disks, network and clocks.
    Full,
}

impl Level {
    /// The level's name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Model => "model",
            Self::Full => "full",
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}
