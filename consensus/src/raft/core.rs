//! The shared core of a replicated ledger: Raft, the state machine's published part, and the peers.
//!
//! It also translates openraft's errors. A request that fails before an entry was appended has no
//! effect. After that its outcome is unknown.

use crate::{
    CallTarget, Error, Leadership, Leases, LedgerConfig, Method, Peer, QuorumConfirmation,
    StopReason, Throttle, TrafficClass, Transport, TransportError,
    log::{queue::ProposalQueue, raft_types::RaftTypes},
    raft::{
        clocks::ClusterClocks,
        forward::ForwardBatches,
        machine::{ReplicaState, StateMachine},
        pace::{Heartbeat, Pace},
        panic_pauses::PausedCommands,
        stalls::StallDetector,
    },
    snapshot::transfers::SnapshotTransfers,
    transport::messages::{self, ForwardAnswer, ForwardRequest},
};
use model::{NodeId, PlantedBug, Timestamp};
use openraft::{
    LinearizerOption, Raft, RaftMetrics, ServerState,
    async_runtime::watch::WatchReceiver,
    errors::{ClientWriteError, ForwardToLeader, LinearizableReadError, RaftError},
};
use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};
use tokio::{
    sync::{Mutex, watch},
    time::Instant,
};

pub(crate) struct LedgerCore {
    pub(crate) node_id: NodeId,
    pub(crate) config: Arc<LedgerConfig>,
    pub(crate) raft: Raft<RaftTypes, StateMachine>,
    pub(crate) replica: Arc<ReplicaState>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) leases: Leases,
    pub(crate) throttle: Throttle,
    pub(crate) transfers: SnapshotTransfers,
    pub(crate) stopped: watch::Sender<Option<StopReason>>,
    /// Proposals that wait for an entry of this node.
    pub(crate) queue: ProposalQueue,
    /// Proposals that wait for a call to the leader.
    pub(crate) batches: ForwardBatches,
    /// Locked during a change of members or a transfer of leadership.
    pub(crate) changes: Mutex<()>,
    /// The clocks of the voters.
    pub(crate) clocks: Arc<ClusterClocks>,
    /// The runtime of Raft.
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) pace: Pace,
    pub(crate) stalls: StallDetector,
    /// Whether a peer said that this node was removed.
    pub(crate) removed: watch::Sender<bool>,
    /// See `tasks::minimum_level`.
    pub(crate) may_lead: watch::Sender<bool>,
    /// Whether this follower applies no entries, because its state differs after a panic.
    pub(crate) awaits_snapshot: AtomicBool,
    pub(crate) paused: PausedCommands,
}

/// A confirmation that a majority followed the leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderConfirmation {
    /// The majority followed at this time or later.
    pub(crate) at: Instant,
    /// This node's wall clock at that time.
    pub(crate) clock: Timestamp,
    /// A state that has applied this log index contains everything committed by then.
    pub(crate) index: Option<u64>,
    /// How long leases may last from `at` on; `None` if this node may grant none.
    pub(crate) lease_ttl: Option<Duration>,
    /// The time for which there has been a majority, as far as the leader has told.
    pub(crate) unbroken: Duration,
}

/// The reason why a request to the leader has no answer.
pub(crate) enum ForwardError {
    /// No effect.
    NotSent,
    /// No effect: the connection has too many calls.
    Full,
    /// Unknown outcome.
    Lost,
}

fn not_leader(forward: &ForwardToLeader<RaftTypes>) -> Error {
    Error::NotLeader { hint: forward.leader_id.map(NodeId) }
}

pub(crate) fn write_error(error: RaftError<RaftTypes, ClientWriteError<RaftTypes>>) -> Error {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => not_leader(&forward),
        // The entry was appended before this node lost leadership. Another leader may have it.
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => Error::Unknown,
        RaftError::APIError(error) => {
            tracing::warn!(%error, "openraft rejected a change");
            Error::NotLeader { hint: None }
        }
        // The entry may have been appended before Raft ended.
        RaftError::Fatal(_) => Error::Unknown,
    }
}

