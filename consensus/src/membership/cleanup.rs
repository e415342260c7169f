//! Finishes interrupted membership changes, stops this node if it was removed, and removes dead
//! members.
//!
//! A removal has three steps: the node loses its vote, the state records the removal, Raft removes
//! the node. The leader may fail after any of them, and the next leader continues from there. This
//! runs in a task of its own, as it would delay `tasks::periodic_tasks`.

use crate::{
    MemberChange, StopReason,
    config::PROPOSE,
    raft::{
        core::LedgerCore,
        leader::{self, OwnTerm},
        read_index::ReadIndex,
    },
};
use model::{Command, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// Runs until it is aborted, or until this node was removed.
pub(crate) async fn run(core: Arc<LedgerCore>, reads: ReadIndex) {
    let mut ticks = core.pace.duty_ticks();
    let mut removed = core.removed.subscribe();
    let mut term = OwnTerm::default();
    let mut seen = MemberAges::default();
    loop {
        let told_by_peer = tokio::select! {
            biased;
            Ok(_) = removed.wait_for(|removed| *removed) => true,
            _ = ticks.tick() => false,
        };
        let noted = core.replica.published.read(|state| state.was_removed(core.node_id));
        // A removed node keeps running while it is a voter: the others may need its vote to end its
        // membership.
        if told_by_peer || (noted && !core.voters().contains(&core.node_id)) {
            tracing::error!(node = core.node_id.0, "this node was removed from its control plane");
            return core.stop(StopReason::Removed { node: core.node_id });
        }
        if noted && core.leadership.borrow().is_leader {
            // The next leader takes this node's vote.
            drop(core.hand_over(None).await);
            continue;
        }
        if let Some(since) = term.led_since(&core) {
            finish_interrupted_changes(&core).await;
            if core.config.dead_node_cleanup_ms > 0 {
                seen.look(&core);
                remove_dead_member(&core, &reads, (since, &seen)).await;
            }
        }
    }
}

/// Removes members that the state records as removed, and finishes an interrupted change of voters.
async fn finish_interrupted_changes(core: &LedgerCore) {
    let deadline = || Instant::now() + PROPOSE;
    if let Ok(Err(error)) = tokio::time::timeout_at(deadline(), core.finish_voter_change()).await {
        tracing::debug!(%error, "could not finish an interrupted change of voters");
    }
    let members = core.members();
    let removed = |id: NodeId| core.replica.published.read(|state| state.was_removed(id));
    for member in members.iter().filter(|member| removed(member.id)) {
        remove(core, member.id, deadline()).await;
    }
}

async fn remove(core: &LedgerCore, id: NodeId, deadline: Instant) {
    if let Err(error) = core.change_members(MemberChange::Remove { id }, deadline).await {
        tracing::debug!(node = id.0, %error, "could not remove a node from the raft group");
    }
}

/// The time at which this task first saw each member. A new member cannot have been silent for
/// longer.
#[derive(Default)]
struct MemberAges(BTreeMap<NodeId, Instant>);

impl MemberAges {
    fn look(&mut self, core: &LedgerCore) {
        let now = Instant::now();
        let members: BTreeSet<NodeId> = core.members().iter().map(|member| member.id).collect();
        self.0.retain(|id, _| members.contains(id));
        for id in members {
            self.0.entry(id).or_insert(now);
        }
    }

    fn age(&self, id: NodeId) -> Duration {
        self.0.get(&id).map_or(Duration::ZERO, Instant::elapsed)
    }
}

/// Removes one member that was out of contact for `dead_node_cleanup_ms`. At least `min_voters`
/// voters must remain, with a majority in contact.
async fn remove_dead_member(
    core: &Arc<LedgerCore>,
    reads: &ReadIndex,
    (since, seen): (Instant, &MemberAges),
) {
    let after = Duration::from_millis(core.config.dead_node_cleanup_ms);
    let heartbeats = leader::heartbeats(core, since);
    let silent = |id: NodeId| {
        let silence = heartbeats.get(&id).map_or(Duration::ZERO, |heartbeat| heartbeat.silence);
        silence.min(seen.age(id)) >= after
    };
    let voters = core.voters();
    let may_go = |id: NodeId| {
        !voters.contains(&id) || voters.len().saturating_sub(1) as u64 >= core.config.min_voters
    };
    let members = core.members();
    let dead = members.iter().map(|member| member.id).find(|id| silent(*id) && may_go(*id));
    let Some(id) = dead else { return };
    let deadline = Instant::now() + PROPOSE;
    let demote = MemberChange::Demote { id, force: false };
    if let Err(error) = core.change_members(demote, deadline).await {
        return tracing::debug!(node = id.0, %error, "a lost node keeps its vote");
    }
    tracing::warn!(node = id.0, ?after, "removing a node that was lost for too long");
    if leader::propose(core, reads, Command::RemoveNode { id }).await {
        remove(core, id, deadline).await;
    }
}
