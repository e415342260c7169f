//! Status and membership of the control nodes.
//!
//! A node is removed in three steps. It loses its vote. The state records the removal and deletes
//! the node's row, which ends its work. Raft removes it from the group. Each step is safe to
//! repeat. If the request was interrupted, a repeated one finishes it, or the leader does by
//! itself.

mod status;

use crate::{
    recovery::repository::upload::upload_now,
    service::{ResourceApi, WriteOptions},
};
use api::{
    BoxStream,
    v1::{self, control_plane_server::ControlPlane as Service},
};
use consensus::{
    Error, Ledger, MemberChange, MembershipError,
    backup::{self, Backup},
};
use futures::StreamExt;
use model::{Caller, Command, NodeId, Outcome, State, rejection::Code};
use node_core::{NodeContext, audit, audit::Entry, grpc_status, raft_group::RaftGroup};
use std::{collections::BTreeSet, sync::Arc};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// The service.
pub(crate) struct ControlPlane {
    pub(crate) context: NodeContext,
    pub(crate) resources: ResourceApi,
    /// A simulated node has none.
    pub(crate) images: Option<node_registry::Artifacts>,
    pub(crate) raft_group: Arc<dyn RaftGroup>,
}

type Changed = Result<Response<v1::MembersChanged>, Status>;

#[tonic::async_trait]
impl Service for ControlPlane {
    async fn get_status(
        &self,
        request: Request<v1::GetControlPlaneStatusRequest>,
    ) -> Result<Response<v1::ControlPlaneStatus>, Status> {
        let call = self.context.granted(request)?;
        let mut status = self.status(call.deadline).await;
        if self.context.control_problems_for(&call.caller).is_none() {
            status.problems.retain(|problem| problem.id != node_core::vitals::restore_key());
        }
        Ok(Response::new(status))
    }

    async fn promote(&self, request: Request<v1::PromoteNodeRequest>) -> Changed {
        let call = self.context.granted(request)?;
        let id = NodeId(call.request.node);
        self.context.linearize(call.deadline).await?;
        self.reject_removed(id)?;
        let voted = self.raft_group.members().iter().any(|member| member.id == id && member.voter);
        self.change(MemberChange::Promote { id }, call.deadline).await?;
        if !voted {
            let entry = Entry::new("node.promote", format!("nodes/{id}"));
            audit::note(&self.context, &call.caller, entry);
        }
        Ok(self.changed(id, !voted))
    }

    async fn remove(&self, request: Request<v1::RemoveNodeRequest>) -> Changed {
        let call = self.context.granted(request)?;
        let v1::RemoveNodeRequest { node, force } = call.request;
        let id = NodeId(node);
        self.explain_unfinished_removal(id, self.context.linearize(call.deadline).await)?;
        let is_member = self.raft_group.members().iter().any(|member| member.id == id);
        let (known, gone) =
            (self.context.ledger).read(|state| (state.nodes.contains(&id), state.was_removed(id)));
        if !is_member && !known {
            return if gone { Ok(self.changed(id, false)) } else { Err(unknown(id)) };
        }
        if !force {
            Box::pin(audit::hand_over(&self.context, id, call.deadline)).await?;
        }
        let demoted = self.change(MemberChange::Demote { id, force }, call.deadline).await;
        self.explain_unfinished_removal(id, demoted)?;
        let noted = self.record_removal(id, call.caller.clone(), call.deadline).await;
        if id == self.context.node_id {
            // From now on the other nodes reject this node, and it may notice that before its own
            // request succeeds. The leader finishes the removal, because this node is about to
            // stop.
            return match noted {
                Err(_) if self.raft_group.is_removed() => Ok(self.changed(id, true)),
                noted => noted.map(|()| self.changed(id, true)),
            };
        }
        noted?;
        // The removal is recorded now, so the leader finishes it in any case.
        let removed = self.change(MemberChange::Remove { id }, call.deadline).await;
        removed.map_err(|_| grpc_status::of_ledger(&Error::Unknown))?;
        Ok(self.changed(id, true))
    }

    async fn transfer_leader(&self, request: Request<v1::TransferLeaderRequest>) -> Changed {
        let call = self.context.granted(request)?;
        let to = call.request.node.map(NodeId);
        self.context.linearize(call.deadline).await?;
        let mut leadership = self.context.ledger.leadership();
        let Some(from) = leadership.borrow().leader else {
            return Err(grpc_status::of_ledger(&Error::NotLeader { hint: None }));
        };
        if let Some(to) = to {
            self.reject_removed(to)?;
        }
        self.change(MemberChange::Transfer { from, to }, call.deadline).await?;
        let leads = |leader: Option<NodeId>| match to {
            Some(to) => leader == Some(to),
            None => leader.is_some_and(|leader| leader != from),
        };
        let heard = leadership.wait_for(|now| leads(now.leader));
        let heard = tokio::time::timeout_at(call.deadline, heard).await;
        let Ok(Ok(leader)) = heard.map(|now| now.map(|now| now.leader.unwrap_or(from))) else {
            return Err(grpc_status::of_ledger(&Error::Unknown));
        };
        if leader != from {
            let entry = Entry::new("node.lead", format!("nodes/{leader}")).with("previous", from);
            audit::note(&self.context, &call.caller, entry);
        }
        Ok(self.changed(leader, leader != from))
    }

    type BackupStream = BoxStream<'static, Result<v1::BackupChunk, Status>>;

