//! Estimates the work of a command before it is applied, so that a log entry can be limited in work.
//!
//! The size of a command says little: a few bytes may change hundreds of clusters. No decision depends on the estimate.

use crate::{Command, State, decide::items_of};

/// The most that a command for a whole fleet counts. Larger changes proceed in steps of this many clusters.
const CLUSTERS_MAX: usize = 256;

impl State {
    /// About how many jobs, hosts or clusters `command` changes; at least 1.
    pub fn work_of(&self, command: &Command) -> usize {
        let work = match command {
            Command::Batch(commands) | Command::BatchSince { commands, .. } => {
                commands.iter().map(|command| self.work_of(command)).sum()
            }
            Command::InSteps { command, .. } => self.work_of(command),
            Command::ContinueWork { .. }
            | Command::ApplyDeployment { .. }
            | Command::DeleteDeployment { .. }
            | Command::RetryDeployment { .. }
            | Command::AdvanceRollout { .. }
            | Command::AdvanceTime { .. }
            | Command::ApplyObject { .. }
            | Command::DeleteObject { .. }
            | Command::DeleteTenant { .. } => self.clusters.len().min(CLUSTERS_MAX),
            other => items_of(other),
        };
        work.max(1)
    }
}
