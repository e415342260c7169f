//! The replicated ledger: one node's part in a Raft group.
//!
//! [`RaftLedger::start`] opens log, snapshots and store, and rebuilds a damaged store. The ledger
//! runs until it is shut down or Raft ends; [`RaftLedger::stopped`] returns the reason. A stopped
//! ledger cannot be restarted: the node must exit and start again.

mod open;
pub(crate) mod peer_service;
mod start;
mod status;

pub use open::StartError;
pub use start::LedgerDependencies;
pub use status::LedgerStatus;

use crate::{
    Error, JournalRow, Leadership, Leases, Ledger, Member, MemberChange, Peer, PeerService,
    Proposal, StopReason, WatchError, WatchStream,
    config::HAND_OVER,
    ledger::publish::wait_for,
    log::{
        entry::{self, QueuedCommand},
        queue::{Priority, ProposalQueue},
    },
    membership,
    raft::{core::LedgerCore, forward, panic_pauses::FIRST_PAUSE, read_index::ReadIndex},
    transport::addresses::Addresses,
};
use model::{NodeId, Outcome, PlantedBug, Revision, State};
use openraft::errors::RaftError;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex as StdMutex},
};
use storage::{Failpoints, Fault, log::LogStatus};
use tokio::{sync::watch, task::JoinHandle, time::Instant};

/// One node's replicated ledger. Clones share it.
#[derive(Clone)]
pub struct RaftLedger {
    inner: Arc<RunningLedger>,
}

model::thread_safe!(RaftLedger: inner);

pub(crate) struct RunningLedger {
    pub(crate) core: Arc<LedgerCore>,
    pub(crate) queue: ProposalQueue,
    addresses: Arc<Addresses>,
    reads: ReadIndex,
    tasks: StdMutex<Vec<JoinHandle<()>>>,
}

impl Drop for RunningLedger {
    fn drop(&mut self) {
        self.abort_tasks();
    }
}

impl RunningLedger {
    fn abort_tasks(&self) {
        let mut tasks = storage::lock(&self.tasks);
        tasks.drain(..).for_each(|task| task.abort());
    }
}

impl RaftLedger {
    pub(crate) fn published(&self) -> &crate::ledger::publish::PublishedState {
        &self.inner.core.replica.published
    }

    /// Makes this node the first of a new cluster. Has no effect if it already belongs to one.
    ///
    /// # Errors
    /// [`Error::Stopped`] when Raft has ended.
    pub async fn bootstrap(&self, peer: Peer) -> Result<(), Error> {
        let core = &self.inner.core;
        let members = BTreeMap::from([(core.node_id.0, peer)]);
        match core.raft.initialize(members).await {
            Ok(()) => Ok(()),
            Err(RaftError::APIError(error)) => {
                tracing::debug!(%error, "this node already belongs to a control plane");
                Ok(())
            }
            Err(RaftError::Fatal(_)) => Err(Error::Stopped),
        }
    }

    /// Watches the thread of Raft, on which it has to run, until the ledger stops. After a stall of that thread this
    /// node holds back elections.
    pub async fn hold_elections_after_stalls(self) {
        let core = &self.inner.core;
        let mut beats = core.pace.beats();
        while !core.is_stopped() {
            // A leader gets no heartbeats, so the answers of its majority count instead.
            if let Some(at) = core.leadership.borrow().quorum_at {
                core.stalls.note_leader(at);
            }
            let beat = beats.borrow_and_update().newest();
            let next = core.stalls.note_running(Instant::now(), beat);
            tokio::select! {
                biased;
                _ = beats.changed() => {}
                () = tokio::time::sleep_until(next) => {}
            }
        }
    }

    /// Whether this node belongs to a cluster: it was bootstrapped, or a leader contacted it.
    pub async fn is_initialized(&self) -> bool {
        self.inner.core.raft.is_initialized().await.unwrap_or(false)
    }

    /// Adds a node as a learner, and makes it a voter once it has caught up. Works through any node
    /// and can be repeated. A known id with another address gets that address.
    ///
    /// # Errors
    /// [`Error::Unknown`] at the deadline when a try may have had an effect.
    pub async fn add_node(&self, id: NodeId, peer: Peer, deadline: Instant) -> Result<(), Error> {
        membership::change(&self.inner.core, MemberChange::Add { id, peer }, deadline).await
    }

