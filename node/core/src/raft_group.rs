//! The interface to the Raft group: its members and the calls of peers.
//!
//! Services need only a few functions, so they use a trait. The real implementation is
//! [`LedgerRaftGroup`]; a node without peers uses [`SingleNodeGroup`].

use api::BoxFuture;
use bytes::Bytes;
use consensus::{
    AnyLedger, Error, Ledger, LedgerStatus, Member, MemberChange, MembershipError, Method, Peer,
    PeerService, RaftLedger, ServiceError, StopReason,
};
use model::NodeId;
use std::collections::BTreeSet;
use tokio::time::Instant;

/// Functions of the Raft group that services use.
pub trait RaftGroup: Send + Sync + 'static {
    /// The members as this node knows them, by id.
    fn members(&self) -> Vec<Member>;

    /// The voters as this node knows them. During a change of voters there are two sets, and each
    /// needs a majority.
    fn voter_sets(&self) -> Vec<BTreeSet<NodeId>>;

    /// Whether this node knows that it was removed.
    fn is_removed(&self) -> bool;

    /// Log positions, for operators.
    fn status(&self) -> LedgerStatus;

    /// Changes the members or the leader, through the current leader; safe to repeat.
    fn change(&self, change: MemberChange, deadline: Instant) -> BoxFuture<'_, Result<(), Error>>;

    /// Calls a member at the addresses that it has announced, before the group has recorded them.
    fn note_addresses(&self, _id: NodeId, _peer: Peer) {}

    /// Stops the ledger because a peer reported that this node was removed.
    fn note_removed(&self);

    /// Stops the ledger for good because the cluster rejects this node.
    fn halt(&self, reason: StopReason);

    /// Handles a peer's call.
    fn handle(&self, method: Method, body: Bytes) -> BoxFuture<'_, Result<Bytes, ServiceError>>;
}

/// The Raft group of a replicated ledger.
pub struct LedgerRaftGroup {
    ledger: RaftLedger,
    /// One instance for the lifetime of the node: it contains the snapshot being received.
    peers: PeerService,
}

impl LedgerRaftGroup {
    /// The group of `ledger`.
    pub fn new(ledger: RaftLedger) -> Self {
        let peers = ledger.peer_service();
        Self { ledger, peers }
    }
}

impl RaftGroup for LedgerRaftGroup {
    fn members(&self) -> Vec<Member> {
        self.ledger.members()
    }

    fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        self.ledger.voter_sets()
    }

    fn is_removed(&self) -> bool {
        self.ledger.is_removed()
    }

    fn status(&self) -> LedgerStatus {
        self.ledger.status()
    }

    fn change(&self, change: MemberChange, deadline: Instant) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.ledger.change_members(change, deadline))
    }

    fn note_addresses(&self, id: NodeId, peer: Peer) {
        self.ledger.note_addresses(id, peer);
    }

    fn note_removed(&self) {
        self.ledger.note_removed();
    }

    fn halt(&self, reason: StopReason) {
        self.ledger.halt(reason);
    }

    fn handle(&self, method: Method, body: Bytes) -> BoxFuture<'_, Result<Bytes, ServiceError>> {
        Box::pin(self.peers.handle(method, body))
    }
}

/// A single node over a ledger that does not replicate.
pub struct SingleNodeGroup(pub AnyLedger);

impl RaftGroup for SingleNodeGroup {
    fn members(&self) -> Vec<Member> {
        let id = self.0.node_id();
        let known = self.0.read(|state| state.nodes.get(&id).cloned());
        let peer = known.map_or_else(Peer::default, |node| Peer {
            peer_addr: node.peer_addr,
            client_addr: node.client_addr,
        });
        vec![Member { id, peer, voter: true }]
    }

    fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        vec![BTreeSet::from([self.0.node_id()])]
    }

    fn is_removed(&self) -> bool {
        false
    }

    fn status(&self) -> LedgerStatus {
        let leader = Some(self.0.node_id());
        LedgerStatus { term: 1, leader, ..LedgerStatus::default() }
    }

    fn change(&self, change: MemberChange, _: Instant) -> BoxFuture<'_, Result<(), Error>> {
        let me = self.0.node_id();
        let refused = match change {
            MemberChange::Add { .. } | MemberChange::Learn { .. } => None,
            MemberChange::Demote { id, .. } | MemberChange::Remove { id } if id == me => {
                Some(MembershipError::LastVoter { node: id })
            }
            MemberChange::Demote { .. } | MemberChange::Remove { .. } => None,
            MemberChange::Promote { id } | MemberChange::Transfer { to: Some(id), .. } => {
                (id != me).then_some(MembershipError::Unknown { node: id })
            }
            MemberChange::Transfer { to: None, .. } => Some(MembershipError::NoCandidate),
        };
        let answer = refused.map_or(Ok(()), |refused| Err(refused.into()));
        Box::pin(std::future::ready(answer))
    }

    fn halt(&self, _reason: StopReason) {}

    fn note_removed(&self) {}

    fn handle(&self, _method: Method, _body: Bytes) -> BoxFuture<'_, Result<Bytes, ServiceError>> {
        let alone = ServiceError::Stopped("this node has no peers".to_owned());
        Box::pin(std::future::ready(Err(alone)))
    }
}
