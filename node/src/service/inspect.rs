//! The internal state of this node as a tree of values, collected on request.

use super::NodeParts;
use api::{
    limits::RESPONSE_BYTES_MAX,
    reason::bad_field,
    v1::{self, inspect_client::InspectClient, inspect_server::Inspect as Service},
};
use consensus::Ledger;
use model::NodeId;
use node_core::{inspect_tree::InspectTree, peers::STATUS_TIME};
use std::collections::BTreeMap;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Request, Response, Status};

/// Most entries in one answer.
const ENTRIES_MAX: usize = 10_000;

impl NodeParts {
    fn tree(&self) -> InspectTree {
        let mut root = InspectTree::default();
        root.children.insert("ledger".to_owned(), self.ledger());
        root.children.insert("actors".to_owned(), self.actors());
        root.children.insert("sessions".to_owned(), self.sessions.inspect());
        root
    }

    fn ledger(&self) -> InspectTree {
        let leadership = *self.context.ledger.leadership().borrow();
        let status = self.raft_group.status();
        let number = |number: Option<u64>| number.map_or_else(String::new, |at| at.to_string());
        let (globals, hash, rows_hash) = (self.context.ledger)
            .read(|state| (state.globals.clone(), state.hash(), state.rows_hash()));
        let mut branch = InspectTree::default()
            .with("term", leadership.term)
            .with("leader", number(leadership.leader.map(|id| id.0)))
            .with("is_leader", leadership.is_leader)
            .with("revision", globals.revision)
            .with("state_hash", format!("{hash:032x}"))
            .with("rows_hash", format!("{rows_hash:032x}"))
            .with("rules", globals.feature_level)
            .with("last_log_index", number(status.last_log_index))
            .with("committed_index", number(status.committed_index))
            .with("applied_index", number(status.applied_index))
            .with("snapshot_index", number(status.snapshot_index))
            .with("purged_index", number(status.purged_index));
        for member in self.raft_group.members() {
            let shown = InspectTree::default()
                .with("voter", member.voter)
                .with("peer_addr", &member.peer.peer_addr)
                .with("client_addr", &member.peer.client_addr);
            branch.at("members").children.insert(member.id.to_string(), shown);
        }
        branch
    }

    fn actors(&self) -> InspectTree {
        let mut branch = InspectTree::default();
        for actor in self.context.actor_statuses.all() {
            let at = branch.at(&actor.path);
            let facts = [
                ("up", actor.up.to_string()),
                ("runs", actor.runs.to_string()),
                ("proposed", actor.proposed.to_string()),
                ("crashes", actor.crashes.to_string()),
                ("crashes_below", actor.crashes_below.to_string()),
                ("revision", actor.revision.to_string()),
                ("last_run", actor.last_run),
                ("last_error", actor.last_error.unwrap_or_default()),
            ];
            at.values.extend(facts.map(|(name, value)| (name.to_owned(), value)));
        }
        branch
    }
}

impl NodeParts {
    /// The tree below a path on this node.
    fn below(&self, asked: &v1::InspectRequest) -> Result<v1::InspectTree, Status> {
        let v1::InspectRequest { path, depth, .. } = asked;
        let found = self.tree().find(path).ok_or_else(nothing_there)?;
        let name = path.rsplit('/').next().unwrap_or_default().to_owned();
        let depth = if *depth == 0 { u32::MAX } else { *depth };
        let mut left = ENTRIES_MAX;
        Ok(found.into_proto(name, depth, &mut left))
    }

    /// The tree of one node, or the reason why it is unreachable.
    async fn part(
        &self,
        id: NodeId,
        asked: v1::InspectRequest,
        deadline: Instant,
    ) -> v1::InspectTree {
        let said = if id == self.context.node_id {
            self.below(&asked)
        } else {
            self.ask(id, asked, deadline).await
        };
        let mut part = v1::InspectTree { name: id.to_string(), ..v1::InspectTree::default() };
        match said {
            Ok(tree) => part.children.push(tree),
            // The node has nothing at the path.
            Err(status) if status.code() == Code::InvalidArgument => {}
            Err(status) => {
                part.values.insert("unreachable".to_owned(), status.message().to_owned());
            }
        }
        part
    }

