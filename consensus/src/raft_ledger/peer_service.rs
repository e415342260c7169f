//! Answers the calls of other nodes, as opaque bytes.
//!
//! The gRPC services of the peer port and the simulated network call it. They must admit only
//! control nodes of this cluster.

use crate::{
    Error, Method, PeerHandler, ServiceError,
    log::{
        entry::{EncodedBytes, QueuedCommand},
        queue::Priority,
        raft_types::RaftTypes,
    },
    raft::{forward, pace::Heartbeat},
    raft_ledger::RunningLedger,
    snapshot::{IncomingSnapshot, SnapshotContent},
    transport::messages::{self, ChunkAnswer, ForwardAnswer, ForwardRequest, SnapshotChunk},
};
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use model::Outcome;
use openraft::{
    Snapshot, alias::SnapshotOf, async_runtime::watch::WatchReceiver, raft::AppendEntriesRequest,
};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use storage::Failpoint;
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::Instant,
};
use tonic::{Request, Status};

fn stopped(error: impl std::fmt::Display) -> ServiceError {
    ServiceError::Stopped(error.to_string())
}

/// The failpoint before an answer.
fn before_answer(method: Method) -> Failpoint {
    match method {
        Method::Append => Failpoint::AnswerBeforeAppend,
        Method::Vote | Method::PreVote => Failpoint::AnswerBeforeVote,
        Method::Snapshot => Failpoint::AnswerBeforeChunk,
        Method::Propose | Method::TransferLeader => Failpoint::AnswerBeforeForward,
        Method::Linearize => Failpoint::AnswerBeforeConfirm,
    }
}

/// Answers the calls of peers. Clones share it.
#[derive(Clone)]
pub struct PeerService {
    inner: Arc<RunningLedger>,
    /// The snapshot that is being received. Locked while a chunk is stored.
    receiving: Arc<Mutex<Option<IncomingSnapshot>>>,
}

impl PeerService {
    pub(crate) fn new(inner: Arc<RunningLedger>) -> Self {
        Self { inner, receiving: Arc::default() }
    }

    /// Carries out one call.
    ///
    /// # Errors
    /// See [`ServiceError`]; the transport returns it to the caller.
    pub async fn handle(&self, method: Method, body: Bytes) -> Result<Bytes, ServiceError> {
        if let Some(reason) = &*self.inner.core.stopped.borrow() {
            return Err(stopped(reason));
        }
        let (raft, points) = (&self.inner.core.raft, self.inner.core.replica.store.failpoints());
        let answer = match method {
            Method::Append => {
                // The answer may wait for the disk, but the lease of the leader counts from the arrival.
                let mut request: AppendEntriesRequest<RaftTypes> = messages::decode(&body)?;
                if self.inner.core.awaits_snapshot.load(Ordering::SeqCst) {
                    request.leader_commit = None;
                }
                if request.vote == raft.server_metrics().borrow_watched().vote {
                    self.inner.core.pace.note_heard(Instant::now());
                }
                let answer = raft.append_entries(request).await.map_err(stopped)?;
                if answer.is_success() {
                    self.inner.core.stalls.note_leader(Instant::now());
                }
                messages::encode(&answer)?
            }
            Method::Vote => {
                messages::encode(&raft.vote(messages::decode(&body)?).await.map_err(stopped)?)?
            }
            Method::PreVote => {
                let mut answer = raft.pre_vote(messages::decode(&body)?).await.map_err(stopped)?;
                // openraft does not renew a lease that has once been ended, although its leader is back.
                let core = &self.inner.core;
                answer.vote_granted &= !core.stalls.holds(Instant::now()) && !core.pace.has_lease();
                messages::encode(&answer)?
            }
            Method::TransferLeader => {
                let core = &self.inner.core;
                if !*core.may_lead.borrow() || core.awaits_snapshot.load(Ordering::SeqCst) {
                    return Err(ServiceError::Stopped("it cannot lead now".to_owned()));
                }
                let request = messages::decode(&body)?;
                let answer = raft.handle_transfer_leader(request).await.map_err(stopped)?;
                self.inner.core.pace.note_hand_over();
                messages::encode(&answer)?
            }
            Method::Snapshot => messages::encode(&self.snapshot(messages::decode(&body)?).await?)?,
            Method::Propose | Method::Linearize => {
                messages::encode(&self.forward(messages::decode(&body)?).await)?
            }
        };
        points.attempt(before_answer(method)).await.map_err(stopped)?;
        Ok(answer)
    }