impl LedgerCore {
    pub(crate) fn metrics(&self) -> RaftMetrics<RaftTypes> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// The current leader and its addresses, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<(NodeId, Peer)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let id = metrics.current_leader?;
        let peer = metrics.membership_config.get_node(&id)?.clone();
        Some((NodeId(id), peer))
    }

    /// Follows openraft's metrics until it ends.
    pub(crate) async fn follow_metrics(self: Arc<Self>) {
        let mut metrics = self.raft.metrics();
        loop {
            let (leadership, ended) = {
                let seen = metrics.borrow_watched();
                let [committed, applied] =
                    [seen.cluster_committed, seen.last_applied].map(|id| id.map(|id| id.index));
                self.throttle.observe(committed, applied);
                (self.leadership_of(&seen), seen.running_state.clone().err())
            };
            self.leases.note_leadership(leadership.is_leader.then_some(leadership.term));
            self.leadership.send_if_modified(|current| {
                // The confirmation of a follower comes from its own requests to the leader.
                let quorum_at = leadership.quorum_at.max(current.quorum_at);
                let new = Leadership { quorum_at, ..leadership };
                let changed = new != *current;
                *current = new;
                changed
            });
            if let Some(fatal) = ended {
                let reason = self.replica.halt_reason();
                return self.stop(reason.unwrap_or_else(|| StopReason::Fatal(fatal.to_string())));
            }
            if metrics.changed().await.is_err() {
                return self.stop(StopReason::Fatal("its task has ended".to_owned()));
            }
        }
    }

    fn leadership_of(&self, metrics: &RaftMetrics<RaftTypes>) -> Leadership {
        let is_leader =
            metrics.state == ServerState::Leader && metrics.current_leader == Some(self.node_id.0);
        let acked = metrics.last_quorum_acked.filter(|_| is_leader);
        Leadership {
            leader: metrics.current_leader.map(NodeId),
            term: metrics.current_term,
            is_leader,
            quorum_at: acked.and_then(|at| Instant::now().checked_sub(age(&at))),
        }
    }

    /// Notes that a majority followed the leader at `at` or later.
    pub(crate) fn note_quorum(&self, at: Instant) {
        self.leadership.send_if_modified(|current| {
            let newer = current.quorum_at.is_none_or(|before| before < at);
            if newer {
                current.quorum_at = Some(at);
            }
            newer
        });
    }

    /// Stops the ledger. Only the first reason is kept.
    pub(crate) fn stop(&self, reason: StopReason) {
        self.stopped.send_if_modified(|current| {
            let first = current.is_none();
            if first {
                *current = Some(reason);
            }
            first
        });
        self.leases.note_leadership(None);
        self.leadership.send_modify(|leadership| {
            *leadership = Leadership { term: leadership.term, ..Leadership::default() };
        });
    }

    /// Rejects writes while no majority agrees on the state.
    pub(crate) fn check_not_disputed(&self) -> Result<(), Error> {
        if self.replica.detector(|detector| detector.is_disputed()) {
            Err(Error::Disputed)
        } else {
            Ok(())
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.borrow().is_some()
    }

    /// On the leader: confirms leadership with a majority. Returns the log index that a state must
    /// have applied to be up to date.
    pub(crate) async fn read_index(
        &self,
        heartbeat: Heartbeat,
        deadline: Instant,
    ) -> Result<Option<u64>, Error> {
        if PlantedBug::ReadWithoutQuorum.is_planted() && self.leadership.borrow().is_leader {
            return Ok(*self.replica.applied_index.borrow());
        }
        let started = Instant::now();
        let wait = deadline.saturating_duration_since(started);
        let sends = heartbeat == Heartbeat::Now || self.is_only_voter();
        let option = LinearizerOption::new(Some(Duration::ZERO), sends).with_wait_timeout(wait);
        let linearizer = self.raft.get_read_linearizer(option);
        let Ok(answer) = tokio::time::timeout_at(deadline, linearizer).await else {
            return Err(Error::NotLeader { hint: None });
        };
        match answer {
            Ok(linearizer) => {
                self.note_quorum(started);
                // The confirmation was a heartbeat to all nodes, unless this one needed no other vote.
                if sends && !self.is_only_voter() {
                    self.pace.note_sent(started);
                }
                Ok(Some(linearizer.read_log_id().index()))
            }
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Err(not_leader(&forward))
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(Error::NotLeader { hint: None })
            }
            Err(RaftError::Fatal(_)) => Err(Error::Stopped),
        }
    }

    /// On the leader: [`LedgerCore::read_index`] for another node. With it the node may grant
    /// leases for the returned TTL, unless it is marked as lost.
    ///
    /// The order matters. The state is read before the index is taken, so that the index includes
    /// the node's return. The exchange is noted before the answer, so that every lease the node
    /// then grants ends within the TTL counted from [`Leases::silence`].
    pub(crate) async fn read_index_for(
        &self,
        (node, ttl_ms): (NodeId, Option<u64>),
        heartbeat: Heartbeat,
        deadline: Instant,
    ) -> Result<ForwardAnswer, Error> {
        if let Some(ttl_ms) = ttl_ms {
            self.leases.note_ttl(node, Duration::from_millis(ttl_ms));
        }
        let is_alive = |_: &u64| self.replica.published.read(|state| state.is_alive(node));
        let lease_ttl_ms = self.leases.ttl_ms().filter(is_alive);
        if lease_ttl_ms.is_some() {
            self.leases.note_exchange(node, Instant::now());
        }
        // Another thread may have seen the node lost before the exchange was noted.
        let lease_ttl_ms = lease_ttl_ms.filter(is_alive);
        let index = self.read_index(heartbeat, deadline).await?;
        let unbroken = self.leases.unbroken_for(self.clocks.own());
        Ok(ForwardAnswer::IndexWithTime { index, lease_ttl_ms, unbroken })
    }

    /// Waits until the local state has reached the confirmed index, and only then supports leases
    /// with it. A node that does not receive the log does not know which of its sessions ended.
    pub(crate) async fn catch_up(
        &self,
        confirmed: LeaderConfirmation,
        deadline: Instant,
    ) -> Result<(), Error> {
        let mut applied = self.replica.applied_index.subscribe();
        let caught_up = applied.wait_for(|now| *now >= confirmed.index);
        match tokio::time::timeout_at(deadline, caught_up).await {
            Ok(Ok(_)) => {}
            Ok(Err(_)) => return Err(Error::Stopped),
            Err(_) => return Err(Error::NotLeader { hint: None }),
        }
        if let Some(ttl) = confirmed.lease_ttl.filter(|_| !self.replica.is_below_minimum()) {
            let LeaderConfirmation { at, clock, unbroken, .. } = confirmed;
            self.leases.note_confirmation(QuorumConfirmation { at, clock, ttl }, unbroken);
        }
        Ok(())
    }

    /// Sends a request to another node, with a deadline.
    pub(crate) async fn ask(
        &self,
        (id, peer): (NodeId, Peer),
        method: Method,
        request: impl FnOnce(u64) -> ForwardRequest,
        deadline: Instant,
    ) -> Result<ForwardAnswer, ForwardError> {
        let started = Instant::now();
        let time = deadline.saturating_duration_since(started);
        let request = request(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        let body = messages::encode(&request).map_err(|_| ForwardError::NotSent)?;
        // Reads and leases must not wait behind writes.
        let lane = if method == Method::Linearize {
            TrafficClass::Heartbeat
        } else {
            TrafficClass::Forward
        };
        let target = CallTarget { id, peer, lane };
        match self.transport.call(&target, method, body, deadline).await {
            Ok(bytes) => {
                let answer: ForwardAnswer =
                    messages::decode(&bytes).map_err(|_| ForwardError::Lost)?;
                if answer.has_majority() {
                    self.note_quorum(started);
                }
                Ok(answer)
            }
            Err(TransportError::Lost { .. }) => Err(ForwardError::Lost),
            Err(TransportError::Full { .. }) => Err(ForwardError::Full),
            Err(
                TransportError::Unreachable { .. }
                | TransportError::Refused { .. }
                | TransportError::Removed { .. },
            ) => Err(ForwardError::NotSent),
        }
    }

    /// Sends a request to the leader. When another node leads, it waits only `election_max_ms`
    /// longer, as a failed leader will not answer. A leader that transferred leadership still
    /// reports the outcome, perhaps after the next one is known.
    pub(crate) async fn ask_leader(
        &self,
        leader: (NodeId, Peer),
        method: Method,
        request: impl FnOnce(u64) -> ForwardRequest,
        deadline: Instant,
    ) -> Result<ForwardAnswer, ForwardError> {
        let id = leader.0;
        let mut answer = std::pin::pin!(self.ask(leader, method, request, deadline));
        tokio::select! {
            biased;
            answer = &mut answer => answer,
            () = self.replaced(id) => {
                let grace = Duration::from_millis(self.config.election_max_ms);
                tokio::time::timeout(grace, &mut answer).await.unwrap_or(Err(ForwardError::Lost))
            }
        }
    }

    /// Returns when another node leads. Never returns if Raft ends first.
    async fn replaced(&self, leader: NodeId) {
        // The other metrics change with each entry, which would wake all waiting requests.
        let mut metrics = self.raft.server_metrics();
        loop {
            let now = metrics.borrow_watched().current_leader;
            if now.is_some_and(|now| now != leader.0) {
                return;
            }
            if metrics.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Whether a majority recently followed the leader. Otherwise this node can do nothing, and
    /// requests fail with that reason only.
    pub(crate) fn has_quorum(&self) -> bool {
        let lately = self.config.silence();
        let heard = self.leadership.borrow().quorum_at;
        heard.is_some_and(|at| at.elapsed() <= lately) || self.is_only_voter()
    }

    /// Whether this node is its own majority.
    fn is_only_voter(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let mut voters = metrics.membership_config.voter_ids();
        voters.next() == Some(self.node_id.0) && voters.next().is_none()
    }

    /// Replaces an error that only follows from a missing majority, such as a full queue or a
    /// silent leader.
    pub(crate) fn or_missing_quorum(&self, error: Error) -> Error {
        let follows = matches!(error, Error::NotLeader { .. } | Error::Overloaded);
        if follows && !self.has_quorum() { Error::NotLeader { hint: None } } else { error }
    }
}

/// The age of a time of openraft's.
pub(crate) fn age(at: &openraft::alias::SerdeInstantOf<RaftTypes>) -> Duration {
    openraft::Instant::elapsed(&**at)
}
