//! The ledger, settings and interfaces that all services of one control node share.
//!
//! A [`NodeContext`] is cheap to clone and holds no lock. It proposes and reads for a caller
//! within a deadline; the services decide what to propose.

pub(crate) mod records;
mod steps;

use crate::{
    Config, Folders, Peers, grpc_status, grpc_status::AccessError, vitals::ControlProblems,
};
use api::v1;
use consensus::{AnyLedger, Ledger, Proposal};
use identity::{Authority, Entropy, Principal};
use model::{
    Caller, Clock, Command, Name, NodeId, Outcome, RequestId, Revision, Role, State, Timestamp,
};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Status, codegen::http::HeaderMap};

/// Time reserved for the response to reach the caller, at most.
const ANSWER: Duration = Duration::from_millis(200);
/// A node asks every `raft.duty_ms` whether a majority follows the leader. After this many missed answers it has none.
const MISSED_PROBES: u32 = 10;

/// Shared by all services. Clones share all data.
#[derive(Clone)]
pub struct NodeContext {
    /// The replicated state.
    pub ledger: AnyLedger,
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
    pub audit: crate::audit_log::AuditLog,
    /// gRPC channels to the other control nodes.
    pub peers: Peers,
    /// The cluster's certificate authority, key included.
    pub authority: Arc<Authority>,
    /// Status of every actor.
    pub actor_statuses: actors::ActorStatuses,
    /// The newest usage of the hosts that this node has heard from.
    pub usage: crate::usage::UsageStore,
    /// The health of clusters at the last view.
    pub health: crate::health::KeptHealth,
    /// The states that limited callers read.
    pub narrowed: crate::narrowed_views::NarrowedViews,
    /// The content that deployers have sent to this node.
    pub receipts: crate::receipts::Receipts,
    /// Cancelled when the node stops. Long-running tasks and streams then end.
    pub stop: CancellationToken,
    /// When the node started.
    pub started_at: Timestamp,
    /// `host:port` at which clients reach the web port, once it is open.
    pub web: Arc<OnceLock<String>>,
    /// The state of its automatic backups.
    pub backups: crate::BackupStatus,
    /// The problems of this node and of the others.
    pub vitals: crate::vitals::Vitals,
    /// Threads and memory, divided among tenants.
    pub turns: Arc<crate::limits::WorkLimits>,
}

model::thread_safe!(NodeContext: ledger clock entropy node_id cluster_id folders config last_seen
    audit peers authority actor_statuses usage health narrowed stop started_at web backups vitals
    turns receipts);

impl NodeContext {
    /// A supervised loop that ends when the node stops.
    pub fn background(&self, name: &str) -> actors::Loop {
        let (statuses, config) = (self.actor_statuses.clone(), self.config.actors.clone());
        actors::Loop::new(name, statuses, config, self.stop.clone())
    }

    /// The address of the web port; empty if it is not open.
    pub fn web_addr(&self) -> String {
        self.web.get().cloned().unwrap_or_default()
    }

    /// The URL of the web port for others, without a final slash; `None` if none is known.
    pub fn web_url(&self) -> Option<String> {
        let web = &self.config.web;
        let scheme = if web.tls { "https" } else { "http" };
        let own = || self.web.get().map(|address| format!("{scheme}://{address}"));
        web.public_root().map(str::to_owned).or_else(own)
    }

    /// The address of the console for people, which ends with `/ui/`; `None` if none is known.
    pub fn console_url(&self) -> Option<String> {
        self.web_url().map(|root| format!("{root}/ui/"))
    }

    /// Whether a majority has followed a leader lately. Raft itself keeps a leader that has lost its majority.
    pub fn has_leader(&self) -> bool {
        let leadership = *self.ledger.leadership().borrow();
        let patience = Duration::from_millis(self.config.raft.duty_ms) * MISSED_PROBES;
        let is_followed = leadership.quorum_at.is_some_and(|at| at.elapsed() <= patience);
        let is_alone = || leadership.is_leader && self.ledger.read(|state| state.nodes.len() <= 1);
        is_followed || is_alone()
    }

