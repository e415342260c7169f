//! The ledger, settings and interfaces that all services of one control node share.
//!
//! A [`NodeContext`] is cheap to clone and holds no lock. It is generic over the ledger, so tests
//! and simulation run the same services over a `MemoryLedger`. It proposes and reads for a caller
//! within a deadline; the services decide what to propose.

mod steps;

use crate::{
    Config, Folders, Peers,
    access::{AuthorizedCall, WorkPermit},
    artifacts::aside,
    rpc::grpc_status,
    validation_time::ValidationTime,
};
use consensus::{Ledger, Proposal};
use identity::{Authority, Entropy};
use model::{
    Caller, Clock, Command, Globals, Name, NodeId, Outcome, RequestId, Revision, RowChange, Stamp,
    State, Timestamp,
};
use planner::Forecast;
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Status, codegen::http::HeaderMap};

/// Time reserved for the response to reach the caller, at most.
const ANSWER: Duration = Duration::from_millis(200);

/// Shared by all services. Clones share all data.
#[derive(Clone)]
pub struct NodeContext<L: Ledger> {
    /// The replicated state.
    pub ledger: L,
    /// Wall-clock time.
    pub clock: Arc<dyn Clock>,
    /// Randomness for secrets and serial numbers.
    pub entropy: Arc<dyn Entropy>,
    /// This node.
    pub node_id: NodeId,
    /// The cluster id in the certificates.
    pub cluster_id: Name,
    /// The node's folders.
    pub folders: Arc<Folders>,
    /// All settings.
    pub config: Arc<Config>,
    /// The last reports of hosts to this node, for the time when they are away.
    pub last_seen: crate::LastSeen,
    /// The records of changes, calls and denials.
    pub audit: crate::AuditLog,
    /// gRPC channels to the other control nodes.
    pub peers: Peers,
    /// The cluster's certificate authority, key included.
    pub authority: Arc<Authority>,
    /// Status of every actor.
    pub actor_statuses: actors::ActorStatuses,
    /// The newest usage of the hosts that this node has heard from.
    pub usage: crate::UsageStore,
    /// Cancelled when the node stops. Long-running tasks and streams then end.
    pub stop: CancellationToken,
    /// When the node started.
    pub started_at: Timestamp,
    /// `host:port` at which clients reach the web port, once it is open.
    pub web: Arc<OnceLock<String>>,
    /// The state of its automatic backups.
    pub backups: crate::BackupStatus,
    /// The keys of identity providers, and the failures of sign-ins.
    pub sign_on: crate::SignOn,
    /// Threads and memory, divided among tenants.
    pub turns: Arc<crate::WorkLimits>,
}

/// Jobs in a state whose forecast takes less than a few milliseconds.
const FORECAST_HERE_JOBS: usize = 2_000;

impl<L: Ledger> NodeContext<L> {
    /// A supervised loop that ends when the node stops.
    pub(crate) fn background(&self, name: &str) -> actors::Loop {
        let (statuses, config) = (self.actor_statuses.clone(), self.config.actors.clone());
        actors::Loop::new(name, statuses, config, self.stop.clone())
    }

    /// The address of the web port; empty if it is not open.
    pub(crate) fn web_addr(&self) -> String {
        self.web.get().cloned().unwrap_or_default()
    }

    /// The address of the console for people, which ends with `/ui/`; `None` if none is known.
    pub(crate) fn console_url(&self) -> Option<String> {
        let web = &self.config.web;
        if !web.public_url.is_empty() {
            let root = web.public_url.trim_end_matches('/').trim_end_matches("/ui");
            return Some(format!("{root}/ui/"));
        }
        let scheme = if web.tls { "https" } else { "http" };
        self.web.get().map(|address| format!("{scheme}://{address}/ui/"))
    }

    /// A fork of the local state, and the time that a command would have now.
    pub(crate) fn fork(&self) -> (State, Timestamp) {
        self.ledger.read(|state| (state.clone(), state.time_at(self.clock.now())))
    }