    async fn ask(
        &self,
        id: NodeId,
        asked: v1::InspectRequest,
        deadline: Instant,
    ) -> Result<v1::InspectTree, Status> {
        let client = InspectClient::new(self.context.peers.channel(id)?);
        let mut client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
        let late = || {
            // The channel may be stuck, so the next request opens a new one.
            self.context.peers.forget(id);
            Status::deadline_exceeded("it did not answer in time")
        };
        let until = deadline.min(Instant::now() + STATUS_TIME);
        let answer = timeout_at(until, client.inspect(asked)).await.map_err(|_| late())?;
        Ok(answer?.into_inner())
    }
}

fn nothing_there() -> Status {
    let bad = bad_field("path", "nothing exists at this path", "start with an empty path");
    api::status::rejected(&bad)
}

#[tonic::async_trait]
impl Service for NodeParts {
    async fn inspect(
        &self,
        request: Request<v1::InspectRequest>,
    ) -> Result<Response<v1::InspectTree>, Status> {
        let call = self.context.granted(request)?;
        let (asked, deadline) = (call.request, call.deadline);
        if !asked.all_nodes {
            return self.below(&asked).map(Response::new);
        }
        let mut ids: Vec<NodeId> =
            self.raft_group.members().iter().map(|member| member.id).collect();
        ids.sort_unstable();
        let one = v1::InspectRequest { all_nodes: false, ..asked };
        let parts = ids.into_iter().map(|id| self.part(id, one.clone(), deadline));
        let children = futures::future::join_all(parts).await;
        if children.iter().all(|part| part.children.is_empty() && part.values.is_empty()) {
            return Err(nothing_there());
        }
        Ok(Response::new(v1::InspectTree { children, ..v1::InspectTree::default() }))
    }

    async fn get_status(
        &self,
        request: Request<v1::GetNodeStatusRequest>,
    ) -> Result<Response<v1::NodeStatus>, Status> {
        let call = self.context.granted(request)?;
        let provider_failures = match call.caller {
            model::Caller::Node(_) => crate::sign_on::problems::own_failures(&self.sign_on),
            _ => BTreeMap::new(),
        };
        let leadership = *self.context.ledger.leadership().borrow();
        let members = self.raft_group.members();
        let me = members.iter().find(|member| member.id == self.context.node_id);
        let role = match (leadership.is_leader, leadership.leader, me) {
            _ if self.context.stop.is_cancelled() => "shutdown",
            (true, ..) => "leader",
            (false, _, Some(me)) if !me.voter => "learner",
            (false, None, Some(_)) => "candidate",
            (false, Some(_), Some(_)) => "follower",
            (false, _, None) => "learner",
        };
        let now = self.context.clock.now();
        let globals = self.context.ledger.read(|state| state.globals.clone());
        Ok(Response::new(v1::NodeStatus {
            node_id: self.context.node_id.0,
            role: role.to_owned(),
            term: leadership.term,
            leader: leadership.leader.map(|id| id.0),
            applied_revision: globals.revision.0,
            peers: members.iter().map(|member| member.id.0).collect(),
            started_at: api::convert::time_to_proto(self.context.started_at),
            uptime_ms: now.since_ms(self.context.started_at),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            rules: globals.feature_level,
            rules_max: self.context.config.raft.feature_level_max,
            sessions: self.sessions.count(),
            last_log_index: self.raft_group.status().last_log_index,
            web: self.context.web_addr(),
            last_backup_at: self.context.backups.last().and_then(api::convert::time_to_proto),
            backup_problem: self.context.backups.problem(),
            last_upload_at: self
                .context
                .backups
                .last_upload()
                .and_then(api::convert::time_to_proto),
            provider_failures,
            problems: self.context.vitals.report_of(self.context.node_id),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inspect_tree_is_limited_by_depth_and_entries() {
        let tree = || {
            let mut root = InspectTree::default();
            for path in ["a/b/c", "a/d", "e"] {
                root.at(path).values.insert("x".to_owned(), "1".to_owned());
            }
            root
        };
        let shown = tree().find("a").unwrap().into_proto("a".to_owned(), 1, &mut 100);
        let names: Vec<_> = shown.children.iter().map(|child| child.name.as_str()).collect();
        assert_eq!(names, ["b", "d"]);
        assert!(shown.children.iter().all(|child| child.children.is_empty()));
        let few = tree().into_proto(String::new(), u32::MAX, &mut 3);
        assert_eq!(few.children.len(), 1, "{few:?}");
        assert!(tree().find("a/x").is_none());
    }
}