    async fn forward(&self, request: ForwardRequest) -> ForwardAnswer {
        let until = |deadline_ms| Instant::now() + Duration::from_millis(deadline_ms);
        let answer = match request {
            ForwardRequest::Propose { queued, deadline_ms } => {
                self.propose(queued, until(deadline_ms)).await.map(ForwardAnswer::Outcome)
            }
            ForwardRequest::ProposeBatch { queued, deadline_ms } => {
                let deadline = until(deadline_ms);
                let outcomes =
                    join_all(queued.into_iter().map(|blob| self.propose(blob, deadline)));
                Ok(ForwardAnswer::Outcomes(outcomes.await))
            }
            ForwardRequest::Linearize { node, lease_ttl_ms, deadline_ms } => {
                let asker = (node, lease_ttl_ms);
                self.inner.core.read_index_for(asker, Heartbeat::Now, until(deadline_ms)).await
            }
            ForwardRequest::LinearizeAtRest { node, lease_ttl_ms, deadline_ms } => {
                let asker = (node, lease_ttl_ms);
                self.inner.core.read_index_for(asker, Heartbeat::Next, until(deadline_ms)).await
            }
            ForwardRequest::StateHashes { node, hashes } => {
                Ok(ForwardAnswer::StateHashes(self.inner.core.exchange_hashes(node, hashes)))
            }
            ForwardRequest::Clocks { node, at } => {
                let core = &self.inner.core;
                core.clocks.hear(core.voters(), &[(node, at)]);
                Ok(ForwardAnswer::Clocks(core.clocks.all()))
            }
            ForwardRequest::ChangeMembers { change, deadline_ms } => {
                let changed = self.inner.core.change_members(change, until(deadline_ms)).await;
                changed.map(|()| ForwardAnswer::Changed)
            }
            ForwardRequest::FeatureLevelMax => {
                Ok(ForwardAnswer::FeatureLevelMax(self.inner.core.config.feature_level_max))
            }
            ForwardRequest::Panics(list) => self.inner.core.exchange_panics(list).await,
            ForwardRequest::SendSnapshot { node, deadline_ms } => {
                let sent = Box::pin(self.inner.core.send_snapshot(node, until(deadline_ms))).await;
                sent.map(|()| ForwardAnswer::Changed)
            }
        };
        answer.unwrap_or_else(ForwardAnswer::Failed)
    }

    async fn propose(&self, blob: EncodedBytes, deadline: Instant) -> Result<Outcome, Error> {
        let RunningLedger { core, queue, .. } = &*self.inner;
        // A command that cannot be decoded would stop every replica, so it must not reach the log.
        let (work, priority) = match storage::codec::decode::<QueuedCommand>(&blob.0) {
            Ok(queued) => {
                let work = core.replica.published.read(|state| state.work_of(&queued.command));
                (work, Priority::of(&queued.caller))
            }
            Err(fault) => {
                tracing::warn!(%fault, "cannot decode a command that a peer forwarded");
                return Err(Error::Stopped);
            }
        };
        forward::propose_here(core, queue, (blob, work, priority), deadline).await
    }

    /// Stores a chunk in a task of its own. The task also finishes if the caller gives up, so that
    /// the next call finds the transfer in a known position.
    async fn snapshot(&self, chunk: SnapshotChunk) -> Result<ChunkAnswer, ServiceError> {
        let receiving = self.receiving.clone().lock_owned().await;
        let taken = tokio::spawn(take(self.inner.clone(), receiving, chunk));
        taken.await.map_err(stopped)?
    }
}

/// Authorizes every caller, for tests and simulations whose network only has control nodes.
impl PeerHandler for PeerService {
    fn authorize<T>(&self, request: Request<T>) -> Result<T, Status> {
        Ok(request.into_inner())
    }

    fn handle(&self, method: Method, body: Bytes) -> BoxFuture<'_, Result<Bytes, ServiceError>> {
        Box::pin(Self::handle(self, method, body))
    }
}

async fn take(
    inner: Arc<RunningLedger>,
    mut receiving: OwnedMutexGuard<Option<IncomingSnapshot>>,
    chunk: SnapshotChunk,
) -> Result<ChunkAnswer, ServiceError> {
    let storing = |fault: storage::Fault| ServiceError::Storage(fault.to_string());
    let SnapshotChunk::V1 { vote, meta, offset, bytes, last } = chunk;
    let idle = Duration::from_millis(inner.core.config.snapshot_idle_ms);
    let whose = (vote.leader_id, &meta);
    let mut transfer = match receiving.take() {
        Some(transfer) if transfer.is_of(whose, idle) && transfer.position() == offset => transfer,
        // The answer to an earlier chunk was lost: continue at the position of this node.
        Some(transfer) if transfer.is_of(whose, idle) && transfer.position() > offset => {
            let next = transfer.position();
            *receiving = Some(transfer);
            return Ok(ChunkAnswer::At { next });
        }
        other => {
            if let Some(stale) = other {
                stale.discard().await.map_err(storing)?;
            }
            // This node has no such transfer any more, so the leader must start again.
            if offset != 0 {
                return Ok(ChunkAnswer::Restart);
            }
            let files = &inner.core.replica.snapshots;
            let (leader, meta) = (vote.leader_id, meta.clone());
            IncomingSnapshot::begin(&**files, leader, meta).await.map_err(storing)?
        }
    };
    if let Err(fault) = transfer.append(Bytes::from(bytes.0)).await {
        // The rest of the snapshot cannot follow, and the disk may be full.
        if let Err(fault) = transfer.discard().await {
            tracing::warn!(%fault, "could not remove an incomplete snapshot");
        }
        return Err(storing(fault));
    }
    if !last {
        *receiving = Some(transfer);
        return Ok(ChunkAnswer::Received);
    }
    drop(receiving);
    let snapshot: SnapshotOf<RaftTypes, SnapshotContent> =
        Snapshot { meta, snapshot: transfer.into_content() };
    let installed = inner.core.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
    // If this node has received the same entries meanwhile, openraft ignores the snapshot and
    // returns at once. The entries may not be durable yet, but the leader will rely on them.
    inner.core.replica.log.flush().await.map_err(storing)?;
    Ok(ChunkAnswer::Installed(installed))
}
