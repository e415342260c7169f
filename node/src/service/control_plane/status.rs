//! The status of the control plane, collected from its members.
//!
//! It needs no leader, because operators also need it when there is none.

use super::ControlPlane;
use api::v1;
use consensus::{Ledger, Member};
use futures::future::join_all;
use model::{ControlNode, NodeId};
use node_core::past::timeline::Timeline;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

impl ControlPlane {
    pub(super) async fn status(&self, deadline: Instant) -> v1::ControlPlaneStatus {
        let mut members = self.raft_group.members();
        members.sort_by_key(|member| member.id);
        let answers = self.ask(&members, deadline).await;
        let leadership = *self.context.ledger.leadership().borrow();
        let newest = answers.values().filter_map(|answer| answer.last_log_index).max();
        let quorum = quorum(&self.raft_group.voter_sets(), |id| answers.contains_key(&id));
        // `quorum_at` may be seconds old, the answers are current.
        let followed = quorum.up >= quorum.needed && self.context.has_leader();
        let leader = leadership.leader.filter(|_| followed);
        let (globals, rows) = self.context.ledger.read(|state| {
            let rows: BTreeMap<NodeId, ControlNode> =
                state.nodes.iter().map(|(id, node)| (*id, node.clone())).collect();
            (state.globals.clone(), rows)
        });
        let shown = members.iter().map(|member| {
            let leads = leader == Some(member.id);
            let parts = (rows.get(&member.id), answers.get(&member.id));
            v1::Member { role: role(member, leads).into(), ..shown(member, parts, newest) }
        });
        let oldest =
            self.context.ledger.read(|state| Timeline::new(&self.context, state)).oldest().ok();
        let minority = (quorum.up < quorum.needed).then(|| v1::Problem {
            id: format!("{}/majority", model::CONTROL_KEY),
            health: v1::Health::Failing.into(),
            title: "The control nodes have no majority".to_owned(),
            text: "Jobs keep running, but nothing can be changed. Start the nodes that are down. If they are permanently lost, \
                   see \"A majority is lost\" in docs/recovery.md."
                .to_owned(),
            ..v1::Problem::default()
        });
        let lease = &self.context.config.lease;
        let (lease_ms, lost_after_ms) =
            self.context.ledger.read(|state| (lease.ttl_ms_in(state), lease.lost_after_ms(state)));
        v1::ControlPlaneStatus {
            lease_ms,
            lost_after_ms,
            cluster_id: self.context.cluster_id.to_string(),
            leader: leader.map(|id| id.0),
            term: leadership.term,
            revision: globals.revision.0,
            rules: globals.feature_level,
            members: shown.collect(),
            answered_by: self.context.node_id.0,
            quorum: Some(quorum),
            leaving: self.losing_vote().into_iter().map(|id| id.0).collect(),
            history_since: oldest.and_then(|oldest| api::convert::time_to_proto(oldest.time)),
            history_revision: oldest.map_or(0, |oldest| oldest.revision.0),
            problems: minority.into_iter().chain(self.context.control_problems().all).collect(),
        }
    }

    /// The status of each member that answers in time.
    async fn ask(&self, members: &[Member], deadline: Instant) -> BTreeMap<NodeId, v1::NodeStatus> {
        let asked = members.iter().map(|member| async move {
            let id = member.id;
            if id == self.context.node_id {
                return Some((id, self.own()));
            }
            Some((id, crate::vitals::ask(&self.context, id, deadline).await?))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    fn own(&self) -> v1::NodeStatus {
        let revision = self.context.ledger.read(|state| state.globals.revision);
        v1::NodeStatus {
            node_id: self.context.node_id.0,
            applied_revision: revision.0,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            rules_max: self.context.config.raft.feature_level_max,
            last_log_index: self.raft_group.status().last_log_index,
            web: self.context.web_addr(),
            last_backup_at: self.context.backups.last().and_then(api::convert::time_to_proto),
            backup_problem: self.context.backups.problem(),
            last_upload_at: self
                .context
                .backups
                .last_upload()
                .and_then(api::convert::time_to_proto),
            ..v1::NodeStatus::default()
        }
    }
}

/// The quorum of the voter set with the fewest nodes to spare.
fn quorum(sets: &[BTreeSet<NodeId>], is_up: impl Fn(NodeId) -> bool) -> v1::Quorum {
    let of = |voters: &BTreeSet<NodeId>| {
        let up = voters.iter().filter(|id| is_up(**id)).count();
        (up as i64 - (voters.len() / 2 + 1) as i64, voters.len(), up)
    };
    let (_, voters, up) = sets.iter().map(of).min().unwrap_or_default();
    v1::Quorum { voters: count(voters), up: count(up), needed: count(voters / 2 + 1) }
}

fn role(member: &Member, leads: bool) -> v1::MemberRole {
    if leads {
        v1::MemberRole::Leader
    } else if member.voter {
        v1::MemberRole::Voter
    } else {
        v1::MemberRole::Learner
    }
}

fn shown(
    member: &Member,
    (row, answer): (Option<&ControlNode>, Option<&v1::NodeStatus>),
    newest: Option<u64>,
) -> v1::Member {
    let held = answer.and_then(|answer| answer.last_log_index);
    let lost = row.filter(|row| !row.alive);
    v1::Member {
        id: member.id.0,
        role: v1::MemberRole::Unspecified.into(),
        peer_addr: member.peer.peer_addr.clone(),
        client_addr: member.peer.client_addr.clone(),
        alive: row.is_some_and(|row| row.alive),
        matched_index: held,
        name: format!("node-{}", member.id),
        answers: answer.is_some(),
        lost_since: lost.and_then(|row| api::convert::time_to_proto(row.meta.updated_at)),
        lag: newest.zip(held).map(|(newest, held)| newest.saturating_sub(held)),
        applied_revision: answer.map(|answer| answer.applied_revision),
        version: answer.map(|answer| answer.version.clone()).unwrap_or_default(),
        web: answer.map(|answer| answer.web.clone()).unwrap_or_default(),
        last_backup_at: answer.and_then(|answer| answer.last_backup_at),
        backup_problem: answer.map(|answer| answer.backup_problem.clone()).unwrap_or_default(),
        last_upload_at: answer.and_then(|answer| answer.last_upload_at),
        rules_max: match (answer, row) {
            (Some(answer), _) => answer.rules_max,
            (None, Some(row)) => row.feature_level_max,
            (None, None) => 0,
        },
    }
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_shows_weakest_voter_set_during_member_change() {
        let set = |ids: &[u64]| -> BTreeSet<NodeId> { ids.iter().copied().map(NodeId).collect() };
        let of = |sets: &[BTreeSet<NodeId>], up: &[u64]| {
            let quorum = quorum(sets, |id| up.contains(&id.0));
            (quorum.up, quorum.voters, quorum.needed)
        };
        assert_eq!(of(&[set(&[1, 2, 3])], &[1, 2]), (2, 3, 2));
        // Node 2 is losing its vote and node 3 is down: two of three nodes are up, but no write can
        // succeed.
        assert_eq!(of(&[set(&[1, 2, 3]), set(&[1, 3])], &[1, 2]), (1, 2, 2));
    }
}
