//! Keeps this node registered in the Raft group and in the state, under its current addresses.
//!
//! Repeats until group and state are correct. The first node of a cluster writes the first rows, a
//! new node asks to join, and a node with new addresses updates them. The node's own copy of
//! group and state may be outdated, so the cluster has to confirm the result.

use crate::{keys::node_identity::NodeFile, membership::bootstrap::FIRST_OPERATOR};
use api::{
    status::ClientError,
    v1::{self, join_client::JoinClient},
};
use consensus::{Ledger, MemberChange, Peer, StopReason};
use futures::{StreamExt as _, stream::FuturesUnordered};
use model::{Caller, Command, Name, Role, Scope, rejection::Code};
use node_core::{NodeContext, grpc_status, peers::DialPeer, raft_group::RaftGroup};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::Instant;
use tonic::Status;

/// Time for a try through this node's own ledger, before it asks the other nodes.
const LOCAL_TRY: Duration = Duration::from_secs(3);
/// Time between warnings of a member that takes no part.
const WARN_EVERY: Duration = Duration::from_secs(15);

const NO_LOG: &str = "the control plane has recorded the addresses, but the log has not arrived";
const NO_LOG_REMEDY: &str = "check that the leader can reach this address";
const NO_MAJORITY_REMEDY: &str = "start a majority of the control nodes, and check that this node \
    can reach them; if all of them have moved, name their peer addresses in node.peers";

/// The reason to stop, if the cluster rejected this node because of its feature level.
fn feature_level_unknown(status: &Status, known: u32) -> Option<StopReason> {
    let refused = api::status::ClientError::from(status.clone());
    let level = refused.metadata.get("rules").and_then(|level| level.parse().ok())?;
    (refused.reason == grpc_status::RULES_UNKNOWN)
        .then_some(StopReason::FeatureLevelUnknown { level, known })
}

/// The addresses at which others reach this node.
pub(crate) struct OwnAddresses {
    pub(crate) peer: Peer,
    /// Whether the last start from this folder had other addresses.
    pub(crate) changed: bool,
}

/// Registers one node.
pub(crate) struct SelfRegistration {
    pub(crate) context: NodeContext,
    pub(crate) raft_group: Arc<dyn RaftGroup>,
    pub(crate) node: NodeFile,
    pub(crate) own: OwnAddresses,
    pub(crate) dial: DialPeer,
}

