//! Brings nodes together again after a rule has panicked on only some of them.
//!
//! A follower that has applied new entries compares its [`PanicList`] with the leader's. If they differ, it applies
//! nothing more and takes the leader's snapshot. It still stores entries and votes, so the leader keeps its majority
//! even if all followers differ. If the follower is right, as after a change of the leader, it takes over instead.

use crate::{
    Error, MemberChange, Method, Peer,
    config::{FORWARD, PROPOSE, SNAPSHOT_TRANSFER},
    membership,
    raft::{
        core::{ForwardError, LedgerCore},
        leader,
        network::RaftNetwork,
        panic_pauses::Pauses,
    },
    state::panics::{PanicList, Verdict},
    transport::messages::{ForwardAnswer, ForwardRequest},
};
use model::{Command, NodeId, State};
use openraft::ServerState;
use std::{sync::atomic::Ordering, time::Duration};
use tokio::time::Instant;

/// The leader looks at this interval whether the snapshot is finished.
const SNAPSHOT_POLL: Duration = Duration::from_millis(50);

/// The previous leader may have accepted a command that panics here. It has this long to take over again.
const OBJECTIONS: Duration = Duration::from_secs(10);

/// The comparisons of one follower.
#[derive(Default)]
pub(super) struct PanicExchange {
    /// The leader with which it agrees, and up to which log index.
    agreed: Option<(NodeId, u64)>,
    /// A node whose program panics again and again must not keep the leader busy.
    repairs: Pauses,
}

impl PanicExchange {
    /// Returns the log index up to which no panic explains a difference of states, or `None` if that is unknown.
    pub(super) async fn compare(&mut self, core: &LedgerCore) -> Option<u64> {
        let hold = |holds| core.awaits_snapshot.store(holds, Ordering::SeqCst);
        let is_leader = core.leadership.borrow().is_leader;
        if !is_leader {
            core.replica.panics.restart_wait();
        }
        let Some(leader) = core.leader().filter(|(id, _)| *id != core.node_id) else {
            if !is_leader {
                return None;
            }
            hold(false);
            if core.replica.panics.read(PanicList::has_unsettled) && core.members().len() == 1 {
                core.replica
                    .panics
                    .change(|list| list.settle_common(&list.clone(), true))
                    .await
                    .ok()?;
            }
            return Some(u64::MAX);
        };
        let (applied, list) = core.panics_so_far();
        // A leader of 0.17 does not know the request. It ends at a panic, so it has had none.
        let is_of_0_17 = |state: &State| {
            state.nodes.get(&leader.0).is_some_and(|node| node.feature_level_max < 18)
        };
        let cannot_compare = core.replica.published.read(is_of_0_17);
        let is_agreed = self.agreed == Some((leader.0, applied))
            || cannot_compare && !core.awaits_snapshot.load(Ordering::SeqCst);
        if is_agreed && !list.has_unsettled() {
            return Some(applied);
        }
        let request = |_deadline_ms| ForwardRequest::Panics(list.clone());
        let deadline = Instant::now() + FORWARD;
        let (up_to, of_leader) = match core
            .ask(leader.clone(), Method::Linearize, request, deadline)
            .await
        {
            Ok(ForwardAnswer::Panics { applied, list }) => (applied, list),
            Err(ForwardError::NotSent) if cannot_compare && list.has_unsettled() => {
                if !core.awaits_snapshot.swap(true, Ordering::SeqCst) {
                    tracing::error!(
                        "a rule has panicked, and the leader cannot compare that: this node waits for another leader"
                    );
                }
                return None;
            }
            Ok(_) | Err(_) => return None,
        };
        let verdict = list.compare(&of_leader, applied.min(up_to));
        hold(verdict != Verdict::Both);
        self.agreed = None;
        if verdict == Verdict::Both {
            let learn = |list: &mut PanicList| {
                list.extend_back(&of_leader, up_to);
                list.settle_common(&of_leader, false);
            };
            core.replica.panics.change(learn).await.ok()?;
            self.agreed = Some((leader.0, applied.min(up_to)));
            return Some(applied.min(up_to));
        }
        self.repair(core, leader, verdict).await;
        None
    }

