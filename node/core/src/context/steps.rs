//! Proposes changes to a large fleet in steps.
//!
//! The actor of the tenant takes the steps. A call that waits for them proposes them too, so that it does not depend on
//! another node. Each step has a number, and so takes effect once.

use super::NodeContext;
use crate::limits::QuotaOwner;
use consensus::{Error, Ledger, Proposal};
use futures::future::join_all;
use model::{Caller, Command, Name, Outcome, Revision, State};
use tokio::time::Instant;

/// Steps that a call proposes without waiting for an answer. In a busy fleet an answer takes much longer than a step.
const STEPS_AT_ONCE: u32 = 4;

impl NodeContext {
    /// Whether a command may write more rows than one step.
    pub fn needs_steps(&self, state: &State, command: &Command) -> bool {
        state.needs_steps(command, self.config.actors.step_rows)
    }

    /// Proposes a change after the steps of earlier ones, and waits for its own, so that the caller's next read has all
    /// its clusters. Both waits together end after half of the call's time.
    pub(super) async fn propose_in_steps(&self, proposal: Proposal) -> Result<Outcome, Error> {
        let now = Instant::now();
        let until = now + proposal.deadline.saturating_duration_since(now) / 2;
        let wrapped = || {
            let Proposal { command, caller, request_id, deadline } = proposal.clone();
            let (rows, command) = (self.config.actors.step_rows, Box::new(command));
            Proposal { command: Command::InSteps { rows, command }, caller, request_id, deadline }
        };
        // The log does not remember `WORK_PENDING`, so a delayed try under the same id may still take effect.
        let in_doubt =
            |error: Error| if proposal.request_id.is_some() { Error::Unknown } else { error };
        let mut outcome = self.ledger.propose(wrapped()).await?;
        while let Some(since) = outcome.waits_for_work() {
            let next = if self.take_steps(since, outcome.revision, until).await {
                wrapped()
            } else if matches!(proposal.caller, Caller::Node(_)) {
                // An agent that joins tries again, and must not make all reads wait.
                return Err(in_doubt(Error::Overloaded));
            } else {
                // A rollback or a revocation must not fail for this. Without the wrapper it finishes that work first.
                proposal.clone()
            };
            outcome = self.ledger.propose(next).await.map_err(in_doubt)?;
        }
        if outcome.result.is_ok() && proposal.command.members().iter().any(is_awaited) {
            self.take_steps(outcome.revision, outcome.revision, until).await;
        }
        Ok(outcome)
    }

    /// Takes the steps of the work that began at `since`, once this node has applied `seen`. Returns whether they have
    /// ended in time.
    async fn take_steps(&self, since: Revision, mut seen: Revision, until: Instant) -> bool {
        let mut turn = None;
        while Instant::now() < until && self.ledger.wait_for(seen, until).await.is_ok() {
            let Some((tenant, step)) = self.ledger.read(|state| step_after(state, since)) else {
                return true;
            };
            if turn.is_some() {
                seen = self.propose_steps(&tenant, step, until).await;
            } else {
                // Hundreds of calls may wait, and their copies of each step would fill the log.
                let party = QuotaOwner::Tenant(tenant);
                turn = self.turns.steps.wait(&party, 1, until).await.ok();
            }
        }
        false
    }

    /// Proposes the steps from `first` on. Returns the revision at which to look for further ones.
    async fn propose_steps(&self, tenant: &Name, first: u32, deadline: Instant) -> Revision {
        let (rows, mut steps) = (self.config.actors.step_rows, Vec::new());
        for ahead in 0..STEPS_AT_ONCE {
            let (tenant, step) = (tenant.clone(), first.wrapping_add(ahead));
            let command = Command::ContinueWork { tenant, step, rows };
            let step = Proposal { command, caller: Caller::System, request_id: None, deadline };
            steps.push(self.ledger.propose(step));
        }
        let outcomes = join_all(steps).await;
        let newest = outcomes.into_iter().flatten().map(|outcome| outcome.revision).max();
        // A full queue or an election is no reason to finish the work at once.
        newest.unwrap_or_else(|| self.ledger.read(|state| state.globals.revision.next()))
    }
}

/// The tenant whose work began at a revision, and the number of its next step.
fn step_after(state: &State, since: Revision) -> Option<(Name, u32)> {
    state.tenants.iter().find_map(|(tenant, row)| {
        let work = row.pending.as_deref().filter(|work| work.since == since)?;
        Some((tenant.clone(), work.steps))
    })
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
        Config, testing,
        testing::{TestContext, name},
    };
    use consensus::Ledger;
    use model::{Caller, Command, DeploymentSpec, RequestId, Targets};
    use tokio::time::Instant;

    const CLUSTERS: [&str; 5] = ["c1", "c2", "c3", "c4", "c5"];

    fn everywhere(deployment: &str) -> Command {
        let targets = Targets::Clusters(CLUSTERS.map(name).into());
        let spec = DeploymentSpec { targets, ..testing::spec("shop", "c1") };
        testing::deployment("acme", deployment, spec)
    }

    /// A node with a change whose steps have not begun. No actor runs here.
    async fn busy_node() -> TestContext {
        let mut config = Config::default();
        config.actors.step_rows = 2;
        let node = TestContext::new(config);
        let digest = testing::digest(1);
        node.decide(testing::tenant("acme")).await;
        node.decide(testing::image("acme", digest)).await;
        node.decide(testing::package("acme", "shop", digest)).await;
        for cluster in CLUSTERS {
            node.decide(testing::cluster("acme", cluster)).await;
        }
        node.decide(Command::InSteps { rows: 2, command: Box::new(everywhere("first")) }).await;
        node
    }

    #[tokio::test]
    async fn only_an_operator_without_time_finishes_the_steps_at_once() {
        let node = busy_node().await;
        let (context, acme) = (&node.context, name("acme"));
        let is_busy = || context.ledger.read(|state| state.pending_work(&acme).is_some());
        let (of_node, root) = (Caller::Node(context.node_id), Caller::Operator(name("root")));
        let change = || testing::cluster("acme", "c6");
        assert!(context.decided(of_node, None, change(), Instant::now()).await.is_err());
        assert!(is_busy());
        context.decided(root, None, change(), Instant::now()).await.unwrap();
        assert!(!is_busy());
    }

    #[tokio::test]
    async fn only_open_steps_and_the_own_fleet_count_as_work() {
        let node = busy_node().await;
        let step = |step| Command::ContinueWork { tenant: name("acme"), step, rows: 2 };
        node.decide_as(Caller::System, step(0)).await;
        let of_time = |tenant| Command::AdvanceTime { tenant: name(tenant) };
        let commands = [step(0), step(1), step(2), of_time("acme"), of_time("small")];
        let (state, _) = node.context.fork();
        assert_eq!(commands.map(|command| state.work_of(&command)), [1, 3, 3, 5, 1]);
    }

    #[tokio::test]
    async fn a_plan_leaves_the_steps_of_another_tenant_alone() {
        let (mut state, _) = busy_node().await.context.fork();
        state.finish_work_for(&[testing::cluster("small", "c1")]);
        assert_eq!(state.deployment_clusters.len(), 0);
        state.finish_work_for(&[testing::cluster("acme", "c1")]);
        assert_eq!(state.deployment_clusters.len(), CLUSTERS.len());
    }

    #[tokio::test]
    async fn a_call_waits_for_the_steps_before_it_and_for_its_own() {
        let node = busy_node().await;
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
