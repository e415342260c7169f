//! Transfers leadership to another voter, on request or because this node stops.
//!
//! When leadership changes, Raft drops the old leader's uncommitted entries, and their outcome is
//! unknown. To avoid that, a transfer has three steps. First this node holds its queue and waits
//! for the entries in flight. Then the next leader receives the whole log. Only then is it told to
//! take over. Proposals that arrive meanwhile go to the next leader.
//!
//! Raft cannot cancel a transfer. If the next leader does not take over, this one proposes nothing
//! and sends no heartbeats until the others elect a leader. So it first checks who can take over.

use crate::{Error, MembershipError, config::HAND_OVER, raft::core::LedgerCore};
use model::NodeId;
use std::time::Duration;
use storage::Failpoint;
use tokio::time::Instant;

/// Pause between two checks of the next leader's log.
const CHECK_EVERY: Duration = Duration::from_millis(2);

/// Time for the next leader to take over before it is told again.
const REPEAT_EVERY: Duration = Duration::from_millis(250);

impl LedgerCore {
    /// Carries out [`MemberChange::Transfer`](crate::MemberChange).
    pub(crate) async fn transfer(&self, from: NodeId, to: Option<NodeId>) -> Result<(), Error> {
        if !self.leadership.borrow().is_leader {
            return Err(Error::NotLeader { hint: self.leadership.borrow().leader });
        }
        if to == Some(self.node_id) || (to.is_none() && from != self.node_id) {
            return Ok(());
        }
        if let Some(to) = to {
            match self.member(to) {
                None => return Err(MembershipError::Unknown { node: to }.into()),
                Some(member) if !member.voter => {
                    return Err(MembershipError::Learner { node: to }.into());
                }
                Some(_) => self.check_caught_up(to, self.config.learner_lag_entries).await?,
            }
        }
        match self.hand_over(to).await? {
            Some(_) => Ok(()),
            None => Err(MembershipError::NoCandidate.into()),
        }
    }

    /// Transfers leadership to `to`, or to the reachable voter with the most entries. Returns the
    /// new leader; `None` if no other voter can lead.
    pub(crate) async fn hand_over(&self, to: Option<NodeId>) -> Result<Option<NodeId>, Error> {
        let _turn = self.changes.lock().await;
        if !self.leadership.borrow().is_leader {
            return Err(Error::NotLeader { hint: self.leadership.borrow().leader });
        }
        if to.is_none() && self.voters().len() > 1 {
            self.wait_for_contact(|| self.transfer_target().is_some()).await;
        }
        let named = to.is_some();
        let Some(to) = to.or_else(|| self.transfer_target()) else { return Ok(None) };
        let deadline = Instant::now() + HAND_OVER;
        let _held = HeldQueue(self);
        self.replica.store.failpoints().pass(Failpoint::HandOverBefore).await;
        if !self.queue.hold(deadline).await {
            return Err(MembershipError::NotTakenOver { node: to }.into());
        }
        loop {
            match self.lag(to)? {
                Some(0) => break,
                lag if Instant::now() >= deadline => {
                    let lagging = |lag| MembershipError::Lagging { node: to, lag, max: 0 };
                    return Err(lag.map_or(MembershipError::Silent { node: to }, lagging).into());
                }
                _ => tokio::time::sleep(CHECK_EVERY).await,
            }
        }
        tracing::info!(to = to.0, "transferring leadership");
        let begun = Instant::now();
        let leader = self.request_takeover(to, begun).await?;
        match leader {
            Some(leader) if leader == to || (!named && leader != self.node_id) => {
                tracing::info!(to = leader.0, took = ?begun.elapsed(), "leadership was transferred");
                Ok(Some(leader))
            }
            Some(_) | None => Err(MembershipError::NotTakenOver { node: to }.into()),
        }
    }

    /// Tells `to` to take over until another node leads or the time is up. Returns the leader.
    async fn request_takeover(&self, to: NodeId, begun: Instant) -> Result<Option<NodeId>, Error> {
        let deadline = begun + HAND_OVER;
        let mut leadership = self.leadership.subscribe();
        while Instant::now() < deadline {
            // Raft sends this message only once, and it may be lost.
            if leadership.borrow().is_leader {
                let told = self.raft.trigger().transfer_leader(to.0).await;
                told.map_err(|_| Error::Stopped)?;
            }
            let until = deadline.min(Instant::now() + REPEAT_EVERY);
            let gone = leadership.wait_for(|now| !now.is_leader && now.leader.is_some());
            match tokio::time::timeout_at(until, gone).await {
                Ok(Ok(now)) => return Ok(now.leader),
                Ok(Err(_)) => return Err(Error::Stopped),
                Err(_) => {}
            }
        }
        Ok(None)
    }

    /// The reachable voter with the most entries, if possible one whose clock is right.
    fn transfer_target(&self) -> Option<NodeId> {
        let wrong_clocks = self.clocks.wrong();
        let others = self.voters().into_iter().filter(|id| *id != self.node_id);
        let up = others.filter(|id| self.is_up(*id));
        up.min_by_key(|id| {
            let lag = self.lag(*id).ok().flatten().unwrap_or(u64::MAX);
            (wrong_clocks.contains_key(id), lag)
        })
    }
}

/// Releases the queue when a transfer ends, whatever its result.
struct HeldQueue<'a>(&'a LedgerCore);

impl Drop for HeldQueue<'_> {
    fn drop(&mut self) {
        self.0.queue.release();
    }
}
