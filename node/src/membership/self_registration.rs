//! Keeps this node registered in the Raft group and in the state, under its current addresses.
//!
//! Repeats until group and state are correct. The first node of a cluster writes the first rows, a
//! new node asks to join, and a node with new addresses updates them.

use crate::{
    NodeContext, keys::node_identity::NodeFile, membership::bootstrap::FIRST_OPERATOR,
    membership::raft_group::RaftGroup, rpc::grpc_status,
};
use api::{
    status::ClientError,
    v1::{self, join_client::JoinClient},
};
use consensus::{Ledger, MemberChange, Peer, StopReason};
use model::{Caller, Command, Name, Role, Scope, rejection::Code};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use tonic::{Status, transport::Channel};

/// Opens a channel to the peer port at an address, to any control node.
pub(crate) type DialPeer = Arc<dyn Fn(&str) -> Result<Channel, Status> + Send + Sync>;

/// The reason to stop, if the cluster rejected this node because of its feature level.
fn feature_level_unknown(status: &Status, known: u32) -> Option<StopReason> {
    let refused = api::status::ClientError::from(status.clone());
    let level = refused.metadata.get("rules").and_then(|level| level.parse().ok())?;
    (refused.reason == grpc_status::RULES_UNKNOWN)
        .then_some(StopReason::FeatureLevelUnknown { level, known })
}

/// Registers one node.
pub(crate) struct SelfRegistration<L: Ledger> {
    pub(crate) context: NodeContext<L>,
    pub(crate) raft_group: Arc<dyn RaftGroup>,
    pub(crate) node: NodeFile,
    /// The addresses at which others reach this node.
    pub(crate) own_addrs: Peer,
    pub(crate) dial: DialPeer,
}

impl<L: Ledger> SelfRegistration<L> {
    /// Runs until the node is registered or stops.
    pub(crate) async fn run(self) {
        let pause = Duration::from_millis(self.context.config.server.join_retry_ms);
        while !self.is_registered() {
            if let Err(status) = self.step().await {
                if let Some(reason) =
                    feature_level_unknown(&status, self.context.config.raft.feature_level_max)
                {
                    self.raft_group.halt(reason);
                    return;
                }
                tracing::info!(error = %status, "this node is not registered in its cluster yet");
                if ClientError::from(status).reason == Code::NodeRemoved.as_str() {
                    return self.raft_group.note_removed();
                }
            }
            tokio::select! {
                biased;
                () = self.context.stop.cancelled() => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
        tracing::info!(node = self.context.node_id.0, "this node is registered in its cluster");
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
        members.iter().any(|it| it.id == me && (it.voter || learner) && it.peer == self.own_addrs)
    }

    fn in_group(&self) -> MemberChange {
        let (id, peer) = (self.context.node_id, self.own_addrs.clone());
        match self.node.learner {
            true => MemberChange::Learn { id, peer },
            false => MemberChange::Add { id, peer },
        }
    }

    fn is_known(&self) -> bool {
        self.context.ledger.read(|state| {
            state.nodes.get(&self.context.node_id).is_some_and(|node| {
                node.peer_addr == self.own_addrs.peer_addr
                    && node.client_addr == self.own_addrs.client_addr
                    && node.feature_level_max == self.context.config.raft.feature_level_max
            })
        })
    }

    /// Takes the next step of the registration.
    pub(crate) async fn step(&self) -> Result<(), Status> {
        let me = self.context.node_id;
        let deadline = Instant::now() + Duration::from_millis(self.context.config.server.join_ms);
        if !self.is_member() {
            let led = self.context.ledger.leadership().borrow().leader.is_some();
            let members = self.raft_group.members();
            let belongs = members.iter().any(|member| member.id == me);
            if led && belongs {
                let moved = self.raft_group.change(self.in_group(), deadline).await;
                moved.map_err(|error| grpc_status::of_ledger(&error))?;
            } else if !self.node.bootstrap || members.iter().any(|member| member.id != me) {
                return self.ask_peers().await;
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
            peer_addr: self.own_addrs.peer_addr.clone(),
            client_addr: self.own_addrs.client_addr.clone(),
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

    /// Asks the known nodes in order to add this node to the group.
    async fn ask_peers(&self) -> Result<(), Status> {
        let mut addrs = self.context.ledger.read(|state| {
            let others = state.nodes.iter().filter(|(id, _)| **id != self.context.node_id);
            others.map(|(_, node)| node.peer_addr.clone()).collect::<Vec<_>>()
        });
        addrs.extend(
            self.node
                .peers
                .iter()
                .filter(|addr| !addrs.contains(addr))
                .cloned()
                .collect::<Vec<_>>(),
        );
        let asked = v1::JoinRequest {
            node_id: self.context.node_id.0,
            peer_addr: self.own_addrs.peer_addr.clone(),
            client_addr: self.own_addrs.client_addr.clone(),
            rules_max: self.context.config.raft.feature_level_max,
            learner: self.node.learner,
        };
        let mut last = Status::unavailable("no other control node is known");
        for addr in addrs {
            let limit = Duration::from_millis(self.context.config.server.join_ms);
            let asking = async { JoinClient::new((self.dial)(&addr)?).join(asked.clone()).await };
            match tokio::time::timeout(limit, asking).await {
                Ok(Ok(_taken_in)) => return Ok(()),
                Ok(Err(status)) => last = status,
                Err(_elapsed) => last = Status::deadline_exceeded("the node did not answer"),
            }
        }
        Err(last)
    }
}
