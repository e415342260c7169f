//! Adds a node to the cluster, on the peer port.
//!
//! A node with a certificate calls twice. The first call has no address and returns the authority's
//! key, which the node needs before it can serve. The second call has the node's addresses, when it
//! serves Raft. The node becomes a learner, and a voter when it has caught up, unless it shall stay
//! a learner. Its addresses are written to the state. Both calls are safe to repeat.
//!
//! A member that has moved makes the second call again, with its new addresses.

mod moving;

use api::v1::{self, join_server::Join as Service};
use consensus::{Ledger, MemberChange, Peer};
use model::{Caller, Class, Command, NodeId};
use node_core::{NodeContext, context::peers_of, grpc_status, raft_group::RaftGroup};
use std::sync::Arc;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// The service.
pub(crate) struct Join {
    pub(crate) context: NodeContext,
    pub(crate) raft_group: Arc<dyn RaftGroup>,
}

#[tonic::async_trait]
impl Service for Join {
    async fn join(
        &self,
        request: Request<v1::JoinRequest>,
    ) -> Result<Response<v1::JoinResponse>, Status> {
        let call = self.context.granted(request)?;
        let asked = &call.request;
        let id = NodeId(asked.node_id);
        if call.caller != Caller::Node(id) {
            let message = "a node may join only under its own id";
            let remedy = "name the node of the certificate";
            let other = grpc_status::rejection(
                Class::PermissionDenied,
                grpc_status::CALLER,
                message,
                remedy,
            );
            return Err(grpc_status::of_rejection(&other));
        }
        // Before anything that needs a majority: the caller may be needed for one.
        let checked = self.recorded(id);
        self.note_move(id, asked).await?;
        self.context.linearize(call.deadline).await?;
        if self.recorded(id) != checked {
            self.note_move(id, asked).await?;
        }
        check_feature_level(&self.context, asked.rules_max)?;
        if !asked.peer_addr.is_empty() {
            self.take_in(id, asked, call.caller.clone()).await?;
        }
        Ok(Response::new(v1::JoinResponse {
            cluster_id: self.context.cluster_id.to_string(),
            ca_pem: self.context.authority.certificate_pem(),
            ca_key_pem: self.context.authority.export_key().expose().clone(),
            peers: peers_of(&self.context),
        }))
    }
}

/// Rejects a node that does not know the current feature level, before it joins the group and gets
/// entries that it cannot apply. Agents and operators enrol without a level (0).
pub(crate) fn check_feature_level(context: &NodeContext, rules_max: u32) -> Result<(), Status> {
    let level = context.ledger.read(|state| state.globals.feature_level);
    if rules_max == 0 || rules_max >= level {
        return Ok(());
    }
    let message = format!(
        "feature level {level} is in force, and this release only supports levels up to {rules_max}"
    );
    let remedy = "start the node with the release that the other control nodes run";
    let refused = grpc_status::rejection(
        Class::FailedPrecondition,
        grpc_status::RULES_UNKNOWN,
        &message,
        remedy,
    );
    let (field, details) = ("rules_max".to_owned(), [("rules".to_owned(), level.to_string())]);
    Err(grpc_status::of_rejection(&model::Rejection { field, details: details.into(), ..refused }))
}

fn addresses_of(asked: &v1::JoinRequest) -> Peer {
    Peer { peer_addr: asked.peer_addr.clone(), client_addr: asked.client_addr.clone() }
}

impl Join {
    /// The addresses of a member, as far as this node knows them.
    fn recorded(&self, id: NodeId) -> Option<Peer> {
        self.raft_group
            .members()
            .into_iter()
            .find(|member| member.id == id)
            .map(|member| member.peer)
    }

    /// Checks the addresses that a member announces, and calls it there from now on.
    async fn note_move(&self, id: NodeId, asked: &v1::JoinRequest) -> Result<(), Status> {
        let Some(recorded) = self.recorded(id).filter(|_| !asked.peer_addr.is_empty()) else {
            return Ok(());
        };
        let peer = addresses_of(asked);
        Box::pin(moving::check_move(&self.context, id, &recorded, &peer)).await?;
        self.raft_group.note_addresses(id, peer);
        Ok(())
    }

    async fn take_in(
        &self,
        id: NodeId,
        asked: &v1::JoinRequest,
        caller: Caller,
    ) -> Result<(), Status> {
        let deadline = Instant::now() + node_core::peers::JOIN_TIME;
        let peer = addresses_of(asked);
        tracing::info!(node = id.0, peer_addr = peer.peer_addr, "registering a node");
        let change = if asked.learner {
            MemberChange::Learn { id, peer: peer.clone() }
        } else {
            MemberChange::Add { id, peer: peer.clone() }
        };
        let added = self.raft_group.change(change, deadline).await;
        added.map_err(|error| grpc_status::of_ledger(&error))?;
        let Peer { peer_addr, client_addr } = peer;
        let feature_level_max = asked.rules_max;
        let command = Command::ApplyNode { id, peer_addr, client_addr, feature_level_max };
        self.context.decided(caller, None, command, deadline).await?;
        Ok(())
    }
}