    /// Removes a node. Works through any node and can be repeated. The id must not be used again.
    ///
    /// # Errors
    /// [`Error::Unknown`] at the deadline when a try may have had an effect.
    pub async fn remove_node(&self, id: NodeId, deadline: Instant) -> Result<(), Error> {
        membership::change(&self.inner.core, MemberChange::Remove { id }, deadline).await
    }

    /// Changes the membership or the leader. Works through any node and can be repeated.
    ///
    /// # Errors
    /// [`Error::Members`] for a rejected change; [`Error::Unknown`] at the deadline when a try may
    /// have had an effect.
    pub async fn change_members(
        &self,
        change: MemberChange,
        deadline: Instant,
    ) -> Result<(), Error> {
        membership::change(&self.inner.core, change, deadline).await
    }

    /// Calls a member at the addresses that it has announced, for a limited time or until the
    /// membership has new ones. The caller must have authenticated the member.
    pub fn note_addresses(&self, id: NodeId, peer: Peer) {
        self.inner.addresses.announce(id, peer);
    }

    /// Notes that this node was removed from its cluster, as a peer said. The ledger soon stops.
    pub fn note_removed(&self) {
        self.inner.core.removed.send_replace(true);
    }

    /// Whether this node was removed, by its own state or the answer of a peer.
    pub fn is_removed(&self) -> bool {
        let core = &self.inner.core;
        *core.removed.borrow() || self.read(|state| state.was_removed(core.node_id))
    }

    /// The sets of voters, as far as this node knows them. During a change of voters there are two,
    /// and each needs a majority.
    pub fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        let membership = self.inner.core.metrics().membership_config;
        let sets = membership.membership().get_joint_config().iter();
        sets.map(|voters| voters.iter().copied().map(NodeId).collect()).collect()
    }

    /// The members by id, as far as this node knows them.
    pub fn members(&self) -> Vec<Member> {
        self.inner.core.members()
    }

    /// The service that answers the calls of peers.
    pub fn peer_service(&self) -> PeerService {
        PeerService::new(self.inner.clone())
    }

    /// At most `max` revisions above `after` from this node's journal.
    ///
    /// # Errors
    /// The store's fault.
    pub fn journal(&self, after: Revision, max: usize) -> Result<Vec<JournalRow>, Fault> {
        self.inner.core.replica.store.journal(after, (max, usize::MAX))
    }

    /// Triggers a snapshot. The log before the previous snapshot is purged after it.
    ///
    /// # Errors
    /// [`Error::Stopped`] when Raft has ended.
    pub async fn snapshot(&self) -> Result<(), Error> {
        self.inner.core.raft.trigger().snapshot().await.map_err(|_| Error::Stopped)
    }

    /// Raft's term, leader and log indexes.
    pub fn status(&self) -> LedgerStatus {
        let metrics = self.inner.core.metrics();
        LedgerStatus {
            term: metrics.current_term,
            leader: metrics.current_leader.map(NodeId),
            last_log_index: metrics.last_log_index,
            committed_index: metrics.cluster_committed.map(|id| id.index),
            applied_index: metrics.last_applied.map(|id| id.index),
            snapshot_index: metrics.snapshot.map(|id| id.index),
            purged_index: metrics.purged.map(|id| id.index),
            restored_index: self.inner.core.replica.restored_index.get().copied(),
        }
    }

    /// Figures of the log's files.
    pub fn log_status(&self) -> LogStatus {
        self.inner.core.replica.log.status()
    }

    /// Waits until this ledger has stopped, and returns the reason. The node must then exit.
    pub async fn stopped(&self) -> StopReason {
        let mut stopped = self.inner.core.stopped.subscribe();
        match stopped.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or(StopReason::Shutdown),
            Err(_) => StopReason::Shutdown,
        }
    }

    /// Transfers leadership if this node has it, and goes on as a follower.
    pub async fn hand_over(&self) {
        let core = &self.inner.core;
        if !core.leadership.borrow().is_leader {
            return;
        }
        // One `HAND_OVER` for a running change, and one for each of the two halves of a
        // transfer.
        let limit = HAND_OVER * 3;
        match tokio::time::timeout(limit, core.hand_over(None)).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::warn!(%error, "leadership was not transferred"),
            Err(_) => tracing::warn!("leadership was not transferred in time"),
        }
    }

    /// Transfers leadership if this node has it, finishes its entries, and stops all clones.
    pub async fn shutdown(&self) {
        self.hand_over().await;
        let limit = HAND_OVER;
        self.inner.queue.close(Instant::now() + limit).await;
        self.kill().await;
        if let Err(fault) = self.inner.core.replica.store.write_tail() {
            tracing::warn!(%fault, "the next start applies the last entries again");
        }
    }

    /// Stops the ledger for a reason found outside of it. [`RaftLedger::stopped`] returns that
    /// reason.
    pub fn halt(&self, reason: StopReason) {
        self.inner.core.stop(reason);
    }

    /// Stops at once without a transfer of leadership, like a crash.
    pub async fn kill(&self) {
        let core = &self.inner.core;
        core.stop(StopReason::Shutdown);
        self.inner.abort_tasks();
        if let Err(error) = core.raft.shutdown().await {
            tracing::warn!(%error, "openraft did not shut down cleanly");
        }
    }
}

