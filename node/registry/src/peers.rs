//! Transfers images to and from other control nodes.
//!
//! A push sends bytes from this node's own disk. The other node answers with its offset and the
//! push continues there, so the same loop sends a new chunk and fills gaps.

use super::{Artifacts, Item, StoredPart, errors};
use api::{
    limits::CHUNK_MESSAGE_BYTES_MAX,
    v1::{self, peer_artifacts_client::PeerArtifactsClient as Client},
};
use artifact::{UploadId, UploadStart};
use futures::{StreamExt, stream::FuturesUnordered};
use model::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, timeout};
use tonic::{Code, Status, transport::Channel};

/// The voters, as this node sees them.
pub(crate) struct Voters {
    /// All voters except this node.
    pub(crate) others: BTreeSet<NodeId>,
    /// 1 if this node is a voter, else 0.
    pub(crate) own: usize,
    /// Number of voters in a majority.
    pub(crate) majority: usize,
}

/// The progress of an upload according to a majority.
#[derive(Debug)]
pub(crate) struct UploadProgress {
    /// Number of bytes that the tenant has sent and this node now has. It covers all acknowledged
    /// bytes.
    pub(crate) sent: u64,
    /// Total size in bytes; 0 if no node knows the upload.
    pub(crate) size_bytes: u64,
    /// Durable offset of other nodes.
    pub(crate) known: BTreeMap<NodeId, u64>,
}

/// The bytes of an item that another node is asked about.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// Those that its tenant has sent.
    Upload,
    /// The stored content, whoever has sent it; without it, the upload.
    Content,
}

/// The request to other nodes about an item.
pub(crate) fn asked(item: &Item) -> v1::PeerArtifactRequest {
    v1::PeerArtifactRequest {
        tenant: item.tenant.to_string(),
        digest: item.digest.to_string(),
        size_bytes: item.size_bytes,
        holder: None,
        upload_only: false,
    }
}

fn held_of(status: &v1::PeerArtifactStatus) -> StoredPart {
    let v1::PeerArtifactStatus { complete, durable_offset, size_bytes } = *status;
    StoredPart { complete, sent: durable_offset, size_bytes }
}

impl Artifacts {
    pub(crate) fn voters(&self) -> Voters {
        let own = self.inner.context.node_id;
        let members = self.inner.raft_group.members();
        let voters: BTreeSet<NodeId> =
            members.iter().filter(|member| member.voter).map(|member| member.id).collect();
        Voters {
            own: usize::from(voters.contains(&own)),
            majority: voters.len() / 2 + 1,
            others: voters.into_iter().filter(|id| *id != own).collect(),
        }
    }