    /// Takes over from the leader, or takes its snapshot.
    async fn repair(&mut self, core: &LedgerCore, leader: (NodeId, Peer), verdict: Verdict) {
        let node = core.node_id;
        if verdict == Verdict::Follower && core.voters().contains(&node) {
            tracing::warn!(
                "the leader has decided otherwise after a panic of a rule: this node takes over"
            );
            core.awaits_snapshot.store(false, Ordering::SeqCst);
            let change = MemberChange::Transfer { from: leader.0, to: Some(node) };
            if let Err(error) = membership::change(core, change, Instant::now() + PROPOSE).await {
                tracing::warn!(%error, "leadership was not transferred");
            }
        } else if !self.repairs.lasts() {
            tracing::warn!(
                "this node has decided otherwise after a panic of a rule: it takes the leader's snapshot"
            );
            let request = |deadline_ms| ForwardRequest::SendSnapshot { node, deadline_ms };
            let deadline = Instant::now() + SNAPSHOT_TRANSFER;
            drop(core.ask_leader(leader, Method::Propose, request, deadline).await);
            self.repairs.begin();
        }
    }
}

impl LedgerCore {
    /// Whether this node has panicked on a command that its leader has accepted. As the leader it would drop that command.
    pub(crate) fn lacks_accepted_command(&self) -> bool {
        self.awaits_snapshot.load(Ordering::SeqCst)
            && self.replica.panics.read(PanicList::has_unsettled)
    }

    /// The applied log index, and a list that is complete up to there.
    fn panics_so_far(&self) -> (u64, PanicList) {
        let applied = self.replica.applied_index.borrow().unwrap_or(0);
        (applied, PanicList { last: None, ..self.replica.panics.read(PanicList::clone) })
    }

    /// On the leader: notes the list of a follower, and returns its own.
    pub(crate) async fn exchange_panics(
        &self,
        of_follower: PanicList,
    ) -> Result<ForwardAnswer, Error> {
        let is_unopposed = self.replica.panics.unchanged_for() >= OBJECTIONS;
        let settled =
            self.replica.panics.change(|list| list.settle_common(&of_follower, is_unopposed)).await;
        settled.map_err(|_| Error::Stopped)?;
        let (applied, list) = self.panics_so_far();
        Ok(ForwardAnswer::Panics { applied, list })
    }

    /// On the leader: sends a new snapshot to a follower that has stopped applying entries.
    pub(crate) async fn send_snapshot(&self, to: NodeId, deadline: Instant) -> Result<(), Error> {
        let not_leader = || Error::NotLeader { hint: None };
        // Raft installs only a snapshot with new entries, and watchers notice only one with a new revision.
        leader::propose_here(self, Command::MarkNode { id: self.node_id, alive: true }).await?;
        let needed = *self.replica.applied_index.borrow();
        while self.metrics().snapshot.map(|id| id.index) < needed {
            if Instant::now() >= deadline {
                return Err(Error::Unknown);
            }
            self.raft.trigger().snapshot().await.map_err(|_| Error::Stopped)?;
            tokio::time::sleep(SNAPSHOT_POLL).await;
        }
        let snapshot = self.raft.get_snapshot().await.ok().flatten().ok_or(Error::Stopped)?;
        let metrics = self.metrics();
        let peer = metrics.membership_config.get_node(&to.0);
        let peer = peer.filter(|_| metrics.state == ServerState::Leader).ok_or_else(not_leader)?;
        let network = RaftNetwork {
            me: self.node_id,
            transport: self.transport.clone(),
            config: self.config.clone(),
            transfers: self.transfers.clone(),
        };
        let client = network.client(to.0, peer, crate::TrafficClass::Snapshot);
        let sent = client.send_snapshot(metrics.vote, snapshot, deadline).await;
        sent.map(drop).map_err(|error| {
            tracing::warn!(%error, node = to.0, "could not send a snapshot");
            Error::Unknown
        })
    }
}
