//! Changes of the Raft group's members, one node at a time.
//!
//! A new node starts as a learner, catches up, and only then becomes a voter. A removed node first
//! loses its vote. Every change can be repeated safely. A node that lost its log must return under
//! a new id. A removed node can never return.
//!
//! A change that could cost the cluster its majority is rejected before it has any effect: see
//! [`MembershipError`].

pub(crate) mod cleanup;
pub(crate) mod leader_transfer;

use crate::{
    Error, Member, MemberChange, MembershipError, Method, Peer,
    config::HAND_OVER,
    raft::{
        backoff::{RETRY_MAX_MS, back_off},
        core::{ForwardError, LedgerCore, write_error},
    },
    transport::messages::{ForwardAnswer, ForwardRequest},
};
use model::NodeId;
use openraft::{
    ChangeMembers,
    errors::{ChangeMembershipError, ClientWriteError, RaftError},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use storage::Failpoint;
use tokio::{sync::MutexGuard, time::Instant};

/// Carries out a change through the current leader, until the deadline. A rejection is returned at
/// once. After a try with an unknown outcome, the whole change stays unknown, even if later tries
/// have no effect.
pub(crate) async fn change(
    core: &LedgerCore,
    change: MemberChange,
    deadline: Instant,
) -> Result<(), Error> {
    let mut pauses = 0;
    let mut ambiguous = false;
    loop {
        let failed = match core.leader() {
            None => Error::NotLeader { hint: None },
            Some((id, _)) if id == core.node_id => {
                match core.change_members(change.clone(), deadline).await {
                    Ok(()) => return Ok(()),
                    Err(error) => error,
                }
            }
            Some(leader) => {
                let change = change.clone();
                let request = |deadline_ms| ForwardRequest::ChangeMembers { change, deadline_ms };
                match core.ask(leader, Method::Propose, request, deadline).await {
                    Ok(ForwardAnswer::Changed) => return Ok(()),
                    Ok(ForwardAnswer::Failed(error)) => error,
                    Ok(
                        ForwardAnswer::Outcome(_)
                        | ForwardAnswer::Outcomes(_)
                        | ForwardAnswer::Index { .. }
                        | ForwardAnswer::IndexWithTime { .. }
                        | ForwardAnswer::StateHashes(_)
                        | ForwardAnswer::Clocks(_)
                        | ForwardAnswer::FeatureLevelMax(_)
                        | ForwardAnswer::Panics { .. },
                    )
                    | Err(ForwardError::Lost) => Error::Unknown,
                    Err(ForwardError::NotSent) => Error::NotLeader { hint: None },
                    Err(ForwardError::Full) => Error::Overloaded,
                }
            }
        };
        if matches!(failed, Error::Members(_)) {
            return Err(failed);
        }
        ambiguous |= failed == Error::Unknown;
        if core.is_stopped() || Instant::now() >= deadline {
            let undone = if core.is_stopped() { Error::Stopped } else { failed };
            return Err(if ambiguous { Error::Unknown } else { undone });
        }
        back_off(core, &mut pauses, deadline).await;
    }
}

/// An earlier step has already taken effect, so the outcome of the whole change is unknown.
fn after_first_step(error: Error) -> Error {
    if matches!(error, Error::NotLeader { .. }) { Error::Unknown } else { error }
}

impl LedgerCore {
    pub(crate) fn members(&self) -> Vec<Member> {
        let membership = self.metrics().membership_config;
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        membership
            .nodes()
            .map(|(id, peer)| Member {
                id: NodeId(*id),
                peer: peer.clone(),
                voter: voters.contains(id),
            })
            .collect()
    }

    /// On the leader: carries out a change.
    pub(crate) async fn change_members(
        &self,
        change: MemberChange,
        deadline: Instant,
    ) -> Result<(), Error> {
        let work = async {
            match change {
                MemberChange::Add { id, peer } => self.add(id, peer).await,
                MemberChange::Learn { id, peer } => self.learn(id, peer).await,
                MemberChange::Promote { id } => self.promote(id).await,
                MemberChange::Demote { id, force } => self.demote(id, force).await,
                MemberChange::Remove { id } => self.remove(id).await,
                MemberChange::Transfer { from, to } => self.transfer(from, to).await,
            }
        };
        tokio::time::timeout_at(deadline, work).await.unwrap_or(Err(Error::Unknown))
    }

    /// On the leader: waits for other changes, and until a majority has committed the current
    /// membership. Before that the next leader may undo it, so no caller may be told that a change
    /// is already done.
    async fn turn(&self) -> Result<MutexGuard<'_, ()>, Error> {
        let turn = self.changes.lock().await;
        loop {
            let metrics = self.metrics();
            if metrics.replication.is_none() {
                return Err(Error::NotLeader { hint: metrics.current_leader.map(NodeId) });
            }
            if metrics.last_applied >= *metrics.membership_config.log_id() {
                return Ok(turn);
            }
            tokio::time::sleep(Duration::from_millis(self.config.heartbeat_ms)).await;
        }
    }

    pub(crate) fn member(&self, id: NodeId) -> Option<Member> {
        self.members().into_iter().find(|member| member.id == id)
    }

    pub(crate) fn voters(&self) -> BTreeSet<NodeId> {
        self.metrics().membership_config.voter_ids().map(NodeId).collect()
    }

    /// On the leader: whether a member is in contact.
    pub(crate) fn is_up(&self, id: NodeId) -> bool {
        let heard = || self.metrics().heartbeat?.get(&id.0)?.as_ref().map(crate::raft::core::age);
        id == self.node_id || heard().is_some_and(|age| age <= self.config.silence())
    }

    /// Waits up to `LedgerConfig::silence` for answers of members. A newly elected leader has heard from few
    /// of them.
    pub(crate) async fn wait_for_contact(&self, enough: impl Fn() -> bool) {
        let until = Instant::now() + self.config.silence();
        while !enough() && Instant::now() < until {
            tokio::time::sleep(Duration::from_millis(self.config.heartbeat_ms)).await;
        }
    }

    /// On the leader: the number of log entries that a member may lack. `None` if the member has
    /// not reported its entries: even with a short log, it may not be running.
    pub(crate) fn lag(&self, id: NodeId) -> Result<Option<u64>, Error> {
        let metrics = self.metrics();
        let Some(replication) = metrics.replication else {
            return Err(Error::NotLeader { hint: metrics.current_leader.map(NodeId) });
        };
        let matched = replication.get(&id.0).copied().flatten().map(|log_id| log_id.index);
        let last = metrics.last_log_index.unwrap_or(0);
        Ok(matched.map(|matched| last.saturating_sub(matched)))
    }

    async fn add(&self, id: NodeId, peer: Peer) -> Result<(), Error> {
        self.learn(id, peer).await?;
        let turn = self.turn().await.map_err(after_first_step)?;
        if self.member(id).is_some_and(|member| member.voter) {
            return Ok(());
        }
        drop(turn);
        while self
            .lag(id)
            .map_err(after_first_step)?
            .is_none_or(|lag| lag > self.config.learner_lag_entries)
        {
            tokio::time::sleep(Duration::from_millis(self.config.heartbeat_ms)).await;
        }
        tracing::info!(node = id.0, "a learner has caught up and becomes a voter");
        let _turn = self.turn().await.map_err(after_first_step)?;
        self.propose_members(ChangeMembers::AddVoterIds(BTreeSet::from([id.0])), true).await
    }

    async fn learn(&self, id: NodeId, peer: Peer) -> Result<(), Error> {
        if self.replica.published.read(|state| state.was_removed(id)) {
            return Err(MembershipError::Removed { node: id }.into());
        }
        self.replica.store.failpoints().pass(Failpoint::MembersAfterCheck).await;
        let _turn = self.turn().await?;
        let nodes = BTreeMap::from([(id.0, peer.clone())]);
        match self.member(id) {
            None => self.propose_members(ChangeMembers::AddNodes(nodes), true).await,
            Some(member) if member.peer != peer => {
                self.propose_members(ChangeMembers::SetNodes(nodes), true).await
            }
            Some(_) => Ok(()),
        }
    }

    async fn promote(&self, id: NodeId) -> Result<(), Error> {
        let _turn = self.turn().await?;
        let member = self.member(id).ok_or(MembershipError::Unknown { node: id })?;
        if member.voter {
            return Ok(());
        }
        self.check_caught_up(id, self.config.learner_lag_entries).await?;
        tracing::info!(node = id.0, "a learner becomes a voter");
        self.propose_members(ChangeMembers::AddVoterIds(BTreeSet::from([id.0])), true).await
    }

    /// Rejects a member that is out of contact or lacks more than `max` entries.
    pub(crate) async fn check_caught_up(&self, id: NodeId, max: u64) -> Result<(), Error> {
        self.wait_for_contact(|| self.is_up(id)).await;
        if !self.is_up(id) {
            return Err(MembershipError::Silent { node: id }.into());
        }
        match self.lag(id)? {
            None => Err(MembershipError::Silent { node: id }.into()),
            Some(lag) if lag > max => Err(MembershipError::Lagging { node: id, lag, max }.into()),
            Some(_) => Ok(()),
        }
    }

    async fn demote(&self, id: NodeId, force: bool) -> Result<(), Error> {
        let turn = self.turn().await?;
        let mut voters = self.voters();
        if !voters.remove(&id) {
            return Ok(());
        }
        if voters.is_empty() {
            return Err(MembershipError::LastVoter { node: id }.into());
        }
        let up = || voters.iter().filter(|voter| self.is_up(**voter)).count();
        let needed = voters.len() / 2 + 1;
        self.wait_for_contact(|| up() >= needed || force).await;
        let up = up();
        if up < needed && !force {
            let (voters, up, needed) = (voters.len() as u64, up as u64, needed as u64);
            return Err(MembershipError::NoQuorum { node: id, voters, up, needed }.into());
        }
        if id == self.node_id {
            drop(turn);
            // The next leader continues the change.
            let hint = self.hand_over(None).await?;
            return Err(Error::NotLeader { hint });
        }
        tracing::info!(node = id.0, "a voter becomes a learner");
        self.propose_members(ChangeMembers::RemoveVoters(BTreeSet::from([id.0])), true).await
    }

    async fn remove(&self, id: NodeId) -> Result<(), Error> {
        self.demote(id, false).await?;
        self.wait_for_last_entries(id).await?;
        let _turn = self.turn().await.map_err(after_first_step)?;
        match self.member(id) {
            None => Ok(()),
            Some(_) => {
                tracing::info!(node = id.0, "removing a node from the raft group");
                let ids = BTreeSet::from([id.0]);
                self.propose_members(ChangeMembers::RemoveNodes(ids), false).await
            }
        }
    }

    /// Waits a little until a removed node has the rest of the log. It contains the removal, so the
    /// node learns of it.
    async fn wait_for_last_entries(&self, id: NodeId) -> Result<(), Error> {
        let until = Instant::now() + HAND_OVER;
        let last = self.metrics().last_log_index.unwrap_or(0);
        let lacks = |now: u64| now.saturating_sub(last);
        while self.member(id).is_some() && self.is_up(id) && Instant::now() < until {
            let now = self.metrics().last_log_index.unwrap_or(0);
            if self.lag(id).map_err(after_first_step)?.is_some_and(|lag| lag <= lacks(now)) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(self.config.heartbeat_ms)).await;
        }
        Ok(())
    }

    /// Finishes a change of voters that an earlier leader left half done.
    pub(crate) async fn finish_voter_change(&self) -> Result<(), Error> {
        let _turn = self.changes.lock().await;
        let membership = self.metrics().membership_config;
        if membership.membership().get_joint_config().len() < 2 {
            return Ok(());
        }
        tracing::info!("finishing an interrupted change of voters");
        self.propose_members(ChangeMembers::AddVoterIds(BTreeSet::new()), true).await
    }

    /// Proposes a change. Waits first if another one is in progress.
    async fn propose_members(
        &self,
        change: ChangeMembers<u64, Peer>,
        retain: bool,
    ) -> Result<(), Error> {
        let points = self.replica.store.failpoints();
        points.pass(Failpoint::MembersBeforeChange).await;
        loop {
            match self.raft.change_membership(change.clone(), retain).await {
                Ok(_) => {
                    points.pass(Failpoint::MembersAfterChange).await;
                    return Ok(());
                }
                Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::InProgress(_),
                ))) => {
                    let pause = Duration::from_millis(RETRY_MAX_MS);
                    tokio::time::sleep(pause).await;
                }
                // A change of voters has two steps, and this node may have lost leadership after
                // the first.
                Err(error) => return Err(after_first_step(write_error(error))),
            }
        }
    }
}