    pub(crate) fn client(&self, id: NodeId) -> Result<Client<Channel>, Status> {
        let channel = self.inner.context.peers.channel(id)?;
        Ok(Client::new(channel)
            .max_decoding_message_size(CHUNK_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(CHUNK_MESSAGE_BYTES_MAX))
    }

    /// Asks the nodes `ids` for their part of an item. Returns after `enough` answers.
    async fn ask(
        &self,
        (item, wanted): (&Item, Wanted),
        ids: &BTreeSet<NodeId>,
        enough: usize,
    ) -> BTreeMap<NodeId, StoredPart> {
        let mut asking: FuturesUnordered<_> = ids
            .iter()
            .map(|id| async move {
                let upload_only = wanted == Wanted::Upload;
                let asked = v1::PeerArtifactRequest { upload_only, ..asked(item) };
                let has = async { self.client(*id)?.has(asked).await };
                (*id, timeout(crate::ASK_TIME, has).await)
            })
            .collect();
        let mut answers = BTreeMap::new();
        while answers.len() < enough
            && let Some((id, answer)) = asking.next().await
        {
            match answer {
                Ok(Ok(status)) => drop(answers.insert(id, held_of(status.get_ref()))),
                Ok(Err(error)) => {
                    tracing::debug!(node = %id, %error, "a node did not report its copy")
                }
                Err(_elapsed) => {
                    tracing::debug!(node = %id, "a node did not report its copy in time")
                }
            }
        }
        answers
    }

    /// Finds the progress of an upload and fetches the bytes that this node lacks.
    pub(crate) async fn survey(&self, item: &Item) -> Result<UploadProgress, Status> {
        let voters = self.voters();
        let own = self.stored_part(item).await?;
        let enough = voters.majority.saturating_sub(voters.own);
        let mut answers = self.ask((item, Wanted::Upload), &voters.others, enough).await;
        if answers.len() < enough {
            return Err(errors::no_majority("report their copies"));
        }
        let sizes = [item.size_bytes, own.size_bytes].into_iter();
        let sizes = sizes.chain(answers.values().map(|held| held.size_bytes));
        let size_bytes = sizes.into_iter().find(|size| *size > 0).unwrap_or(0);
        answers.retain(|_, held| held.size_bytes == size_bytes);
        let known = answers.iter().map(|(id, held)| (*id, held.durable())).collect();
        let sent = answers.values().map(|held| held.sent).fold(own.sent, u64::max);
        if own.sent < sent {
            let item = Item { size_bytes, ..item.clone() };
            let from = answers.iter().filter(|(_, held)| held.sent >= sent);
            let from: Vec<NodeId> = from.map(|(id, _)| *id).collect();
            self.fetch_from_any((&item, Wanted::Upload), &from, sent).await?;
        }
        Ok(UploadProgress { sent, size_bytes, known })
    }

    /// Fetches the bytes of an item up to `goal` from one of the nodes `from`.
    pub(crate) async fn fetch_from_any(
        &self,
        (item, wanted): (&Item, Wanted),
        from: &[NodeId],
        goal: u64,
    ) -> Result<(), Status> {
        let mut last = errors::no_majority("send the missing bytes");
        for id in from {
            match self.fetch_from((item, wanted), *id, goal).await {
                Ok(()) => return Ok(()),
                Err(error) => {
                    tracing::warn!(node = %id, digest = %item.digest, %error, "could not fetch an image from another node");
                    last = error;
                }
            }
        }
        Err(last)
    }

    async fn fetch_from(
        &self,
        (item, wanted): (&Item, Wanted),
        id: NodeId,
        goal: u64,
    ) -> Result<(), Status> {
        let stall = Duration::from_millis(self.inner.config.stall_ms);
        let late = |_| Status::deadline_exceeded("the other node sent nothing for stall_ms");
        let local = &self.inner.local;
        let mut offset = match local.begin(item).await.map_err(errors::of_store)? {
            UploadStart::Present => return Ok(()),
            UploadStart::Upload { offset } => offset,
        };
        let request = v1::PeerFetchRequest {
            tenant: item.tenant.to_string(),
            digest: item.digest.to_string(),
            offset,
            upload_only: wanted == Wanted::Upload,
        };
        let mut client = self.client(id)?;
        let chunks = timeout(stall, client.fetch(request)).await.map_err(late)??;
        let mut chunks = chunks.into_inner();
        while offset < goal {
            let chunk = timeout(stall, chunks.message()).await.map_err(late)??;
            let Some(chunk) = chunk else {
                return Err(Status::unavailable("the other node has no more bytes of the image"));
            };
            offset = local.take(item, chunk.offset, chunk.data).await.map_err(errors::of_store)?;
        }
        Ok(())
    }

    /// Sends the other voters all bytes up to `target`. Returns when a majority, including this
    /// node, has them. `from` is the usual offset of the others, `known` has exact offsets.
    pub(crate) async fn replicate(
        &self,
        item: &Item,
        (from, target): (u64, u64),
        known: &BTreeMap<NodeId, u64>,
        deadline: Instant,
    ) -> Result<(), Status> {
        let voters = self.voters();
        let mut there = voters.own;
        let mut pushing = FuturesUnordered::new();
        for id in voters.others {
            if known.get(&id).is_some_and(|offset| *offset >= target) {
                there += 1;
                continue;
            }
            let Ok(slot) = self.inner.pushes.clone().try_acquire_owned() else { continue };
            let begin = known.get(&id).copied().unwrap_or(from);
            let (all, item) = (self.clone(), item.clone());
            pushing.push(self.spawn(async move {
                let pushed = timeout(crate::PUSH_TIME, all.push(id, &item, (begin, target))).await;
                drop(slot);
                match pushed {
                    Ok(Ok(())) => true,
                    Ok(Err(error)) => {
                        tracing::debug!(node = %id, %error, "could not send an upload to a node");
                        false
                    }
                    Err(_elapsed) => false,
                }
            }));
        }
        while there < voters.majority {
            let next = tokio::time::timeout_at(deadline, pushing.next()).await;
            match next {
                Ok(Some(Ok(Some(true)))) => there += 1,
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => return Err(errors::no_majority("store the chunk")),
            }
        }
        Ok(())
    }

    /// Sends one node all bytes up to `target`.
    async fn push(
        &self,
        id: NodeId,
        item: &Item,
        (from, target): (u64, u64),
    ) -> Result<(), Status> {
        let key: (NodeId, UploadId) = (id, item.id.clone());
        let key_lock = self.inner.pushing.of(&key);
        let mut reached = key_lock.lock().await;
        if *reached >= target {
            return Ok(());
        }
        let mut client = self.client(id)?;
        let mut offset = from.max(*reached);
        while offset < target {
            let bytes = self.inner.local.bytes(item, offset, target - offset).await;
            let chunk = v1::PeerChunk {
                tenant: item.tenant.to_string(),
                digest: item.digest.to_string(),
                size_bytes: item.size_bytes,
                offset,
                data: bytes.map_err(errors::of_store)?,
            };
            offset = match client.write_chunk(chunk).await {
                Ok(status) => {
                    let durable = held_of(status.get_ref()).durable();
                    if durable <= offset {
                        return Err(Status::internal(
                            "the other node accepted a chunk but did not store it",
                        ));
                    }
                    durable
                }
                Err(status) => match expected(&status) {
                    Some(expected) if expected < offset => expected,
                    _ => return Err(status),
                },
            };
            *reached = offset;
        }
        Ok(())
    }

    /// Asks one node to finish an item, or to fetch content from its `holder`. Returns whether it has a complete and
    /// valid copy.
    pub(crate) async fn finish_at(
        &self,
        id: NodeId,
        item: &Item,
        holder: Option<NodeId>,
    ) -> Result<bool, Status> {
        let limit = self.finish_limit(item);
        let holder = holder.map(|holder| holder.0);
        let asked = v1::PeerArtifactRequest { holder, ..asked(item) };
        let finish = async { self.client(id)?.finish(asked).await };
        let late = |_| Status::deadline_exceeded("the other node did not finish in time");
        Ok(timeout(limit, finish).await.map_err(late)??.get_ref().complete)
    }

    /// The reachable nodes that have a complete copy of an item.
    pub(crate) async fn holders(&self, item: &Item) -> Vec<NodeId> {
        self.ask_all(item).await.0
    }

    /// Whether all other nodes answer, and none has a complete copy of an item.
    pub(crate) async fn no_peer_has(&self, item: &Item) -> bool {
        let (holders, silent) = self.ask_all(item).await;
        holders.is_empty() && silent == 0
    }

    /// The other nodes that have a complete copy, and the number of those that do not answer.
    async fn ask_all(&self, item: &Item) -> (Vec<NodeId>, usize) {
        let own = self.inner.context.node_id;
        let members = self.inner.raft_group.members();
        let others: BTreeSet<NodeId> =
            members.iter().map(|member| member.id).filter(|id| *id != own).collect();
        let answers = self.ask((item, Wanted::Content), &others, others.len()).await;
        let whole = |held: &StoredPart| held.complete && held.size_bytes == item.size_bytes;
        let silent = others.len() - answers.len();
        (answers.into_iter().filter(|(_, held)| whole(held)).map(|(id, _)| id).collect(), silent)
    }
}

/// The offset in a rejection `UPLOAD_OFFSET`.
fn expected(status: &Status) -> Option<u64> {
    if status.code() != Code::OutOfRange {
        return None;
    }
    let error = api::status::ClientError::from(status.clone());
    error.metadata.get("offset").and_then(|offset| offset.parse().ok())
}