    async fn backup(
        &self,
        request: Request<v1::BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        let call = self.context.granted(request)?;
        self.context.linearize(call.deadline).await?;
        let state = self.context.ledger.read(State::clone);
        let (revision, cluster_id) =
            (state.globals.revision.0, self.context.cluster_id.to_string());
        let entry = Entry::new("control.backup.begin", "").with("revision", revision);
        Box::pin(audit::record(&self.context, &call.caller, entry)).await;
        let chunks = backup::chunks(Backup { cluster_id, state }).map(move |chunk| match chunk {
            Ok(data) => Ok(v1::BackupChunk { data, revision }),
            Err(fault) => Err(Status::internal(format!("could not create the backup: {fault}"))),
        });
        Ok(Response::new(self.context.while_granted(&call, Box::pin(chunks))))
    }

    type UploadBackupStream = BoxStream<'static, Result<v1::UploadedBackup, Status>>;

    async fn upload_backup(
        &self,
        request: Request<v1::UploadBackupRequest>,
    ) -> Result<Response<Self::UploadBackupStream>, Status> {
        let call = self.context.granted(request)?;
        let images = self.images.clone();
        let entry = Entry::new("control.backup.begin", "").with("to", "repository");
        Box::pin(audit::record(&self.context, &call.caller, entry)).await;
        let uploaded = futures::stream::once(async move {
            let images = images.ok_or_else(|| Status::unimplemented("this node has no files"))?;
            Box::pin(upload_now(&images)).await.map_err(|error| {
                let mut failed = Code::BackupFailed.reject(error.to_string());
                failed.remedy = error.remedy.into();
                grpc_status::of_rejection(&failed)
            })
        });
        Ok(Response::new(self.context.while_granted(&call, Box::pin(uploaded))))
    }

    async fn raise_rules(
        &self,
        request: Request<v1::RaiseRulesRequest>,
    ) -> Result<Response<v1::Outcome>, Status> {
        let call = self.context.granted(request)?;
        let v1::RaiseRulesRequest { level, validate_only, request_id } = &call.request;
        self.context.linearize(call.deadline).await?;
        let (in_force, known) = self.context.ledger.read(|state| {
            let known = state.nodes.iter().map(|(_, node)| node.feature_level_max).min();
            (state.globals.feature_level, known.unwrap_or_default())
        });
        let level = if *level == 0 { known.max(in_force) } else { *level };
        if level == in_force {
            let revision = self.context.ledger.read(|state| state.globals.revision.0);
            return Ok(Response::new(v1::Outcome { revision, ..v1::Outcome::default() }));
        }
        if level > known {
            let message = format!("a control node only supports feature levels up to {known}");
            let refused = Code::RulesUnknown.reject(message).at("level").with("rules", level);
            return Err(grpc_status::of_rejection(&refused));
        }
        let options = WriteOptions { validate_only: *validate_only, request_id };
        self.resources.changed(&call, Ok(Command::RaiseFeatureLevel { level }), options).await
    }
}

impl ControlPlane {
    async fn change(&self, change: MemberChange, deadline: Instant) -> Result<(), Status> {
        let changed = self.raft_group.change(change, deadline).await;
        changed.map_err(|error| grpc_status::of_ledger(&error))
    }

    /// Maps the error of a removal step. If the removal of the node's vote is already in the log,
    /// it will be finished later, and the error says so instead of "no leader" or "unknown".
    fn explain_unfinished_removal<T>(
        &self,
        id: NodeId,
        step: Result<T, Status>,
    ) -> Result<T, Status> {
        let failed = match step {
            Ok(done) => return Ok(done),
            Err(failed) => failed,
        };
        let sets = self.raft_group.voter_sets();
        match sets.last() {
            Some(after) if self.losing_vote().contains(&id) => {
                Err(grpc_status::of_rejection(&grpc_status::removal_begun(id, after)))
            }
            Some(_) | None => Err(failed),
        }
    }

    /// Nodes whose loss of vote has started but not finished.
    fn losing_vote(&self) -> BTreeSet<NodeId> {
        let sets = self.raft_group.voter_sets();
        let Some(after) = sets.last() else { return BTreeSet::new() };
        sets.iter().flatten().filter(|id| !after.contains(id)).copied().collect()
    }

    /// Records in the state that a node was removed, for `caller`.
    async fn record_removal(
        &self,
        id: NodeId,
        caller: Caller,
        deadline: Instant,
    ) -> Result<(), Status> {
        let context = &self.context;
        let remove = || Command::RemoveNode { id };
        let mut outcome = context.propose(caller, None, remove(), deadline).await?;
        if is_unknown(&outcome) {
            // A member without a row in the state: only a control node may record its removal.
            outcome =
                context.propose(Caller::Node(context.node_id), None, remove(), deadline).await?;
        }
        match outcome.result {
            Err(rejection) => Err(grpc_status::of_rejection(&rejection)),
            Ok(_) => Ok(()),
        }
    }

    fn reject_removed(&self, id: NodeId) -> Result<(), Status> {
        if self.context.ledger.read(|state| state.was_removed(id)) {
            Err(grpc_status::of_ledger(&MembershipError::Removed { node: id }.into()))
        } else {
            Ok(())
        }
    }

    fn changed(&self, id: NodeId, changed: bool) -> Response<v1::MembersChanged> {
        let leader = self.context.ledger.leadership().borrow().leader;
        Response::new(v1::MembersChanged { node: id.0, changed, leader: leader.map(|id| id.0) })
    }
}

fn is_unknown(outcome: &Outcome) -> bool {
    let code = Code::UnknownNode.as_str();
    outcome.result.as_ref().is_err_and(|rejection| rejection.code == code)
}

fn unknown(id: NodeId) -> Status {
    grpc_status::of_ledger(&MembershipError::Unknown { node: id }.into())
}