    /// The problems of all control nodes.
    pub fn control_problems(&self) -> ControlProblems {
        let voters = match &self.ledger {
            AnyLedger::Raft(ledger) => ledger.voter_sets().pop().unwrap_or_default(),
            AnyLedger::Memory(_) => Default::default(),
        };
        self.ledger
            .read(|state| self.vitals.problems(state, &voters, self.node_id, self.clock.now()))
    }

    /// The same for a view of a tenant; `None` unless its reader is an admin everywhere.
    pub fn control_problems_for(&self, reader: &Caller) -> Option<ControlProblems> {
        let roles = self.ledger.read(|state| state.roles_of_caller(reader, None));
        roles.contains(&Role::Admin).then(|| self.control_problems())
    }

    /// A fork of the local state, and the time that a command would have now.
    pub fn fork(&self) -> (State, Timestamp) {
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
            records::rejected(self, asked, outcome);
        }
        outcome.map_err(|error| grpc_status::of_ledger(&error))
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
        self.extended_deadline(headers, Duration::ZERO)
    }

    /// As [`Self::deadline`], for a call that may take `extra` time if its caller waits so long.
    pub fn extended_deadline(&self, headers: &HeaderMap, extra: Duration) -> Instant {
        let longest = self.longest() + extra;
        let asked = headers.get("grpc-timeout").and_then(|value| value.to_str().ok());
        let asked = asked.and_then(grpc_timeout).map(|asked| asked - (asked / 10).min(ANSWER));
        asked.map_or(longest, |asked| longest.min(Instant::now() + asked))
    }

    /// The caller that the log records for a principal.
    ///
    /// # Errors
    /// UNAUTHENTICATED for a sign-in that has ended.
    pub fn caller_of(&self, principal: &Principal) -> Result<Caller, Status> {
        let caller = self.ledger.read(|state| caller_of(state, principal));
        caller.ok_or_else(|| grpc_status::of_denied(AccessError::SignInEnded))
    }

    /// The latest deadline of a call that begins now.
    pub fn longest(&self) -> Instant {
        Instant::now() + Duration::from_millis(self.config.server.call_timeout_ms)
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

/// All control nodes in the state.
pub fn peers_of(context: &NodeContext) -> Vec<v1::Peer> {
    context.ledger.read(|state| {
        let peer = |node: &model::ControlNode| v1::Peer {
            id: node.id.0,
            client_addr: node.client_addr.clone(),
            peer_addr: node.peer_addr.clone(),
        };
        state.nodes.iter().map(|(_, node)| peer(node)).collect()
    })
}

/// The caller that the log records for a certificate; `None` for a sign-in that has ended.
pub(crate) fn caller_of(state: &State, principal: &Principal) -> Option<Caller> {
    Some(match principal {
        Principal::Node { id } => Caller::Node(NodeId(*id)),
        Principal::Agent { tenant, host } => {
            Caller::Agent { tenant: tenant.clone(), host: host.clone() }
        }
        Principal::Operator { name } => Caller::Operator(name.clone()),
        Principal::Person { sign_in } => state.person_caller(sign_in)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{TestContext, name};
    use consensus::MemoryLedger;

    #[tokio::test]
    async fn command_above_current_rules_level_is_not_proposed() {
        let node = TestContext::new(Config::default());
        let ledger = AnyLedger::Memory(MemoryLedger::new(NodeId(1), node.context.clock.clone()));
        let early = NodeContext { ledger, ..node.context.clone() };
        let (tenant, host) = (name("acme"), name("edge"));
        let (drain, without_data) = (true.into(), true.into());
        let drain = Command::CordonHost { tenant, host, cordoned: true, drain, without_data };
        let deadline = Instant::now() + Duration::from_secs(5);
        for (context, code) in [(&early, "RULES_UNKNOWN"), (&node.context, "UNKNOWN_TENANT")] {
            let outcome = context.propose(Caller::System, None, drain.clone(), deadline).await;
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
