//! Openraft's network over [`Transport`], with one client per peer and lane.
//!
//! Openraft sets the timeout of every call, and the transport then drops the connection.
//! Replication sends one request after the other, as openraft already merges pending entries into
//! one request. Its default stream does that, and ends correctly: with the end of its input, not
//! with an error.

use crate::{
    CallTarget, LedgerConfig, Method, Peer, TrafficClass, Transport, TransportError,
    log::{
        entry::EncodedBytes,
        raft_types::{RaftTypes, Vote},
    },
    snapshot::{
        SnapshotContent, SnapshotReader, SnapshotStore, StoredSnapshot,
        transfers::SnapshotTransfers,
    },
    transport::messages::{self, ChunkAnswer, SnapshotChunk},
};
use bytes::Bytes;
use futures::future::{Either, select};
use model::NodeId;
use openraft::{
    OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2,
    alias::SnapshotOf,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use serde::{Serialize, de::DeserializeOwned};
use std::{future::Future, pin::pin, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Creates the clients for openraft.
pub(crate) struct RaftNetwork {
    pub(crate) me: NodeId,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) config: Arc<LedgerConfig>,
    pub(crate) transfers: SnapshotTransfers,
}

impl RaftNetwork {
    pub(crate) fn client(&self, id: u64, peer: &Peer, lane: TrafficClass) -> PeerClient {
        PeerClient {
            me: self.me,
            target: CallTarget { id: NodeId(id), peer: peer.clone(), lane },
            transport: self.transport.clone(),
            config: self.config.clone(),
            transfers: self.transfers.clone(),
        }
    }
}

impl RaftNetworkFactory<RaftTypes> for RaftNetwork {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &Peer) -> PeerClient {
        self.client(target, node, TrafficClass::Replication)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Peer) -> PeerClient {
        self.client(target, node, TrafficClass::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Peer) -> PeerClient {
        self.client(target, node, TrafficClass::Snapshot)
    }
}

/// Calls one peer on one lane.
pub(crate) struct PeerClient {
    me: NodeId,
    target: CallTarget,
    transport: Arc<dyn Transport>,
    config: Arc<LedgerConfig>,
    transfers: SnapshotTransfers,
}

impl PeerClient {
    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        method: Method,
        request: &Q,
        ttl: Duration,
    ) -> Result<A, RPCError<RaftTypes>> {
        let broken = |fault: storage::Fault| RPCError::Unreachable(Unreachable::new(&fault));
        let body = messages::encode(request).map_err(broken)?;
        let deadline = Instant::now() + ttl;
        let answer = self.transport.call(&self.target, method, body, deadline).await;
        match answer {
            Ok(bytes) => messages::decode(&bytes).map_err(broken),
            Err(error @ TransportError::Lost { .. }) if Instant::now() >= deadline => {
                tracing::debug!(%error, method = method.as_str(), "a peer did not answer in time");
                Err(RPCError::Timeout(Timeout {
                    action: action(method),
                    id: self.me.0,
                    target: self.target.id.0,
                    timeout: ttl,
                }))
            }
            Err(error @ TransportError::Lost { .. }) => {
                Err(RPCError::Network(NetworkError::new(&error)))
            }
            Err(
                error @ (TransportError::Unreachable { .. }
                | TransportError::Full { .. }
                | TransportError::Refused { .. }
                | TransportError::Removed { .. }),
            ) => Err(RPCError::Unreachable(Unreachable::new(&error))),
        }
    }

    /// Sends the chunks that the follower does not have from an earlier try. Starts again if the
    /// follower lost its position.
    pub(crate) async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: SnapshotOf<RaftTypes, SnapshotContent>,
        deadline: Instant,
    ) -> Result<SnapshotResponse<RaftTypes>, RPCError<RaftTypes>> {
        let refused = |why: &str| Err(RPCError::Unreachable(Unreachable::from_string(why)));
        let SnapshotContent::Stored(place, stored) = &snapshot.snapshot else {
            return refused("only a stored snapshot can be sent");
        };
        for _ in 0..RESTARTS_MAX {
            let opened = place.reader(stored).await;
            let mut reader = match opened {
                Ok(reader) => reader,
                Err(fault) => return Err(self.unreadable((&**place, stored), &fault).await),
            };
            // The bytes that the follower has, and the position of the next bytes read.
            let (mut held, mut at) = (0, 0);
            let mut next = self.next_bytes((&**place, stored), &mut *reader).await?;
            'chunks: while let Some(bytes) = next {
                next = self.next_bytes((&**place, stored), &mut *reader).await?;
                let (end, last) = (at + bytes.len() as u64, next.is_none());
                while held < end {
                    let from = usize::try_from(held.saturating_sub(at)).unwrap_or(bytes.len());
                    let (meta, offset) = (snapshot.meta.clone(), held);
                    let rest = EncodedBytes(bytes.get(from..).unwrap_or_default().to_vec());
                    let chunk = SnapshotChunk::V1 { vote, meta, offset, bytes: rest, last };
                    match self.send_chunk(&chunk, last, deadline).await? {
                        ChunkAnswer::Received => held = end,
                        ChunkAnswer::At { next } if next > held => held = next,
                        ChunkAnswer::At { .. } | ChunkAnswer::Restart => break 'chunks,
                        ChunkAnswer::Installed(response) => return Ok(response),
                    }
                }
                at = end;
            }
        }
        refused("the follower lost its position in the snapshot too often")
    }

    async fn next_bytes(
        &self,
        of: (&dyn SnapshotStore, &StoredSnapshot),
        reader: &mut dyn SnapshotReader,
    ) -> Result<Option<Bytes>, RPCError<RaftTypes>> {
        match reader.next().await {
            Ok(bytes) => Ok(bytes),
            Err(fault) => Err(self.unreadable(of, &fault).await),
        }
    }

    /// Handles an unreadable snapshot: sets a damaged one aside, and requests a new one for the
    /// next try.
    async fn unreadable(
        &self,
        (place, stored): (&dyn SnapshotStore, &StoredSnapshot),
        fault: &storage::Fault,
    ) -> RPCError<RaftTypes> {
        tracing::warn!(%fault, "cannot read a snapshot, creating a new one");
        if fault.is_corrupt()
            && let Err(fault) = place.set_aside(stored).await
        {
            tracing::warn!(%fault, "could not move the damaged snapshot aside");
        }
        self.transfers.need_another();
        RPCError::Unreachable(Unreachable::new(fault))
    }

    async fn send_chunk(
        &self,
        chunk: &SnapshotChunk,
        last: bool,
        deadline: Instant,
    ) -> Result<ChunkAnswer, RPCError<RaftTypes>> {
        // The answer to the last chunk comes after the follower has installed the snapshot.
        let now = Instant::now();
        let chunk_ms = Duration::from_millis(self.config.snapshot_chunk_ms);
        let until = if last { deadline } else { deadline.min(now + chunk_ms) };
        self.call(Method::Snapshot, chunk, until.saturating_duration_since(now)).await
    }
}