impl SelfRegistration {
    /// Runs until the node is registered or stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let pause = Duration::from_millis(self.context.config.server.join_retry_ms);
        let mut warn_at = Instant::now() + WARN_EVERY;
        loop {
            let tried = if self.is_registered() {
                Box::pin(self.confirm()).await.map(|()| self.is_registered())
            } else {
                Box::pin(self.step()).await.map(|()| false)
            };
            let failure = match tried {
                Ok(true) => break,
                Ok(false) => None,
                Err(status) if self.stops_for(&status) => return,
                Err(status) => {
                    let error = ClientError::from(status);
                    tracing::info!(%error, "this node is not registered in its control plane yet");
                    Some(error)
                }
            };
            if Instant::now() >= warn_at {
                warn_at = Instant::now() + WARN_EVERY;
                self.warn(failure.as_ref());
            }
            if failure.is_none() && self.is_registered() {
                continue;
            }
            tokio::time::sleep(pause).await;
        }
        tracing::info!(
            node = self.context.node_id.0,
            "this node is registered in its control plane"
        );
    }

    /// Stops the ledger if `status` rejects this node for good, and returns whether it does.
    fn stops_for(&self, status: &Status) -> bool {
        let refused = ClientError::from(status.clone());
        let known = self.context.config.raft.feature_level_max;
        if let Some(reason) = feature_level_unknown(status, known) {
            self.raft_group.halt(reason);
        } else if refused.reason == grpc_status::NODE_COPIED {
            let addr = refused.metadata.get("peer_addr").cloned().unwrap_or_default();
            self.raft_group.halt(StopReason::Copied { node: self.context.node_id, addr });
        } else if refused.reason == Code::NodeRemoved.as_str() {
            self.raft_group.note_removed();
        } else {
            return false;
        }
        true
    }

    /// Logs why a member still takes no part, with a remedy.
    fn warn(&self, failure: Option<&ClientError>) {
        if self.recorded().is_none() || (failure.is_none() && self.is_registered()) {
            return;
        }
        let remedy = match failure {
            None => NO_LOG_REMEDY,
            Some(error) if error.reason == grpc_status::NODE_UNREACHABLE => error.remedy.as_str(),
            Some(_) => NO_MAJORITY_REMEDY,
        };
        let reason = failure.map_or_else(|| NO_LOG.to_owned(), ToString::to_string);
        let (addr, asked) = (self.own.peer.peer_addr.as_str(), self.peer_addrs().join(","));
        tracing::warn!(addr, asked, reason, remedy, "this node has not rejoined its control plane");
    }

    /// The addresses of this node in the group, as far as it knows them.
    fn recorded(&self) -> Option<Peer> {
        let mut members = self.raft_group.members().into_iter();
        members.find(|member| member.id == self.context.node_id).map(|member| member.peer)
    }

    fn is_alone(&self) -> bool {
        self.raft_group.members().iter().all(|member| member.id == self.context.node_id)
    }

    /// Checks that the cluster agrees with this node's own copy of group and state. That copy lacks
    /// everything that was recorded while the leader called another address.
    async fn confirm(&self) -> Result<(), Status> {
        if self.is_alone() || self.context.linearize(Instant::now() + LOCAL_TRY).await.is_ok() {
            return Ok(());
        }
        if self.own.changed {
            // The node is back from an address at which it never received the log.
            return self.ask_peers(self.request(true)).await.map(drop);
        }
        // A request without addresses changes nothing.
        let (peer_addr, client_addr) = (String::new(), String::new());
        let asked = v1::JoinRequest { peer_addr, client_addr, ..self.request(true) };
        let (node, nodes) = (self.context.node_id, self.ask_peers(asked).await?.peers);
        let row = nodes.into_iter().find(|row| row.id == node.0);
        if let Some(row) = row.filter(|row| row.peer_addr != self.own.peer.peer_addr) {
            // The node has moved on without this folder, which lacks its later votes and entries.
            self.raft_group.halt(StopReason::Copied { node, addr: row.peer_addr });
            return Err(Status::failed_precondition("this node has moved to another folder"));
        }
        Ok(())
    }

    /// Has the group record the new addresses of this member. Its role stays the same.
    async fn record_move(&self) -> Result<(), Status> {
        let leads = self.context.ledger.leadership().borrow().is_leader;
        if leads || self.is_alone() {
            let change =
                MemberChange::Learn { id: self.context.node_id, peer: self.own.peer.clone() };
            let changed = self.raft_group.change(change, Instant::now() + LOCAL_TRY).await;
            if changed.is_ok() || self.is_alone() {
                return changed.map_err(|error| grpc_status::of_ledger(&error));
            }
        }
        // No leader reaches this node, so the one that it remembers may be long gone.
        self.ask_peers(self.request(true)).await.map(drop)
    }

    /// Whether the group and the state contain this node with its current addresses.
    pub(crate) fn is_registered(&self) -> bool {
        self.is_member() && self.is_known()
    }

    /// Whether the group contains this node with its current addresses: as a voter, unless it stays
    /// a learner.
    fn is_member(&self) -> bool {
        let (me, learner) = (self.context.node_id, self.node.learner);
        let members = self.raft_group.members();
        members.iter().any(|member| {
            member.id == me && (member.voter || learner) && member.peer == self.own.peer
        })
    }

    fn in_group(&self) -> MemberChange {
        let (id, peer) = (self.context.node_id, self.own.peer.clone());
        if self.node.learner {
            MemberChange::Learn { id, peer }
        } else {
            MemberChange::Add { id, peer }
        }
    }

    fn is_known(&self) -> bool {
        self.context.ledger.read(|state| {
            state.nodes.get(&self.context.node_id).is_some_and(|node| {
                node.peer_addr == self.own.peer.peer_addr
                    && node.client_addr == self.own.peer.client_addr
                    && node.feature_level_max == self.context.config.raft.feature_level_max
            })
        })
    }

    /// Takes the next step of the registration.
    pub(crate) async fn step(&self) -> Result<(), Status> {
        let me = self.context.node_id;
        let deadline = Instant::now() + node_core::peers::JOIN_TIME;
        if self.recorded().is_some_and(|recorded| recorded != self.own.peer) {
            self.record_move().await?;
            if self.recorded().as_ref() != Some(&self.own.peer) {
                // The log has not arrived yet.
                return Ok(());
            }
        } else if !self.is_member() {
            let led = self.context.ledger.leadership().borrow().leader.is_some();
            let members = self.raft_group.members();
            let belongs = members.iter().any(|member| member.id == me);
            if led && belongs {
                // An outdated copy of the folder gets no log, and must not set its old addresses.
                self.context.linearize(Instant::now() + LOCAL_TRY).await?;
                let added = self.raft_group.change(self.in_group(), deadline).await;
                added.map_err(|error| grpc_status::of_ledger(&error))?;
            } else if !self.node.bootstrap || members.iter().any(|member| member.id != me) {
                return self.ask_peers(self.request(self.node.learner)).await.map(drop);
            }
        }
        if self.is_known() {
            return Ok(());
        }
        let deadline =
            Instant::now() + Duration::from_millis(self.context.config.server.call_timeout_ms);
        self.context.linearize(deadline).await?;
        let apply = Command::ApplyNode {
            id: me,
            peer_addr: self.own.peer.peer_addr.clone(),
            client_addr: self.own.peer.client_addr.clone(),
            feature_level_max: self.context.config.raft.feature_level_max,
        };
        let is_new = self.context.ledger.read(|state| state.nodes.is_empty());
        let command = match Name::new(FIRST_OPERATOR) {
            Ok(operator) if self.node.bootstrap && is_new => {
                let admin = Command::bind_role(operator, Scope::Cluster, Role::Admin);
                Command::Batch(vec![apply, admin])
            }
            _ => apply,
        };
        self.context.decided(Caller::Node(me), None, command, deadline).await?;
        let raft = &self.context.config.raft;
        // The leader would raise it with its next periodic work, and reject most commands until then.
        if self.node.bootstrap && is_new && raft.raise_rules {
            let raise = Command::RaiseFeatureLevel { level: raft.feature_level_max };
            drop(self.context.propose(Caller::Node(me), None, raise, deadline).await);
        }
        Ok(())
    }

    /// The request to add this node. With `learner`, a member keeps its role.
    fn request(&self, learner: bool) -> v1::JoinRequest {
        v1::JoinRequest {
            node_id: self.context.node_id.0,
            peer_addr: self.own.peer.peer_addr.clone(),
            client_addr: self.own.peer.client_addr.clone(),
            rules_max: self.context.config.raft.feature_level_max,
            learner,
        }
    }

    /// The peer addresses at which other nodes may be.
    fn peer_addrs(&self) -> Vec<String> {
        let me = self.context.node_id;
        let mut known = self.context.ledger.read(|state| {
            let others = state.nodes.iter().filter(|(id, _)| **id != me);
            others.map(|(_, node)| node.peer_addr.clone()).collect::<Vec<_>>()
        });
        let members = self.raft_group.members().into_iter().filter(|member| member.id != me);
        known.extend(members.map(|member| member.peer.peer_addr));
        known.extend(self.node.peers.iter().chain(&self.context.config.node.peers).cloned());
        let mut seen = BTreeSet::from([self.own.peer.peer_addr.clone()]);
        known.retain(|addr| seen.insert(addr.clone()));
        known
    }

    /// Asks the known nodes until one agrees. A new node asks them in order. A member asks all at
    /// once: without a majority none can agree, and each has to learn its address to form one.
    async fn ask_peers(&self, asked: v1::JoinRequest) -> Result<v1::JoinResponse, Status> {
        let addrs = self.peer_addrs();
        let at_once = if self.recorded().is_some() { addrs.len().max(1) } else { 1 };
        let mut failure = Status::unavailable("no other control node is known");
        for group in addrs.chunks(at_once) {
            let mut answers = FuturesUnordered::new();
            for addr in group {
                answers.push(self.ask(addr, asked.clone()));
            }
            while let Some(answer) = answers.next().await {
                match answer {
                    Ok(response) => return Ok(response),
                    Err(status) if reason_of(&status) == grpc_status::NODE_COPIED => {
                        return Err(status);
                    }
                    Err(status) if weight(&status) >= weight(&failure) => failure = status,
                    Err(_) => {}
                }
            }
        }
        Err(failure)
    }

    async fn ask(&self, addr: &str, asked: v1::JoinRequest) -> Result<v1::JoinResponse, Status> {
        let mut client = JoinClient::new((self.dial)(addr)?);
        match tokio::time::timeout(node_core::peers::JOIN_TIME, client.join(asked)).await {
            Ok(answer) => answer.map(tonic::Response::into_inner),
            Err(_elapsed) => Err(Status::deadline_exceeded("the node did not answer")),
        }
    }
}

fn reason_of(status: &Status) -> String {
    ClientError::from(status.clone()).reason
}

/// Ranks failures by how much they tell: a failed connection, a passing error, a rejection.
fn weight(status: &Status) -> u8 {
    let error = ClientError::from(status.clone());
    match (error.reason.is_empty(), error.is_worth_repeating()) {
        (true, _) => 0,
        (false, true) => 1,
        (false, false) => 2,
    }
}