    /// Proposes a command for `caller` and waits for its outcome until `deadline`. A rejection is
    /// an `Ok(Outcome)`; [`NodeContext::decided`] turns it into an error.
    ///
    /// # Errors
    /// The status of the ledger's error. Only with the reason `UNKNOWN_OUTCOME` the command may have had its effect.
    pub async fn propose(
        &self,
        caller: Caller,
        request_id: Option<RequestId>,
        command: Command,
        deadline: Instant,
    ) -> Result<Outcome, Status> {
        let asked = caller.author().map(|_| Box::new((caller.clone(), command.clone())));
        let proposal = Proposal { command, caller, request_id, deadline };
        let outcome = if self.ledger.read(|state| self.needs_steps(state, &proposal.command)) {
            Box::pin(self.propose_in_steps(proposal)).await
        } else {
            self.ledger.propose(proposal).await
        };
        if let (Some(asked), Ok(outcome)) = (&asked, &outcome) {
            crate::audit::rejected(self, asked, outcome);
        }
        outcome.map_err(|error| grpc_status::of_ledger(&error))
    }

    /// The outcome that a command would have on this node's state. Changes and proposes nothing.
    pub fn dry_run(&self, caller: Caller, command: &Command) -> Outcome {
        self.try_on(
            &mut self.ledger.read(State::clone),
            caller,
            command,
            &ValidationTime::default(),
        )
        .0
    }

    /// [`NodeContext::dry_run`], with the effect on jobs. A large fleet or a costly command takes another thread,
    /// because this one serves everybody.
    pub(crate) async fn forecast<T>(
        &self,
        call: &AuthorizedCall<T>,
        command: Command,
    ) -> Result<(Outcome, Forecast), Status> {
        let (mut before, context, caller) =
            (self.ledger.read(State::clone), self.clone(), call.caller.clone());
        let is_small = before.jobs.len() + before.clusters.len() <= FORECAST_HERE_JOBS
            && !before.is_costly(&command);
        let make = move || {
            let revision = before.globals.revision;
            before.finish_work_for(std::slice::from_ref(&command));
            let mut after = before.clone();
            let (outcome, changes) =
                context.try_on(&mut after, caller, &command, &ValidationTime::default());
            (
                Outcome { revision, ..outcome },
                planner::forecast_of(&command, [&before, &after], &changes),
            )
        };
        if is_small { Ok(make()) } else { self.plan(call, make).await.map(|(made, _)| made) }
    }

    /// Tries a costly command before it enters the log, which checks only a part of its values and makes every node wait.
    /// The caller keeps the turn until the command is applied.
    pub(crate) async fn try_if_costly<T>(
        &self,
        call: &AuthorizedCall<T>,
        command: &Command,
        request_id: Option<&RequestId>,
    ) -> Result<Option<WorkPermit>, Status> {
        if !self.ledger.read(|state| state.is_costly(command) || lacks_package(state, command)) {
            return Ok(None);
        }
        self.linearize(call.deadline).await?;
        if request_id.is_some_and(|id| self.ledger.read(|state| state.answer_to(id).is_some())) {
            return Ok(None);
        }
        let (context, caller, command) = (self.clone(), call.caller.clone(), command.clone());
        let (outcome, turn) = self.plan(call, move || context.dry_run(caller, &command)).await?;
        outcome.result.map(|_| Some(turn)).map_err(|rejection| grpc_status::of_decision(&rejection))
    }

    /// Runs `work` on another thread, in a turn of the caller's party. The work continues if its caller leaves, so it
    /// holds the turn.
    pub(crate) async fn plan<T, R: Send + 'static>(
        &self,
        call: &AuthorizedCall<T>,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> Result<(R, WorkPermit), Status> {
        let turn = self.turns.plans.wait(&call.party(self), 1, call.deadline).await?;
        aside(move || (work(), turn)).await
    }

    /// Applies a command to a fork of the state.
    pub(crate) fn try_on(
        &self,
        fork: &mut State,
        caller: Caller,
        command: &Command,
        time: &ValidationTime,
    ) -> (Outcome, Vec<RowChange>) {
        if let Some(rejected) = consensus::rejected_by_level(command, fork) {
            return (rejected, Vec::new());
        }
        let Globals { revision, feature_level, .. } = fork.globals;
        let stamp = Stamp { time: self.clock.now(), feature_level, caller, request_id: None };
        let applied = fork.try_out(&stamp, command, &|matches| time.run(matches));
        (Outcome { revision, ..applied.outcome }, applied.changes)
    }

