//! The default lease changes while hosts hold and renew it.

use crate::{
    full_stack::{settings::LONGER_TTL_MS, simulation::FullSimulation},
    rng::Rng,
};
use consensus::{Ledger as _, Proposal};
use model::{Caller, Command, InfrastructureCommand};
use std::time::Duration;
use tokio::time::{Instant, sleep};

impl FullSimulation {
    /// Asks for the lease of a larger fleet for a few seconds. The leader reduces it again each time.
    pub(super) fn lengthen_lease(&mut self, rng: &mut Rng) {
        let ledgers = self.common.net.ledgers();
        let Some((id, ledger)) = rng.pick(&ledgers).cloned() else { return };
        let until = Instant::now() + Duration::from_millis(rng.range(100, 4_000));
        tokio::spawn(async move {
            while Instant::now() < until {
                let longer = InfrastructureCommand::SetLease { ttl_ms: LONGER_TTL_MS, ended: None };
                let (command, caller) =
                    (Command::Infrastructure(Box::new(longer)), Caller::Node(id));
                let proposal = Proposal { command, caller, request_id: None, deadline: until };
                drop(ledger.propose(proposal).await);
                sleep(Duration::from_millis(200)).await;
            }
        });
    }
}