/// Number of times that one transfer may start.
const RESTARTS_MAX: usize = 3;

fn action(method: Method) -> RPCTypes {
    match method {
        Method::Append | Method::Propose | Method::Linearize => RPCTypes::AppendEntries,
        Method::Vote | Method::PreVote => RPCTypes::Vote,

        Method::Snapshot => RPCTypes::InstallSnapshot,
        Method::TransferLeader => RPCTypes::TransferLeader,
    }
}

impl RaftNetworkV2<RaftTypes> for PeerClient {
    type SnapshotData = SnapshotContent;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<RaftTypes>, RPCError<RaftTypes>> {
        // openraft gives replication only the time of a heartbeat. A stalling disk is slower than
        // that, and giving up would send the same bytes again and again.
        let ttl = match self.target.lane {
            TrafficClass::Replication => Duration::from_millis(self.config.append_ms),
            TrafficClass::Heartbeat | TrafficClass::Snapshot | TrafficClass::Forward => {
                option.soft_ttl()
            }
        };
        self.call(Method::Append, &rpc, ttl).await
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RPCError<RaftTypes>> {
        self.call(Method::Vote, &rpc, option.soft_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RPCError<RaftTypes>> {
        self.call(Method::PreVote, &rpc, option.soft_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<RaftTypes, SnapshotContent>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<RaftTypes>, StreamingError<RaftTypes>> {
        let deadline = Instant::now() + option.soft_ttl();
        let covers = snapshot.meta.last_log_id.as_ref();
        let _under_way = self.transfers.begin(self.target.id.0, covers);
        let send = pin!(self.send_snapshot(vote, snapshot, deadline));
        match select(send, pin!(cancel)).await {
            Either::Left((answer, _)) => answer.map_err(StreamingError::from),
            Either::Right((closed, _)) => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<RaftTypes>, RPCError<RaftTypes>> {
        self.call(Method::TransferLeader, &rpc, option.soft_ttl()).await
    }
}
