//! Lets the default lease follow the size of the fleet. `model::LeaseTimes` has the argument.

use super::Sessions;
use consensus::Ledger;
use model::{Caller, Command, InfrastructureCommand, Revision, State};
use node_core::NodeContext;
use std::time::Duration;
use tokio::time::Instant;

/// The wait before a loss, from one state.
#[derive(Clone, Copy)]
pub(crate) struct LossWait {
    /// The time from the last renewal.
    pub(crate) silence: Duration,
    /// The lease in the log that it covers, in ms.
    pub(crate) lease_ms: u64,
}

impl Sessions {
    pub(crate) fn loss_wait(&self, metered: bool) -> LossWait {
        let (context, times) = (self.context(), self.times());
        let (of_fleet_ms, lease_ms) = context.ledger.read(|state| {
            (context.config.lease.lost_after_ms(state), state.globals.lease.longest_ms)
        });
        let own = times.ttl + times.grace + self.longer_silence(metered);
        LossWait { silence: own.max(Duration::from_millis(of_fleet_ms)), lease_ms }
    }
}

/// The leader's count of the time in which earlier leases end. A new leader counts anew.
#[derive(Default)]
pub(crate) struct LeaseKeeper {
    /// The revision at which it began, and its end.
    wait: Option<(Revision, Instant)>,
}

impl LeaseKeeper {
    /// Proposes the change of the lease that is due, if any.
    pub(crate) async fn step(&mut self, context: &NodeContext) {
        let Some(command) = context.ledger.read(|state| self.due(context, state)) else { return };
        let deadline = Instant::now() + crate::PROPOSE_TIME;
        let command = Command::Infrastructure(Box::new(command));
        // The next step retries after an error.
        drop(
            Box::pin(context.propose(Caller::Node(context.node_id), None, command, deadline)).await,
        );
    }

    fn due(&mut self, context: &NodeContext, state: &State) -> Option<InfrastructureCommand> {
        let (config, lease) = (&context.config.lease, *state.globals.lease);
        let has_earlier = lease.longest_ms > lease.ttl_ms || state.may_have_lost_leases();
        self.wait.take_if(|(began, _)| !has_earlier || *began < lease.changed_at);
        if has_earlier && self.wait.is_none() {
            let of_others = context.ledger.leases().longest_ttl();
            let wait =
                Duration::from_millis(config.lost_after_ms(state)).max(of_others + of_others / 4);
            self.wait = Some((state.globals.revision, Instant::now() + wait));
        }
        let ended = self.wait.filter(|(_, end)| *end <= Instant::now()).map(|(began, _)| began);
        let ttl_ms = if config.follows_fleet() { lease.wanted_ms(state.hosts.len()) } else { 0 };
        (ttl_ms != lease.ttl_ms || ended.is_some())
            .then_some(InfrastructureCommand::SetLease { ttl_ms, ended })
    }
}