impl Ledger for RaftLedger {
    async fn propose(&self, proposal: Proposal) -> Result<Outcome, Error> {
        let Proposal { command, caller, request_id, deadline } = proposal;
        let (priority, has_request_id) = (Priority::of(&caller), request_id.is_some());
        let is_of_person =
            matches!(caller, model::Caller::Operator(_) | model::Caller::Person { .. });
        let queued = QueuedCommand { caller, request_id, command };
        let blob = entry::encode(&queued).map_err(|fault| {
            tracing::error!(%fault, "cannot encode a command");
            Error::Stopped
        })?;
        let too_early = || self.read(|state| entry::too_early(&queued, &blob, state));
        if too_early().is_some() {
            // A node that is behind, such as a new one, may not have seen the level rise.
            self.linearize(deadline).await?;
            if let Some(rejected) = too_early() {
                return Ok(rejected);
            }
        }
        let RunningLedger { core, queue, reads, .. } = &*self.inner;
        let work = self.read(|state| state.work_of(&queued.command));
        let asked = forward::EncodedProposal { blob, work, priority, is_of_person, has_request_id };
        let outcome = forward::propose(core, (queue, reads), &asked, deadline).await?;
        if !is_of_person && entry::has_panicked(&outcome) {
            // A loop would plan the same command again at once, or one like it.
            let half_left = deadline.saturating_duration_since(Instant::now()) / 2;
            tokio::time::sleep(FIRST_PAUSE.min(half_left)).await;
        }
        Ok(outcome)
    }

    async fn linearize(&self, deadline: Instant) -> Result<Revision, Error> {
        let RunningLedger { core, reads, .. } = &*self.inner;
        if PlantedBug::ReadWithoutReadIndex.is_planted() {
            return Ok(self.read(|state| state.globals.revision));
        }
        core.catch_up(reads.confirmed(deadline).await?, deadline).await?;
        core.wait_for_minimum_level(deadline).await?;
        Ok(self.read(|state| state.globals.revision))
    }

    async fn wait_for(&self, revision: Revision, deadline: Instant) -> Result<(), Error> {
        wait_for(self.applied(), revision, deadline).await
    }

    fn read<R>(&self, reader: impl FnOnce(&State) -> R) -> R {
        self.inner.core.replica.published.read(reader)
    }

    fn watch(&self, after: Revision) -> Result<WatchStream, WatchError> {
        self.inner.core.replica.published.watch(after)
    }

    fn applied(&self) -> watch::Receiver<Revision> {
        self.inner.core.replica.published.applied()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.core.leadership.subscribe()
    }

    fn leases(&self) -> &Leases {
        &self.inner.core.leases
    }

    fn throttle(&self) -> &crate::Throttle {
        &self.inner.core.throttle
    }

    fn last_rule_panic(&self) -> Option<crate::RulePanic> {
        self.inner.core.replica.panics.read(|list| list.last.clone())
    }

    fn node_id(&self) -> NodeId {
        self.inner.core.node_id
    }

    fn failpoints(&self) -> Failpoints {
        self.inner.core.replica.store.failpoints().clone()
    }
}

#[cfg(test)]
impl RaftLedger {
    /// Whether the ledger has stopped for any reason.
    pub(crate) fn is_stopped_for_test(&self) -> bool {
        self.inner.core.is_stopped()
    }

    /// Entries applied since the last checkpoint started.
    pub(crate) fn since_checkpoint_for_test(&self) -> u64 {
        self.inner.core.replica.snapshot_trigger.entries()
    }

    pub(crate) fn inner_core(&self) -> &LedgerCore {
        &self.inner.core
    }

    /// Changes the state without Raft.
    pub(crate) fn corrupt_for_test(&self) {
        self.inner.core.replica.published.write(|state| {
            let first = state.tenants.iter().next().map(|(name, _)| name.clone());
            first.map(|name| state.tenants.remove(&name))
        });
    }
}
