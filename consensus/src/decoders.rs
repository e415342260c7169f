//! Entry points for `tests::decoders`, which feeds arbitrary bytes to every decoder.
//!
//! Peer messages are decoded as a node decodes them. Their types are private to this crate, so each
//! function encodes the message again: the caller sees whether it was accepted and survived the
//! round trip.

use crate::{
    Method,
    log::{
        entry::{self, LogEntry},
        raft_types::RaftTypes,
    },
    snapshot::backup::Backup,
    transport::messages::{self, ChunkAnswer, ForwardAnswer, ForwardRequest, SnapshotChunk},
};
use bytes::Bytes;
use futures::TryStreamExt;
use openraft::{
    EntryPayload,
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, TransferLeaderResponse,
        VoteRequest, VoteResponse,
    },
};
use serde::{Serialize, de::DeserializeOwned};
use storage::Fault;

/// Decodes the request of a peer and the commands in it, and encodes it again.
///
/// # Errors
/// The codec's fault for an invalid request.
pub fn request(method: Method, body: &[u8]) -> Result<Bytes, Fault> {
    match method {
        Method::Append => appended(body),
        Method::Vote | Method::PreVote => rewritten::<VoteRequest<RaftTypes>>(body),
        Method::TransferLeader => rewritten::<TransferLeaderRequest<RaftTypes>>(body),
        Method::Snapshot => rewritten::<SnapshotChunk>(body),
        Method::Propose | Method::Linearize => forwarded(body),
    }
}

/// Decodes the answer of a peer, and encodes it again.
///
/// # Errors
/// The codec's fault for an invalid answer.
pub fn answer(method: Method, body: &[u8]) -> Result<Bytes, Fault> {
    match method {
        Method::Append => rewritten::<AppendEntriesResponse<RaftTypes>>(body),
        Method::Vote | Method::PreVote => rewritten::<VoteResponse<RaftTypes>>(body),
        Method::TransferLeader => rewritten::<TransferLeaderResponse<RaftTypes>>(body),
        Method::Snapshot => rewritten::<ChunkAnswer>(body),
        Method::Propose | Method::Linearize => rewritten::<ForwardAnswer>(body),
    }
}

/// Encodes a backup in one piece.
///
/// # Errors
/// The codec's fault.
pub async fn backup(backup: Backup) -> Result<Vec<u8>, Fault> {
    let chunks: Vec<Bytes> = crate::snapshot::backup::chunks(backup).try_collect().await?;
    Ok(chunks.concat())
}

fn rewritten<T: Serialize + DeserializeOwned>(body: &[u8]) -> Result<Bytes, Fault> {
    messages::encode(&messages::decode::<T>(body)?)
}

/// Entries of the log. A node decodes their commands when it applies them.
fn appended(body: &[u8]) -> Result<Bytes, Fault> {
    let request: AppendEntriesRequest<RaftTypes> = messages::decode(body)?;
    for entry in &request.entries {
        if let EntryPayload::Normal(LogEntry::V1 { commands, .. }) = &entry.payload {
            entry::decode(commands)?;
        }
    }
    messages::encode(&request)
}

/// A request to the leader, which decodes each command before it accepts it.
fn forwarded(body: &[u8]) -> Result<Bytes, Fault> {
    let request: ForwardRequest = messages::decode(body)?;
    if let ForwardRequest::Propose { queued, .. } = &request {
        entry::decode(std::slice::from_ref(queued))?;
    }
    if let ForwardRequest::ProposeBatch { queued, .. } = &request {
        entry::decode(queued)?;
    }
    messages::encode(&request)
}
