//! Removes the rows of waiting machines that have stopped asking.

use model::{Caller, Command, InfrastructureCommand, Name};
use node_core::NodeContext;
use std::time::Duration;

/// Each look reads all hosts.
const PAUSE: Duration = Duration::from_secs(600);

/// Removes them while this node leads.
pub(crate) fn start(context: &NodeContext) {
    context.background("waiting-machines").while_leader(&context.ledger).start(context, run);
}

async fn run(context: NodeContext) {
    loop {
        // After an outage of the control plane, the machines first get time to ask again.
        tokio::time::sleep(PAUSE).await;
        for (tenant, host) in silent(&context) {
            let expire = InfrastructureCommand::ExpireWaiting { tenant, host };
            let command = Command::Infrastructure(Box::new(expire));
            // The next look repeats a failure.
            drop(context.propose(Caller::System, None, command, context.longest()).await);
        }
    }
}

fn silent(context: &NodeContext) -> Vec<(Name, Name)> {
    let (state, now) = context.fork();
    let rows = state.hosts.iter().filter(|(_, row)| row.is_silent(now));
    rows.map(|(at, _)| at.clone()).collect()
}