    /// Like [`NodeContext::propose`], but a rejection is an error too.
    ///
    /// # Errors
    /// As [`NodeContext::propose`], and the status of a rejection.
    pub async fn decided(
        &self,
        caller: Caller,
        request_id: Option<RequestId>,
        command: Command,
        deadline: Instant,
    ) -> Result<(Revision, model::Reply), Status> {
        let Outcome { revision, result } =
            self.propose(caller, request_id, command, deadline).await?;
        let reply = result.map_err(|rejection| grpc_status::of_decision(&rejection))?;
        Ok((revision, reply))
    }

    /// Waits until the local state contains every write acknowledged before this call.
    ///
    /// # Errors
    /// UNAVAILABLE if no leader confirmed it in time.
    pub async fn linearize(&self, deadline: Instant) -> Result<(), Status> {
        let read = tokio::time::timeout_at(deadline, self.ledger.linearize(deadline)).await;
        match read {
            Ok(Ok(_revision)) => Ok(()),
            Ok(Err(error)) => Err(grpc_status::of_ledger(&error)),
            Err(_elapsed) => {
                Err(grpc_status::of_ledger(&consensus::Error::NotLeader { hint: None }))
            }
        }
    }

    /// The deadline of a call: shortly before the caller's `grpc-timeout`, so that an error can
    /// still reach it; at most `server.call_timeout_ms` from now.
    pub fn deadline(&self, headers: &HeaderMap) -> Instant {
        let longest = self.longest();
        let asked = headers.get("grpc-timeout").and_then(|value| value.to_str().ok());
        let asked = asked.and_then(grpc_timeout).map(|asked| asked - (asked / 10).min(ANSWER));
        asked.map_or(longest, |asked| longest.min(Instant::now() + asked))
    }

    /// The latest deadline of a call that begins now.
    pub(crate) fn longest(&self) -> Instant {
        Instant::now() + Duration::from_millis(self.config.server.call_timeout_ms)
    }
}

/// Whether a command has values for the parameters of a package that this node may not have yet.
fn lacks_package(state: &State, command: &Command) -> bool {
    match command {
        Command::Batch(commands) | Command::BatchSince { commands, .. } => {
            commands.iter().any(|command| lacks_package(state, command))
        }
        Command::ApplyDeployment { tenant, spec, .. } => {
            let has_values = !spec.parameters.is_empty()
                || spec.on_clusters.iter().any(|overrides| !overrides.parameters.is_empty());
            has_values
                && !state.packages.contains(&(
                    tenant.clone(),
                    spec.package.clone(),
                    spec.version.clone(),
                ))
        }
        _ => false,
    }
}

/// Parses a `grpc-timeout`: up to 8 digits and a unit.
fn grpc_timeout(text: &str) -> Option<Duration> {
    let unit = text.len().checked_sub(1)?;
    let (digits, unit) = (text.get(..unit)?, text.get(unit..)?);
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|c| c.is_ascii_digit()) {
        return None;
    }
    let number: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(number * 3_600),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{TestNode, name};
    use consensus::MemoryLedger;

    #[tokio::test]
    async fn command_above_current_rules_level_is_not_proposed() {
        let node = TestNode::start().await;
        let ledger = MemoryLedger::new(NodeId(1), node.context.clock.clone());
        let early = NodeContext { ledger, ..node.context.clone() };
        let (tenant, deployment) = (name("acme"), name("shop"));
        let retry = Command::RetryDeployment { tenant, deployment, cluster: None };
        let deadline = Instant::now() + Duration::from_secs(5);
        for (context, code) in [(&early, "RULES_UNKNOWN"), (&node.context, "UNKNOWN_TENANT")] {
            let outcome = context.propose(Caller::System, None, retry.clone(), deadline).await;
            assert_eq!(outcome.unwrap().result.unwrap_err().code, code);
        }
        assert_eq!(early.ledger.read(|state| state.globals.revision), Revision(0));
    }

    #[test]
    fn grpc_timeout_has_digits_and_a_unit() {
        assert_eq!(grpc_timeout("5S"), Some(Duration::from_secs(5)));
        assert_eq!(grpc_timeout("250m"), Some(Duration::from_millis(250)));
        for bad in ["", "S", "5", "-5S", "123456789S", "5x", "5é"] {
            assert_eq!(grpc_timeout(bad), None, "{bad:?}");
        }
    }
}
