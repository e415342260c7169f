//! Proposes changes to a large fleet in steps.
//!
//! The actor of the tenant takes the steps. A call that waits for them proposes them too, so that it does not depend on
//! another node. Each step has a number, and so takes effect once.

use super::NodeContext;
use consensus::{Error, Ledger, Proposal};
use model::{Caller, Command, Outcome, Revision, State};
use tokio::time::Instant;

impl<L: Ledger> NodeContext<L> {
    /// Whether a command may write more rows than one step.
    pub(crate) fn needs_steps(&self, state: &State, command: &Command) -> bool {
        state.needs_steps(command, self.config.actors.step_rows)
    }

    /// Proposes a change after the steps of earlier ones, and waits for its own, so that the caller's next read has all
    /// its clusters. Both waits together end after half of the call's time.
    pub(super) async fn propose_in_steps(&self, proposal: Proposal) -> Result<Outcome, Error> {
        let now = Instant::now();
        let until = now + proposal.deadline.saturating_duration_since(now) / 2;
        loop {
            let Proposal { command, caller, request_id, deadline } = proposal.clone();
            let (rows, command) = (self.config.actors.step_rows, Box::new(command));
            let command = Command::InSteps { rows, command };
            let outcome =
                self.ledger.propose(Proposal { command, caller, request_id, deadline }).await?;
            let Some(since) = outcome.waits_for_work() else {
                if outcome.result.is_ok() && proposal.command.members().iter().any(is_awaited) {
                    self.take_steps(outcome.revision, outcome.revision, until).await;
                }
                return Ok(outcome);
            };
            if !self.take_steps(since, outcome.revision, until).await {
                // A rollback or a revocation must not fail for this. Without the wrapper it finishes that work first.
                return self.ledger.propose(proposal).await;
            }
        }
    }

    /// Takes the steps of the work that began at `since`, once this node has applied `seen`. Returns whether they have
    /// ended in time.
    async fn take_steps(&self, since: Revision, mut seen: Revision, until: Instant) -> bool {
        let rows = self.config.actors.step_rows;
        let next = |state: &State| {
            let mut tenants = state.tenants.iter();
            let (tenant, _) = tenants
                .find(|(_, row)| row.pending.as_deref().is_some_and(|work| work.since == since))?;
            state.next_step(tenant, rows)
        };
        while Instant::now() < until && self.ledger.wait_for(seen, until).await.is_ok() {
            let Some(command) = self.ledger.read(next) else { return true };
            let step =
                Proposal { command, caller: Caller::System, request_id: None, deadline: until };
            let Ok(outcome) = self.ledger.propose(step).await else { return false };
            seen = outcome.revision;
        }
        false
    }
}

/// A single host or cluster is complete with its command, and a fleet registers them by the thousand.
fn is_awaited(command: &Command) -> bool {
    !matches!(
        command,
        Command::ApplyHost { .. }
            | Command::DeleteHost { .. }
            | Command::ApplyCluster { .. }
            | Command::DeleteCluster { .. }
            | Command::UseToken { .. }
    )
}

#[cfg(test)]
mod tests {
    use crate::{
        Config,
        testing::{self, TestNode, name},
    };
    use consensus::Ledger;
    use model::{Caller, Command, DeploymentSpec, RequestId, Targets};

    const CLUSTERS: [&str; 5] = ["c1", "c2", "c3", "c4", "c5"];

    fn everywhere(deployment: &str) -> Command {
        let targets = Targets::Clusters(CLUSTERS.map(name).into());
        let spec = DeploymentSpec { targets, ..testing::spec("shop", "c1") };
        testing::deployment("acme", deployment, spec)
    }

    /// No actor runs here.
    #[tokio::test]
    async fn a_call_waits_for_the_steps_before_it_and_for_its_own() {
        let mut config = Config::default();
        config.actors.step_rows = 2;
        let node = TestNode::start_with(config).await;
        let digest = testing::digest(1);
        node.decide(testing::tenant("acme")).await;
        node.decide(testing::image("acme", digest)).await;
        node.decide(testing::package("acme", "shop", digest)).await;
        for cluster in CLUSTERS {
            node.decide(testing::cluster("acme", cluster)).await;
        }
        node.decide(Command::InSteps { rows: 2, command: Box::new(everywhere("first")) }).await;
        let context = &node.context;
        assert_eq!(context.ledger.read(|state| state.deployment_clusters.len()), 0);

        let (caller, id) = (Caller::Operator(name("root")), RequestId::new(context.clock.now(), 1));
        let second = context.decided(caller, Some(id), everywhere("second"), context.longest());
        let (revision, _) = second.await.unwrap();
        let (state, _) = context.fork();
        assert_eq!(state.deployment_clusters.len(), 2 * CLUSTERS.len());
        assert_eq!(state.pending_work(&name("acme")), None);
        assert!(state.globals.revision > revision.next(), "it took several steps");
        assert_eq!(
            state.deployment(&name("acme"), &name("second")).unwrap().note.by,
            "operator:root"
        );
    }
}
