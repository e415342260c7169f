//! (5) Nothing is written after convergence: planners, agents and periodic tasks have nothing to do.

use super::OracleResult;
use model::Command;

/// Checks the commands that were written after convergence, each with whether it was rejected.
pub(crate) fn kept<'a>(written: impl IntoIterator<Item = (&'a Command, bool)>) -> OracleResult {
    for (command, refused) in written {
        let allowed = match command.unwrapped() {
            // A planner whose clock is ahead of the leader's proposes this until its time has come.
            Command::AdvanceTime { .. } => true,
            // The agent of an untrusted or unknown host goes on asking for a session.
            Command::ConnectHost { .. } => refused,
            _ => false,
        };
        if !allowed {
            return Err(format!("after convergence {command:?} was written"));
        }
    }
    Ok(())
}
